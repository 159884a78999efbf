//! Verifies with a counting allocator that a chain of stateless operators allocates nothing per record, and that a record
//! with many results does not hold them all.
mod support;

use std::{
    cell::Cell,
    error::Error,
    rc::Rc,
    sync::{Arc, Mutex},
};

use millstream_dsl::{
    engine::{RawHeaders, RawRecord},
    internal::{Collector, CollectorError, OutgoingRecord, SinkTopic, SourceIndex},
    prelude::*,
};

#[derive(Default)]
struct Counter(Cell<u64>);
impl Collector for Counter {
    fn send(&self, _: OutgoingRecord<'_>) -> Result<(), CollectorError> {
        self.0.set(self.0.get() + 1);
        Ok(())
    }
    fn partition_count(&self, _: SinkTopic<'_>) -> Result<i32, CollectorError> {
        Ok(1)
    }
}

/// Processes 1,010 records. Returns the number of allocations for the last 1,000, and the number of output records.
fn allocations_per_thousand(topology: &Topology) -> Result<(u64, u64), Box<dyn Error>> {
    let collector = Rc::new(Counter::default());
    let graph = support::first_task(topology, collector.clone(), Handlers::default());
    let process_record = |number: i64| {
        let (key, value) = (number.to_be_bytes(), number.to_be_bytes());
        let record = RawRecord {
            topic: None,
            key: Some(&key),
            value: Some(&value),
            timestamp: number,
            offset: number,
            headers: RawHeaders::None,
        };
        let time = graph.extract_timestamp(SourceIndex(0), &record, number - 1)?;
        graph.process(SourceIndex(0), record, time)
    };
    // The first records grow the reused buffers.
    (0..10).try_for_each(process_record)?;
    let mut result = Ok(());
    let allocated = allocation_counter::measure(|| result = (10..1_010).try_for_each(process_record));
    result?;
    Ok((allocated.count_total, collector.0.get()))
}

#[test]
fn filter_map_values_and_sink_allocate_nothing() -> Result<(), Box<dyn Error>> {
    let builder = StreamsBuilder::like_kafka_streams();
    let stream = builder.stream::<i64, i64>("in");
    let kept = stream
        .filter(|_, v| v % 2 == 0)
        .map_values(|v| v * 3)
        .map(|k, v| (k + 1, *v));
    kept.peek(|_, _| ())
        .try_filter(|_, v| Ok::<_, BoxError>(*v >= 0))
        .to("out");
    kept.select_key(|_, v| *v).to("also");
    assert_eq!(allocations_per_thousand(&builder.build()?)?, (0, 1_010));
    Ok(())
}

#[test]
fn the_allocation_counter_detects_allocations() -> Result<(), Box<dyn Error>> {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.stream::<i64, i64>("in").map_values(|v| v.to_string()).to("out");
    let (allocations, sent) = allocations_per_thousand(&builder.build()?)?;
    assert_eq!(sent, 1_010);
    assert!(allocations >= 1_000, "{allocations}");
    Ok(())
}

const LARGE_ROWS: i64 = 8_000;

type Results = fn(&StreamsBuilder, &KStream<i64, Vec<u8>>) -> KStream<i64, i64>;

/// Pipes 32 MB of records into `in`, and then one small record into `last.0` at the time `last.1`. The last record must
/// cause a result with the number of each large one, in order. Returns the most memory that it has held meanwhile.
fn bytes_held_for(keys: i64, last: (&str, i64), define: Results) -> Result<u64, Box<dyn Error>> {
    let (builder, seen) = (StreamsBuilder::like_kafka_streams(), Arc::new(Mutex::new(Vec::new())));
    let results = seen.clone();
    define(&builder, &builder.stream("in"))
        .for_each(move |_, n| results.lock().iter_mut().for_each(|all| all.push(*n)));
    let driver = TopologyTestDriver::new(&builder.build()?)?;
    let input = driver.input("in", I64Serde, BytesSerde)?;
    for n in 0..LARGE_ROWS {
        input.at_ms(1_000 + n / 4).pipe(n % keys, n.to_be_bytes().repeat(500))?;
    }
    driver.advance_wall_clock(seconds(10))?;
    let (input, mut result) = (driver.input(last.0, I64Serde, BytesSerde)?, Ok(()));
    let held = allocation_counter::measure(|| result = input.at_ms(last.1).pipe(0, vec![0; 8]));
    result?;
    assert!(seen.lock().is_ok_and(|seen| seen.iter().copied().eq(0..LARGE_ROWS)));
    Ok(held.bytes_max)
}

