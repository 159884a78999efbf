//! Removes the envelopes that records have in the internal topics of an application.
//!
//! In a repartition topic that is ordered by event time, each value has a *stamp* with its place in that order, and
//! *marker* records report progress without carrying data. Neither is printed.
use millstream::{
    dsl::engine::RawRecord,
    internal::{
        dsl::manifest,
        is_marker,
        state::TaskDatabase,
        unstamped,
        versions::{Entry, Withheld, journal_topic, results_topic},
    },
};
use serde_json::{Value, json};

use super::decode::{as_text, guess_value};
use crate::{
    failure::Result,
    internal_topics::{is_changelog, is_repartition},
};

type Decode<'a> = &'a dyn Fn(&[u8]) -> Result<Value>;

/// Returns whether a record carries internal progress or clocks instead of application data.
pub(super) fn is_bookkeeping(topic: &str, record: &RawRecord<'_>) -> bool {
    if is_changelog(topic) {
        let extends_retention = record.key.is_some_and(|key| key.starts_with(b"millstream-retention-"));
        return record.value.is_none() && (extends_retention || TaskDatabase::is_clock_record(record.key));
    }
    is_repartition(topic) && is_marker(record.value)
}

/// Returns the record that a journal or the results of a follower have a copy of, or `None` for a marker or a call. The offset
/// stays that of the copy, and a result has its output topic. Any other record is returned without a topic.
pub(super) fn original<'a>(topic: &str, stored: RawRecord<'a>) -> Option<RawRecord<'a>> {
    let stored = RawRecord { topic: None, ..stored };
    if let Some(entry) = Entry::read(stored).filter(|_| topic.contains(&journal_topic("", ""))) {
        return (!entry.is_marker()).then_some(RawRecord {
            offset: stored.offset,
            ..entry.record
        });
    }
    if topic.ends_with(&results_topic("")) && stored.value.and_then(Withheld::read_call).is_some() {
        return None;
    }
    let result = stored
        .value
        .and_then(Withheld::read)
        .filter(|_| topic.ends_with(&results_topic("")));
    Some(result.map_or(stored, |result| RawRecord {
        topic: Some(result.topic),
        value: result.value,
        timestamp: result.timestamp,
        ..stored
    }))
}

pub(super) fn value(topic: &str, bytes: Option<&[u8]>, decode: Decode<'_>) -> Result<Value> {
    let bytes = if is_repartition(topic) {
        bytes.and_then(unstamped)
    } else {
        bytes
    };
    let Some(bytes) = bytes else {
        return Ok(Value::Null);
    };
    let unwrapped = match topic {
        _ if !is_repartition(topic) => None,
        _ if !manifest::is_subscription(topic) => table_change(bytes, decode),
        _ if topic.to_lowercase().contains("-subscription-response-") => response(bytes, decode),
        _ => subscription(bytes),
    };
    unwrapped.map_or_else(|| decode(bytes), Ok)
}

/// Decodes an update of a grouped table: `old ++ 0`, `new ++ 1`, or `varint(length of new) ++ new ++ old ++ 2`, where
/// `++` is concatenation. An ordinary value can also end in the byte 0, 1 or 2. To avoid misreading such a value, this
/// returns `None` unless `old` and `new` are text or eight bytes long.
fn table_change(bytes: &[u8], decode: Decode<'_>) -> Option<Value> {
    let part = |part: &[u8]| {
        let is_plausible = part.len() == 8 || !part.is_empty() && as_text(part).is_some();
        is_plausible.then(|| decode(part).ok()).flatten()
    };
    // Skip values in the schema registry's wire format, which start with the magic byte 0 and a non-zero schema ID.
    if matches!(bytes, [0, a, b, c, d, ..] if a | b | c | d != 0) {
        return None;
    }
    match bytes.split_last()? {
        (0, old) => Some(json!({ "old": part(old)? })),
        (1, new) => Some(json!({ "new": part(new)? })),
        (2, both) => {
            let (length, rest) = both.split_at_checked(both.iter().take(4).position(|byte| *byte < 0x80)? + 1)?;
            let zigzag = length
                .iter()
                .rev()
                .fold(0, |sum, byte| sum << 7 | usize::from(byte & 0x7f));
            let (new, old) = rest.split_at_checked(zigzag >> 1)?;
            Some(json!({ "new": part(new)?, "old": part(old)? }))
        }
        _ => None,
    }
}

/// Skips the 16-byte hash in a foreign-key join message. If the top bit of `version` is set, the message has no hash.
fn skip_hash(version: u8, rest: &[u8]) -> Option<&[u8]> {
    rest.get(if version < 0x80 { 16 } else { 0 }..)
}

/// Decodes a subscription: `version ++ instruction ++ hash ++ primary key`, followed by the key's partition since
/// version 1.
fn subscription(bytes: &[u8]) -> Option<Value> {
    let ([version, instruction], rest) = bytes.split_first_chunk()?;
    let rest = skip_hash(*version, rest)?;
    let key = if version & 0x7f == 0 {
        rest
    } else {
        rest.split_last_chunk::<4>()?.0
    };
    Some(json!({ "subscribed": *instruction >= 2, "primary_key": guess_value(key) }))
}

/// Decodes a subscription response: `version ++ hash ++ foreign value`.
fn response(bytes: &[u8], decode: Decode<'_>) -> Option<Value> {
    let (version, rest) = bytes.split_first()?;
    match skip_hash(*version, rest)? {
        [] => Some(json!({ "foreign_value": null })),
        value => Some(json!({ "foreign_value": decode(value).ok()? })),
    }
}
