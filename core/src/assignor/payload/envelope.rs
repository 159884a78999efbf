//! The *envelope* is the `ConsumerProtocolSubscription` or `ConsumerProtocolAssignment` that wraps the user data of
//! Kafka Streams. Brokers and tools read the topics and partitions from the envelope.
//!
//! The crate `kafka-protocol` is used only for encoding. Its decoder allocates memory for as many entries as a list's
//! count announces, and that count is untrusted.
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::{
    messages::{
        ConsumerProtocolAssignment, ConsumerProtocolSubscription, TopicName, consumer_protocol_assignment,
        consumer_protocol_subscription,
    },
    protocol::{Encodable, StrBytes},
};

use super::{PayloadError, Result, Subscription, bytes::Reader};
use crate::cluster::TopicPartition;

/// The latest version, which is used for encoding.
const VERSION: i16 = 3;

/// A decoded subscription envelope.
pub(super) struct SubscriptionEnvelope<'a> {
    pub(super) topics: Vec<String>,
    pub(super) user_data: &'a [u8],
    pub(super) owned: Vec<TopicPartition>,
    pub(super) generation: i32,
}

pub(super) fn write_subscription(subscription: &Subscription, user_data: Vec<u8>) -> Result<Vec<u8>> {
    let topics = subscription
        .topics
        .iter()
        .map(|topic| StrBytes::from_string(topic.clone()));
    let owned = by_topic(&subscription.owned).into_iter().map(|(topic, partitions)| {
        consumer_protocol_subscription::TopicPartition::default()
            .with_topic(topic)
            .with_partitions(partitions)
    });
    let envelope = ConsumerProtocolSubscription::default()
        .with_topics(topics.collect())
        .with_user_data(Some(Bytes::from(user_data)))
        .with_owned_partitions(owned.collect())
        .with_generation_id(subscription.generation);
    encode_envelope(&envelope)
}

pub(super) fn write_assignment(partitions: &[TopicPartition], user_data: Vec<u8>) -> Result<Vec<u8>> {
    let assigned = by_topic(partitions).into_iter().map(|(topic, partitions)| {
        consumer_protocol_assignment::TopicPartition::default()
            .with_topic(topic)
            .with_partitions(partitions)
    });
    let envelope = ConsumerProtocolAssignment::default()
        .with_assigned_partitions(assigned.collect())
        .with_user_data(Some(Bytes::from(user_data)));
    encode_envelope(&envelope)
}

fn encode_envelope(envelope: &impl Encodable) -> Result<Vec<u8>> {
    let mut bytes = BytesMut::new();
    bytes.put_i16(VERSION);
    // Encoding fails only if a length overflows.
    envelope.encode(&mut bytes, VERSION).map_err(|_| PayloadError::Long)?;
    Ok(bytes.into())
}

/// Groups partitions by topic, and sorts both.
fn by_topic(partitions: &[TopicPartition]) -> Vec<(TopicName, Vec<i32>)> {
    let mut sorted: Vec<_> = partitions.iter().collect();
    sorted.sort();
    sorted
        .chunk_by(|a, b| a.topic == b.topic)
        .filter_map(|same| {
            let topic = StrBytes::from_string(same.first()?.topic.to_string());
            Some((TopicName(topic), same.iter().map(|p| p.partition).collect()))
        })
        .collect()
}

pub(super) fn read_subscription(bytes: &[u8]) -> Result<SubscriptionEnvelope<'_>> {
    let mut reader = Reader::new(bytes);
    let version = read_version(&mut reader)?;
    let topics = reader.list(|r| r.short_text().map(str::to_owned))?;
    let user_data = read_user_data(&mut reader)?;
    let owned = if version >= 1 {
        read_partitions(&mut reader)?
    } else {
        Vec::new()
    };
    let generation = if version >= 2 { reader.i32()? } else { -1 };
    Ok(SubscriptionEnvelope {
        topics,
        user_data,
        owned,
        generation,
    })
}

/// Returns the sorted partitions and the user data.
pub(super) fn read_assignment(bytes: &[u8]) -> Result<(Vec<TopicPartition>, &[u8])> {
    let mut reader = Reader::new(bytes);
    read_version(&mut reader)?;
    let mut partitions = read_partitions(&mut reader)?;
    partitions.sort();
    Ok((partitions, read_user_data(&mut reader)?))
}

/// Accepts newer versions too, because they only append fields.
fn read_version(reader: &mut Reader<'_>) -> Result<i16> {
    let version = reader.i16()?;
    if version < 0 {
        Err(PayloadError::Envelope(version))
    } else {
        Ok(version)
    }
}

fn read_user_data<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8]> {
    match reader.i32()? {
        ..=0 => Err(PayloadError::Plain),
        length => reader.slice(usize::try_from(length).map_err(|_| PayloadError::Length)?),
    }
}

fn read_partitions(reader: &mut Reader<'_>) -> Result<Vec<TopicPartition>> {
    let topics = reader.list(|r| {
        let topic: Arc<str> = r.short_text()?.into();
        r.list(|r| Ok(TopicPartition::new(Arc::clone(&topic), r.i32()?)))
    })?;
    Ok(topics.into_iter().flatten().collect())
}
