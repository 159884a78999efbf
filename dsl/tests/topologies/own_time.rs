//! What an exact topology requires of a source that takes the time from its records.
use millstream_dsl::prelude::*;

use crate::support::text;

const DATE_MS: i64 = 1_700_000_000_000;

/// The value of each record is its event time.
fn timed(topic: &str) -> Consumed<String, i64> {
    Consumed::<String, i64>::topic(topic).event_time(|time| *time)
}

fn build(define: impl FnOnce(&StreamsBuilder)) -> Result<Topology, String> {
    let builder = StreamsBuilder::exact();
    define(&builder);
    builder.build().map_err(|error| error.to_string())
}

#[test]
fn only_a_table_whose_extractor_cannot_see_a_tombstone_states_its_time() {
    let error = build(|b| _ = b.table(timed("in"))).unwrap_err();
    assert!(
        error.contains(".tombstone_time(") && error.contains("own_time.rs"),
        "{error}"
    );
    build(|b| _ = b.table(timed("in").tombstone_time(|tombstone| tombstone.timestamp))).unwrap();
    build(|b| _ = b.table::<String, i64>("in")).unwrap();
    build(|b| _ = b.versioned_global_table(timed("in"), seconds(5))).unwrap();
    // The serde of this value is known only in `build`.
    build(|b| {
        _ = b.table(Consumed::<String, Option<Vec<i64>>>::topic("in").event_time(|row| row.iter().flatten().sum()));
        b.default_serde::<Vec<i64>>(json());
    })
    .unwrap();
}

#[test]
fn a_time_in_seconds_is_an_error_only_beside_a_real_kafka_timestamp() {
    let stream = build(|b| b.stream(timed("in")).to("out")).unwrap();
    let global = build(|b| {
        let rules = b.versioned_global_table(timed("in"), seconds(5));
        let other = b.stream::<String, i64>("other");
        other.join_global(&rules, |key, _| key.clone(), |n, _| *n).to("out");
    });
    for topology in [stream, global.unwrap()] {
        let pipe = |time: i64, written_at| {
            let driver = TopologyTestDriver::new(&topology).unwrap();
            let piped = driver.pipe_at("in", text("a"), time, written_at);
            piped.map_err(|error| error.to_string())
        };
        let error = pipe(DATE_MS / 1_000, DATE_MS).unwrap_err();
        assert!(error.contains("in seconds") && error.contains("own_time.rs"), "{error}");
        for (time, written_at) in [
            (DATE_MS, DATE_MS),
            (0, DATE_MS),
            (5_000, DATE_MS),
            (DATE_MS / 1_000, 5_000),
        ] {
            pipe(time, written_at).unwrap();
        }
    }
}

#[test]
fn a_skipped_time_in_seconds_leaves_the_other_records() {
    let topology = build(|b| b.stream(timed("in").on_error(LogAndContinue)).to("out")).unwrap();
    let driver = TopologyTestDriver::new(&topology).unwrap();
    for time in [DATE_MS / 1_000, DATE_MS] {
        driver.pipe_at("in", text("a"), time, DATE_MS).unwrap();
    }
    assert_eq!(driver.read::<String, i64>("out").unwrap(), [(text("a"), DATE_MS)]);
    assert_eq!(driver.dropped_records(), 1);
}