fn number(value: &[u8]) -> i64 {
    value.first_chunk().map_or(-1, |bytes| i64::from_be_bytes(*bytes))
}

fn numbers(windows: &KTable<Windowed<i64>, Vec<u8>>) -> KStream<i64, i64> {
    (windows.to_stream()).map(|window, value| (window.key, value.as_deref().map_or(-1, number)))
}

#[test]
fn windows_that_close_together_are_read_in_pages() -> Result<(), Box<dyn Error>> {
    let held = bytes_held_for(LARGE_ROWS, ("in", 86_400_000), |_, input| {
        let windows = input.group_by_key().windowed_by(TimeWindows::of(hours(1)));
        numbers(&windows.emit(EmitStrategy::OnWindowClose).reduce(|_, new| new.clone()))
    })?;
    assert!(held < 4 << 20, "{held} bytes");
    Ok(())
}

#[test]
fn sessions_that_close_together_are_read_in_pages() -> Result<(), Box<dyn Error>> {
    let held = bytes_held_for(LARGE_ROWS, ("in", 86_400_000), |_, input| {
        let sessions = input.group_by_key().windowed_by(SessionWindows::of(hours(1)));
        numbers(&sessions.emit(EmitStrategy::OnWindowClose).reduce(|_, new| new.clone()))
    })?;
    assert!(held < 4 << 20, "{held} bytes");
    Ok(())
}

#[test]
fn the_matches_of_a_hot_key_are_read_in_pages() -> Result<(), Box<dyn Error>> {
    let held = bytes_held_for(1, ("other", 5_000), |builder, input| {
        let other = builder.stream::<i64, Vec<u8>>("other");
        input.join_stream(&other, |left, _| number(left), JoinWindows::of(hours(1)))
    })?;
    // The rows that the store has evicted last return to its cache.
    assert!(held < 16 << 20, "{held} bytes");
    Ok(())
}

/// Returns the allocations of the record that makes 1,000 keys expire, each of which has had one record.
fn allocations_of_expiry(has_distinct: bool) -> Result<u64, Box<dyn Error>> {
    let mut features = Rolling::named("card").grace(millis(0));
    let [spent] = features.sum("spent", [seconds(1)], |cents: &i64| *cents);
    if has_distinct {
        _ = features.distinct("amounts", [seconds(1)], |_| None::<i64>);
    }
    let builder = StreamsBuilder::exact();
    let cards = builder.stream::<i64, i64>("in").group_by_key();
    cards.rolling(features, move |_, totals| totals[spent]).to("out");
    let driver = TopologyTestDriver::new(&builder.build()?)?;
    (0..1_000_i64).try_for_each(|card| driver.pipe_at("in", card, 1_i64, 0))?;
    let mut result = Ok(());
    let allocated = allocation_counter::measure(|| result = driver.pipe_at("in", -1_i64, 1_i64, 50_000));
    result?;
    Ok(allocated.count_total)
}

/// A key with distinct values may have further rows, so its expiry scans them.
#[test]
fn a_rolling_key_with_one_row_expires_without_a_scan() -> Result<(), Box<dyn Error>> {
    let (plain, scanned) = (allocations_of_expiry(false)?, allocations_of_expiry(true)?);
    assert!(
        plain + 3_000 <= scanned,
        "{plain} allocations, and {scanned} with a scan"
    );
    Ok(())
}
