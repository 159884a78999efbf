//! Parses a dead letter and its headers.
use std::hash::{DefaultHasher, Hash, Hasher};

use millstream::{
    cluster::TopicPartition,
    dsl::engine::RawRecord,
    internal::dsl::dead_letter_headers::{KEY, REPLAY, REPLAYED, TIMESTAMP},
    state::Headers,
};

use super::hazard::Hazard;
use crate::arguments::Filter;

/// The prefix of the headers that the library adds (KIP-1034).
const HEADER_PREFIX: &str = "__streams.errors.";

/// A record that could not be processed, with the reason.
pub(super) struct Letter {
    /// The partition in the dead letter topic.
    pub(super) partition: i32,
    pub(super) offset: i64,
    /// The timestamp of the source record.
    pub(super) timestamp: i64,
    pub(super) key: Option<Vec<u8>>,
    pub(super) value: Option<Vec<u8>>,
    /// The headers of the source record, and the mark of a replay.
    pub(super) headers: Headers,
    /// The position of the source record, or `None` if this record is not a dead letter.
    pub(super) source: Option<Source>,
    /// The reason to skip the letter, or `None` if it is safe to replay.
    pub(super) hazard: Option<Hazard>,
    /// The error kind.
    pub(super) error: String,
    pub(super) message: String,
}

/// The position of the source record.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Source {
    pub(super) topic: String,
    pub(super) partition: i32,
    pub(super) offset: i64,
}

/// Identifies a source record. A recreated topic reuses offsets, so a hash of the payload is part of it.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct RecordId {
    pub(super) source: Source,
    payload_hash: u64,
}

impl Letter {
    pub(super) fn from_record(partition: &TopicPartition, record: &RawRecord<'_>) -> Self {
        let all = Headers::new();
        record.headers.read_into(&all);
        let text = |name: &str| {
            let header = all.last(&format!("{HEADER_PREFIX}{name}"))?;
            Some(String::from_utf8_lossy(header.value.as_deref()?).into_owned())
        };
        let source = || {
            Some(Source {
                topic: text("topic").filter(|topic| !topic.is_empty())?,
                partition: text("partition")?.parse().ok()?,
                offset: text("offset")?.parse().ok()?,
            })
        };
        let headers = Headers::new();
        all.for_each(|name, value| {
            if !name.starts_with(HEADER_PREFIX) && ![REPLAY, REPLAYED, TIMESTAMP, KEY].contains(&name) {
                headers.add(name, value);
            }
        });
        headers.add(REPLAYED, Some(b""));
        let source = source();
        let key = (all.last(KEY).map(|header| header.value.map(|key| key.to_vec())))
            .unwrap_or_else(|| record.key.map(<[u8]>::to_vec));
        // A letter of an earlier release has its record's timestamp itself.
        let timestamp = || str::from_utf8(&all.last(TIMESTAMP)?.value?).ok()?.parse().ok();
        let hazard = match source {
            Some(_) => Hazard::from_headers(&all, key.is_none() && record.value.is_none()),
            None => Some(Hazard::NoSourceRecord),
        };
        Self {
            partition: partition.partition,
            offset: record.offset,
            timestamp: timestamp().unwrap_or(record.timestamp),
            key,
            value: record.value.map(<[u8]>::to_vec),
            source,
            hazard,
            error: text("exception").unwrap_or_default(),
            message: text("message").unwrap_or_default(),
            headers,
        }
    }

    pub(super) fn record_id(&self) -> Option<RecordId> {
        let mut hasher = DefaultHasher::new();
        (&self.key, &self.value).hash(&mut hasher);
        let payload_hash = hasher.finish();
        self.source.clone().map(|source| RecordId { source, payload_hash })
    }

    pub(super) fn matches(&self, filter: &Filter) -> bool {
        let mentions = |text: &String| {
            let text = text.to_lowercase();
            self.error.to_lowercase().contains(&text) || self.message.to_lowercase().contains(&text)
        };
        filter.error.as_ref().is_none_or(mentions)
            && filter
                .key
                .as_ref()
                .is_none_or(|key| self.key.as_deref() == Some(key.as_bytes()))
            && filter.since.is_none_or(|since| self.timestamp >= since)
            && filter.until.is_none_or(|until| self.timestamp < until)
    }
}
