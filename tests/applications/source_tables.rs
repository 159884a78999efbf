//! Tests the source table optimisation, with which a table uses its source topic as its changelog. The tests cover
//! restoration, standby replicas, and switching the optimisation off and on.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use millstream::{ErrorKind, TopologyChanges, dsl::topology::TopologyBuilder, prelude::*, testing::Simulator};
use tempfile::{TempDir, tempdir};

use crate::support::{
    self, TIMEOUT, close, cluster_with_heartbeat, commit_offsets, delete_records, latest, optimized_builder,
    set_topic_config, skip_unreadable, start_app, until, write_timed,
};

const KEYS: i64 = 40;

fn cluster() -> MemoryCluster {
    support::init_logging();
    cluster_with_heartbeat(200, &["prices", "asks", "out", "updates", "dead"], 4)
}

fn app(dir: &TempDir) -> KafkaStreamsBuilder {
    support::app(dir.path()).handlers(skip_unreadable(Some("dead")))
}

/// Joins each record of `asks` with the price of its key, or with -1 if there is no price. The timestamp extractor uses
/// the price as the timestamp, so a record with a negative price is dropped.
fn prices_with_store(optimizations: Optimizations, store: Materialized<String, i64>) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams_with_config(TopologyConfig {
        optimizations,
        ..TopologyConfig::default()
    });
    let times = TimestampExtractor::<String, i64>::custom(|record| *record.value);
    let prices = builder.table_with::<String, i64>(Consumed::topic("prices").timestamps(times), store);
    prices.to_stream().map_values(|_| 1_i64).to("updates");
    let asks = builder.stream::<String, i64>("asks");
    asks.left_join(&prices, |_, price| price.copied().unwrap_or(-1))
        .to("out");
    builder.build().unwrap()
}

fn prices(optimizations: Optimizations) -> Topology {
    prices_with_store(optimizations, Materialized::named("prices"))
}

fn write(cluster: &MemoryCluster, topic: &str, keys: Range<i64>, value: Option<i64>) {
    let nullable = OptionSerde::new(Arc::new(I64Serde) as SharedSerde<i64>);
    let records = keys.map(|n| (format!("{n:02}"), value));
    cluster.write(topic, StringSerde, nullable, records).unwrap();
}

fn write_unreadable(cluster: &MemoryCluster, keys: Range<i64>) {
    let records = keys.map(|n| (format!("{n:02}"), "n/a"));
    cluster.write("prices", StringSerde, StringSerde, records).unwrap();
}

fn records_in(cluster: &MemoryCluster, topic: &str) -> usize {
    let nullable = OptionSerde::new(Arc::new(BytesSerde) as SharedSerde<Vec<u8>>);
    cluster.read(topic, StringSerde, nullable).unwrap().len()
}

/// The price of each key, as the running application joins it.
async fn joined_prices_of(app: &KafkaStreams, cluster: &MemoryCluster) -> Vec<i64> {
    app.until_caught_up(TIMEOUT).await.unwrap();
    write(cluster, "asks", 0..KEYS, Some(0));
    app.until_caught_up(TIMEOUT).await.unwrap();
    latest(cluster).into_values().collect()
}

async fn run(app: KafkaStreamsBuilder, cluster: &MemoryCluster, topology: Topology) -> Vec<i64> {
    let app = start_app(app, cluster, topology).await;
    let joined_prices = joined_prices_of(&app, cluster).await;
    close(app).await;
    joined_prices
}

/// Processes `prices` on one instance, restores it on a second, and asserts that both instances join the same prices.
async fn processed_and_restored(cluster: &MemoryCluster, topology: &Topology) -> Vec<i64> {
    let (first, second) = (tempdir().unwrap(), tempdir().unwrap());
    let processed = run(app(&first), cluster, topology.clone()).await;
    assert_eq!(run(app(&second), cluster, topology.clone()).await, processed);
    processed
}

#[tokio::test]
async fn records_that_processing_dropped_are_not_restored() {
    let cluster = cluster();
    write(&cluster, "prices", 0..KEYS, Some(3));
    write_unreadable(&cluster, 0..10);
    write(&cluster, "prices", 10..20, Some(-5));
    write(&cluster, "prices", 30..KEYS, None);
    let nullable = OptionSerde::new(Arc::new(StringSerde) as SharedSerde<String>);
    cluster
        .write("prices", nullable, I64Serde, [(None::<String>, 9_i64)])
        .unwrap();
    let found = processed_and_restored(&cluster, &prices(Optimizations::ALL)).await;
    assert_eq!(found, [[3; 10], [3; 10], [3; 10], [-1; 10]].concat());
    assert_eq!(
        (records_in(&cluster, "dead"), records_in(&cluster, "updates")),
        (10, 50)
    );
}

