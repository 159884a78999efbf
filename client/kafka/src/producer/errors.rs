//! What an error of a broker means for records and transactions: one table.
use kafka_protocol::ResponseError;
use millstream_cluster::{ClusterError, ErrorClass, TopicPartition};

use crate::connection::codes;

pub(super) const MESSAGE_TOO_LARGE: i32 = 10;
pub(super) const OUT_OF_ORDER: i16 = 45;
/// Not acknowledged within `delivery.timeout.ms`. (librdkafka's `_MSG_TIMED_OUT`.)
pub(super) const TOO_LATE: i32 = -192;
pub(super) const INVALID_TXN_STATE: i32 = 48;

/// What was asked of a broker.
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
    /// For error messages.
    pub(super) fn activity(self) -> &'static str {
        match self {
            Self::Initialise => "initialising transactions",
            Self::AddPartitions => "adding partitions to the transaction",
            Self::AddOffsets | Self::CommitOffsets => "committing offsets in the transaction",
            Self::Produce | Self::End => "ending the transaction",
        }
    }
}

/// What to do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Done,
    /// The same again after a pause.
    Again,
    /// The same again, after asking who leads or coordinates.
    Elsewhere,
    /// The batch is larger than the topic allows.
    Split,
    /// The transaction has timed out, or somebody else has its id: only the coordinator knows.
    Ambiguous,
    Failed(ErrorClass),
}

pub(crate) fn verdict(call: Call, code: i16) -> Verdict {
    use Call as C;
    use ErrorClass::{AbortTransaction, Fatal, Migrated, Unknown};
    use Verdict::{Again, Ambiguous, Done, Elsewhere, Failed, Split};
    match (call, code) {
        // DUPLICATE_SEQUENCE_NUMBER: it has been there for long.
        (_, 0) | (C::Produce, 46) => Done,
        // 75 is UNKNOWN_LEADER_EPOCH.
        (C::Produce, _) if codes::is_stale_metadata(code) || code == 75 => Elsewhere,
        // MESSAGE_TOO_LARGE, RECORD_LIST_TOO_LARGE
        (C::Produce, 10 | 18) => Split,
        // COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR: for a leader, the one of the transaction, which it asks itself.
        (C::Produce, 15 | 16) => Again,
        // 7 is REQUEST_TIMED_OUT.
        (_, 15 | 16) | (C::CommitOffsets, 7) => Elsewhere,
        // After UNKNOWN_SERVER_ERROR the callers take the same precautions as after a lost response.
        _ if codes::is_transient(code) => Again,
        // OPERATION_NOT_ATTEMPTED: because of another partition.
        (C::AddPartitions, 55) => Again,
        // INVALID_PRODUCER_EPOCH
        (C::Produce | C::AddPartitions | C::AddOffsets | C::CommitOffsets, 47) => Ambiguous,
        // INVALID_PRODUCER_EPOCH, INVALID_PRODUCER_ID_MAPPING (the id has expired), PRODUCER_FENCED
        (_, 47 | 49 | 90) => Failed(Migrated),
        // ILLEGAL_GENERATION, UNKNOWN_MEMBER_ID, FENCED_INSTANCE_ID, FENCED_MEMBER_EPOCH, STALE_MEMBER_EPOCH
        (C::CommitOffsets, 22 | 25 | 82 | 110 | 113) => Failed(Migrated),
        // INVALID_COMMIT_OFFSET_SIZE
        (C::CommitOffsets, 28) => Failed(Fatal),
        // OFFSET_METADATA_TOO_LARGE, INVALID_TOPIC, INVALID_REQUIRED_ACKS, INVALID_GROUP_ID, TOPIC_, GROUP_ and
        // CLUSTER_AUTHORIZATION_FAILED, INVALID_TIMESTAMP, UNSUPPORTED_VERSION, INVALID_REQUEST, UNSUPPORTED_FOR_MESSAGE_FORMAT,
        // POLICY_VIOLATION, INVALID_TRANSACTION_TIMEOUT, TRANSACTIONAL_ID_AUTHORIZATION_FAILED, SECURITY_DISABLED,
        // UNSUPPORTED_COMPRESSION_TYPE, INVALID_RECORD
        (_, 12 | 17 | 21 | 24 | 29 | 30 | 31 | 32 | 35 | 42 | 43 | 44 | 50 | 53 | 54 | 76 | 87) => Failed(Fatal),
        (C::Initialise, _) => Again,
        // This request or an earlier copy may have committed, or the transaction has timed out (INVALID_TXN_STATE). The
        // committed offsets tell.
        (C::End, _) => Failed(Unknown),
        // UNKNOWN_PRODUCER_ID, a real gap, TRANSACTION_ABORTABLE, whatever is new: its input has to be processed again.
        _ => Failed(AbortTransaction),
    }
}

/// Whether this error of a topic in a Metadata response ends the wait for its partitions immediately.
pub(crate) fn is_fatal_for_topic(code: i16) -> bool {
    !codes::is_transient(code)
}

/// The name Kafka gives a code, and what to do where that helps.
pub(super) fn describe(code: i32) -> String {
    let name = i16::try_from(code).ok().and_then(ResponseError::try_from_code);
    let name = name.map_or_else(|| "unknown error".to_owned(), |error| format!("{error:?}"));
    let hint = match code {
        TOO_LATE => {
            return "not acknowledged within delivery.timeout.ms, in a transaction at most transaction.timeout.ms"
                .to_owned();
        }
        29 => ": grant WRITE on the topic",
        53 => ": grant WRITE on the transactional id",
        50 => ": transaction.timeout.ms is larger than the brokers' transaction.max.timeout.ms",
        19 => ": fewer replicas are in sync than min.insync.replicas asks for",
        _ => "",
    };
    format!("{name} (error {code}){hint}")
}

pub(super) fn error(class: ErrorClass, code: i32, message: String, partition: Option<TopicPartition>) -> ClusterError {
    ClusterError {
        class,
        code,
        message,
        partition,
    }
}

#[cfg(test)]
mod tests {
    use super::{Call, Verdict, verdict};
    use millstream_cluster::ErrorClass;

    #[test]
    fn each_error_of_each_call_says_what_to_do() {
        use ErrorClass::{AbortTransaction, Fatal, Migrated, Unknown};
        use Verdict::{Again, Ambiguous, Done, Elsewhere, Failed, Split};
        let table = [
            (Call::Produce, 0, Done),
            (Call::Produce, 46, Done),
            (Call::Produce, 6, Elsewhere),
            (Call::Produce, 10, Split),
            (Call::Produce, 16, Again),
            (Call::Produce, 19, Again),
            (Call::Produce, 29, Failed(Fatal)),
            (Call::Produce, 45, Failed(AbortTransaction)),
            (Call::Produce, 47, Ambiguous),
            (Call::Produce, 90, Failed(Migrated)),
            (Call::Produce, 120, Failed(AbortTransaction)),
            (Call::Initialise, 51, Again),
            (Call::Initialise, 53, Failed(Fatal)),
            (Call::Initialise, -1, Again),
            (Call::CommitOffsets, 25, Failed(Migrated)),
            (Call::CommitOffsets, 47, Ambiguous),
            (Call::CommitOffsets, 16, Elsewhere),
            (Call::CommitOffsets, 27, Failed(AbortTransaction)),
            (Call::End, 51, Again),
            (Call::End, 47, Failed(Migrated)),
            (Call::End, 48, Failed(Unknown)),
            (Call::End, 90, Failed(Migrated)),
        ];
        for (call, code, expected) in table {
            assert_eq!(verdict(call, code), expected, "{call:?} {code}");
        }
    }
}
