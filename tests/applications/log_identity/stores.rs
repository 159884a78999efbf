//! Tests stores whose changelog, source topic or global topic was recreated or truncated after the store was built.

use super::*;

fn global_prices() -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    let prices = builder.global_table::<String, i64>("prices");
    builder
        .stream::<String, i64>("in")
        .join_global(&prices, |key, _| key.clone(), |_, price| *price)
        .to("out");
    builder.build().unwrap()
}

fn optimized_prices() -> Topology {
    let builder = optimized_builder();
    let prices = builder.table_with::<String, i64>("prices", "prices");
    builder
        .stream::<String, i64>("in")
        .join(&prices, |_, price| *price)
        .to("out");
    builder.build().unwrap()
}

const OLD_PRICES: [(&str, i64); 2] = [("tea", 3), ("milk", 1)];
const NEW_PRICES: [(&str, i64); 3] = [("tea", 4), ("gin", 2), ("rum", 9)];

async fn assert_new_prices(cluster: &MemoryCluster, app: KafkaStreams) {
    app.until_caught_up(TIMEOUT).await.unwrap();
    write(cluster, "in", [("tea", 0), ("milk", 0)]);
    drain(app).await;
    assert_eq!(latest(cluster), [("tea".to_owned(), 4)].into());
}

#[tokio::test]
async fn a_table_follows_a_topic_recreated_between_two_runs() {
    for topology in [global_prices, optimized_prices] {
        let (cluster, dir) = setup(1);
        write(&cluster, "prices", OLD_PRICES);
        run(&dir, &cluster, topology()).await;
        recreate_topic(&cluster, "prices", 1);
        write(&cluster, "prices", NEW_PRICES);
        assert_new_prices(&cluster, start(app(&dir), &cluster, topology()).await).await;
    }
}

#[tokio::test]
async fn an_optimized_table_follows_a_topic_recreated_while_it_runs() {
    let (cluster, dir) = setup(1);
    write(&cluster, "prices", OLD_PRICES);
    let app = start(app(&dir), &cluster, optimized_prices()).await;
    recreate_topic(&cluster, "prices", 1);
    write(&cluster, "prices", NEW_PRICES);
    assert_new_prices(&cluster, app).await;
}

#[tokio::test]
async fn changed_global_topic_stops_the_instance_and_a_restart_reloads_the_table() {
    for is_truncated in [true, false] {
        let (cluster, dir) = setup(1);
        write(&cluster, "prices", OLD_PRICES);
        let first = start(app(&dir), &cluster, global_prices()).await;
        match is_truncated {
            true => cluster.truncate("prices", 0, 0).unwrap(),
            false => recreate_topic(&cluster, "prices", 1),
        }
        write(&cluster, "prices", NEW_PRICES);
        assert_eq!(error_of(first).await.context().topic.as_deref(), Some("prices"));
        assert_new_prices(&cluster, start(app(&dir), &cluster, global_prices()).await).await;
    }
}

/// Builds state in the directory `stale`, resets the application, and starts the instance `other`. That instance makes
/// the new changelog longer than the old one, so the offsets alone do not show that the state in `stale` is outdated.
pub(super) async fn reset_leaving_stale_state(
    stale: &TempDir,
    other: KafkaStreamsBuilder,
    cluster: &MemoryCluster,
    via: &(impl Cluster + Clone + 'static),
) -> KafkaStreams {
    write(cluster, "in", [("ann", 1_000)]);
    run(stale, via, sums()).await;
    reset(cluster);
    write(cluster, "in", ["ben", "cat", "dan", "eve"].map(|key| (key, 5)));
    start(other, via, sums()).await
}

pub(super) async fn assert_state_after_reset(cluster: &MemoryCluster, app: KafkaStreams) {
    write(cluster, "in", [("ann", 1), ("ben", 1)]);
    drain(app).await;
    let sums = latest(cluster);
    assert_eq!((sums["ann"], sums["ben"]), (1, 6));
}

#[tokio::test]
async fn state_from_before_a_reset_is_not_continued() {
    let ((cluster, stale), other) = (setup(1), tempdir().unwrap());
    drain(reset_leaving_stale_state(&stale, app(&other), &cluster, &cluster).await).await;
    assert_state_after_reset(&cluster, start(app(&stale), &cluster, sums()).await).await;
}

#[tokio::test]
async fn standby_state_from_before_a_reset_is_discarded() {
    let ((cluster, stale), other) = (setup(1), tempdir().unwrap());
    let active = reset_leaving_stale_state(&stale, app(&other).standby_replicas(1), &cluster, &cluster).await;
    let standby = start(app(&stale).standby_replicas(1), &cluster, sums()).await;
    until("the standby has caught up", || standby.metrics().standby_records == 4).await;
    drain(active).await;
    assert_state_after_reset(&cluster, standby).await;
}

#[tokio::test]
async fn shorter_changelog_copy_requires_confirmation() {
    let (cluster, dir) = setup(1);
    write(&cluster, "in", [("ann", 5)]);
    run(&dir, &cluster, sums()).await;
    recreate_topic(&cluster, CHANGELOG, 1);
    write(&cluster, CHANGELOG, [("ann", 5); 4]);
    let app = start(app(&dir), &cluster, sums()).await;
    assert_eq!(app.metrics().records_restored, 4);
    drain(app).await;

    recreate_topic(&cluster, CHANGELOG, 1);
    write(&cluster, CHANGELOG, [("ann", 5)]);
    assert_error(
        &run_to_error(&tempdir().unwrap(), &cluster, sums()).await,
        ErrorKind::ChangelogLost,
        "recreated",
    );
    set_offset(&cluster, TopicPartition::new("in", 0), 1);
    write(&cluster, "in", [("ann", 1)]);
    run(&dir, &cluster, sums()).await;
    assert_eq!(total(&cluster), 6);
}

#[tokio::test]
async fn a_truncated_changelog_is_noticed_without_local_state() {
    let (cluster, dir) = setup(1);
    for _ in 0..2 {
        write_ones(&cluster, "in", 10);
        run(&dir, &cluster, sums()).await;
    }
    cluster.truncate(CHANGELOG, 0, 4).unwrap();
    assert_error(
        &run_to_error(&tempdir().unwrap(), &cluster, sums()).await,
        ErrorKind::ChangelogLost,
        "ends at offset 4",
    );
}
