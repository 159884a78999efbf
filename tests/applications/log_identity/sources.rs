//! Tests source and repartition topics that are recreated or truncated, or that lose unread records to retention.

use super::*;

#[tokio::test]
async fn a_recreated_topic_is_read_from_its_beginning() {
    for (gap, reset) in [
        (0, OffsetReset::Earliest),
        (300, OffsetReset::Earliest),
        (0, OffsetReset::Latest),
    ] {
        let (cluster, dir) = setup(8);
        let app = start(app(&dir), &cluster, sums_from(reset)).await;
        write_ones(&cluster, "in", 100);
        app.until_caught_up(TIMEOUT).await.unwrap();
        delete_topic(&cluster, "in");
        tokio::time::sleep(millis(gap)).await;
        cluster.create_topics(&["in"], 8).unwrap();
        write_ones(&cluster, "in", 250);
        drain(app).await;
        assert_eq!(total(&cluster), 350, "{gap} ms, {reset:?}");
    }
}

#[tokio::test]
async fn a_topic_recreated_between_two_runs_is_read_from_its_beginning() {
    // Kafka deletes the committed offsets of a deleted topic, but a late commit can write them again.
    for (records, offsets_are_deleted) in [(25, false), (3, false), (25, true)] {
        let (cluster, dir) = setup(1);
        write_ones(&cluster, "in", 10);
        run(&dir, &cluster, sums()).await;
        recreate_topic(&cluster, "in", 1);
        if offsets_are_deleted {
            cluster.expire_offsets("shop", &[TopicPartition::new("in", 0)]);
        }
        write_ones(&cluster, "in", records);
        if offsets_are_deleted && !cfg!(feature = "rocksdb") {
            // Without a state directory, this is indistinguishable from an expired offset.
            assert_offsets_lost(&dir, &cluster, sums(), "in-0").await;
            set_offset(&cluster, TopicPartition::new("in", 0), 0);
        }
        run(&dir, &cluster, sums()).await;
        run(&dir, &cluster, sums()).await;
        assert_eq!(total(&cluster), 10 + records as i64);
    }
}

#[tokio::test]
async fn truncated_log_resumes_at_the_divergence_offset() {
    for records in [5, 30] {
        let (cluster, dir) = setup(1);
        write_ones(&cluster, "in", 100);
        let app = start(app(&dir), &cluster, sums()).await;
        cluster.truncate("in", 0, 90).unwrap();
        write(&cluster, "in", vec![("new", 1); records]);
        until("the new records are committed", || {
            cluster.committed_offsets("shop")[0].offset == 90 + records as i64
        })
        .await;
        drain(app).await;
        assert_eq!(total(&cluster), 100 + records as i64);
    }
}

#[tokio::test]
async fn truncation_stops_a_source_that_forbids_resets() {
    let (cluster, dir) = setup(1);
    write_ones(&cluster, "in", 10);
    set_offset(&cluster, TopicPartition::new("in", 0), 0);
    let app = start(app(&dir), &cluster, sums_from(OffsetReset::None)).await;
    cluster.truncate("in", 0, 7).unwrap();
    assert_error(&error_of(app).await, ErrorKind::Configuration, "truncated at offset 7");
}

#[tokio::test]
async fn offset_beyond_the_log_end_stops_the_application_until_it_is_reset() {
    let (cluster, dir) = setup(1);
    write_ones(&cluster, "in", 10);
    run(&dir, &cluster, sums()).await;
    set_offset(&cluster, TopicPartition::new("in", 0), 50);
    write_ones(&cluster, "in", 2);
    assert_offsets_lost(&dir, &cluster, sums(), "ends at offset 12").await;
    set_offset(&cluster, TopicPartition::new("in", 0), 10);
    run(&dir, &cluster, sums()).await;
    assert_eq!(total(&cluster), 12);
}

#[tokio::test]
async fn records_deleted_before_they_were_read_are_skipped_only_on_request() {
    for by_policy in [true, false] {
        let (cluster, dir) = setup(1);
        write_ones(&cluster, "in", 10);
        run(&dir, &cluster, sums()).await;
        write_ones(&cluster, "in", 10);
        support::delete_records(&cluster, &[(TopicPartition::new("in", 0), 14)]);
        assert_offsets_lost(&dir, &cluster, sums(), "offsets 10 to 13").await;
        if by_policy {
            run(&dir, &cluster, sums_from(OffsetReset::Earliest)).await;
        } else {
            // Retention may delete more records between an operator's offset reset and the start, so 12 is below 14.
            set_offset(&cluster, TopicPartition::new("in", 0), 12);
            run(&dir, &cluster, sums()).await;
        }
        assert_eq!(total(&cluster), 16);
    }
}

#[tokio::test]
async fn recreated_repartition_topic_stops_the_application_until_its_offset_is_reset() {
    let topology = || sums_of(|builder| builder.stream::<String, i64>("in").repartition());
    let (cluster, dir) = setup(1);
    write_ones(&cluster, "in", 10);
    let app = start(app(&dir), &cluster, topology()).await;
    let topic = cluster
        .topics()
        .into_iter()
        .find(|t| t.ends_with("-repartition"))
        .unwrap();
    delete_topic(&cluster, &topic);
    // The group coordinator may already have recreated the topic.
    let _exists = cluster.create_topic(&topic, 1, &[]);
    assert_error(&error_of(app).await, ErrorKind::OffsetsLost, "repartition topic");
    assert_offsets_lost(&dir, &cluster, topology(), "repartition topic").await;
    set_offset(&cluster, TopicPartition::new(topic, 0), 0);
    write_ones(&cluster, "in", 25);
    run(&dir, &cluster, topology()).await;
    assert_eq!(total(&cluster), 35);
}
