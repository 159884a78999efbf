//! Topics that get more partitions while an application uses them.

use std::time::{Duration, Instant};

use crate::support::{
    self, Lines, PARTITIONS, TIMEOUT, app, bounds, close, cluster_with, error_of, plain_producer, start_app, visit,
    wait_for_counts, word_count,
};
use millstream::{
    CloseOptions, ErrorKind, KafkaStreams,
    cluster::{Isolation, memory::MemoryCluster},
    dsl::prelude::*,
    internal::cluster::{Producer, ProducerRecord, Step},
};

fn record_counts(cluster: &MemoryCluster, topic: &str) -> Vec<i64> {
    let offsets = bounds(cluster, topic, Isolation::ReadCommitted);
    offsets.into_iter().map(|(_, end)| end).collect()
}

fn send(producer: &mut dyn Producer, topic: &str, partition: i32, key: &str, value: &str) {
    let topic = producer.topic(topic).unwrap();
    producer.partition_count_now(topic).unwrap();
    let record = ProducerRecord::new(topic, partition, Some(key.as_bytes()), Some(value.as_bytes()));
    producer.send(&record).unwrap();
    while matches!(producer.poll_flush().unwrap(), Step::Pending) {}
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_partitions_of_an_output_topic_are_written_to() {
    let cluster = MemoryCluster::new();
    cluster.create_topic("parcels", 1, &[]).unwrap();
    cluster.create_topic("labels", 2, &[]).unwrap();
    let builder = StreamsBuilder::like_kafka_streams();
    builder.stream::<String, String>("parcels").to("labels");
    let dir = tempfile::tempdir().unwrap();
    let starting = KafkaStreams::builder("labels")
        .processing_guarantee(millstream::ProcessingGuarantee::AtLeastOnce)
        .commit_interval(Duration::from_millis(50))
        .metadata_max_age(Duration::from_millis(200))
        .state_dir(dir.path());
    let app = start_app(starting, &cluster, builder.build().unwrap()).await;
    let mut producer = plain_producer(&cluster);
    let mut send_parcels =
        || (0..100).for_each(|n| send(producer.as_mut(), "parcels", 0, &format!("parcel {n}"), "to Bern"));
    send_parcels();
    let start = Instant::now();
    while record_counts(&cluster, "labels").iter().sum::<i64>() < 100 {
        assert!(start.elapsed() < TIMEOUT);
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    cluster.add_partitions("labels", 8).unwrap();
    while record_counts(&cluster, "labels")[2..].contains(&0) {
        assert!(start.elapsed() < TIMEOUT, "{:?}", record_counts(&cluster, "labels"));
        send_parcels();
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    close(app).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_partitions_of_a_global_topic_are_read() {
    let cluster = cluster_with(&["sales", "prices", "priced"], 1);
    let builder = StreamsBuilder::like_kafka_streams();
    let prices = builder.global_table::<String, String>("prices");
    builder
        .stream::<String, String>("sales")
        .join_global(&prices, |tea, _| tea.clone(), |_, price| price.clone())
        .to("priced");
    let dir = tempfile::tempdir().unwrap();
    let app = KafkaStreams::builder("shop")
        .processing_guarantee(millstream::ProcessingGuarantee::AtLeastOnce)
        .commit_interval(Duration::from_millis(50))
        .metadata_max_age(Duration::from_millis(200))
        .state_dir(dir.path());
    let app = start_app(app, &cluster, builder.build().unwrap()).await;
    cluster.add_partitions("prices", 3).unwrap();
    let mut producer = plain_producer(&cluster);
    send(producer.as_mut(), "prices", 2, "tea", "three");
    let start = Instant::now();
    while record_counts(&cluster, "priced") == [0] {
        assert!(start.elapsed() < TIMEOUT);
        send(producer.as_mut(), "sales", 0, "tea", "sold");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    close(app).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partition_mismatch_between_state_and_input_is_recoverable() {
    let cluster = MemoryCluster::new();
    cluster.create_topic("clicks", 2, &[]).unwrap();
    cluster.create_topic("counts", PARTITIONS, &[]).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let clicks_app = || {
        KafkaStreams::builder("clicks")
            .processing_guarantee(millstream::ProcessingGuarantee::AtLeastOnce)
            .commit_interval(Duration::from_millis(50))
            .record_cache_bytes(0)
            .state_dir(dir.path())
    };
    let counting = |partitions: Option<i32>| {
        let builder = StreamsBuilder::like_kafka_streams();
        let mut clicks = builder.stream::<String, String>("clicks");
        if let Some(partitions) = partitions {
            clicks = clicks.repartition_with(Repartitioned::named("spread").partitions(partitions));
        }
        clicks.group_by_key().count_with("per-user").to_stream().to("counts");
        builder.build().unwrap()
    };
    let mut producer = plain_producer(&cluster);
    let mut click = |partitions| {
        for user in ["ann", "bob", "cem", "dua"] {
            let partition = millstream::partition_of(user.as_bytes(), partitions);
            send(producer.as_mut(), "clicks", partition, user, "x");
        }
    };
    let counts = |highest: i64| {
        let mut seen = 0;
        visit(&cluster, "counts", Isolation::ReadCommitted, |_, value| {
            seen += i32::from(value == highest.to_be_bytes());
        });
        seen
    };
    let running = start_app(clicks_app(), &cluster, counting(None)).await;
    click(2);
    let start = Instant::now();
    while counts(1) < 4 {
        assert!(start.elapsed() < TIMEOUT);
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    cluster.add_partitions("clicks", 4).unwrap();
    let error = error_of(&running).await;
    running.close(CloseOptions::default()).await.ok();
    assert_eq!(error.kind(), ErrorKind::PartitionsAdded);
    let text = error.to_string();
    assert!(text.contains("clicks-per-user-changelog"), "{text}");
    assert!(text.contains(".partitions(2)"), "{text}");
    assert!(!text.contains("joined"), "nothing is joined: {text}");

    // Following the advice in the error preserves the counts.
    let running = start_app(clicks_app(), &cluster, counting(Some(2))).await;
    click(4);
    while counts(2) < 4 {
        assert!(
            start.elapsed() < TIMEOUT * 2 && running.error().is_none(),
            "{:?}",
            running.error()
        );
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!((counts(1), counts(2), counts(3)), (4, 4, 0));
    close(running).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn counts_downstream_of_a_repartition_topic_keep_their_partition_count() {
    let (cluster, dir) = (support::cluster(), tempfile::tempdir().unwrap());
    let mut lines = Lines::new(&cluster);
    let running = start_app(app(dir.path()), &cluster, word_count()).await;
    lines.send_many(30);
    wait_for_counts(&cluster, &lines.words).await;
    cluster.add_partitions("lines", PARTITIONS + 2).unwrap();
    assert_eq!(error_of(&running).await.kind(), ErrorKind::PartitionsAdded);
    running.close(CloseOptions::default()).await.ok();

    // Restart the application, as a process supervisor would.
    let running = start_app(app(dir.path()), &cluster, word_count()).await;
    lines.send_many(30);
    send(plain_producer(&cluster).as_mut(), "lines", PARTITIONS + 1, "", "oak");
    *lines.words.entry("oak".into()).or_default() += 1;
    lines.assert_counted_once(&cluster).await;
    close(running).await;
}
