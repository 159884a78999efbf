//! The delays with which brokers enforce quotas (KIP-219). A broker responds at once, and then ignores the connection
//! for the *throttle time* that it has put into the response.
use std::time::{Duration, Instant};

use kafka_protocol::messages::ApiKey;
use millstream_cluster::internal::{Throttling, log_throttle};

/// A longer throttle time is taken for a fault of the broker.
const MAX_DELAY: Duration = Duration::from_secs(600);

/// Returns the throttle time at the start of a response body, or 0 if the API does not have it there.
pub(crate) fn throttle_ms(key: i16, body: &[u8]) -> i32 {
    use ApiKey::{ApiVersions, Produce, SaslAuthenticate, SaslHandshake};
    match ApiKey::try_from(key) {
        Ok(ApiVersions | Produce | SaslAuthenticate | SaslHandshake) => 0,
        _ => body.first_chunk().map_or(0, |bytes| i32::from_be_bytes(*bytes)),
    }
}

/// Records and logs the throttle time of a response to the API `key`. Returns the end of the delay, if there is one.
pub(crate) fn record(throttling: &Throttling, key: i16, throttle_ms: i32, now: Instant) -> Option<Instant> {
    let delay = Duration::from_millis(u64::try_from(throttle_ms).ok().filter(|ms| *ms > 0)?).min(MAX_DELAY);
    // A response does not say which of the quotas for its API was exceeded.
    let quota = match ApiKey::try_from(key) {
        Ok(ApiKey::Fetch) => "its fetch quota (consumer_byte_rate) or its request quota",
        Ok(ApiKey::Produce) => "its produce quota (producer_byte_rate) or its request quota",
        Ok(ApiKey::CreateTopics | ApiKey::DeleteTopics) => {
            "its quota for creating and deleting partitions (controller_mutation_rate) or its request quota"
        }
        _ => "its request quota (request_percentage)",
    };
    throttling.record(quota, now, delay);
    if let Some(left_out) = log_throttle::left_out(quota) {
        tracing::warn!(
            ?delay,
            left_out,
            "the brokers throttle this client, because it exceeds {quota}; it continues more slowly"
        );
    }
    Some(now + delay)
}
