//! Classifies librdkafka's errors and builds their messages.
use millstream_cluster::{ClusterError, ErrorClass, TopicPartition, internal::codes::*};

use super::ffi::RawError;
use crate::connection::codes;

/// The operation that failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Call {
    /// Creating a client, assigning partitions or resolving topics.
    Setup,
    Fetch,
    /// Queuing a record.
    Send,
    /// Delivering records that were queued.
    Produce,
    InitTransactions,
    BeginTransaction,
    SendOffsets,
    Commit,
    Abort,
    /// An error event that belongs to no call. It is never fatal, because librdkafka retries automatically, and a
    /// lasting failure also makes the calls fail. Even an authentication error may be transient here: librdkafka
    /// reports a connection that breaks during the handshake like a wrong password.
    Client,
}

/// Authorization, authentication, version and argument errors, which an operator must fix.
const NEEDS_OPERATOR: [i32; 15] = [
    29,   // TOPIC_AUTHORIZATION_FAILED
    30,   // GROUP_AUTHORIZATION_FAILED
    31,   // CLUSTER_AUTHORIZATION_FAILED
    33,   // UNSUPPORTED_SASL_MECHANISM
    34,   // ILLEGAL_SASL_STATE
    35,   // UNSUPPORTED_VERSION
    42,   // INVALID_REQUEST
    50,   // INVALID_TRANSACTION_TIMEOUT
    53,   // TRANSACTIONAL_ID_AUTHORIZATION_FAILED
    54,   // SECURITY_DISABLED
    58,   // SASL_AUTHENTICATION_FAILED
    -165, // _UNSUPPORTED_FEATURE
    -169, // _AUTHENTICATION
    -186, // _INVALID_ARG
    -181, // _SSL
];
/// Errors that mean that a newer producer has the transactional ID. INVALID_PRODUCER_ID_MAPPING (the ID has expired) is
/// included, because it also needs a new producer and a restart of the tasks.
const FENCED: [i32; 4] = [47, 49, 90, -144];
/// Errors that mean that the group does not know the member under this epoch: ILLEGAL_GENERATION, UNKNOWN_MEMBER_ID,
/// FENCED_INSTANCE_ID, FENCED_MEMBER_EPOCH and STALE_MEMBER_EPOCH.
const MEMBER_FENCED: [i32; 5] = [22, 25, 82, 110, 113];
/// Errors about the record or its topic that a retry cannot fix: MSG_SIZE_TOO_LARGE, INVALID_TOPIC,
/// RECORD_LIST_TOO_LARGE, INVALID_TIMESTAMP, INVALID_RECORD, and missing topics or partitions.
const UNDELIVERABLE: [i32; 9] = [10, 17, 18, 32, 87, 3, -188, -190, -148];
/// The topic has no such partition. The client detects this before it queues the record.
const UNKNOWN_PARTITION: i32 = -190;
/// _AUTO_OFFSET_RESET, OFFSET_OUT_OF_RANGE, _LOG_TRUNCATION.
const NO_SUCH_OFFSET: [i32; 3] = [-140, 1, -139];
/// _BAD_MSG: a batch whose checksum is wrong.
pub(super) const BAD_MESSAGE: i32 = -199;
const NO_SUCH_TOPIC: [i32; 3] = [3, -188, -190];
/// _STATE: the call is invalid in the client's current state, which is a bug in this crate. The exception is sending,
/// which also fails this way after an earlier record has timed out and before that error has been polled.
pub(super) const WRONG_STATE: i32 = -172;
const TIMEOUTS: [i32; 3] = [-185, 7, -192];