#[tokio::test]
async fn rows_are_restored_with_their_extracted_timestamps() {
    let cluster = cluster();
    write(&cluster, "prices", 0..KEYS, Some(7));
    write(&cluster, "prices", 0..KEYS, Some(5));
    let topology = prices_with_store(Optimizations::ALL, Materialized::named("prices").versioned(hours(1)));
    assert_eq!(processed_and_restored(&cluster, &topology).await, [7; 40]);
}

#[tokio::test]
async fn rows_are_restored_in_the_format_of_their_store() {
    let cluster = cluster();
    write(&cluster, "prices", 0..KEYS, Some(7));
    let topology = prices_with_store(
        Optimizations::ALL,
        Materialized::named("prices").value_serde(json::<i64>()),
    );
    assert_eq!(processed_and_restored(&cluster, &topology).await, [7; 40]);
}

#[tokio::test]
async fn a_global_table_drops_the_same_records_on_every_instance() {
    let cluster = cluster();
    write(&cluster, "prices", 0..KEYS, Some(3));
    write_unreadable(&cluster, 0..10);
    let builder = StreamsBuilder::like_kafka_streams();
    let prices = builder.global_table::<String, i64>("prices");
    let asks = builder.stream::<String, i64>("asks");
    asks.join_global(&prices, |key, _| key.clone(), |_, price| *price)
        .to("out");
    assert_eq!(
        processed_and_restored(&cluster, &builder.build().unwrap()).await,
        [3; 40]
    );
}

async fn assert_toggling_loses_nothing(protocol: GroupProtocol, prices: fn(Optimizations) -> Topology) {
    let (cluster, kept_dir) = (cluster(), tempdir().unwrap());
    let mut expected = vec![3; 40];
    write(&cluster, "prices", 0..KEYS, Some(3));
    write_unreadable(&cluster, 20..30);
    let (on, off) = (Optimizations::ALL, Optimizations::NONE);
    let steps = [
        (on, true),
        (off, true),
        (off, false),
        (on, true),
        (off, false),
        (off, true),
        (on, false),
    ];
    for (step, (optimizations, keeps_directory)) in (0_u8..).zip(steps) {
        // Update one row and delete another in each step, so that a changelog from an earlier step is stale.
        for (key, price) in [(step, Some(100)), (step + 10, None)] {
            write(&cluster, "prices", key.into()..i64::from(key) + 1, price);
            expected[usize::from(key)] = price.unwrap_or(-1);
        }
        let empty = tempdir().unwrap();
        let app = app(if keeps_directory { &kept_dir } else { &empty }).group_protocol(protocol);
        assert_eq!(run(app, &cluster, prices(optimizations)).await, expected, "step {step}");
    }
    assert_eq!(
        (records_in(&cluster, "dead"), records_in(&cluster, "updates")),
        (10, 54)
    );
}

#[tokio::test]
async fn the_optimisation_is_switched_off_and_on_without_loss_in_a_streams_group() {
    assert_toggling_loses_nothing(GroupProtocol::Streams, prices).await;
}

#[tokio::test]
async fn the_optimisation_is_switched_off_and_on_without_loss_in_a_classic_group() {
    assert_toggling_loses_nothing(GroupProtocol::Classic, prices).await;
}

#[tokio::test]
async fn the_optimisation_of_a_versioned_table_is_switched_off_and_on_without_loss() {
    // The history must cover decades: tombstones have wall-clock timestamps, and prices have timestamps near 0.
    let versioned =
        |optimizations| prices_with_store(optimizations, Materialized::named("prices").versioned(hours(2_000_000)));
    assert_toggling_loses_nothing(GroupProtocol::Classic, versioned).await;
}

/// Deletes the processed records of `prices`, as retention does.
fn expire_prices(cluster: &MemoryCluster) {
    let committed = cluster.committed_offsets("word-count").into_iter();
    let below: Vec<_> = committed
        .filter(|o| &*o.partition.topic == "prices")
        .map(|o| (o.partition, o.offset))
        .collect();
    delete_records(cluster, &below);
}

async fn run_until_failure(app: KafkaStreamsBuilder, cluster: &MemoryCluster, topology: Topology) -> millstream::Error {
    match app.start_on(cluster.clone(), topology).await {
        Ok(app) => {
            support::wait_until_stopped(&app).await;
            app.close(CloseOptions::default()).await.unwrap_err()
        }
        Err(error) => error,
    }
}

#[cfg(feature = "rocksdb")]
#[tokio::test]
async fn switching_off_keeps_rows_that_retention_has_deleted_from_the_source() {
    let (cluster, kept_dir, empty) = (cluster(), tempdir().unwrap(), tempdir().unwrap());
    write(&cluster, "prices", 0..KEYS, Some(3));
    run(app(&kept_dir), &cluster, prices(Optimizations::ALL)).await;
    expire_prices(&cluster);
    for dir in [&kept_dir, &empty] {
        assert_eq!(run(app(dir), &cluster, prices(Optimizations::NONE)).await, [3; 40]);
    }
}

