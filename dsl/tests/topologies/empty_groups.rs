//! `delete_empty_groups` in the test driver.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
use std::collections::BTreeMap;

use millstream_dsl::prelude::*;

use crate::{
    support::{row_count, topology},
    timers::output,
};

type Aggregate = fn(&KGroupedTable<String, i64>, Materialized<String, i64>) -> KTable<String, i64>;

const COUNT: Aggregate = |groups, store| groups.count_with(store);
const SUMS: [Aggregate; 2] = [
    |groups, store| groups.reduce_with(|sum, n| sum + n, |sum, n| sum - n, store),
    |groups, store| groups.aggregate_with(|| 0, |_, n, sum| sum + n, |_, n, sum| sum - n, store),
];

/// Groups the rows of `in` by their absolute value.
fn grouped(builder: &StreamsBuilder) -> KGroupedTable<String, i64> {
    builder.event_time(EventTime::default().close_when_idle(days(1)));
    let table = builder.table::<String, i64>("in");
    table.group_by(|_, n| (format!("g{}", n.abs()), *n))
}

fn run(define: impl FnOnce(&StreamsBuilder), updates: &[(&str, Option<i64>)]) -> TopologyTestDriver {
    let driver = TopologyTestDriver::new(&topology(define)).unwrap();
    for (time, (key, value)) in (0..).zip(updates) {
        driver.pipe_at("in", (*key).to_owned(), *value, time).unwrap();
    }
    driver
}

#[test]
fn a_group_is_deleted_with_its_last_row_whatever_its_result() {
    let updates = [
        ("a", Some(1)),
        ("b", Some(-1)),
        ("a", None),
        ("b", Some(1)),
        ("b", Some(2)),
        ("a", Some(1)),
    ];
    let sums = "g1=1@0 g1=0@1 g1=-1@2 g1=1@3 g1=-@4 g2=2@4 g1=1@5";
    let counts = "g1=1@0 g1=2@1 g1=1@2 g1=1@3 g1=-@4 g2=1@4 g1=1@5";
    for (aggregate, expected) in [(COUNT, counts), (SUMS[0], sums), (SUMS[1], sums)] {
        let define = |b: &StreamsBuilder| {
            let groups = grouped(b).delete_empty_groups();
            aggregate(&groups, Materialized::named("rows")).to_stream().to("out");
        };
        assert_eq!(output(&run(define, &updates)), expected);
    }
}

#[test]
fn nothing_is_left_of_groups_whose_rows_have_expired() {
    for (aggregate, stores) in [(COUNT, &["rows"][..]), (SUMS[0], &["rows", "rows-group-sizes"])] {
        let builder = StreamsBuilder::exact();
        let table = builder.table_with::<String, i64>("in", Materialized::named("table").ttl(millis(10)));
        let groups = table.group_by(|_, n| (n.to_string(), *n)).delete_empty_groups();
        let _rows = aggregate(&groups, Materialized::named("rows"));
        let driver = TopologyTestDriver::new(&builder.build().unwrap()).unwrap();
        (0..50).for_each(|n| driver.pipe_at("in", format!("k{n}"), n / 2, n).unwrap());
        driver.advance_stream_time(100).unwrap();
        for store in stores {
            let changelog = driver.produced_to(&format!("app-{store}-changelog")).into_iter();
            let compacted: BTreeMap<_, _> = changelog.map(|record| (record.key, record.value)).collect();
            assert!(
                compacted.len() == 25 && compacted.values().all(Option::is_none),
                "{store}"
            );
            assert_eq!(row_count(&driver, store), 0, "{store}");
        }
    }
}

#[test]
fn other_aggregations_of_the_grouping_keep_their_empty_groups() {
    let define = |b: &StreamsBuilder| {
        let groups = grouped(b);
        let _deleting = groups.delete_empty_groups().count();
        groups.count().to_stream().to("out");
    };
    assert_eq!(output(&run(define, &[("a", Some(1)), ("a", None)])), "g1=1@0 g1=0@1");
}

#[test]
fn a_topology_with_the_old_values_of_kafka_streams_is_rejected() {
    let builder = StreamsBuilder::like_kafka_streams();
    let groups = builder.table::<String, i64>("in").group_by(|_, n| (*n, *n));
    let _rows = groups.delete_empty_groups().count();
    assert!(builder.build().err().unwrap().to_string().contains("exact()"));
}

#[test]
fn a_versioned_store_is_rejected() {
    let builder = StreamsBuilder::like_kafka_streams();
    let store = Materialized::named("rows").versioned(days(1));
    let _rows = grouped(&builder).delete_empty_groups().count_with(store);
    assert!(
        builder
            .build()
            .err()
            .unwrap()
            .to_string()
            .contains("cannot be versioned")
    );
}
