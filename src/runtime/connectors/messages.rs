//! Validates the messages of a source and converts them to records.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::outbox::Original;
use crate::{
    cluster::{self, Admin, internal::TopicRules},
    config::StreamsConfig,
    connect::{Message, SourceOptions},
    runtime::{REQUEST_TIMEOUT, io::writer::SourceRecord},
};

/// The rules of the topic that a source writes.
#[derive(Clone, Copy, Default)]
pub(super) struct SourceRules {
    pub(super) topic: TopicRules,
    /// Whether the settings cannot be read, so that Kafka's default retention stands in.
    is_assumed: bool,
}

impl SourceRules {
    pub(super) fn read(admin: &mut dyn Admin, topic: &str, config: &StreamsConfig) -> cluster::Result<Self> {
        let found = TopicRules::read(admin, topic, REQUEST_TIMEOUT)?;
        let assumed = TopicRules {
            retention_ms: (!config.accepts_unchecked_topics).then_some(TopicRules::DEFAULT_RETENTION_MS),
            ..TopicRules::default()
        };
        Ok(Self {
            topic: found.unwrap_or(assumed),
            is_assumed: found.is_none(),
        })
    }

    /// Returns why the topic rejects a record for its key or timestamp, or would not keep it.
    pub(super) fn problem(&self, topic: &str, record: &SourceRecord, now_ms: i64) -> Option<String> {
        let time = record.timestamp;
        // Kafka would soon delete the record, and the external system drops its copy once it is acknowledged.
        if self.topic.is_expired(time, now_ms) {
            let limit = match self.is_assumed {
                true => "Kafka's default retention.ms, and reading the topic's own takes the ACL DESCRIBE_CONFIGS",
                false => "the topic's retention.ms",
            };
            return Some(format!("its timestamp {time} is older than {limit}"));
        }
        let checked = self
            .topic
            .check_content(topic, record.key.is_some(), Some(time), now_ms);
        checked.err().map(|error| error.message)
    }
}

/// Returns the record and, if the message is invalid, the reason. An invalid message keeps its original key.
pub(super) fn convert(
    options: &SourceOptions,
    (message, lacks_id): (Message, bool),
    now_ms: i64,
) -> (SourceRecord, Original, Option<String>) {
    let checked = match &message.error {
        Some(error) => Err(error.clone()),
        None if lacks_id && !options.at_least_once => {
            Err("it has no ID; let the publisher set one, or accept duplicates with at_least_once()".to_owned())
        }
        None => catch_unwind(AssertUnwindSafe(|| key_and_time(options, &message, now_ms)))
            .unwrap_or_else(|_| Err("the function for its key or timestamp has panicked".to_owned())),
    };
    let (key, timestamp, problem) = match checked {
        Ok((key, time)) => (key, time, None),
        Err(problem) => (
            message.key.clone(),
            now_ms,
            Some(with_id(problem, message.id.as_deref())),
        ),
    };
    let record = SourceRecord {
        partition: 0,
        key,
        value: message.value,
        timestamp,
        headers: if message.omits_headers {
            Vec::new()
        } else {
            message.headers
        },
    };
    let original = Original {
        id: message.id,
        key: message.key,
        timestamp: message.timestamp,
    };
    (record, original, problem)
}

/// Appends the message ID, so that users can find the message in its system. The ID is untrusted, so it is truncated
/// and escaped.
pub(super) fn with_id(problem: String, id: Option<&[u8]>) -> String {
    match id {
        Some(id) if !id.is_empty() => format!("{problem} (message ID {})", id[..id.len().min(80)].escape_ascii()),
        _ => problem,
    }
}

fn key_and_time(options: &SourceOptions, message: &Message, now_ms: i64) -> Result<(Option<Vec<u8>>, i64), String> {
    let key = (options.key)(message);
    if key.is_none() && !options.allows_null_keys {
        let options = "key(), key_header() and allow_null_keys() of SourceOptions";
        return Err(format!("it has no key, or the key function found none; see {options}"));
    }
    let time = (options.time)(message, now_ms).ok_or(
        "it has no timestamp, or the time function found none; see time(), time_header() and arrival_time() of \
         SourceOptions",
    )?;
    match time {
        ..0 => Err(format!("its timestamp {time} is negative")),
        _ => Ok((key, time)),
    }
}
