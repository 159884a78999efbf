//! The record headers that callers and applications exchange. The `kafka_` names are those of Spring for Apache Kafka.
pub use super::{
    format::{has_result, is_reply, pending_row, stored_reply},
    token::adopted_token,
};
use crate::engine::requests;

/// Identifies one attempt, and is copied to its reply.
pub const CORRELATION_ID: &str = requests::CORRELATION_ID;
/// The topic for the reply, in UTF-8.
pub const REPLY_TOPIC: &str = "kafka_replyTopic";
/// The partition for the reply, as four big-endian bytes.
pub const REPLY_PARTITION: &str = "kafka_replyPartition";
/// Identifies a request. It is the same in all attempts.
pub const REQUEST_ID: &str = requests::REQUEST_ID;
/// Why a reply has no result, in UTF-8.
pub const ERROR: &str = "millstream.error";
/// Accompanies [`ERROR`] if the request was processed. If it is absent, the request was rejected and changed no state.
pub const NO_RESULT: &str = "millstream.no-result";
/// The time after which a request must not be processed, as decimal milliseconds since the epoch.
pub const DEADLINE: &str = "millstream.deadline";
/// In a reply that a follower withholds, the key of that reply in its store.
pub const TOKEN: &str = "millstream.token";
/// Carries an `Arrival` from the source to the store of request IDs.
pub(super) const ARRIVAL: &str = "millstream.arrival";
/// The headers that callers set.
pub(super) const OF_CALLERS: &[&str] = &[CORRELATION_ID, REPLY_TOPIC, REPLY_PARTITION, REQUEST_ID, DEADLINE];
/// The headers of W3C Trace Context, Zipkin and Jaeger, which are copied to the reply.
pub const TRACE: [&str; 9] = [
    "traceparent",
    "tracestate",
    "baggage",
    "b3",
    "X-B3-TraceId",
    "X-B3-SpanId",
    "X-B3-ParentSpanId",
    "X-B3-Sampled",
    "uber-trace-id",
];
/// How often a requester refreshes its metadata to find added partitions. The application waits for that refresh before
/// it finishes moving state to the new partitions.
pub const METADATA_MAX_AGE: std::time::Duration = std::time::Duration::from_secs(1);
