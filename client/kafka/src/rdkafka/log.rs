//! Forwards librdkafka's log to `tracing`. Messages are throttled, because librdkafka repeats some of them ten times a
//! second while a coordinator is unavailable.

use millstream_cluster::internal::log_throttle;

/// What the native client logs once for an outage, and what a call returns as its error anyway.
const REPORTED_ELSEWHERE: [&str; 8] = [
    "REQTMOUT",
    "METADATAUPDATE",
    "GETPID",
    "ADDPARTS",
    "ADDOFFSETS",
    "TXNERR",
    "FATAL",
    "TERMINATE",
];

/// Logs a message with the given syslog level.
pub(super) fn forward(level: i32, facility: &str, message: &str) {
    let Some(left_out) = log_throttle::left_out(message) else {
        return;
    };
    match level {
        _ if REPORTED_ELSEWHERE.contains(&facility) => {
            tracing::debug!(target: "millstream::librdkafka", %facility, "{message}")
        }
        0..=3 => tracing::error!(target: "millstream::librdkafka", %facility, left_out, "{message}"),
        4 => tracing::warn!(target: "millstream::librdkafka", %facility, left_out, "{message}"),
        5 | 6 => tracing::info!(target: "millstream::librdkafka", %facility, left_out, "{message}"),
        _ => tracing::debug!(target: "millstream::librdkafka", %facility, "{message}"),
    }
}
