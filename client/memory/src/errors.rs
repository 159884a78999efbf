//! Which of Kafka's errors does the cluster answer with, and what must the caller do about each?
use millstream_cluster::{ClusterError, ErrorClass, TopicPartition, codes::*};

pub(crate) trait ToError: Sized {
    /// Builds an error, classified by what the caller must do next.
    fn error(self, message: impl Into<String>) -> ClusterError;

    fn on(self, partition: &TopicPartition, message: impl Into<String>) -> ClusterError {
        let mut error = self.error(message);
        error.partition = Some(partition.clone());
        error
    }
}

impl ToError for ErrorCode {
    fn error(self, message: impl Into<String>) -> ClusterError {
        let class = match self {
            OFFSET_OUT_OF_RANGE | INCONSISTENT_TOPIC_ID | LOG_TRUNCATED => ErrorClass::Corrupted,
            // Members of another kind may leave.
            UNSTABLE_OFFSET_COMMIT | REBALANCE_IN_PROGRESS | INCONSISTENT_GROUP_PROTOCOL => ErrorClass::Retry,
            // A sequence that does not fit leaves the partition usable, but not this transaction.
            OUT_OF_ORDER_SEQUENCE_NUMBER => ErrorClass::AbortTransaction,
            // Somebody newer owns the transactional id or the tasks. A producer whose transaction timed out gets
            // INVALID_PRODUCER_EPOCH too: it cannot tell the two apart, and must give up its work either way.
            INVALID_PRODUCER_EPOCH
            | PRODUCER_FENCED
            | INVALID_PRODUCER_ID_MAPPING
            | ILLEGAL_GENERATION
            | UNKNOWN_MEMBER_ID
            | FENCED_MEMBER_EPOCH
            | STALE_MEMBER_EPOCH => ErrorClass::Migrated,
            _ => ErrorClass::Fatal,
        };
        ClusterError::new(class, self, message)
    }
}

/// A partition that does not exist, by the way it is written everywhere.
pub(crate) fn unknown_partition(partition: &TopicPartition) -> ClusterError {
    UNKNOWN_TOPIC_OR_PARTITION.on(
        partition,
        format!("topic {} has no partition {}", partition.topic, partition.partition),
    )
}
