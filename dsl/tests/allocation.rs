//! Verifies with a counting allocator that a chain of stateless operators allocates nothing per record.
mod support;

use std::{cell::Cell, error::Error, rc::Rc};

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
