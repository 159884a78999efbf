//! Converts between records and the messages of Pulsar.
//!
//! An empty payload stands for a tombstone, as in Pulsar's compaction. The client cannot carry the flag for a null value.

use std::collections::HashMap;

use base64::{Engine, prelude::BASE64_STANDARD};
use millstream::connect::{Message, SinkPartition, SinkRecord};
use prost::Message as _;
use pulsar::{Payload, producer};

/// The property by which a consumer recognizes a repeated record.
const ID_PROPERTY: &str = "millstream_id";
/// The header with the version of the producer's schema, without which Avro cannot be decoded.
const SCHEMA_VERSION_HEADER: &str = "millstream.pulsar.schema_version";
/// The header of an invalid message with its `MessageMetadata`, which says how to decrypt it or to join its chunks.
const METADATA_HEADER: &str = "millstream.pulsar.metadata";

/// Recognizes the placeholder that compaction leaves in a batch. The client drops its flag `compacted_out`.
pub(super) fn is_compacted_out(Payload { metadata, data }: &Payload) -> bool {
    let is_blank = data.is_empty() && metadata.partition_key.is_none() && metadata.properties.is_empty();
    is_blank && metadata.num_messages_in_batch.is_some()
}

pub(super) fn from_pulsar(id: String, Payload { metadata, data }: Payload) -> Message {
    let mut message = Message::default();
    message.id = Some(id.into_bytes());
    if metadata.num_chunks_from_msg() > 1 {
        message.error = Some("it is a chunk of a larger message".into());
    }
    if !metadata.encryption_keys.is_empty() {
        message.error = Some("it is encrypted".into());
    }
    let event_time = metadata.event_time.filter(|time| *time != 0);
    message.timestamp = i64::try_from(event_time.unwrap_or(metadata.publish_time)).ok();
    if let Some(key) = metadata
        .partition_key
        .as_ref()
        .filter(|_| metadata.partition_key_b64_encoded())
    {
        match BASE64_STANDARD.decode(key) {
            Ok(key) => message.key = Some(key),
            Err(_) => message.error = Some("its key is not Base64".into()),
        }
    }
    let encoded = message.error.is_some().then(|| metadata.encode_to_vec());
    message.key = message.key.or(metadata.partition_key.map(String::into_bytes));
    let properties = metadata.properties.into_iter();
    message.headers = properties.map(|p| (p.key, Some(p.value.into_bytes()))).collect();
    message
        .headers
        .extend(encoded.map(|bytes| (METADATA_HEADER.to_owned(), Some(bytes))));
    if let Some(version) = metadata
        .schema_version
        .and_then(|bytes| <[u8; 8]>::try_from(bytes).ok())
    {
        let version = i64::from_be_bytes(version).to_string();
        message
            .headers
            .push((SCHEMA_VERSION_HEADER.into(), Some(version.into())));
    }
    message.value = Some(data).filter(|data| !data.is_empty());
    message
}

/// Returns `None` if a header is not text.
pub(super) fn to_pulsar(record: &SinkRecord, partition: &SinkPartition) -> Option<producer::Message> {
    let mut properties = HashMap::with_capacity(record.headers.len() + 1);
    for (name, value) in &record.headers {
        properties.insert(name.clone(), String::from_utf8(value.clone().unwrap_or_default()).ok()?);
    }
    properties.insert(ID_PROPERTY.to_owned(), partition.message_id(record));
    let key = record.key.as_deref().map(|key| match str::from_utf8(key) {
        Ok(text) => (text.to_owned(), false),
        Err(_) => (BASE64_STANDARD.encode(key), true),
    });
    let (partition_key, partition_key_b64_encoded) = key.unzip();
    Some(producer::Message {
        payload: record.value.clone().unwrap_or_default(),
        properties,
        partition_key,
        partition_key_b64_encoded,
        event_time: u64::try_from(record.timestamp).ok(),
        ..Default::default()
    })
}

/// An upper bound of the encoded size.
pub(super) fn size(message: &producer::Message) -> usize {
    let properties = message
        .properties
        .iter()
        .map(|(name, value)| name.len() + value.len() + 16);
    message.payload.len() + message.partition_key.as_ref().map_or(0, String::len) + properties.sum::<usize>() + 48
}

/// Hashes a key as Pulsar's Java producer does by default, so that this sink chooses the same partition for the key.
pub(super) fn hash(key: &str) -> usize {
    let units = key.encode_utf16();
    (units.fold(0u32, |hash, unit| hash.wrapping_mul(31).wrapping_add(unit.into())) & 0x7fff_ffff) as usize
}