pub(super) fn classify(call: Call, error: &RawError) -> ErrorClass {
    let code = error.code;
    let is_final = NEEDS_OPERATOR.contains(&code) || code == WRONG_STATE && !matches!(call, Call::Send | Call::Produce);
    if is_final && call != Call::Client && !error.requires_abort {
        return ErrorClass::Fatal;
    }
    if FENCED.contains(&code) {
        return ErrorClass::Migrated;
    }
    match call {
        Call::Setup if error.retriable || TIMEOUTS.contains(&code) || code == LOST || code == NOT_SENT => {
            ErrorClass::Retry
        }
        Call::Setup => ErrorClass::Fatal,
        Call::Fetch if NO_SUCH_OFFSET.contains(&code) => ErrorClass::Corrupted,
        Call::Fetch if NO_SUCH_TOPIC.contains(&code) || code == BAD_MESSAGE => ErrorClass::Fatal,
        // librdkafka retries everything else, such as lost connections and leader changes.
        Call::Fetch | Call::Client => ErrorClass::Retry,
        Call::Send if codes::is_record_error(code) || code == UNKNOWN_PARTITION => ErrorClass::Refused,
        Call::Send | Call::Produce if UNDELIVERABLE.contains(&code) => ErrorClass::Fatal,
        // This producer cannot deliver the record, so its input must be reprocessed.
        Call::Send | Call::Produce => ErrorClass::AbortTransaction,
        Call::InitTransactions if error.fatal => ErrorClass::Fatal,
        Call::InitTransactions => ErrorClass::Retry,
        Call::SendOffsets if MEMBER_FENCED.contains(&code) => ErrorClass::Migrated,
        Call::BeginTransaction | Call::SendOffsets | Call::Abort => ErrorClass::AbortTransaction,
        Call::Commit if MEMBER_FENCED.contains(&code) => ErrorClass::Migrated,
        // librdkafka failed before it sent EndTxn.
        Call::Commit if error.requires_abort && code != INVALID_TXN_STATE => ErrorClass::AbortTransaction,
        // The coordinator may have committed: read the committed offsets.
        Call::Commit => ErrorClass::Unknown,
    }
}

/// Returns the offset at which the log was truncated, or `None` for any other error. librdkafka uses the same code for
/// a truncation and an offset out of range. Only the error message distinguishes them and contains the offset.
pub(super) fn truncation_offset(error: &RawError) -> Option<i64> {
    let (_, rest) = error.message.split_once("log truncation detected at ")?;
    let (_, rest) = rest.split_once("broker end offset is ")?;
    rest.split(' ').next()?.parse().ok()
}

/// Returns the missing ACL, if the code is an authorization error.
fn missing_acl(call: Call, code: i32) -> Option<&'static str> {
    match (code, call) {
        (29, Call::Send | Call::Produce) => Some("the right WRITE on the topic"),
        (29, Call::Fetch) => Some("the ACL READ on the topic"),
        (29, _) => Some("the ACL DESCRIBE on the topic"),
        (30, _) => Some("the ACL READ on the group"),
        (31, _) => Some("the ACL IDEMPOTENT_WRITE on the cluster"),
        (53, _) => Some("the right WRITE on the transactional id"),
        _ => None,
    }
}

/// Adds the code to librdkafka's text, and Kafka's name for it if it came from a broker.
pub(super) fn with_code(text: &str, code: ErrorCode) -> String {
    match code {
        UNKNOWN_SERVER_ERROR | 1.. => format!("{text}: {} (error {code})", codes::name(code)),
        _ => format!("{text} (error {code})"),
    }
}

pub(super) fn cluster_error(
    call: Call,
    error: RawError,
    what: &str,
    partition: Option<TopicPartition>,
) -> ClusterError {
    let class = classify(call, &error);
    let what = match missing_acl(call, error.code) {
        Some(acl) => format!("{what}: {acl} is missing"),
        None => what.to_owned(),
    };
    ClusterError {
        class,
        code: match class {
            ErrorClass::Corrupted => ClusterError::OFFSET_OUT_OF_RANGE,
            _ => error.code,
        },
        message: format!("{what}: {}", with_code(&error.message, error.code)),
        partition,
    }
}

#[cfg(test)]
mod tests {
    use millstream_cluster::ErrorClass;

    use super::{Call, classify, cluster_error};
    use crate::rdkafka::ffi::RawError;