#[tokio::test]
async fn switching_on_is_rejected_if_the_source_has_lost_rows() {
    let (cluster, kept_dir, empty) = (cluster(), tempdir().unwrap(), tempdir().unwrap());
    write(&cluster, "prices", 0..KEYS, Some(3));
    // The long interval makes the run commit only once.
    let starting = app(&kept_dir).commit_interval(seconds(5));
    let first = start_app(starting, &cluster, prices(Optimizations::NONE)).await;
    until("prices are processed", || first.metrics().records_processed == 40).await;
    close(first).await;
    expire_prices(&cluster);
    for dir in [&kept_dir, &empty] {
        let error = run_until_failure(app(dir), &cluster, prices(Optimizations::ALL)).await;
        assert_eq!(error.kind(), ErrorKind::TopologyChanged, "{error}");
    }
    assert_eq!(
        run(app(&kept_dir), &cluster, prices(Optimizations::NONE)).await,
        [3; 40]
    );
    let accepting = app(&kept_dir).topology_changes(TopologyChanges::Always);
    assert_eq!(run(accepting, &cluster, prices(Optimizations::ALL)).await, [-1; 40]);
}

#[tokio::test]
async fn interrupted_changelog_backfill_restarts_after_an_upgrade() {
    const CHANGELOG: &str = "word-count-prices-changelog";
    let (cluster, dirs) = (cluster(), [(); 4].map(|()| tempdir().unwrap()));
    write(&cluster, "prices", 0..6_000, Some(3));
    cluster
        .write("prices", StringSerde, I64Serde, [("9".repeat(200_000), 3_i64)])
        .unwrap();
    run(app(&dirs[0]), &cluster, prices(Optimizations::ALL)).await;
    // Earlier releases and Kafka Streams commit only the partition time.
    let mut offsets = cluster.committed_offsets("word-count");
    offsets
        .iter_mut()
        .for_each(|offset| offset.metadata = "AgAAAAAAAAAF".into());
    commit_offsets(&cluster, "word-count", &offsets);

    // The last row does not fit into the changelog.
    cluster
        .create_topic(CHANGELOG, 4, &[("max.message.bytes", "100000")])
        .unwrap();
    run_until_failure(app(&dirs[1]), &cluster, prices(Optimizations::NONE)).await;
    set_topic_config(&cluster, CHANGELOG, "max.message.bytes", "1000000");
    run(app(&dirs[2]), &cluster, prices(Optimizations::NONE)).await;
    let logged = BTreeMap::from_iter(cluster.read(CHANGELOG, StringSerde, I64Serde).unwrap());
    assert_eq!(logged.len(), 6_001);
    expire_prices(&cluster);
    assert_eq!(run(app(&dirs[3]), &cluster, prices(Optimizations::NONE)).await, [3; 40]);
}

struct StoreDoubledValue;

impl Processor<String, i64, (), ()> for StoreDoubledValue {
    fn process(&mut self, ctx: &ProcessorContext<'_, (), ()>, record: Record<'_, String, i64>) -> Result<(), BoxError> {
        ctx.store::<KeyValueStore<String, i64>>("doubled")?
            .put(record.key, &(record.value * 2))?;
        Ok(())
    }
}

#[tokio::test]
async fn a_read_only_store_is_restored_through_its_processor() {
    let cluster = cluster();
    write(&cluster, "prices", 0..KEYS, Some(3));
    let mut builder = TopologyBuilder::new();
    let store = Store::<String, i64>::key_value("doubled");
    builder.add_read_only_store::<String, i64, _, _, _>(store, "source", "prices", "double", || StoreDoubledValue);
    let topology = builder.build().unwrap();
    for dir in [tempdir().unwrap(), tempdir().unwrap()] {
        let app = start_app(app(&dir), &cluster, topology.clone()).await;
        until("tasks are restored", || app.metrics().tasks_restored == 4).await;
        let rows = app.local(&app.store::<String, i64>("doubled").unwrap()).unwrap();
        let is_doubled = |n: i64| rows.get(&format!("{n:02}")).is_ok_and(|row| *row == Some(6));
        until("all rows are doubled", || (0..KEYS).all(is_doubled)).await;
        close(app).await;
    }
}

/// Writes the price 3 for each key, then the price 4 with a timestamp in the future.
fn with_future_prices(cluster: &MemoryCluster) -> Consumed<String, i64> {
    write(cluster, "prices", 0..KEYS, Some(3));
    let future = (0..KEYS).map(|n| (format!("{n:02}"), 4, i64::MAX / 2));
    write_timed(cluster, "prices", future);
    Consumed::topic("prices").max_ahead(minutes(5))
}

