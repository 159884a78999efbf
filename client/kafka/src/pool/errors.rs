//! Classifies the broker errors of group and admin requests, and builds their messages.
use millstream_cluster::{ClusterError, ErrorClass, TopicPartition, internal::codes::*};

use crate::connection::{codes, errors::fatal};

/// Returns whether the coordinator must be looked up again after this error.
pub(crate) fn coordinator_may_have_moved(code: i32) -> bool {
    matches!(
        code,
        UNKNOWN_SERVER_ERROR | REQUEST_TIMED_OUT | COORDINATOR_NOT_AVAILABLE | NOT_COORDINATOR
    )
}

/// The kind of request that failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Call {
    /// StreamsGroupHeartbeat.
    Heartbeat,
    /// JoinGroup, SyncGroup, Heartbeat and LeaveGroup of a classic group.
    Membership,
    CommitOffsets,
    FetchOffsets,
    DescribeGroup,
    DeleteGroup,
    FindCoordinator,
    /// Metadata and DescribeConfigs.
    DescribeTopics,
    ListOffsets,
    CreateTopics,
    /// IncrementalAlterConfigs, also for the settings of a group.
    AlterTopics,
    DeleteTopics,
    DeleteRecords,
}

pub(crate) fn classify(call: Call, code: impl Into<ErrorCode>) -> ErrorClass {
    let code = code.into();
    match (call, code) {
        // In these requests, the error means that the topic does not exist. In other requests it is retried, because
        // it means only that the leader or coordinator has stale metadata.
        (
            Call::DescribeTopics | Call::CreateTopics | Call::AlterTopics | Call::DeleteTopics,
            UNKNOWN_TOPIC_OR_PARTITION,
        ) => ErrorClass::Fatal,
        // Every group or admin request is safe to repeat, even if the first attempt took effect.
        _ if codes::is_transient(code) => ErrorClass::Retry,
        (Call::Heartbeat, UNKNOWN_MEMBER_ID | FENCED_MEMBER_EPOCH) => ErrorClass::Migrated,
        (Call::Membership, UNKNOWN_MEMBER_ID) => ErrorClass::Migrated,
        // The member rejoins and keeps its tasks.
        (Call::Membership, ILLEGAL_GENERATION | INCONSISTENT_GROUP_PROTOCOL | REBALANCE_IN_PROGRESS) => {
            ErrorClass::Retry
        }
        (
            Call::CommitOffsets | Call::FetchOffsets,
            ILLEGAL_GENERATION | UNKNOWN_MEMBER_ID | GROUP_ID_NOT_FOUND | FENCED_INSTANCE_ID | FENCED_MEMBER_EPOCH
            | STALE_MEMBER_EPOCH,
        ) => ErrorClass::Migrated,
        (Call::CommitOffsets, REBALANCE_IN_PROGRESS) => ErrorClass::Retry,
        _ => ErrorClass::Fatal,
    }
}

/// Returns the ACL that is missing, for TOPIC_, GROUP_ and CLUSTER_AUTHORIZATION_FAILED.
fn missing_acl(call: Call, code: ErrorCode) -> Option<&'static str> {
    Some(match (call, code) {
        (Call::CreateTopics, TOPIC_AUTHORIZATION_FAILED | CLUSTER_AUTHORIZATION_FAILED) => {
            "CREATE on the topic or on the cluster"
        }
        (Call::AlterTopics, TOPIC_AUTHORIZATION_FAILED | CLUSTER_AUTHORIZATION_FAILED) => "ALTER_CONFIGS on the topic",
        (Call::DeleteTopics | Call::DeleteRecords, TOPIC_AUTHORIZATION_FAILED) => "DELETE on the topic",
        (Call::CommitOffsets, TOPIC_AUTHORIZATION_FAILED) => "READ on the topic",
        (_, TOPIC_AUTHORIZATION_FAILED) => "DESCRIBE on the topic",
        (Call::Heartbeat | Call::Membership | Call::CommitOffsets, GROUP_AUTHORIZATION_FAILED) => "READ on the group",
        (Call::DeleteGroup, GROUP_AUTHORIZATION_FAILED) => "DELETE on the group",
        (Call::AlterTopics, GROUP_AUTHORIZATION_FAILED) => "ALTER_CONFIGS on the group",
        (_, GROUP_AUTHORIZATION_FAILED) => "DESCRIBE on the group",
        _ => return None,
    })
}

