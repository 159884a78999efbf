//! The TTL of tables and stores in the test driver.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
use std::collections::BTreeMap;

use millstream_dsl::prelude::*;

use crate::{
    support::{FnProcessor, input, row_count, topology},
    timers::output,
};

fn ttl_store(ttl_ms: u64) -> Materialized<String, i64> {
    Materialized::named("rows").ttl(std::time::Duration::from_millis(ttl_ms))
}

fn run(define: impl FnOnce(&StreamsBuilder), records: &[(&str, &str, i64, i64)]) -> TopologyTestDriver {
    let driver = TopologyTestDriver::new(&topology(define)).unwrap();
    for (topic, key, value, time) in records {
        driver.pipe_at(topic, (*key).to_owned(), *value, *time).unwrap();
    }
    driver
}

fn assert_nothing_is_left(driver: &TopologyTestDriver) {
    let changelog = driver.produced_to("app-rows-changelog").into_iter();
    let compacted: BTreeMap<_, _> = changelog.map(|record| (record.key, record.value)).collect();
    assert!(!compacted.is_empty() && compacted.values().all(Option::is_none));
    for store in ["rows", "rows.ttl-index"] {
        assert_eq!(row_count(driver, store), 0, "{store}");
    }
}

#[test]
fn a_row_is_deleted_before_the_record_that_expires_it_is_processed() {
    for caching in [false, true] {
        let driver = run(
            |b| {
                b.stream::<String, i64>("in")
                    .group_by_key()
                    .count_with(ttl_store(10).caching(caching))
                    .to_stream()
                    .to("out")
            },
            &[
                ("in", "a", 0, 0),
                ("in", "a", 0, 9),
                ("in", "a", 0, 19),
                ("in", "old", 0, 9),
                ("in", "a", 0, 1),
            ],
        );
        assert_eq!(
            (output(&driver).as_str(), driver.dropped_records()),
            ("a=1@0 a=2@9 a=-@19 a=1@19 a=2@19", 1)
        );
        driver.finish().unwrap();
        assert_eq!(output(&driver), "", "the end of a bounded run keeps the rows");
        driver.advance_stream_time(100).unwrap();
        assert_eq!(output(&driver), "a=-@29");
        assert_nothing_is_left(&driver);
    }
}

#[test]
fn joined_stream_advances_the_time_that_expires_table_rows() {
    let define = |b: &StreamsBuilder| {
        let table = b.table_with::<String, i64>("table", ttl_store(10));
        b.stream::<String, i64>("in").join(&table, |_, row| *row).to("out");
    };
    let driver = run(define, &[("table", "a", 5, 0), ("in", "a", 0, 9), ("in", "a", 0, 10)]);
    assert_eq!(output(&driver), "a=5@9");
    assert_nothing_is_left(&driver);
}

#[test]
fn every_kind_of_table_retracts_an_expired_row_once() {
    type Table = KTable<String, i64>;
    #[expect(clippy::type_complexity, reason = "the signature types the closures")]
    let kinds: [fn(&StreamsBuilder, Table, Materialized<String, i64>) -> Table; 4] = [
        |b, _, rows| b.table_with("in", rows),
        |b, _, rows| b.stream::<String, i64>("in").to_table_with(rows),
        |b, _, rows| b.table::<String, i64>("in").filter_with(|_, _| true, rows),
        |b, other, rows| {
            b.table::<String, i64>("in")
                .outer_join_with(&other, |own, _| own.map_or(0, |own| *own), rows)
        },
    ];
    for (kind, caching) in kinds.into_iter().flat_map(|kind| [(kind, false), (kind, true)]) {
        let define = |b: &StreamsBuilder| {
            let table = kind(b, b.table("other"), ttl_store(10).caching(caching));
            table
                .group_by(|_, value| ("n".to_owned(), *value))
                .count()
                .to_stream()
                .to("out");
        };
        let driver = run(define, &[("in", "a", 1, 0), ("in", "b", 1, 5), ("in", "a", 2, 12)]);
        driver.advance_stream_time(50).unwrap();
        assert_eq!(output(&driver), "n=1@0 n=2@5 n=1@10 n=2@12 n=1@15 n=0@22");
    }
}

