//! The error codes that the clients and the runtime act on.

/// The type of [`ClusterError::code`](crate::ClusterError::code): Kafka's error code, or librdkafka's number for a
/// failure inside a client.
pub type ErrorCode = i32;

pub const UNKNOWN_SERVER_ERROR: ErrorCode = -1;
pub const OFFSET_OUT_OF_RANGE: ErrorCode = 1;
pub const CORRUPT_MESSAGE: ErrorCode = 2;
pub const UNKNOWN_TOPIC_OR_PARTITION: ErrorCode = 3;
pub const LEADER_NOT_AVAILABLE: ErrorCode = 5;
pub const REQUEST_TIMED_OUT: ErrorCode = 7;
pub const BROKER_NOT_AVAILABLE: ErrorCode = 8;
pub const MESSAGE_TOO_LARGE: ErrorCode = 10;
pub const OFFSET_METADATA_TOO_LARGE: ErrorCode = 12;
pub const COORDINATOR_NOT_AVAILABLE: ErrorCode = 15;
pub const NOT_COORDINATOR: ErrorCode = 16;
pub const INVALID_TOPIC_EXCEPTION: ErrorCode = 17;
pub const RECORD_LIST_TOO_LARGE: ErrorCode = 18;
pub const NOT_ENOUGH_REPLICAS: ErrorCode = 19;
pub const ILLEGAL_GENERATION: ErrorCode = 22;
pub const INCONSISTENT_GROUP_PROTOCOL: ErrorCode = 23;
pub const INVALID_GROUP_ID: ErrorCode = 24;
pub const UNKNOWN_MEMBER_ID: ErrorCode = 25;
pub const INVALID_SESSION_TIMEOUT: ErrorCode = 26;
pub const REBALANCE_IN_PROGRESS: ErrorCode = 27;
pub const INVALID_COMMIT_OFFSET_SIZE: ErrorCode = 28;
pub const TOPIC_AUTHORIZATION_FAILED: ErrorCode = 29;
pub const GROUP_AUTHORIZATION_FAILED: ErrorCode = 30;
pub const CLUSTER_AUTHORIZATION_FAILED: ErrorCode = 31;
pub const INVALID_TIMESTAMP: ErrorCode = 32;
pub const UNSUPPORTED_SASL_MECHANISM: ErrorCode = 33;
pub const ILLEGAL_SASL_STATE: ErrorCode = 34;
pub const UNSUPPORTED_VERSION: ErrorCode = 35;
pub const TOPIC_ALREADY_EXISTS: ErrorCode = 36;
pub const INVALID_PARTITIONS: ErrorCode = 37;
pub const INVALID_CONFIG: ErrorCode = 40;
pub const INVALID_REQUEST: ErrorCode = 42;
pub const POLICY_VIOLATION: ErrorCode = 44;
pub const OUT_OF_ORDER_SEQUENCE_NUMBER: ErrorCode = 45;
pub const DUPLICATE_SEQUENCE_NUMBER: ErrorCode = 46;
pub const INVALID_PRODUCER_EPOCH: ErrorCode = 47;
pub const INVALID_TXN_STATE: ErrorCode = 48;
pub const INVALID_PRODUCER_ID_MAPPING: ErrorCode = 49;
pub const INVALID_TRANSACTION_TIMEOUT: ErrorCode = 50;
pub const TRANSACTIONAL_ID_AUTHORIZATION_FAILED: ErrorCode = 53;
pub const OPERATION_NOT_ATTEMPTED: ErrorCode = 55;
pub const KAFKA_STORAGE_ERROR: ErrorCode = 56;
pub const NON_EMPTY_GROUP: ErrorCode = 68;
pub const GROUP_ID_NOT_FOUND: ErrorCode = 69;
pub const UNKNOWN_LEADER_EPOCH: ErrorCode = 75;
pub const OFFSET_NOT_AVAILABLE: ErrorCode = 78;
pub const MEMBER_ID_REQUIRED: ErrorCode = 79;
pub const GROUP_MAX_SIZE_REACHED: ErrorCode = 81;
pub const FENCED_INSTANCE_ID: ErrorCode = 82;
pub const INVALID_RECORD: ErrorCode = 87;
pub const UNSTABLE_OFFSET_COMMIT: ErrorCode = 88;
pub const THROTTLING_QUOTA_EXCEEDED: ErrorCode = 89;
pub const PRODUCER_FENCED: ErrorCode = 90;
pub const INCONSISTENT_TOPIC_ID: ErrorCode = 103;
pub const TRANSACTIONAL_ID_NOT_FOUND: ErrorCode = 105;
pub const FENCED_MEMBER_EPOCH: ErrorCode = 110;
pub const STALE_MEMBER_EPOCH: ErrorCode = 113;
pub const REBOOTSTRAP_REQUIRED: ErrorCode = 129;
pub const STREAMS_INVALID_TOPOLOGY: ErrorCode = 130;

pub const LOG_TRUNCATED: ErrorCode = -139;
/// The broker rejected the client's credentials, or the client rejected the broker's.
pub const AUTHENTICATION: ErrorCode = -169;
/// The TLS handshake failed.
pub const TLS: ErrorCode = -181;
/// No response in time. The request may have taken effect.
pub const TIMED_OUT: ErrorCode = -185;
/// No connection could be made, so the request was never sent.
pub const NOT_SENT: ErrorCode = -187;
/// A record was not acknowledged within `delivery.timeout.ms`.
pub const DELIVERY_TIMED_OUT: ErrorCode = -192;
/// The connection broke. The request may have taken effect.
pub const LOST: ErrorCode = -195;
/// A response could not be decoded.
pub const MALFORMED: ErrorCode = -199;

/// The remedy for [`UNSUPPORTED_VERSION`] from a broker without streams groups.
pub const NO_STREAMS_GROUPS_ADVICE: &str = "choose group_protocol(GroupProtocol::Classic), or use Apache Kafka 4.2 or newer. \
    To use Kafka 4.2 or newer with streams groups enabled, set the feature streams.version to 1, and list `streams` in \
    group.coordinator.rebalance.protocols";
