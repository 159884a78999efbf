//! Tests topic administration with the native admin client.
use std::time::{Duration, Instant};

use millstream::cluster::{Cluster, ErrorClass, Isolation, TopicInfo, TopicPartition, kafka::KafkaCluster};

use super::support::Kafka;
use crate::support::{TIMEOUT, done, send, unique};

#[test]
fn topics_are_created_counted_purged_and_deleted() {
    let mut kafka = Kafka::start();
    let admin = &mut kafka.admin;
    let name = unique("topics");
    let topic = TopicInfo::new(&name, 3, -1, &[("cleanup.policy", "compact,delete")]);
    admin.create_topics(std::slice::from_ref(&topic), TIMEOUT).unwrap();
    admin
        .create_topics(std::slice::from_ref(&topic), TIMEOUT)
        .expect("creating an existing topic must succeed");
    let missing = unique("missing");
    let counts = admin
        .partition_counts(&[missing.clone(), name.clone()], TIMEOUT)
        .unwrap();
    assert_eq!(counts, [(name.clone(), 3)]);

    let mut producer = kafka.producer(None);
    let handle = producer.topic(&name).unwrap();
    assert_eq!(producer.partition_count(handle).unwrap(), 3);
    (0..5).for_each(|i| send(&mut *producer, handle, 1, &i.to_string()));
    done(|| producer.poll_flush().unwrap());
    let admin = &mut kafka.admin;
    let partitions = [TopicPartition::new(&*name, 0), TopicPartition::new(&*name, 1)];
    let offsets = admin.offsets(&partitions, Isolation::ReadUncommitted, TIMEOUT).unwrap();
    assert_eq!(offsets, [(0, 0), (0, 5)]);
    admin.delete_records(&[(partitions[1].clone(), 3)], TIMEOUT).unwrap();
    let offsets = admin.offsets(&partitions, Isolation::ReadCommitted, TIMEOUT).unwrap();
    assert_eq!(offsets, [(0, 0), (3, 5)]);

    admin.delete_topics(&[name.clone(), missing.clone()], TIMEOUT).unwrap();
    let start = Instant::now();
    while !admin
        .partition_counts(std::slice::from_ref(&name), TIMEOUT)
        .unwrap()
        .is_empty()
    {
        assert!(start.elapsed() < TIMEOUT, "the topic does not go away");
    }
    let error = admin
        .offsets(&[TopicPartition::new(&*missing, 0)], Isolation::ReadCommitted, TIMEOUT)
        .unwrap_err();
    assert_eq!((error.class, error.code), (ErrorClass::Fatal, 3));
    assert!(error.message.contains(&missing), "{error}");
}

#[test]
fn illegal_topic_error_names_the_topic_and_the_reason() {
    let mut kafka = Kafka::start();
    let topic = TopicInfo::new(&unique("bad"), 1, 0, &[("no.such.setting", "1")]);
    let error = kafka
        .admin
        .create_topics(std::slice::from_ref(&topic), TIMEOUT)
        .unwrap_err();
    assert_eq!(error.class, ErrorClass::Fatal);
    assert!(
        error.message.contains(&topic.name) && error.message.contains("no.such.setting"),
        "{error}"
    );
}

#[test]
fn unreachable_broker_is_reported_in_time() {
    let cluster = KafkaCluster::connect("127.0.0.1:1", &[]).unwrap();
    let start = Instant::now();
    let limit = Duration::from_secs(2);
    let error = cluster
        .admin("a")
        .unwrap()
        .partition_counts(&["t".into()], limit)
        .unwrap_err();
    // A call that ignored `limit` would last at least for the default request timeout.
    assert!(start.elapsed() < Duration::from_secs(10));
    assert_eq!(error.class, ErrorClass::Retry);
    assert!(error.message.contains("127.0.0.1:1"), "{error}");
}
