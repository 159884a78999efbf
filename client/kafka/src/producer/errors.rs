//! Classifies the broker errors of Produce and transaction requests.
use millstream_cluster::{ErrorClass, internal::codes::*};

use crate::connection::codes;

/// The kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Call {
    Produce,
    /// InitProducerId
    Initialise,
    /// AddPartitionsToTxn
    AddPartitions,
    /// AddOffsetsToTxn
    AddOffsets,
    /// TxnOffsetCommit
    CommitOffsets,
    /// EndTxn
    End,
}

impl Call {
    /// Describes the request for error messages.
    pub(super) fn activity(self) -> &'static str {
        match self {
            Self::Initialise => "initialising transactions",
            Self::AddPartitions => "adding partitions to the transaction",
            Self::AddOffsets | Self::CommitOffsets => "committing offsets in the transaction",
            Self::Produce | Self::End => "ending the transaction",
        }
    }
}

/// The producer's reaction to an error code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ErrorAction {
    Done,
    /// Retry after a backoff.
    Retry,
    /// Look up the leader or coordinator, then retry.
    Rediscover,
    /// The batch is larger than the topic allows.
    Split,
    /// The transaction has timed out or the producer was fenced. Only the coordinator knows which.
    Ambiguous,
    /// The group has rebalanced. The transaction stays open, and takes the same offsets with the new generation.
    NeedsGeneration,
    Failed(ErrorClass),
}

pub(crate) fn error_action(call: Call, code: impl Into<ErrorCode>) -> ErrorAction {
    let code = code.into();
    use Call as C;
    use ErrorAction::{Ambiguous, Done, Failed, Rediscover, Retry, Split};
    use ErrorClass::{AbortTransaction, Fatal, Migrated, Unknown};
    match (call, code) {
        // A duplicate sequence number means that the batch was written earlier.
        (_, 0) | (C::Produce, DUPLICATE_SEQUENCE_NUMBER) => Done,
        (C::Produce, _) if codes::is_stale_metadata(code) || code == UNKNOWN_LEADER_EPOCH => Rediscover,
        (C::Produce, MESSAGE_TOO_LARGE | RECORD_LIST_TOO_LARGE) => Split,
        // In a Produce response, these refer to the transaction coordinator, which the leader contacts itself.
        (C::Produce, COORDINATOR_NOT_AVAILABLE | NOT_COORDINATOR) => Retry,
        (_, COORDINATOR_NOT_AVAILABLE | NOT_COORDINATOR) | (C::CommitOffsets, REQUEST_TIMED_OUT) => Rediscover,
        // This includes UNKNOWN_SERVER_ERROR. The request may then have taken effect, so the callers of this function
        // treat that error like a lost response.
        _ if codes::is_transient(code) => Retry,
        // Another partition of the request failed.
        (C::AddPartitions, OPERATION_NOT_ATTEMPTED) => Retry,
        (C::Produce | C::AddPartitions | C::AddOffsets | C::CommitOffsets, INVALID_PRODUCER_EPOCH) => Ambiguous,
        // INVALID_PRODUCER_ID_MAPPING means that the transactional ID has expired.
        (_, INVALID_PRODUCER_EPOCH | INVALID_PRODUCER_ID_MAPPING | PRODUCER_FENCED) => Failed(Migrated),
        (C::CommitOffsets, ILLEGAL_GENERATION) => ErrorAction::NeedsGeneration,
        (C::CommitOffsets, UNKNOWN_MEMBER_ID | FENCED_INSTANCE_ID | FENCED_MEMBER_EPOCH | STALE_MEMBER_EPOCH) => {
            Failed(Migrated)
        }
        (C::CommitOffsets, INVALID_COMMIT_OFFSET_SIZE) => Failed(Fatal),
        (
            _,
            OFFSET_METADATA_TOO_LARGE
            | INVALID_TOPIC_EXCEPTION
            | INVALID_GROUP_ID
            | TOPIC_AUTHORIZATION_FAILED
            | GROUP_AUTHORIZATION_FAILED
            | CLUSTER_AUTHORIZATION_FAILED
            | INVALID_TIMESTAMP
            | UNSUPPORTED_VERSION
            | INVALID_REQUEST
            | INVALID_TRANSACTION_TIMEOUT
            | TRANSACTIONAL_ID_AUTHORIZATION_FAILED
            | INVALID_RECORD,
        ) => Failed(Fatal),
        // INVALID_REQUIRED_ACKS, UNSUPPORTED_FOR_MESSAGE_FORMAT, POLICY_VIOLATION, SECURITY_DISABLED and
        // UNSUPPORTED_COMPRESSION_TYPE
        (_, 21 | 43 | 44 | 54 | 76) => Failed(Fatal),
        (C::Initialise, _) => Retry,
        // The outcome is unknown. This EndTxn or an earlier attempt may have committed the transaction, or the
        // transaction may have timed out (INVALID_TXN_STATE). The caller reads the committed offsets to find out.
        (C::End, _) => Failed(Unknown),
        // UNKNOWN_PRODUCER_ID, a real sequence gap, TRANSACTION_ABORTABLE or an unknown code: the input must be
        // reprocessed.
        _ => Failed(AbortTransaction),
    }
}