#[tokio::test]
async fn a_table_does_not_restore_records_from_the_future() {
    let cluster = cluster();
    let builder = optimized_builder();
    let prices = builder.table_with::<String, i64>(with_future_prices(&cluster), "prices");
    builder
        .stream::<String, i64>("asks")
        .join(&prices, |_, price| *price)
        .to("out");
    assert_eq!(
        processed_and_restored(&cluster, &builder.build().unwrap()).await,
        [3; 40]
    );
    assert_eq!(records_in(&cluster, "dead"), 40);
}

#[tokio::test]
async fn a_read_only_store_does_not_restore_records_from_the_future() {
    let cluster = cluster();
    let mut builder = TopologyBuilder::new();
    let (store, prices) = (Store::<String, i64>::key_value("doubled"), with_future_prices(&cluster));
    builder.add_read_only_store::<String, i64, _, _, _>(store, "source", prices, "double", || StoreDoubledValue);
    let topology = builder.build().unwrap();
    for dir in [tempdir().unwrap(), tempdir().unwrap()] {
        let app = start_app(app(&dir), &cluster, topology.clone()).await;
        until("tasks are restored", || app.metrics().tasks_restored == 4).await;
        app.until_caught_up(TIMEOUT).await.unwrap();
        let rows = app.local(&app.store::<String, i64>("doubled").unwrap()).unwrap();
        let is_kept = |n: i64| rows.get(&format!("{n:02}")).is_ok_and(|row| *row == Some(6));
        until("all rows have the earlier price", || (0..KEYS).all(is_kept)).await;
        close(app).await;
    }
}

#[tokio::test]
async fn a_standby_follows_the_source_topic_up_to_the_committed_offset() {
    let (cluster, dirs) = (cluster(), [tempdir().unwrap(), tempdir().unwrap()]);
    let start = |dir| {
        let app = app(dir).group_protocol(GroupProtocol::Classic).standby_replicas(1);
        app.start_on(cluster.clone(), prices(Optimizations::ALL))
    };
    let (first, second) = (start(&dirs[0]).await.unwrap(), start(&dirs[1]).await.unwrap());
    until("tasks are shared", || second.metrics().tasks_restored == 2).await;
    let replicated = || first.metrics().standby_records + second.metrics().standby_records;
    write(&cluster, "prices", 0..KEYS, Some(3));
    until("standbys follow", || replicated() == 40).await;

    first.handle().pause().unwrap();
    second.handle().pause().unwrap();
    tokio::time::sleep(millis(500)).await;
    write(&cluster, "prices", 0..KEYS, Some(4));
    write_unreadable(&cluster, 0..10);
    tokio::time::sleep(millis(1500)).await;
    assert_eq!(replicated(), 40, "nothing more is committed");
    first.handle().resume().unwrap();
    second.handle().resume().unwrap();
    until("standbys continue", || replicated() == 80).await;

    close(first).await;
    assert_eq!(joined_prices_of(&second, &cluster).await, [4; 40]);
    assert_eq!(second.metrics().records_restored, 0);
}

mod extended {
    use super::*;

    /// Each update subtracts the old row from the total, so a wrong row in a restored store or standby shows there.
    #[test]
    fn a_source_table_with_standbys_survives_simulated_faults() {
        let builder = optimized_builder();
        let times =
            TimestampExtractor::<String, i64>::custom(|record| if *record.value < 0 { -1 } else { record.timestamp });
        let table = builder.table_with::<String, i64>(Consumed::topic("prices").timestamps(times), "prices");
        let totals = table
            .group_by(|_, price| ("all".to_owned(), *price))
            .reduce(|sum, n| sum + n, |sum, n| sum - n);
        totals.to_stream().to("out");
        // Every third record is dropped for its timestamp.
        let records = || (0..300_i64).map(|n| (format!("{}", n % 20), if n % 3 == 0 { -7 } else { n }));
        let rows: BTreeMap<String, i64> = records().filter(|(_, price)| *price >= 0).collect();
        let config = StreamsConfig::new("app")
            .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
            .group_protocol(GroupProtocol::Classic)
            .standby_replicas(1);
        let simulator = Simulator::new(config, builder.build().unwrap())
            .instances(3)
            .standbys(1)
            .topic("prices", 4)
            .topic("out", 1);
        let simulator = simulator.records("prices", StringSerde, I64Serde, records());
        for seed in 0..25 {
            let totals = simulator.run(seed).unwrap().read("out", StringSerde, I64Serde).unwrap();
            assert_eq!(totals.last().unwrap().1, rows.values().sum::<i64>(), "seed {seed}");
        }
    }
}
