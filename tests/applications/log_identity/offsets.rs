//! Tests partitions that have no committed offset, either because they are new or because their offset has expired.

use super::*;

fn sums_of_both() -> Topology {
    sums_of(|builder| builder.stream::<String, i64>("in").merge(&builder.stream("prices")))
}

#[tokio::test]
async fn expired_offset_stops_the_application_until_the_offset_is_set_again() {
    let (cluster, dir) = setup(8);
    write_ones(&cluster, "in", 100);
    run(&dir, &cluster, sums()).await;
    let quiet = || TopicPartition::new("in", 5);
    let offset = end_offset(&cluster, quiet());
    cluster.expire_offsets("shop", &[quiet()]);
    let text = match cfg!(feature = "rocksdb") {
        true => format!("in-5 (last known offset {offset})"),
        false => "in-5".to_owned(),
    };
    assert_offsets_lost(&dir, &cluster, sums(), &text).await;
    assert_offsets_lost(&tempdir().unwrap(), &cluster, sums(), "in-5").await;
    set_offset(&cluster, quiet(), offset);
    write_ones(&cluster, "in", 100);
    run(&dir, &cluster, sums()).await;
    assert_eq!(total(&cluster), 200);
}

#[cfg(feature = "rocksdb")]
#[tokio::test]
async fn an_outdated_directory_reports_only_a_lower_bound_for_an_expired_offset() {
    let (cluster, outdated) = setup(8);
    write_ones(&cluster, "in", 100);
    run(&outdated, &cluster, sums()).await;
    let offset = end_offset(&cluster, TopicPartition::new("in", 5));
    write_ones(&cluster, "in", 100);
    run(&tempdir().unwrap(), &cluster, sums()).await;
    cluster.expire_offsets("shop", &[TopicPartition::new("in", 5)]);
    let text = format!("in-5 (the offset was {offset} or higher");
    assert_offsets_lost(&outdated, &cluster, sums(), &text).await;
}

/// To change the topology, a deployment saves the offsets in the group `shop-topology-change` and deletes the group.
/// Here a member has recreated the group before the offsets were copied back.
#[tokio::test]
async fn saved_offsets_are_recovered_after_an_interrupted_deployment() {
    let (cluster, dir) = setup(8);
    write_ones(&cluster, "in", 100);
    run(&dir, &cluster, sums()).await;
    let offsets = cluster.committed_offsets("shop");
    commit_offsets(&cluster, "shop-topology-change", &offsets);
    let partitions: Vec<_> = offsets.into_iter().map(|offset| offset.partition).collect();
    cluster.expire_offsets("shop", &partitions);
    write_ones(&cluster, "in", 100);
    run(&dir, &cluster, sums()).await;
    assert_eq!(total(&cluster), 200);
}

#[tokio::test]
async fn new_source_is_distinguished_from_an_expired_one_without_local_state() {
    let (cluster, dir) = setup(2);
    write_ones(&cluster, "in", 20);
    write_ones(&cluster, "prices", 20);
    run(&dir, &cluster, sums()).await;
    run(&tempdir().unwrap(), &cluster, sums_of_both()).await;
    assert_eq!(total(&cluster), 40);
    cluster.expire_offsets("shop", &[TopicPartition::new("prices", 1)]);
    assert_offsets_lost(&tempdir().unwrap(), &cluster, sums_of_both(), "prices-1").await;
}

#[tokio::test]
async fn upstream_of_a_store_new_partitions_are_distinguished_from_expired_ones() {
    let topology = || sums_of(|builder| builder.stream::<String, i64>("in").repartition());
    let (cluster, dir) = setup(2);
    write_ones(&cluster, "in", 50);
    run(&dir, &cluster, topology()).await;
    cluster.add_partitions("in", 4).unwrap();
    write_ones(&cluster, "in", 50);
    run(&dir, &cluster, topology()).await;
    for expired in [3..4, 0..4] {
        cluster.expire_offsets(
            "shop",
            &expired.map(|n| TopicPartition::new("in", n)).collect::<Vec<_>>(),
        );
        assert_offsets_lost(&tempdir().unwrap(), &cluster, topology(), "for in-").await;
    }
    assert_eq!(total(&cluster), 100);
}

#[cfg(feature = "rocksdb")]
#[tokio::test]
async fn a_store_continues_with_another_source_topic() {
    let (cluster, dir) = setup(2);
    write_ones(&cluster, "in", 20);
    write_ones(&cluster, "prices", 20);
    run(&dir, &cluster, sums()).await;
    run(&dir, &cluster, sums_of(|builder| builder.stream("prices"))).await;
    assert_eq!(total(&cluster), 40);
}

#[tokio::test]
async fn a_crash_before_the_first_commit_loses_nothing() {
    for reset in [OffsetReset::Latest, OffsetReset::Earliest] {
        let (cluster, dir) = setup(4);
        let crashing = sums_of(|builder| {
            let source = builder.stream::<String, i64>(Consumed::topic("in").offset_reset(reset));
            source.peek(|key, _| assert_ne!(key, "crash"))
        });
        let first = app(&dir).processing_guarantee(ProcessingGuarantee::AtLeastOnce);
        let first = first.commit_interval(hours(1)).record_cache_bytes(0);
        let first = running_app(first, &cluster, crashing).await;
        write_ones(&cluster, "in", 20);
        until("the input is summed", || total(&cluster) == 20).await;
        write(&cluster, "in", [("crash", 1)]);
        assert_eq!(error_of(first).await.kind(), ErrorKind::Processing);
        write(&cluster, "in", [("meanwhile", 1)]);
        run(&tempdir().unwrap(), &cluster, sums_from(reset)).await;
        assert_eq!(latest(&cluster).get("meanwhile"), Some(&1), "{reset:?}");
    }
}

#[tokio::test]
async fn application_resumes_from_offsets_copied_to_another_cluster() {
    let copying = || {
        let builder = StreamsBuilder::like_kafka_streams();
        builder.stream::<String, i64>("in").to("out");
        builder.build().unwrap()
    };
    let ((old, dir), (new, _)) = (setup(1), setup(1));
    write_ones(&old, "in", 10);
    run(&dir, &old, copying()).await;
    recreate_topic(&new, "in", 1);
    write_ones(&new, "in", 13);
    commit_offsets(&new, "shop", &old.committed_offsets("shop"));
    run(&dir, &new, copying()).await;
    assert_eq!(total(&new), 3);
}