/// Returns whether a topic's error code in a Metadata response is permanent, so that waiting for the topic is useless.
pub(crate) fn is_fatal_for_topic(code: i16) -> bool {
    !codes::is_transient(code)
}

/// Returns Kafka's name for an error code, with a remedy if there is one.
pub(super) fn describe(code: i32) -> String {
    let name = codes::name(code);
    let hint = match code {
        DELIVERY_TIMED_OUT => {
            return "not acknowledged within delivery.timeout.ms, in a transaction at most transaction.timeout.ms"
                .to_owned();
        }
        TOPIC_AUTHORIZATION_FAILED => ": grant WRITE on the topic",
        TRANSACTIONAL_ID_AUTHORIZATION_FAILED => ": grant WRITE on the transactional id",
        INVALID_TRANSACTION_TIMEOUT => {
            ": transaction.timeout.ms is larger than the brokers' transaction.max.timeout.ms"
        }
        NOT_ENOUGH_REPLICAS => ": fewer replicas are in sync than min.insync.replicas requires",
        _ => "",
    };
    format!("{name} (error {code}){hint}")
}

#[cfg(test)]
mod tests {
    use millstream_cluster::ErrorClass;

    use super::{Call, ErrorAction, error_action};

    #[test]
    fn each_code_of_each_call_maps_to_its_action() {
        use ErrorAction::{Ambiguous, Done, Failed, Rediscover, Retry, Split};
        use ErrorClass::{AbortTransaction, Fatal, Migrated, Unknown};
        let table = [
            (Call::Produce, 0, Done),
            (Call::Produce, 46, Done),
            (Call::Produce, 6, Rediscover),
            (Call::Produce, 10, Split),
            (Call::Produce, 16, Retry),
            (Call::Produce, 19, Retry),
            (Call::Produce, 29, Failed(Fatal)),
            (Call::Produce, 45, Failed(AbortTransaction)),
            (Call::Produce, 47, Ambiguous),
            (Call::Produce, 90, Failed(Migrated)),
            (Call::Produce, 120, Failed(AbortTransaction)),
            (Call::Initialise, 51, Retry),
            (Call::Initialise, 53, Failed(Fatal)),
            (Call::Initialise, -1, Retry),
            (Call::CommitOffsets, 22, ErrorAction::NeedsGeneration),
            (Call::CommitOffsets, 25, Failed(Migrated)),
            (Call::CommitOffsets, 47, Ambiguous),
            (Call::CommitOffsets, 16, Rediscover),
            (Call::CommitOffsets, 27, Failed(AbortTransaction)),
            (Call::End, 51, Retry),
            (Call::End, 47, Failed(Migrated)),
            (Call::End, 48, Failed(Unknown)),
            (Call::End, 90, Failed(Migrated)),
        ];
        for (call, code, expected) in table {
            assert_eq!(error_action(call, code), expected, "{call:?} {code}");
        }
    }
}
