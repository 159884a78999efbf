//! The record headers that callers and applications exchange. The `kafka_` names are those of Spring for Apache Kafka.

/// Identifies one attempt, and is copied to its reply.
pub const CORRELATION_ID: &str = "kafka_correlationId";
/// The topic for the reply, in UTF-8.
pub const REPLY_TOPIC: &str = "kafka_replyTopic";
/// The partition for the reply, as four big-endian bytes.
pub const REPLY_PARTITION: &str = "kafka_replyPartition";
/// Identifies a request. It is the same in all attempts.
pub const REQUEST_ID: &str = "millstream.request-id";
/// Why a reply has no result, in UTF-8.
pub const ERROR: &str = "millstream.error";
/// Accompanies [`ERROR`] if the request was processed. If it is absent, the request was rejected and changed no state.
pub const NO_RESULT: &str = "millstream.no-result";
/// Carries the reply address and reply store key from the source to `reply`. Null if no caller expects a reply.
pub(crate) const TICKET: &str = "millstream.request";
/// How often a requester refreshes its metadata to find added partitions. The application waits for that refresh before
/// it finishes moving state to the new partitions.
pub const METADATA_MAX_AGE: std::time::Duration = std::time::Duration::from_secs(1);
