//! Tests the native and the librdkafka consumer directly. The runtime would hide some faults by reassigning partitions.

use millstream::{
    cluster::{Cluster, ClusterError, ErrorClass, Isolation, StartOffset, TopicPartition, kafka::KafkaCluster},
    internal::cluster::{Consumer, ConsumerConfig, Fetched},
};

use super::{
    counting::{CLIENTS, PARTITIONS, write},
    kraft::Kafka,
};
use crate::support::{TIMEOUT, until, waker};

const TOPIC: &str = "recreated";

fn partitions(topic: &str) -> impl Iterator<Item = TopicPartition> {
    (0..PARTITIONS).map(move |partition| TopicPartition::new(topic, partition))
}

/// Returns a native and a librdkafka consumer. Both start every partition at `start`, with the leader epoch `epoch`.
pub(crate) fn open(kafka: &Kafka, topic: &str, start: i64, epoch: Option<i32>) -> [Box<dyn Consumer>; 2] {
    let config = ConsumerConfig::new("reader", Isolation::ReadCommitted);
    CLIENTS.map(|client| {
        let cluster = KafkaCluster::connect_with(client, &kafka.proxy.bootstrap(), &[]).unwrap();
        let mut consumer = cluster.consumer(&config, waker()).unwrap();
        for partition in partitions(topic) {
            consumer.assign(&partition, StartOffset::At(start)).unwrap();
            if let Some(epoch) = epoch {
                consumer.validate(&partition, epoch);
            }
        }
        consumer
    })
}

#[track_caller]
pub(crate) fn read_to(consumers: &mut [Box<dyn Consumer>], topic: &str, end: i64) {
    for consumer in consumers {
        for partition in partitions(topic) {
            until(
                "the end is reached",
                || matches!(consumer.fetch(&partition, 100).unwrap(), Fetched::End { position } if position == end),
            );
        }
    }
}

/// Recreates a topic with more records. The old offset is still valid, so only the topic ID reveals the change.
pub(crate) fn recreated_topic(kafka: &mut Kafka) {
    kafka.topic(TOPIC, &[1, 2]);
    write(&kafka.observer, TOPIC, 5);
    let cluster = KafkaCluster::connect(&kafka.proxy.bootstrap(), &[]).unwrap();
    let mut admin = cluster.admin("admin").unwrap();
    let mut ids = || admin.topic_ids(&["absent".into(), TOPIC.into()], TIMEOUT).unwrap();
    let old = ids();
    assert!(matches!(old[..], [None, Some(_)]), "{old:?}");
    let partitions: Vec<_> = partitions(TOPIC).collect();
    let mut consumers = open(kafka, TOPIC, 0, None);
    let read_all = |consumers: &mut [Box<dyn Consumer>], id, end| {
        read_to(consumers, TOPIC, end);
        for consumer in consumers {
            assert!(partitions.iter().all(|partition| consumer.topic_id(partition) == id));
            until("the bounds are known", || {
                consumer
                    .bounds(&partitions[0])
                    .is_ok_and(|bounds| bounds == Some((0, end)))
            });
        }
    };
    read_all(&mut consumers, old[1], 5);
    let failing = kafka.fail_fetches(6);
    kafka.observer.delete_topic(TOPIC).unwrap();
    kafka.topic(TOPIC, &[1, 2]);
    until("the topic has a new ID", || !old.contains(&ids()[1]));
    write(&kafka.observer, TOPIC, 9);
    drop(failing);
    for consumer in &mut consumers {
        for partition in &partitions {
            until("the recreation is reported", || match consumer.fetch(partition, 100) {
                Ok(Fetched::Nothing | Fetched::End { position: 5 }) => false,
                Ok(_) => panic!("the new topic was read at the old position"),
                Err(error) if error.is_unknown_topic() => false,
                Err(error) => {
                    let expected = (ErrorClass::Corrupted, ClusterError::TOPIC_RECREATED);
                    assert_eq!((error.class, error.code), expected, "{error}");
                    true
                }
            });
            consumer.assign(partition, StartOffset::Earliest).unwrap();
        }
    }
    read_all(&mut consumers, ids()[1], 9);
}

/// Reads every partition from `start` with new consumers from `open`. Returns `Ok` with the leader epoch at the end
/// of the log, or `Err` with the offset of a detected truncation. All consumers and partitions must agree.
pub(crate) fn resume(kafka: &Kafka, topic: &str, start: i64, epoch: Option<i32>) -> Result<i32, i64> {
    let mut outcomes = Vec::new();
    for mut consumer in open(kafka, topic, start, epoch) {
        for partition in partitions(topic) {
            until("the partition is read", || {
                outcomes.push(match consumer.fetch(&partition, 100) {
                    Ok(Fetched::End { position }) => Ok(consumer.leader_epoch(&partition, position).unwrap()),
                    Ok(_) => return false,
                    Err(error) => {
                        assert_eq!(error.code, ClusterError::LOG_TRUNCATED, "{error}");
                        Err(consumer.truncated_at(&partition).unwrap())
                    }
                });
                true
            });
        }
    }
    assert!(outcomes.iter().all(|outcome| *outcome == outcomes[0]), "{outcomes:?}");
    outcomes[0]
}
