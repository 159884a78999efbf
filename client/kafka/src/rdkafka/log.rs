//! What librdkafka has to say, in our log. It repeats some lines with every attempt, ten times a second while a coordinator is away.

use millstream_cluster::repeated;

/// Writes a line of librdkafka, with the level that syslog gives it.
pub(super) fn tell(level: i32, facility: &str, message: &str) {
    let Some(left_out) = repeated::left_out(message) else {
        return;
    };
    match level {
        0..=3 => tracing::error!(target: "millstream::librdkafka", %facility, left_out, "{message}"),
        4 => tracing::warn!(target: "millstream::librdkafka", %facility, left_out, "{message}"),
        5 | 6 => tracing::info!(target: "millstream::librdkafka", %facility, left_out, "{message}"),
        _ => tracing::debug!(target: "millstream::librdkafka", %facility, "{message}"),
    }
}
