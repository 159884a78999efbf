//! Names and classifies the Kafka errors that the cluster returns.
use millstream_cluster::{ClusterError, ErrorClass, TopicPartition, internal::codes::*};

pub(crate) trait ToError: Sized {
    /// Builds an error, classified by what the caller must do next.
    fn error(self, message: impl Into<String>) -> ClusterError;

    fn error_at(self, partition: &TopicPartition, message: impl Into<String>) -> ClusterError {
        self.error(message).at(partition.clone())
    }
}

impl ToError for ErrorCode {
    fn error(self, message: impl Into<String>) -> ClusterError {
        let class = match self {
            OFFSET_OUT_OF_RANGE | INCONSISTENT_TOPIC_ID | LOG_TRUNCATED => ErrorClass::Corrupted,
            // INCONSISTENT_GROUP_PROTOCOL is retriable because the members with another protocol may leave.
            UNSTABLE_OFFSET_COMMIT | REBALANCE_IN_PROGRESS | INCONSISTENT_GROUP_PROTOCOL => ErrorClass::Retry,
            // A sequence error leaves the partition usable, but not this transaction.
            OUT_OF_ORDER_SEQUENCE_NUMBER => ErrorClass::AbortTransaction,
            // A newer producer or member owns the transactional ID or the tasks. A producer whose transaction has timed
            // out also receives INVALID_PRODUCER_EPOCH. It cannot distinguish a timeout from fencing, and must abandon
            // its work in both cases.
            INVALID_PRODUCER_EPOCH
            | PRODUCER_FENCED
            | INVALID_PRODUCER_ID_MAPPING
            | ILLEGAL_GENERATION
            | UNKNOWN_MEMBER_ID
            | FENCED_MEMBER_EPOCH
            | STALE_MEMBER_EPOCH => ErrorClass::Migrated,
            _ => ErrorClass::Fatal,
        };
        let message: String = message.into();
        ClusterError::new(class, self, message + suffix(self))
    }
}

/// Returns Kafka's name of the error in parentheses, or nothing for a client-side code.
fn suffix(code: ErrorCode) -> &'static str {
    macro_rules! named {
        ($($name:ident)*) => {
            match code {
                $($name => concat!(" (", stringify!($name), ")"),)*
                _ => "",
            }
        };
    }
    named! {
        FENCED_INSTANCE_ID FENCED_MEMBER_EPOCH GROUP_ID_NOT_FOUND GROUP_MAX_SIZE_REACHED ILLEGAL_GENERATION
        INCONSISTENT_GROUP_PROTOCOL INCONSISTENT_TOPIC_ID INVALID_COMMIT_OFFSET_SIZE INVALID_CONFIG
        INVALID_GROUP_ID INVALID_PARTITIONS
        INVALID_PRODUCER_EPOCH INVALID_PRODUCER_ID_MAPPING INVALID_RECORD INVALID_REQUEST INVALID_SESSION_TIMEOUT
        INVALID_TIMESTAMP
        INVALID_TOPIC_EXCEPTION INVALID_TRANSACTION_TIMEOUT INVALID_TXN_STATE MESSAGE_TOO_LARGE NON_EMPTY_GROUP
        OFFSET_METADATA_TOO_LARGE OFFSET_OUT_OF_RANGE OUT_OF_ORDER_SEQUENCE_NUMBER PRODUCER_FENCED
        REBALANCE_IN_PROGRESS STALE_MEMBER_EPOCH STREAMS_INVALID_TOPOLOGY TOPIC_ALREADY_EXISTS UNKNOWN_MEMBER_ID
        UNKNOWN_SERVER_ERROR UNKNOWN_TOPIC_OR_PARTITION UNSTABLE_OFFSET_COMMIT
    }
}

/// Returns the message without the error name, as a broker would send it.
pub(crate) fn broker_message(error: &ClusterError) -> String {
    let message = error.message.as_str();
    message.strip_suffix(suffix(error.code)).unwrap_or(message).to_owned()
}

/// The error for a partition that does not exist.
pub(crate) fn unknown_partition(partition: &TopicPartition) -> ClusterError {
    UNKNOWN_TOPIC_OR_PARTITION.error_at(
        partition,
        format!("topic {} has no partition {}", partition.topic, partition.partition),
    )
}

/// The reason why a request has no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NetworkError {
    /// No connection could be made: the request was never sent. librdkafka: `_ALL_BROKERS_DOWN`.
    NotSent,
    /// The connection broke, and the request may have taken effect. librdkafka: `_TRANSPORT`.
    Broken,
    /// The request timed out. It may have taken effect, or may still do so. librdkafka: `_TIMED_OUT`.
    TimedOut,
}

impl NetworkError {
    pub(crate) fn error(self, class: ErrorClass) -> ClusterError {
        let (code, what) = match self {
            Self::NotSent => (NOT_SENT, "no connection to the cluster"),
            Self::Broken => (LOST, "the connection was lost before the response arrived"),
            Self::TimedOut => (TIMED_OUT, "no response in time"),
        };
        ClusterError::new(class, code, what)
    }
}
