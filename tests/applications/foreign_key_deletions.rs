//! An inner foreign-key join deletes its results although rows change while responses are in flight.

use std::collections::BTreeMap;
use std::time::Duration;

use millstream::cluster::StartOffset;
use millstream::prelude::*;

use crate::support::{app, run_app};

/// The possible states of an order. `None` is a tombstone. In a value, the tens digit is the customer ID, and `row`
/// adds the step as the ones digit. Customers 1 and 2 exist, 3 never exists, 4 is deleted, and 0 means no foreign key.
const STATES: [Option<i64>; 6] = [None, Some(0), Some(10), Some(20), Some(30), Some(40)];
/// There is one order for each possible sequence of four states.
const ORDERS: i64 = 6_i64.pow(4);

fn row(order: i64, step: u32) -> Option<i64> {
    STATES[usize::try_from(order / 6_i64.pow(step) % 6).unwrap()].map(|row| row + i64::from(step))
}

async fn assert_join_converges(cache_bytes: usize) {
    let (cluster, dir) = (MemoryCluster::new(), tempfile::tempdir().unwrap());
    cluster.create_topics(&["orders", "customers", "out"], 4).unwrap();
    let nullable = || OptionSerde::new(I64Serde);
    let write = |topic: &str, rows: Vec<(i64, Option<i64>)>| cluster.write(topic, I64Serde, nullable(), rows).unwrap();
    let run = async || {
        let builder = StreamsBuilder::like_kafka_streams();
        let customers = builder.table::<i64, i64>("customers");
        let orders = builder.table::<i64, i64>("orders");
        let joined = orders.join_on(&customers, |row| (*row >= 10).then_some(row / 10), |row, _| *row);
        joined.to_stream().to("out");
        let app = app(dir.path())
            .record_cache_bytes(cache_bytes)
            .commit_interval(Duration::from_millis(20));
        run_app(app, &cluster, builder.build().unwrap()).await;
    };
    write("customers", vec![(1, Some(0)), (2, Some(0)), (4, Some(0))]);
    write("orders", (0..ORDERS).map(|order| (order, row(order, 0))).collect());
    run().await;
    write("customers", vec![(4, None)]);
    // The timestamps decrease, so the task selects the remaining order updates before the join responses.
    let mut orders = cluster.writer("orders", I64Serde, nullable()).unwrap();
    for (step, order) in (1..4).flat_map(|step| (0..ORDERS).map(move |order| (step, order))) {
        orders
            .send_at(order, row(order, step), (4 - i64::from(step)) * ORDERS - order)
            .unwrap();
    }
    orders.flush().unwrap();
    run().await;

    let mut results = BTreeMap::new();
    let mut reader = cluster
        .reader("out", I64Serde, nullable(), StartOffset::Earliest)
        .unwrap();
    let read = reader.read_to_end(|record| {
        assert!(record.headers.is_empty());
        results.insert(record.key, record.value);
    });
    read.unwrap();
    let expected = |order: i64| row(order, 3).filter(|row| (10..30).contains(row));
    let mismatches = (0..ORDERS).filter(|order| results.get(order).copied().flatten() != expected(*order));
    assert_eq!(mismatches.count(), 0);
}

#[tokio::test]
async fn every_sequence_of_updates_converges_without_a_cache() {
    assert_join_converges(0).await;
}

#[tokio::test]
async fn every_sequence_of_updates_converges_with_a_cache_that_evicts() {
    assert_join_converges(32 << 10).await;
}
