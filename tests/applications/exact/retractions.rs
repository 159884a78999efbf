//! Under `exact()`, a retraction uses what was emitted, also after a deployment has changed a function.
use std::collections::BTreeMap;

use millstream::prelude::*;

use crate::shop::{HOUR, Shop, ago, app};

pub(super) type Table = KTable<String, i64>;
/// Derives a table from two others and a setting.
type Derive = fn(&Table, &Table, i64) -> Table;

pub(super) fn total<K: 'static>(table: &KTable<K, i64>) -> Table {
    table
        .group_by(|_, n| ("all".to_owned(), *n))
        .reduce_with(|sum, n| sum + n, |sum, n| sum - n, "total")
}

fn version(builder: &StreamsBuilder, derive: Derive, setting: i64) -> Result<Topology, BuildError> {
    builder.event_time(EventTime::ordered().max_delay(millis(50)));
    let (rows, others) = (builder.table_with("in", "rows"), builder.table_with("other", "others"));
    derive(&rows, &others, setting).to_stream().to("out");
    builder.build()
}

/// Writes the rows `a`, `b` and `c` of both topics, runs the topology, and returns the results other than zero.
async fn run(shop: &Shop, topology: Topology, values: &[Option<i64>]) -> BTreeMap<String, i64> {
    let serde = || OptionSerde::new(I64Serde);
    for (topic, age) in [("other", 1), ("in", 0)] {
        let mut writer = shop.cluster.writer(topic, StringSerde, serde()).unwrap();
        for (key, value) in ["a", "b", "c"].into_iter().zip(values) {
            writer.send_at(key, *value, ago(age)).unwrap();
        }
        writer.flush().unwrap();
    }
    shop.run_as(app(&shop.dir), topology).await.unwrap();
    let last = BTreeMap::from_iter(shop.cluster.read("out", StringSerde, serde()).unwrap());
    last.into_iter()
        .filter_map(|(key, value)| Some((key, value.filter(|n| *n != 0)?)))
        .collect()
}