    fn error(code: i32) -> RawError {
        RawError::local(code, "")
    }
    fn abortable(code: i32) -> RawError {
        RawError {
            requires_abort: true,
            ..error(code)
        }
    }
    fn fatal(code: i32) -> RawError {
        RawError {
            fatal: true,
            ..error(code)
        }
    }

    #[test]
    fn an_error_from_a_broker_has_its_protocol_name() {
        let message = |code| cluster_error(Call::Produce, RawError::local(code, "text"), "sending", None).message;
        assert_eq!(message(10), "sending: text: MESSAGE_TOO_LARGE (error 10)");
        assert_eq!(message(-185), "sending: text (error -185)");
    }

    #[test]
    fn missing_acl_is_named_with_its_resource() {
        let denied = |call, code, what| cluster_error(call, error(code), what, None).message;
        let write = denied(Call::Produce, 29, "sending to payments-0");
        assert!(
            write.starts_with("sending to payments-0: the right WRITE on the topic is missing"),
            "{write}"
        );
        let id = denied(Call::InitTransactions, 53, "transactional id app-1");
        assert!(
            id.starts_with("transactional id app-1: the right WRITE on the transactional id is missing"),
            "{id}"
        );
        assert!(!denied(Call::Produce, 10, "sending").contains("right"));
    }

    #[test]
    fn each_error_of_each_call_maps_to_its_class() {
        use ErrorClass::{AbortTransaction, Corrupted, Fatal, Migrated, Refused, Retry, Unknown};
        let table = [
            (Call::Fetch, error(-140), Corrupted),
            (Call::Fetch, error(1), Corrupted),
            (Call::Fetch, error(3), Fatal),
            (Call::Fetch, error(-195), Retry),
            (Call::Fetch, error(2), Retry),
            (Call::Fetch, error(29), Fatal),
            (Call::Client, error(-187), Retry),
            (Call::Send, error(10), Refused),
            (Call::Send, error(-190), Refused),
            (Call::Send, error(-172), AbortTransaction),
            // The connection broke during the SASL handshake, although the password is correct.
            (Call::Client, error(-169), Retry),
            (Call::Client, error(30), Retry),
            (Call::Fetch, error(-199), Fatal),
            (Call::Produce, error(10), Fatal),
            (Call::Produce, error(-192), AbortTransaction),
            // An instance that was frozen for longer than the delivery timeout must recover, not fail.
            (Call::Produce, error(-172), AbortTransaction),
            (Call::BeginTransaction, error(-172), Fatal),
            (Call::Commit, error(-172), Fatal),
            (Call::Abort, error(-172), Fatal),
            (Call::Produce, fatal(45), AbortTransaction),
            (Call::Produce, abortable(59), AbortTransaction),
            (Call::Produce, fatal(47), Migrated),
            (Call::Produce, error(90), Migrated),
            (Call::InitTransactions, error(-185), Retry),
            (Call::InitTransactions, error(50), Fatal),
            (Call::InitTransactions, error(53), Fatal),
            (Call::InitTransactions, fatal(-1), Fatal),
            (Call::SendOffsets, abortable(22), Migrated),
            (Call::SendOffsets, abortable(25), Migrated),
            (Call::SendOffsets, abortable(113), Migrated),
            (Call::SendOffsets, abortable(27), AbortTransaction),
            (Call::SendOffsets, error(-185), AbortTransaction),
            (Call::SendOffsets, abortable(49), Migrated),
            (Call::Commit, fatal(-144), Migrated),
            (Call::Commit, abortable(22), Migrated),
            (Call::Commit, abortable(-185), AbortTransaction),
            (Call::Commit, error(-185), Unknown),
            (Call::Commit, abortable(48), Unknown),
            (Call::Commit, error(15), Unknown),
            (Call::Abort, error(-185), AbortTransaction),
            (Call::Setup, error(-185), Retry),
            (Call::Setup, error(-188), Fatal),
        ];
        for (call, error, class) in table {
            assert_eq!(classify(call, &error), class, "{call:?} {error:?}");
        }
    }
}
