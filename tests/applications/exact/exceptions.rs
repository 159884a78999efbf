//! Rare cases that `exact()` corrects, refuses or counts, while `like_kafka_streams()` keeps the behaviour of Kafka Streams.
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use millstream::{
    dsl::{
        serde::{Serde, SerdeError},
        topology::Risk,
    },
    prelude::*,
};

use super::{
    implied::{drive, exact, skipping},
    rejections::{check_fix, input},
};
use crate::support::site::{HOUR, MINUTE, now_ms, topology};

/// Returns the drivers for `like_kafka_streams()` and `exact()`.
fn drivers(define: impl Fn(&StreamsBuilder)) -> [TopologyTestDriver; 2] {
    [topology(&define), exact(&define)].map(|topology| TopologyTestDriver::new(&topology).unwrap())
}

fn join_rates(builder: &StreamsBuilder) {
    let rates = builder.table_with::<String, i64>("rates", Materialized::named("versions").versioned(hours(1)));
    input(builder)
        .left_join(&rates, |_, rate| rate.copied().unwrap_or(0))
        .to("out");
}

#[test]
fn a_duplicate_whose_original_has_expired_is_counted() {
    let counts = drivers(|b| input(b).deduplicate(|_, n| *n, hours(1)).to("out")).map(|driver| {
        let rows = [(7, 0), (8, 150 * MINUTE), (9, 2 * HOUR), (7, HOUR)];
        assert_eq!(drive(&driver, &rows), [7, 8, 9, 7]);
        driver.dropped_records()
    });
    assert_eq!(counts, [0, 1]);
}

#[test]
fn a_lookup_before_the_history_retention_is_counted() {
    let counts = drivers(join_rates).map(|driver| {
        for (rate, time) in [(1_i64, 0), (2, 3 * HOUR)] {
            driver.pipe_at("rates", "a".to_owned(), rate, time).unwrap();
        }
        assert_eq!(drive(&driver, &[(5, HOUR), (5, 2 * HOUR)]), [0, 1]);
        driver.dropped_records()
    });
    assert_eq!(counts, [0, 1]);
}

#[test]
fn an_older_update_does_not_revive_a_key_that_was_deleted_at_its_own_time() {
    let rates = drivers(join_rates).map(|driver| {
        for (rate, time) in [(Some(2_i64), 20), (None, 20), (Some(1), 10)] {
            driver.pipe_at("rates", "a".to_owned(), rate, time).unwrap();
        }
        drive(&driver, &[(5, 15), (5, 25)])
    });
    assert_eq!(rates, [[1, 1], [1, 0]]);
}

#[test]
fn null_keys_pass_a_repartition_and_are_counted_before_a_join() {
    let results = drivers(|b| {
        let keyless = input(b).select_key(|_, _| None::<String>);
        keyless.repartition().to("out");
        drop(keyless.join(&b.table::<Option<String>, i64>("rows"), |n, _| *n));
    });
    let results = results.map(|driver| {
        driver.pipe("in", "a".to_owned(), 1_i64).unwrap();
        (driver.produced_to("out").len(), driver.dropped_records())
    });
    assert_eq!(results, [(0, 0), (1, 1)]);
}

#[test]
fn a_negative_event_time_goes_to_the_handler() {
    let failing = drivers(|b| {
        b.stream(Consumed::<String, i64>::topic("in").event_time(|n| *n))
            .to("out")
    });
    assert_eq!(
        failing.map(|driver| driver.pipe("in", "a".to_owned(), -5_i64).is_err()),
        [false, true]
    );
    let [_, driver] = drivers(|b| {
        b.stream(skipping("in").dead_letters("dead").event_time(|n| *n))
            .to("out")
    });
    assert_eq!(drive(&driver, &[(-5, 0), (5, 0)]), [5]);
    assert_eq!((driver.produced_to("dead").len(), driver.dropped_records()), (1, 1));
}

#[test]
fn legacy_windows_are_refused_only_for_unmatched_records() {
    let legacy = JoinWindows::legacy(minutes(1)).grace(seconds(0));
    let other = |b: &StreamsBuilder| b.stream::<String, i64>("other");
    check_fix("JoinWindows::of(", |b, fixed| {
        let windows = if fixed {
            JoinWindows::of(minutes(1)).grace(seconds(0))
        } else {
            legacy
        };
        input(b).left_join_stream(&other(b), |n, _| *n, windows).to("out");
    });
    exact(|b| input(b).join_stream(&other(b), |n, _| *n, legacy).to("out"));
}

#[derive(Clone)]
struct Amount(i64);

/// Writes one value, which goes to the store of what was emitted, and fails on the next, which is for the topic.
#[derive(Default)]
struct WritesOnce(AtomicBool);

impl Serde<Amount> for WritesOnce {
    fn serialize(&self, amount: &Amount, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        assert!(!self.0.swap(true, Relaxed));
        I64Serde.serialize(&amount.0, out)
    }
    fn deserialize(&self, bytes: &[u8]) -> Result<Amount, SerdeError> {
        I64Serde.deserialize(bytes).map(Amount)
    }
}

#[test]
fn no_handler_skips_a_record_for_the_topic_of_a_grouped_table() {
    let [_, driver] = drivers(|b| {
        b.default_serde::<Amount>(WritesOnce::default());
        drop(
            b.table(skipping("in"))
                .group_by(|key, n| (key.clone(), Amount(*n)))
                .count(),
        );
    });
    let error = driver.pipe("in", "a".to_owned(), 1_i64).unwrap_err().to_string();
    assert!(error.contains("the table downstream would stay wrong"), "{error}");
}

struct ReadsStore;

impl Processor<String, i64, String, i64> for ReadsStore {
    fn process(&mut self, cx: &ProcessorContext<'_, String, i64>, _: Record<'_, String, i64>) -> Result<(), BoxError> {
        cx.store::<VersionedKeyValueStore<String, i64>>("versions").map(drop)
    }
}

#[test]
fn a_processor_cannot_read_a_versioned_global_table() {
    let [refused, accepted] = [Risk::Slack, Risk::UnversionedGlobalTable].map(|risk| {
        let topology = exact(|b| {
            b.accept(risk);
            drop(b.versioned_global_table_with::<String, i64>("limits", seconds(5), "versions"));
            drop(b.stream(skipping("in")).process(|| ReadsStore));
        });
        let driver = TopologyTestDriver::new(&topology).unwrap();
        driver
            .pipe("in", "a".to_owned(), 1_i64)
            .map_err(|error| error.to_string())
    });
    assert!(refused.unwrap_err().contains("left_join_global"));
    accepted.unwrap();
}

#[test]
fn the_log_names_a_record_that_is_less_than_a_minute_ahead() {
    let windows = TimeWindows::of(seconds(1)).grace(seconds(0));
    let (now, file) = (now_ms(), tempfile::NamedTempFile::new().unwrap());
    let [_, driver] = drivers(|b| drop(input(b).group_by_key().windowed_by(windows).count()));
    let subscriber = tracing_subscriber::fmt().with_writer(file.reopen().unwrap()).finish();
    tracing::subscriber::with_default(subscriber, || {
        for time in [now, now + 50_000, now] {
            driver.pipe_at("in", "a".to_owned(), 1_i64, time).unwrap();
        }
    });
    let log = std::fs::read_to_string(file.path()).unwrap();
    for report in ["a record is ahead", "dropped records"] {
        let parts = [report, "in-0 offset 1 moved stream time", "max_ahead"];
        assert!(
            log.lines().any(|line| parts.iter().all(|part| line.contains(part))),
            "{log}"
        );
    }
}
