//! Tests which operators see a header that a processor adds. Operators that receive the same record later see it.
//! If the record was derived from another one, for example by `map_values`, the original record does not change.

use millstream_dsl::{
    driver::{DriverError, OutputRecord, TopologyTestDriver},
    internal::testing::Runner,
    prelude::*,
};

use crate::support::{FnProcessor, TestResult};

/// Adds a header to its input record, in place.
fn add_header(ctx: &ProcessorContext<'_, String, i64>, record: Record<'_, String, i64>) -> Result<(), BoxError> {
    record.headers.add("mark", Some(b"x"));
    Ok(ctx.forward(record)?)
}

/// Returns the header count of each record in a topic.
fn header_counts(runner: &Runner, topic: &str) -> Vec<usize> {
    let written = runner.written();
    written
        .iter()
        .filter(|r| r.topic == topic)
        .map(|r| r.headers.len())
        .collect()
}

#[test]
fn added_header_is_visible_to_later_sibling_nodes() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    let numbers = builder.stream::<String, i64>("in");
    numbers.to("before");
    numbers.process(|| FnProcessor(add_header)).to("marked");
    numbers.to("after");
    let runner = Runner::new(&builder.build()?)?;
    runner.pipe("in", "k".to_owned(), 1i64)?;
    assert_eq!(
        ["before", "marked", "after"].map(|topic| header_counts(&runner, topic)),
        [[0], [1], [1]]
    );
    Ok(())
}

#[test]
fn a_header_added_to_a_derived_record_does_not_reach_the_original() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    let numbers = builder.stream::<String, i64>("in");
    let doubled = numbers.map_values(|n| n * 2);
    doubled.process(|| FnProcessor(add_header)).to("marked");
    doubled.to("doubled");
    numbers.to("numbers");
    let runner = Runner::new(&builder.build()?)?;
    runner.pipe("in", "k".to_owned(), 1i64)?;
    assert_eq!(
        ["marked", "doubled", "numbers"].map(|topic| header_counts(&runner, topic)),
        [[1], [1], [0]]
    );
    Ok(())
}

#[test]
fn each_result_of_flat_map_values_has_its_own_headers() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    let twice = builder.stream::<String, i64>("in").flat_map_values(|n| vec![*n, *n]);
    twice.process(|| FnProcessor(add_header)).to("marked");
    let runner = Runner::new(&builder.build()?)?;
    runner.pipe("in", "k".to_owned(), 1i64)?;
    assert_eq!(header_counts(&runner, "marked"), [1, 1]);
    Ok(())
}

/// Returns the value of the record's last `traceparent` header, as text.
fn trace(record: &OutputRecord<String, i64>) -> String {
    let last = record.headers.iter().rfind(|header| &*header.key == "traceparent");
    let value = last.and_then(|header| header.value.as_deref()).unwrap_or_default();
    String::from_utf8_lossy(value).into_owned()
}

/// A result has the `traceparent` header of the last record that contributed to the result. This also holds after the
/// result has passed through a store, a record cache or a suppression buffer.
#[test]
fn trace_headers_survive_stateful_operators() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    let input = builder.stream::<String, i64>("in").group_by_key();
    input.count().to_stream().to("counts");
    let minute = TimeWindows::of(minutes(1)).grace(seconds(0));
    let last = Suppressed::until_window_closes(BufferConfig::unbounded());
    let windows = input.windowed_by(minute).count().suppress(last);
    windows
        .to_stream()
        .map(|window, n| (window.key.clone(), *n))
        .to("closed");
    let topology = builder.build()?;
    for cache_bytes in [0, 1 << 20] {
        let driver = TopologyTestDriver::builder(&topology)
            .cache_bytes(cache_bytes)
            .build()?;
        let input = driver.input("in", StringSerde, I64Serde)?;
        for (time, trace) in [(0, "first"), (1_000, "second"), (90_000, "third")] {
            input.at_ms(time).header("traceparent", trace).pipe("a", 1)?;
        }
        let read = |topic| -> Result<Vec<_>, DriverError> { driver.output(topic, StringSerde, I64Serde)?.read_all() };
        let counts: Vec<String> = read("counts")?.iter().map(trace).collect();
        assert_eq!(counts, ["first", "second", "third"], "{cache_bytes}");
        let closed: Vec<String> = read("closed")?.iter().map(trace).collect();
        assert_eq!(closed, ["second"], "{cache_bytes}");
    }
    Ok(())
}