/// Returns a remedy for the operator.
fn advice(call: Call, code: ErrorCode) -> Option<&'static str> {
    Some(match (call, code) {
        (Call::Membership, INCONSISTENT_GROUP_PROTOCOL) => {
            "the group has members of another kind: stop them, or give this application another ID. Members that have \
             stopped without leaving expire after their session timeout"
        }
        (Call::CreateTopics | Call::DeleteTopics, THROTTLING_QUOTA_EXCEEDED) => {
            "the quota for creating and deleting partitions (controller_mutation_rate) is used up for now"
        }
        (Call::Membership, INVALID_GROUP_ID) => "set a non-empty application ID",
        (Call::Membership, INVALID_SESSION_TIMEOUT) => {
            "the session timeout must be between group.min.session.timeout.ms and group.max.session.timeout.ms of the \
             brokers"
        }
        (Call::Membership, GROUP_MAX_SIZE_REACHED) => {
            "the group is full: raise group.max.size of the brokers, or run fewer threads"
        }
        (Call::Membership, FENCED_INSTANCE_ID) => {
            "another process has joined under the same group.instance.id: each needs a unique one"
        }
        _ => return None,
    })
}

/// Builds the error for an error code in a response. `what` describes the failed operation. It should name the topic or
/// group, unless the caller adds the partition afterwards with `with_partition`.
pub(crate) fn broker_error(call: Call, code: impl Into<ErrorCode>, what: &str, detail: Option<&str>) -> ClusterError {
    let code = code.into();
    let class = classify(call, code);
    let name = codes::name(code);
    let detail = detail.filter(|text| !text.is_empty());
    let detail = detail.map(|text| format!(" {text}")).unwrap_or_default();
    let name = match missing_acl(call, code) {
        Some(acl) => format!("this application lacks the ACL {acl}: {name}"),
        None => name,
    };
    let advice = advice(call, code).map(|text| format!("; {text}")).unwrap_or_default();
    ClusterError::new(class, code, format!("{what}: {name} ({code}){detail}{advice}"))
}

pub(crate) fn with_partition(mut error: ClusterError, topic: &str, partition: i32) -> ClusterError {
    error.message = format!("{} for {topic}-{partition}", error.message);
    error.at(TopicPartition::new(topic, partition))
}

/// Builds the error for a broker on which streams groups are unsupported or disabled.
pub(crate) fn no_streams_groups(found: &str) -> ClusterError {
    let message = format!(
        "this broker offers no streams groups ({found}), and GroupProtocol::Streams needs Kafka 4.2 or newer with streams groups \
         enabled; what to do: {NO_STREAMS_GROUPS_ADVICE}"
    );
    fatal(UNSUPPORTED_VERSION, message)
}

#[cfg(test)]
mod tests {
    use millstream_cluster::ErrorClass::{self, Fatal, Migrated, Retry};

    use super::{Call, GROUP_AUTHORIZATION_FAILED, broker_error, classify};

    #[test]
    fn a_denied_change_of_group_settings_names_alter_configs() {
        let error = broker_error(Call::AlterTopics, GROUP_AUTHORIZATION_FAILED, "group app", None);
        assert!(error.message.contains("ALTER_CONFIGS on the group"), "{error}");
    }

    #[test]
    fn each_code_of_each_call_maps_to_its_class() {
        let table: [(Call, &[i16], ErrorClass); 15] = [
            (Call::Heartbeat, &[-1, 14, 15, 16], Retry),
            (Call::Heartbeat, &[25, 110], Migrated),
            (Call::Heartbeat, &[30, 35, 42, 69, 81, 130], Fatal),
            (Call::Membership, &[-1, 14, 15, 16, 22, 23, 27], Retry),
            (Call::Membership, &[25], Migrated),
            (Call::Membership, &[24, 26, 30, 35, 81, 82], Fatal),
            (Call::CommitOffsets, &[22, 25, 69, 82, 110, 113], Migrated),
            (Call::CommitOffsets, &[3, 7, 14, 15, 16, 27], Retry),
            (Call::CommitOffsets, &[12, 28, 29, 30], Fatal),
            (Call::FetchOffsets, &[88, 14, 16], Retry),
            (Call::FetchOffsets, &[25, 113], Migrated),
            (Call::DescribeGroup, &[14, 15, 16], Retry),
            (Call::DescribeGroup, &[30, 35], Fatal),
            (Call::CreateTopics, &[29, 37, 38, 44, 3], Fatal),
            (Call::DescribeTopics, &[5, 6, 41, 74, 78], Retry),
        ];
        for (call, codes, class) in table {
            for &code in codes {
                assert_eq!(classify(call, code), class, "{call:?} {code}");
            }
        }
    }
}
