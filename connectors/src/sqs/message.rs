//! Converts between records and the messages of SQS.

use std::collections::BTreeMap;

use base64::{Engine, prelude::BASE64_STANDARD};
use millstream::connect::{Message, SinkPartition, SinkRecord};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The attributes that a sink adds.
const ID: &str = "millstream_id";
const KEY: &str = "millstream_key";
const TIMESTAMP: &str = "millstream_timestamp";

const SELECT_HEADERS: &str = "select the headers with `SinkOptions::headers`";
const MAX_ATTRIBUTES: usize = 10;
const MAX_GROUP_BYTES: usize = 128;

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Attribute {
    data_type: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    string_value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    binary_value: Option<String>,
}

impl Attribute {
    fn new(value: &[u8]) -> Self {
        let text = text(value);
        Self {
            data_type: if text.is_some() { "String" } else { "Binary" }.into(),
            string_value: text.map(str::to_owned),
            binary_value: text.is_none().then(|| BASE64_STANDARD.encode(value)),
        }
    }

    fn into_bytes(self) -> Option<Vec<u8>> {
        let text = self.string_value.map(String::into_bytes);
        text.or_else(|| BASE64_STANDARD.decode(self.binary_value?).ok())
    }
}

/// A message of a `ReceiveMessage` response.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Incoming {
    message_id: String,
    receipt_handle: String,
    body: String,
    #[serde(default)]
    attributes: BTreeMap<String, String>,
    #[serde(default)]
    message_attributes: BTreeMap<String, Attribute>,
}

impl Incoming {
    pub(super) fn redeliveries(&self) -> u32 {
        let count = self.attributes.get("ApproximateReceiveCount");
        count
            .and_then(|count| count.parse::<u32>().ok()?.checked_sub(1))
            .unwrap_or(0)
    }

    /// Returns the message and its receipt handle.
    pub(super) fn convert(mut self, base64: bool) -> (Message, String) {
        let mut message = Message::default();
        message.id = Some(self.message_id.into_bytes());
        let group = self.attributes.remove("MessageGroupId").map(String::into_bytes);
        let key = self.message_attributes.remove(KEY).and_then(Attribute::into_bytes);
        message.key = key.or(group);
        message.timestamp = self.attributes.get("SentTimestamp").and_then(|time| time.parse().ok());
        let attributes = self.message_attributes.into_iter();
        message.headers = attributes.map(|(name, value)| (name, value.into_bytes())).collect();
        let decoded = base64.then(|| BASE64_STANDARD.decode(&self.body).ok());
        if decoded == Some(None) {
            message.error = Some("its body is not Base64".into());
        }
        message.value = Some(decoded.flatten().unwrap_or_else(|| self.body.into_bytes()));
        (message, self.receipt_handle)
    }
}

/// An entry of a `SendMessageBatch` request.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Outgoing {
    id: String,
    message_body: String,
    message_attributes: BTreeMap<String, Attribute>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) message_group_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    message_deduplication_id: Option<String>,
    /// The size as SQS counts it.
    #[serde(skip)]
    pub(super) bytes: usize,
}

impl Outgoing {
    /// Converts a record, or returns the reason why SQS would reject it.
    pub(super) fn new(
        record: &SinkRecord,
        partition: &SinkPartition,
        fifo: bool,
        base64: bool,
    ) -> Result<Self, String> {
        let value = record.value.as_deref().filter(|value| !value.is_empty());
        let value = value.ok_or("it is a tombstone or empty, and a message needs a body")?;
        let message_body = match base64 {
            true => BASE64_STANDARD.encode(value),
            false => text(value)
                .ok_or("its value is not text; use `Sqs::base64`")?
                .to_owned(),
        };
        let mut attributes = BTreeMap::new();
        for (name, value) in &record.headers {
            let value = value.as_deref().filter(|value| !value.is_empty());
            let value = value.ok_or_else(|| format!("it has a header without a value; {SELECT_HEADERS}"))?;
            if !is_attribute_name(name) {
                return Err(format!(
                    "it has a header whose name is not valid for a message attribute; {SELECT_HEADERS}"
                ));
            }
            attributes.insert(name.as_str(), value);
        }
        let (id, timestamp) = (partition.message_id(record), record.timestamp.to_string());
        attributes.extend([(ID, id.as_bytes()), (TIMESTAMP, timestamp.as_bytes())]);
        let key = record.key.as_deref().filter(|key| !key.is_empty());
        match key {
            Some(key) => attributes.insert(KEY, key),
            None => attributes.remove(KEY),
        };
        if attributes.len() > MAX_ATTRIBUTES {
            return Err(format!(
                "its headers, key, timestamp and ID exceed {MAX_ATTRIBUTES} message attributes; {SELECT_HEADERS}"
            ));
        }
        let sizes = attributes
            .iter()
            .map(|(name, value)| name.len() + "String".len() + value.len());
        Ok(Self {
            id: record.offset.to_string(),
            bytes: message_body.len() + sizes.sum::<usize>(),
            message_body,
            message_attributes: (attributes.into_iter())
                .map(|(name, value)| (name.to_owned(), Attribute::new(value)))
                .collect(),
            message_group_id: fifo.then(|| group(key, partition)),
            message_deduplication_id: fifo.then_some(id),
        })
    }
}

/// Returns the FIFO message group of a key. Records without a key share one group per partition, which keeps their
/// order.
fn group(key: Option<&[u8]>, partition: &SinkPartition) -> String {
    match key {
        Some(key) if key.len() <= MAX_GROUP_BYTES && key.iter().all(u8::is_ascii_graphic) => {
            String::from_utf8_lossy(key).into_owned()
        }
        Some(key) => sha256_hex(key),
        None => format!("partition-{}", partition.partition),
    }
}

/// Returns the bytes as text if SQS accepts them, which it does only for characters that are valid in XML.
fn text(bytes: &[u8]) -> Option<&str> {
    let is_allowed = |c| matches!(c, '\t' | '\n' | '\r' | ' '..='\u{fffd}' | '\u{10000}'..);
    str::from_utf8(bytes).ok().filter(|text| text.chars().all(is_allowed))
}

fn is_attribute_name(name: &str) -> bool {
    let is_word =
        |word: &str| !word.is_empty() && word.bytes().all(|b| b.is_ascii_alphanumeric() || b"_-".contains(&b));
    name.len() <= 256 && name.split('.').all(is_word) && !is_reserved(name)
}

pub(super) fn is_reserved(name: &str) -> bool {
    (name.split_once('.'))
        .is_some_and(|(first, _)| first.eq_ignore_ascii_case("aws") || first.eq_ignore_ascii_case("amazon"))
}

pub(super) fn sha256_hex(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect()
}
