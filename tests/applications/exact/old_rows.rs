//! Records that are far older than those before them in their partition, as in a snapshot that is written in key order.
use millstream::prelude::*;

use super::implied::exact;
use crate::support::site::{DAY, HOUR, MINUTE, TestEnv, now_ms, topology, unconfirmed_payments};

const TODAY: i64 = 20_000 * DAY;

fn customers() -> Materialized<String, i64> {
    Materialized::named("customers").versioned(days(7))
}

/// Replaces each order with the row of its customer, or 0.
fn enrich(builder: &StreamsBuilder) {
    let rows = builder.table_with("rows", customers());
    let orders = builder.stream::<String, i64>("in");
    orders.left_join(&rows, |_, row| row.copied().unwrap_or(0)).to("out");
}

/// Loads (key, row, age in days), and returns the rows of Ann, Bob and Eve, and the number of dropped records.
fn load(topology: &Topology, rows: &[(&str, Option<i64>, i64)]) -> (Vec<i64>, u64) {
    let driver = TopologyTestDriver::new(topology).unwrap();
    for (key, row, age) in rows {
        driver
            .pipe_at("rows", (*key).to_owned(), *row, TODAY - age * DAY)
            .unwrap();
    }
    for key in ["ann", "bob", "eve"] {
        driver.pipe_at("in", key.to_owned(), 1_i64, TODAY).unwrap();
    }
    let results = driver.read::<String, i64>("out").unwrap();
    (
        results.into_iter().map(|(_, row)| row).collect(),
        driver.dropped_records(),
    )
}

#[test]
fn a_versioned_table_keeps_the_only_row_of_a_key() {
    let snapshot = [("ann", Some(1), 2), ("bob", Some(2), 700), ("eve", Some(3), 30)];
    assert_eq!(load(&exact(enrich), &snapshot), (vec![1, 2, 3], 0));
    assert_eq!(load(&topology(enrich), &snapshot), (vec![1, 0, 0], 2));
}

#[test]
fn an_old_update_applies_unless_its_key_has_a_later_version() {
    let updates = [
        ("ann", Some(1), 2),
        ("ann", Some(9), 30),
        ("bob", Some(9), 700),
        ("bob", Some(2), 600),
        ("bob", Some(9), 650),
        ("eve", Some(9), 700),
        ("eve", None, 600),
        ("ann", Some(1), 0),
        ("eve", Some(9), 650),
    ];
    assert_eq!(load(&exact(enrich), &updates), (vec![1, 2, 0], 3));
}

#[test]
fn a_versioned_global_table_keeps_the_only_row_of_a_key() {
    let snapshot = [("ann", Some(1), 2), ("bob", Some(2), 700), ("eve", Some(3), 30)];
    let topology = exact(|builder| {
        let rows = builder.versioned_global_table::<String, i64>("rows", seconds(5));
        let orders = builder.stream::<String, i64>("in");
        orders.join_global(&rows, |key, _| key.clone(), |_, row| *row).to("out");
    });
    assert_eq!(load(&topology, &snapshot), (vec![1, 2, 3], 0));
}

#[tokio::test]
async fn old_rows_are_restored_also_from_a_compacted_changelog() {
    let (mut env, now) = (TestEnv::new(&["rows", "in", "out"], 1), now_ms());
    env.deadline += minutes(1);
    // The last two updates are superseded: one within the history retention, and one before it.
    let rows = [
        ("ann", 1, 20),
        ("bob", 2, 700),
        ("eve", 3, 50),
        ("ann", 9, 21),
        ("eve", 9, 60),
    ];
    env.write("rows", rows.map(|(key, row, age)| (key, row, now - age * DAY)));
    env.run(exact(enrich)).await.unwrap();
    for is_compacted in [false, true] {
        if is_compacted {
            env.cluster.clean_logs();
            let changelog = env.cluster.read("shop-customers-changelog", BytesSerde, BytesSerde);
            assert_eq!(changelog.unwrap().len(), 3);
        }
        env.dir = tempfile::tempdir().unwrap();
        env.write("in", ["ann", "bob", "eve"].map(|key| (key, 1, now_ms())));
        env.run(exact(enrich)).await.unwrap();
    }
    let rows = Vec::from_iter(env.read("out").into_iter().map(|(_, row)| row));
    assert_eq!(rows, [1, 2, 3, 1, 2, 3]);
}

async fn out_of_order_records(env: &TestEnv, topology: Topology) -> u64 {
    let app = env.start(env.app(), topology).await;
    app.until_caught_up(env.time_left()).await.unwrap();
    let count = app.metrics().records_out_of_order;
    env.close(app).await.unwrap();
    count
}

#[tokio::test]
async fn a_row_that_a_join_has_missed_is_counted() {
    let (env, now) = (TestEnv::new(&["rows", "in", "out"], 1), now_ms());
    env.write("rows", [("ann", 1, now - HOUR), ("bob", 2, now - 700 * DAY)]);
    env.write("in", [("bob", 1, now - 2 * DAY)]);
    let join = exact(|builder| {
        let rows = builder.table::<String, i64>("rows");
        builder.stream::<String, i64>("in").join(&rows, |_, row| *row).to("out");
    });
    assert_eq!(out_of_order_records(&env, join).await, 1);
    assert_eq!(env.read("out"), []);
}

#[tokio::test]
async fn payments_of_yesterday_that_time_out_at_once_are_counted_also_after_a_restart() {
    let (env, now) = (TestEnv::new(&["in", "out"], 1), now_ms());
    let timeouts = || exact(|builder| unconfirmed_payments(&builder.stream::<String, i64>("in")).to("out"));
    env.write(
        "in",
        [("ann", 5, now), ("bob", 7, now - DAY), ("bob", 0, now - DAY + MINUTE)],
    );
    assert_eq!(out_of_order_records(&env, timeouts()).await, 2);
    assert_eq!(env.values("out", "bob"), [7]);
    env.write("in", [("eve", 9, now - HOUR)]);
    assert!(out_of_order_records(&env, timeouts()).await >= 1);
}