/// Fills the tables with the setting 50, and empties them with 80. They start under `exact()`, or move to it.
async fn check_change(derive: Derive) {
    for first in [StreamsBuilder::exact, StreamsBuilder::like_kafka_streams] {
        let shop = Shop::new(&["in", "other", "out"], 1);
        let exact = |setting| version(&StreamsBuilder::exact(), derive, setting).unwrap();
        let first = version(&first(), derive, 50).unwrap();
        let filled = run(&shop, first, &[60, 60, 10].map(Some)).await;
        assert!(!filled.is_empty());
        assert_eq!(run(&shop, exact(50), &[]).await, filled);
        assert_eq!(run(&shop, exact(80), &[None; 3]).await, BTreeMap::new());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_changed_fee_does_not_corrupt_the_total() {
    check_change(|rows, _, fee| total(&rows.map_values(move |n| n * fee))).await;
    check_change(|rows, others, fee| total(&rows.join(others, move |n, _| n * fee))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_passes_a_changed_filter() {
    check_change(|rows, _, limit| rows.filter(move |_, n| *n > limit)).await;
    check_change(|rows, _, limit| total(&rows.filter(move |_, n| *n > limit))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_changed_filter_with_a_store_is_also_right_under_new() {
    let derive: Derive =
        |rows, _, limit| total(&rows.filter_with(move |_, n| *n > limit, Materialized::named("risky")));
    for create in [StreamsBuilder::like_kafka_streams, StreamsBuilder::exact] {
        let shop = Shop::new(&["in", "other", "out"], 1);
        let topology = |limit| version(&create(), derive, limit).unwrap();
        assert_eq!(run(&shop, topology(50), &[60, 60, 10].map(Some)).await["all"], 120);
        assert_eq!(run(&shop, topology(80), &[None; 3]).await, BTreeMap::new());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_passes_a_join_with_a_changed_filter() {
    check_change(|rows, others, limit| rows.filter(move |_, n| *n > limit).join(others, |n, _| *n)).await;
    check_change(|rows, others, limit| {
        rows.filter(move |_, n| *n > limit)
            .join_with(others, |n, _| *n, "joined")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_row_leaves_the_group_of_the_earlier_selector() {
    check_change(|rows, _, group| rows.group_by(move |_, n| (group.to_string(), *n)).count()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_passes_a_foreign_key_join_with_changed_functions() {
    check_change(|rows, others, limit| {
        rows.filter(move |_, n| *n > limit)
            .left_join_on(others, move |_| limit.to_string(), |n, _| *n)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_added_aggregation_starts_from_the_emitted_values() {
    check_change(|rows, _, fee| {
        let groups = rows.group_by(move |_, n| ("all".to_owned(), n * fee));
        let sum = |name: &str| groups.reduce_with(|sum, n| sum + n, |sum, n| sum - n, name);
        let first = sum("first");
        if fee == 50 { first } else { sum("second") }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_window_retracts_its_earlier_result() {
    for sessions in [false, true] {
        let (shop, time) = (Shop::new(&["in", "out"], 1), ago(HOUR));
        for (fee, expected) in [(2, 2), (3, 6)] {
            let builder = StreamsBuilder::exact();
            builder.event_time(EventTime::ordered().max_delay(millis(50)));
            let cards = builder.stream::<String, i64>("in").group_by_key();
            let counts = match sessions {
                true => cards.windowed_by(SessionWindows::of(hours(1)).grace(days(1))).count(),
                false => cards.windowed_by(TimeWindows::of(hours(1)).grace(days(1))).count(),
            };
            total(&counts.map_values(move |n| n * fee)).to_stream().to("out");
            shop.write("in", [("card", 1, time)]);
            shop.run_as(app(&shop.dir), builder.build().unwrap()).await.unwrap();
            assert_eq!(shop.output().pop().unwrap().1, expected);
        }
    }
}

#[test]
fn an_expired_row_is_retracted_and_an_older_version_is_not() {
    let rows = || Materialized::<String, i64>::named("rows");
    for (store, updates, expected) in [
        (
            rows().ttl(millis(50)),
            [("a", 1_i64, 10), ("b", 2, 100), ("b", 3, 101)],
            3,
        ),
        (rows().versioned(hours(1)), [("a", 1, 10), ("a", 2, 5), ("a", 4, 20)], 4),
    ] {
        let builder = StreamsBuilder::exact();
        total(&builder.table_with("in", store).filter(|_, n| *n > 0))
            .to_stream()
            .to("out");
        let driver = TopologyTestDriver::new(&builder.build().unwrap()).unwrap();
        for (key, value, time) in updates {
            driver.pipe_at("in", key.to_owned(), value, time).unwrap();
        }
        assert_eq!(driver.read::<String, i64>("out").unwrap().pop().unwrap().1, expected);
    }
}

#[test]
fn only_the_needed_stores_are_added_and_other_topologies_warn() {
    struct NoSerde(i64);
    let cases: [(Derive, &[&str]); 5] = [
        (
            |rows, others, _| rows.join(others, |n, _| *n).map_values(|n| n + 1),
            &[],
        ),
        (|rows, _, _| rows.filter_with(|_, n| *n > 0, "positive"), &[]),
        (
            |rows, _, _| rows.filter(|_, n| *n > 0).filter(|_, n| *n < 9),
            &["rows-filter"],
        ),
        (
            |rows, others, _| rows.join(&others.filter(|_, n| *n > 0), |n, _| *n),
            &["others-filter", "others-join"],
        ),
        (
            |rows, _, _| {
                total(
                    &rows
                        .map_values(|n| NoSerde(*n))
                        .filter(|_, n| n.0 > 0)
                        .map_values(|n| n.0),
                )
            },
            &["total"],
        ),
    ];
    for (derive, expected) in cases {
        let builder = StreamsBuilder::exact();
        builder.require_explicit_names();
        let topology = version(&builder, derive, 0).unwrap();
        let stores = topology.subtopologies().iter().flat_map(|part| &part.stores);
        let mut names = Vec::from_iter(stores.filter_map(|store| store.spec.name.strip_suffix("-emitted")));
        names.sort_unstable();
        assert_eq!(names, expected);
        assert_eq!(topology.warnings(), [""; 0]);
        let warnings = version(&StreamsBuilder::like_kafka_streams(), derive, 0)
            .unwrap()
            .warnings()
            .concat();
        assert_eq!(warnings.contains(file!()), !expected.is_empty(), "{warnings}");
    }
}

#[test]
fn a_numbered_store_is_not_an_explicit_name() {
    let builder = StreamsBuilder::exact();
    builder.require_explicit_names();
    let two_filters: Derive = |rows, _, _| {
        rows.filter(|_, n| *n < 0).to_stream().to("negative");
        rows.filter(|_, n| *n > 0)
    };
    let error = version(&builder, two_filters, 0).unwrap_err().to_string();
    assert!(error.contains(file!()) && error.contains(".operator("), "{error}");
}

#[test]
fn a_filter_omits_the_tombstones_of_rows_that_it_has_not_emitted() {
    let topology = version(&StreamsBuilder::exact(), |rows, _, _| rows.filter(|_, n| *n > 5), 0).unwrap();
    let driver = TopologyTestDriver::new(&topology).unwrap();
    for value in [1_i64, 2, 7, 3, 4] {
        driver.pipe("in", "a".to_owned(), value).unwrap();
    }
    assert_eq!(
        driver.read::<String, Option<i64>>("out").unwrap(),
        [Some(7), None].map(|n| ("a".to_owned(), n))
    );
}

#[test]
fn a_sliding_window_between_two_records_counts_once() {
    let builder = StreamsBuilder::exact();
    let windows = SlidingWindows::of(millis(10)).grace(millis(10));
    let counts = builder
        .stream::<String, i64>("in")
        .group_by_key()
        .windowed_by(windows)
        .count();
    counts
        .group_by(|key, count| (key.window.start, *count))
        .count()
        .to_stream()
        .to("out");
    let driver = TopologyTestDriver::new(&builder.build().unwrap()).unwrap();
    for time in [711, 720, 731] {
        driver.pipe_at("in", "card".to_owned(), 1_i64, time).unwrap();
    }
    let windows_by_start = std::collections::BTreeMap::from_iter(driver.read::<i64, i64>("out").unwrap());
    assert_eq!(windows_by_start, [701, 710, 712, 721].map(|start| (start, 1)).into());
}
