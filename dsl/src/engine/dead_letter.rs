//! Writes a dead letter, and adapts it if its topic rejects it.
use millstream_state::Headers;

use super::{Collector, CollectorError, OutgoingRecord};

/// The headers of a dead letter that `millstream dead-letters replay` uses.
pub mod headers {
    /// Says whether a replay repeats an effect.
    pub const REPLAY: &str = "millstream.replay";
    /// Lists the parts of the source record that the letter omits.
    pub const OMITTED: &str = "millstream.payload.omitted";
    /// The timestamp of the source record, in decimal digits. The letter has the current time, so that retention keeps it.
    pub const TIMESTAMP: &str = "millstream.message.timestamp";
    /// The key of the source record, if the letter has another.
    pub const KEY: &str = "millstream.message.key";
    /// Marks a record that a replay has written.
    pub const REPLAYED: &str = "millstream.replayed";
}

const PROVENANCE_PREFIX: &str = "__streams.errors.";
/// The prefixes of the headers that describe the failure, as opposed to those of the source record.
const FAILURE_HEADER_PREFIXES: [&str; 2] = [PROVENANCE_PREFIX, "millstream."];
/// The length to which header values are truncated. The longest valid topic name still fits.
const SHORT_HEADER_BYTES: usize = 249;

/// Sends a dead letter. If it is rejected, retries without the value, and then also without the key and the source
/// record's headers. Every attempt includes the topic, partition and offset of the source record.
pub fn send(collector: &dyn Collector, letter: OutgoingRecord<'_>) -> Result<(), CollectorError> {
    let send = |key, value, headers: &Headers| {
        let adapted = OutgoingRecord {
            key,
            value,
            headers,
            ..letter
        };
        send_with_any_key(collector, adapted)
    };
    let mut result = send(letter.key, letter.value, letter.headers);
    if let Err(error) = &result
        && error.is_rejection()
    {
        tracing::warn!(%error, "a dead letter was rejected; writing it without its payload");
        let headers = letter.headers.clone();
        headers.add(headers::OMITTED, Some(b"value"));
        result = send(letter.key, None, &headers);
    }
    if result.as_ref().is_err_and(CollectorError::is_rejection) {
        let headers = truncated_failure_headers(letter.headers);
        headers.add(headers::OMITTED, Some(b"key,value,headers"));
        result = send(letter.key.map(|_| &[][..]), None, &headers);
    }
    result
}

/// A compacted topic rejects a null key. The letter then gets its record's position as a key, so that no other replaces it.
fn send_with_any_key(collector: &dyn Collector, letter: OutgoingRecord<'_>) -> Result<(), CollectorError> {
    let sent = collector.send(OutgoingRecord { ..letter });
    if letter.key.is_some() || !sent.as_ref().is_err_and(CollectorError::is_rejection) {
        return sent;
    }
    let headers = &letter.headers.clone();
    let position = ["topic", "partition", "offset"].map(|name| {
        let header = headers.last(&format!("{PROVENANCE_PREFIX}{name}"));
        header.and_then(|header| header.value).unwrap_or_default()
    });
    headers.add(headers::KEY, None);
    collector.send(OutgoingRecord {
        key: Some(&position.join(&b'-')),
        headers,
        ..letter
    })
}

/// Returns only the headers that describe the failure, with truncated values.
fn truncated_failure_headers(all: &Headers) -> Headers {
    let failure_headers = Headers::new();
    all.for_each(|name, value| {
        if FAILURE_HEADER_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
            let truncated_value =
                value.map(|value| String::from_utf8_lossy(value.get(..SHORT_HEADER_BYTES).unwrap_or(value)));
            failure_headers.remove(name);
            failure_headers.add(name, truncated_value.as_deref().map(str::as_bytes));
        }
    });
    failure_headers
}
