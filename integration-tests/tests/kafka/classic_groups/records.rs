//! Scenarios that produce, consume and use transactions. They also run with the API versions of old brokers.
use std::time::Duration;

use millstream::{
    cluster::{Cluster, Isolation, OffsetToCommit, StartOffset, TopicPartition, kafka::KafkaCluster},
    internal::cluster::{Consumer, ConsumerConfig, Fetched, GroupIdentity, Producer, ProducerConfig, Step},
};

use super::{support::Member, topics};
use crate::support::{TIMEOUT, done, send, unique, wait_for, waker};

fn producer(kafka: &KafkaCluster, transactional_id: Option<&str>) -> Box<dyn Producer> {
    let config = ProducerConfig::new("some-producer", transactional_id, Duration::from_secs(10));
    kafka.producer(&config, waker()).unwrap()
}

/// Returns the values of partition 0 that are visible under the isolation level.
fn read(kafka: &KafkaCluster, topic: &str, isolation: Isolation) -> Vec<String> {
    let config = ConsumerConfig::new("some-consumer", isolation);
    let mut consumer: Box<dyn Consumer> = kafka.consumer(&config, waker()).unwrap();
    let partition = TopicPartition::new(topic, 0);
    consumer.assign(&partition, StartOffset::Earliest).unwrap();
    let mut values = Vec::new();
    wait_for("the end of the records", || {
        consumer.serve().unwrap();
        match consumer.fetch(&partition, 100).unwrap() {
            Fetched::Records(batch) => {
                let texts = (0..batch.len()).filter_map(|index| batch.get(index).value.map(<[u8]>::to_vec));
                values.extend(texts.map(|text| String::from_utf8(text).unwrap()));
                None
            }
            Fetched::End { .. } => Some(()),
            Fetched::Nothing => None,
        }
    });
    values
}

pub(crate) fn records_are_produced_and_consumed(kafka: &KafkaCluster) {
    let topic = topics::create(kafka, 1);
    let mut producer = producer(kafka, None);
    for value in ["one", "two"] {
        let handle = producer.topic(&topic).unwrap();
        send(&mut *producer, handle, 0, value);
        done(|| producer.poll_flush().unwrap());
    }
    assert_eq!(read(kafka, &topic, Isolation::ReadUncommitted), ["one", "two"]);
}

pub(crate) fn a_transaction_commits_records_and_offsets(kafka: &KafkaCluster) {
    let (topic, group) = (topics::create(kafka, 1), unique("exactly-once"));
    let member = Member::new(kafka, &group).join_alone(b"all");
    let identity = |member_epoch| GroupIdentity::new(&group, &member.identity.member_id, member_epoch);
    let offset = OffsetToCommit::new(TopicPartition::new(topic.as_str(), 0), 3, "inside");
    let offsets = std::slice::from_ref(&offset);
    let transactional_id = unique("producer");
    let begin = |value| {
        let mut producer = producer(kafka, Some(&transactional_id));
        done(|| producer.poll_init_transactions().unwrap());
        producer.begin_transaction().unwrap();
        let handle = producer.topic(&topic).unwrap();
        send(&mut *producer, handle, 0, value);
        producer
    };

    let mut aborting = begin("aborted");
    done(|| aborting.poll_flush().unwrap());
    done(|| aborting.poll_abort().unwrap());
    let mut late = begin("of an old generation");
    // Flush the record first. Otherwise the offset commit may be rejected earlier, and the record is never written.
    done(|| late.poll_flush().unwrap());
    let refused = wait_for("a rejection", || match late.poll_commit(offsets, &identity(0)) {
        Ok(Step::Pending) => None,
        Ok(Step::Done(())) => panic!("an old generation has committed"),
        Err(error) => Some(error),
    });
    assert_eq!(refused.code, 22, "{refused}");
    // The transaction is still open.
    done(|| late.poll_commit(offsets, &identity(1)).unwrap());

    assert_eq!(read(kafka, &topic, Isolation::ReadCommitted), ["of an old generation"]);
    assert_eq!(read(kafka, &topic, Isolation::ReadUncommitted).len(), 2);
    let mut admin = kafka.group_admin("some-admin").unwrap();
    assert_eq!(admin.committed(&group, TIMEOUT).unwrap(), [offset]);
}
