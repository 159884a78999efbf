//! Table joins converge although both tables change while their updates are in record caches.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering::SeqCst};

use millstream::prelude::*;

use crate::support::{TIMEOUT, caught_up_app, close, until};

type Table = KTable<i64, i64>;
type Rows = BTreeMap<i64, i64>;

const KEYS: i64 = 200;

/// Returns an application with record caches that commits only when `until_caught_up` requests it.
fn app(dir: &std::path::Path) -> KafkaStreamsBuilder {
    KafkaStreams::builder("joins")
        .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
        .state_dir(dir)
        .commit_interval(minutes(10))
}

/// Applies pseudo-random updates and deletions to two tables, in several commits. Returns [left, right, join result].
async fn run(join: fn(&Table, &Table) -> Table) -> [Rows; 3] {
    let (cluster, dir) = (MemoryCluster::new(), tempfile::tempdir().unwrap());
    let (topics, nullable) = (["left", "right", "out"], || OptionSerde::new(I64Serde));
    cluster.create_topics(&topics, 8).unwrap();
    let builder = StreamsBuilder::like_kafka_streams();
    join(&builder.table("left"), &builder.table("right"))
        .to_stream()
        .to("out");
    let app = app(dir.path()).start_on(cluster.clone(), builder.build().unwrap());
    let (app, mut seed) = (app.await.unwrap(), 1_i64);
    let mut random_below = |limit: i64| {
        seed = seed * 48_271 % 0x7fff_ffff;
        seed % limit
    };
    for round in 0..6 {
        app.handle().pause().unwrap();
        for (side, topic) in (0..).zip(&topics[..2]) {
            let mut writer = cluster.writer(topic, I64Serde, nullable()).unwrap();
            for n in 0..2 * KEYS {
                let value = (random_below(2) == 0).then(|| random_below(KEYS));
                writer
                    .send_at(random_below(KEYS), value, (round * 2 * KEYS + n) * 2 + side + 1)
                    .unwrap();
            }
            writer.flush().unwrap();
        }
        app.handle().resume().unwrap();
        app.until_caught_up(TIMEOUT).await.unwrap();
    }
    close(app).await;
    topics.map(|topic| {
        let latest = BTreeMap::from_iter(cluster.read(topic, I64Serde, nullable()).unwrap());
        latest.into_iter().filter_map(|(key, row)| Some((key, row?))).collect()
    })
}

#[tokio::test]
async fn an_inner_join_deletes_a_result_when_both_rows_are_deleted() {
    let [left, right, out] = run(|left, right| left.join(right, |a, b| a + b)).await;
    let expected = left.iter().filter_map(|(key, a)| Some((*key, a + right.get(key)?)));
    assert_eq!(out, expected.collect());
}

#[tokio::test]
async fn an_aggregate_of_a_join_counts_each_result_once() {
    let count = |left: &Table, right: &Table| left.join(right, |a, _| *a).group_by(|_, a| (0_i64, *a)).count();
    let [left, right, out] = run(count).await;
    assert_eq!(
        out[&0],
        left.keys().filter(|key| right.contains_key(key)).count() as i64
    );
}

#[tokio::test]
async fn foreign_key_join_deletes_the_result_of_a_row_that_was_only_cached() {
    static JOINED: AtomicI64 = AtomicI64::new(0);
    let (cluster, dir) = (MemoryCluster::new(), tempfile::tempdir().unwrap());
    let nullable = || OptionSerde::new(I64Serde);
    cluster.create_topics(&["left", "right", "out"], 8).unwrap();
    let builder = StreamsBuilder::like_kafka_streams();
    let table = |topic: &str, store| builder.stream::<i64, Option<i64>>(topic).to_table_opt_with(store);
    let left: Table = table("left", Materialized::named("left").caching(false));
    let right: Table = table("right", Materialized::named("right"));
    let joined = left.join_on(&right, |row| Some(*row), |_, _| JOINED.fetch_add(1, SeqCst));
    joined.to_stream().to("out");
    let app = caught_up_app(app(dir.path()), &cluster, builder.build().unwrap()).await;
    let write = |topic, round: i64, exists: bool| {
        let rows = (round * KEYS..(round + 1) * KEYS).map(|key| (key, exists.then_some(key)));
        cluster.write(topic, I64Serde, nullable(), rows).unwrap();
    };
    let results = || {
        let latest = BTreeMap::from_iter(cluster.read("out", I64Serde, nullable()).unwrap());
        latest.values().flatten().count() as i64
    };
    let processed = || app.metrics().records_processed;
    // The stream thread flushes its cache early until it has measured what a flush costs, so the first rounds may not
    // keep the rows cached.
    for round in 0..5 {
        JOINED.store(0, SeqCst);
        let before = processed();
        write("right", round, true);
        until("the rows are cached", || processed() >= before + KEYS as u64).await;
        write("left", round, true);
        until("every row has a result", || JOINED.load(SeqCst) >= KEYS).await;
        write("right", round, false);
        app.until_caught_up(TIMEOUT).await.unwrap();
        assert_eq!(results(), 0);
    }
    close(app).await;
}
