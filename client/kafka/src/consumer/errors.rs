//! Classifies partition errors and builds the consumer's error messages.
use millstream_cluster::{ClusterError, ErrorClass, TopicPartition, internal::codes::*};

use crate::{batch::Corruption, connection::codes::name};

/// The consumer's reaction to a partition's error code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ErrorAction {
    /// The leader has changed: refresh the metadata and retry.
    RefreshMetadata,
    /// The offset is out of range: report it to the caller.
    OutOfRange,
    /// An operator must intervene.
    Fail,
    /// Retry; refresh the metadata as well if the partition fails again.
    Retry,
}

pub(super) fn error_action(code: impl Into<ErrorCode>) -> ErrorAction {
    let code = code.into();
    match code {
        OFFSET_OUT_OF_RANGE => ErrorAction::OutOfRange,
        // A broker also reports an unknown topic if it has just lost the partition or does not host it yet.
        UNKNOWN_TOPIC_OR_PARTITION | LEADER_NOT_AVAILABLE | UNKNOWN_LEADER_EPOCH | INCONSISTENT_TOPIC_ID => {
            ErrorAction::RefreshMetadata
        }
        // NOT_LEADER_OR_FOLLOWER, REPLICA_NOT_AVAILABLE, FENCED_LEADER_EPOCH and UNKNOWN_TOPIC_ID
        6 | 9 | 74 | 100 => ErrorAction::RefreshMetadata,
        // A broker with a failed disk stays connected, but its partitions get new leaders.
        KAFKA_STORAGE_ERROR | OFFSET_NOT_AVAILABLE => ErrorAction::RefreshMetadata,
        TOPIC_AUTHORIZATION_FAILED
        | CLUSTER_AUTHORIZATION_FAILED
        | INVALID_TOPIC_EXCEPTION
        | UNSUPPORTED_VERSION
        | INVALID_REQUEST => ErrorAction::Fail,
        _ => ErrorAction::Retry,
    }
}

/// Describes an error code in a response.
pub(super) fn describe(api: &str, code: impl Into<ErrorCode>) -> String {
    let code = code.into();
    format!("{api}: {} ({code})", name(code))
}

fn error(class: ErrorClass, code: i32, message: String, partition: &TopicPartition) -> ClusterError {
    ClusterError::new(class, code, message).at(partition.clone())
}

fn partition_name(partition: &TopicPartition) -> String {
    format!("{}-{}", partition.topic, partition.partition)
}

pub(super) fn rejected(partition: &TopicPartition, code: impl Into<ErrorCode>) -> ClusterError {
    let code = code.into();
    let message = format!("reading {}: {} ({code})", partition_name(partition), name(code));
    error(ErrorClass::Fatal, code, message, partition)
}

pub(super) fn out_of_range(partition: &TopicPartition, offset: i64, first: i64, end: i64) -> ClusterError {
    let exist = if first >= 0 && end >= 0 {
        format!("; there are {first} to {end}")
    } else {
        String::new()
    };
    let message = format!(
        "reading {}: offset {offset} does not exist{exist} (OFFSET_OUT_OF_RANGE)",
        partition_name(partition)
    );
    error(ErrorClass::Corrupted, OFFSET_OUT_OF_RANGE, message, partition)
}

pub(crate) fn truncated(partition: &TopicPartition, offset: i64, end: i64) -> ClusterError {
    let message = format!(
        "reading {}: records up to offset {offset} were read, but the log was cut at {end} when its leader changed",
        partition_name(partition)
    );
    error(ErrorClass::Corrupted, ClusterError::LOG_TRUNCATED, message, partition)
}

pub(crate) fn recreated(partition: &TopicPartition, offset: i64) -> ClusterError {
    let message = format!(
        "reading {}: the topic was deleted and recreated, so offset {offset} refers to a different record",
        partition_name(partition)
    );
    error(ErrorClass::Corrupted, ClusterError::TOPIC_RECREATED, message, partition)
}

pub(super) fn corrupt_batch(partition: &TopicPartition, corruption: &Corruption) -> ClusterError {
    let message = format!(
        "reading {}: {corruption}. Later records were not read; use a healthy replica, or skip the batch by committing a \
         later offset",
        partition_name(partition)
    );
    error(ErrorClass::Fatal, CORRUPT_MESSAGE, message, partition)
}

#[cfg(test)]
mod tests {
    use super::{ErrorAction, error_action};

    #[test]
    fn each_code_maps_to_its_action() {
        let table: [(&[i16], ErrorAction); 4] = [
            (&[1], ErrorAction::OutOfRange),
            (&[3, 5, 6, 9, 56, 74, 75, 78, 100, 103], ErrorAction::RefreshMetadata),
            (&[17, 29, 31, 35, 42], ErrorAction::Fail),
            (&[-1, 2, 7, 13], ErrorAction::Retry),
        ];
        for (codes, expected) in table {
            for code in codes {
                assert_eq!(error_action(*code), expected, "{code}");
            }
        }
    }
}