/// Forwards the stored value of the key (0 if absent). Then stores the record's value, unless that value is zero.
fn swap_value(ctx: &ProcessorContext<'_, String, i64>, record: Record<'_, String, i64>) -> Result<(), BoxError> {
    let store: KeyValueStore<String, i64> = ctx.store("rows")?;
    ctx.forward(record.with_value(&store.get(record.key)?.unwrap_or(0)))?;
    if *record.value != 0 {
        store.put(record.key, record.value)?;
    }
    Ok(())
}

fn swap(builder: &StreamsBuilder, store: Store<String, i64>) {
    input::<i64>(builder)
        .process_with(|| FnProcessor(swap_value), Processing::new().with_store(store))
        .to("out");
}

#[test]
fn reads_and_out_of_order_writes_do_not_change_the_expiry_time() {
    for caching in [false, true] {
        let driver = run(
            |b| swap(b, Store::key_value("rows").ttl(millis(10)).caching(caching)),
            &[
                ("in", "a", 1, 20),
                ("in", "a", 2, 3),
                ("in", "b", 1, 3),
                ("in", "a", 0, 29),
                ("in", "a", 0, 30),
            ],
        );
        assert_eq!(
            (output(&driver).as_str(), driver.dropped_records()),
            ("a=0@20 a=1@3 b=0@3 a=2@29 a=0@30", 1)
        );
        assert_nothing_is_left(&driver);
    }
}

#[test]
fn a_ttl_by_clock_ignores_event_time() {
    let driver = run(
        |b| swap(b, Store::key_value("rows").ttl_by_clock(millis(10))),
        &[("in", "a", 1, 0)],
    );
    driver.advance_wall_clock(millis(9)).unwrap();
    driver.pipe_at("in", "a".to_owned(), 0i64, 5_000).unwrap();
    assert_eq!(output(&driver), "a=0@0 a=1@5000");
    driver.advance_wall_clock(millis(1)).unwrap();
    assert_nothing_is_left(&driver);
}

#[test]
fn invalid_ttl_settings_fail_the_build() {
    let rejects = |text: &str, define: fn(&StreamsBuilder)| {
        let builder = StreamsBuilder::like_kafka_streams();
        define(&builder);
        let error = builder.build().map(drop).unwrap_err().to_string();
        assert!(error.contains(text), "{error}");
    };
    rejects("one millisecond", |b| {
        drop(b.table_with::<String, i64>("in", ttl_store(0)))
    });
    rejects("global", |b| {
        drop(b.global_table_with::<String, i64>("in", ttl_store(1)))
    });
    rejects("only key-value", |b| {
        drop(b.table_with::<String, i64>("in", ttl_store(1).versioned(days(1))))
    });
    rejects("only key-value", |b| {
        swap(b, Store::session("rows", days(1)).ttl(days(1)))
    });
    rejects("needs a name", |b| {
        drop(b.table_with::<String, i64>("in", Materialized::new().ttl(days(1))))
    });
    rejects("needs a name", |b| {
        drop(
            b.table::<String, i64>("in")
                .filter_with(|_, _| true, Materialized::new().ttl(days(1))),
        )
    });
    rejects("before `group_by`", |b| {
        drop(
            b.table::<String, i64>("in")
                .group_by(|key, n| (key.clone(), *n))
                .count_with(ttl_store(1)),
        )
    });
    rejects("close_when_idle", |b| {
        b.event_time(EventTime::default().close_when_idle(seconds(1)));
        drop(b.stream::<String, i64>("in").repartition().to_table_with(ttl_store(1)));
    });
}
