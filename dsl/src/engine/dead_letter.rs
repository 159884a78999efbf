//! Writes a dead letter, and omits parts of it if the complete record is rejected.
use millstream_state::Headers;

use super::{Collector, CollectorError, OutgoingRecord};

/// The header that lists the parts of the source record that a dead letter omits.
const OMITTED_HEADER: &str = "millstream.payload.omitted";
/// The prefixes of the headers that describe the failure, as opposed to those of the source record.
const FAILURE_HEADER_PREFIXES: [&str; 2] = ["__streams.errors.", "millstream."];
/// The length to which header values are truncated. The longest valid topic name still fits.
const SHORT_HEADER_BYTES: usize = 249;

/// Sends a dead letter. If it is rejected, retries without the value, and then also without the key and the source
/// record's headers. Every attempt includes the topic, partition and offset of the source record.
pub fn send(collector: &dyn Collector, letter: OutgoingRecord<'_>) -> Result<(), CollectorError> {
    let send = |key, value, headers: &Headers| {
        collector.send(OutgoingRecord {
            key,
            value,
            headers,
            ..letter
        })
    };
    let mut result = send(letter.key, letter.value, letter.headers);
    if let Err(error) = &result
        && error.is_rejection()
    {
        tracing::warn!(%error, "a dead letter was rejected; writing it without its payload");
        let headers = letter.headers.clone();
        headers.add(OMITTED_HEADER, Some(b"value"));
        result = send(letter.key, None, &headers);
    }
    if result.as_ref().is_err_and(CollectorError::is_rejection) {
        let headers = truncated_failure_headers(letter.headers);
        headers.add(OMITTED_HEADER, Some(b"key,value,headers"));
        // Replace the key with empty bytes rather than null, because a compacted topic rejects null keys.
        result = send(letter.key.map(|_| &[][..]), None, &headers);
    }
    result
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
