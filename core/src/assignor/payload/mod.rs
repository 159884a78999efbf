//! Subscriptions and assignments in version 11 of the Kafka Streams protocol.
//!
//! Both are sent as the user data of a consumer protocol message, which this module calls the *envelope*. The sender
//! may be another release or another program, so decoding must not panic on any input. Kafka Streams ignores trailing
//! bytes, so Millstream can append its own fields.
mod bytes;
mod envelope;
mod instructions;
mod subscription;
#[cfg(test)]
mod tests;

use crate::cluster::{QueryEndpoint, TaskId, TopicPartition};

type Result<T> = std::result::Result<T, PayloadError>;

/// The only supported version of the Kafka Streams protocol.
const VERSION: i32 = 11;

/// The reason why a subscription or an assignment cannot be encoded or decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PayloadError {
    #[error("it ends before its last field")]
    Short,
    #[error("it has a negative length")]
    Length,
    #[error("it has a text that is not UTF-8")]
    Text,
    #[error("its envelope has version {0}, which does not exist")]
    Envelope(i16),
    #[error("it comes from a plain consumer: there is no data of Kafka Streams in it")]
    Plain,
    #[error(
        "it has version {0} of Kafka Streams' protocol, only {VERSION} is understood (Kafka Streams 3.2 and later)"
    )]
    Version(i32),
    #[error("it has tasks of a named topology, which is not supported")]
    NamedTopology,
    #[error("its endpoint is not HOST:PORT")]
    Endpoint,
    #[error("it has {tasks} tasks for {partitions} partitions")]
    Uneven { tasks: usize, partitions: usize },
    #[error("it cannot be written: a name or a list is too long")]
    Long,
}

/// The progress of a task's local state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Position {
    /// The task is active in this process.
    Running,
    /// State exists, but its offsets are unknown.
    Unknown,
    /// The sum of the changelog offsets of its stores.
    At(i64),
}

/// The metadata that a member sends with `JoinGroup`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subscription {
    /// All input topics of the application.
    pub topics: Vec<String>,
    /// The partitions that the member still consumes.
    pub owned: Vec<TopicPartition>,
    /// The generation in which `owned` was assigned.
    pub generation: i32,
    /// The UUID of the state directory.
    pub process_id: [u8; 16],
    /// The endpoint for interactive queries.
    pub endpoint: Option<(String, u16)>,
    /// The tasks for which the process has local state.
    pub positions: Vec<(TaskId, Position)>,
    /// A value that changes with each join, so that the coordinator starts a rebalance.
    pub unique: i8,
    /// Requests a shutdown of the whole application.
    pub shutdown: bool,
    /// The client tags (`client.tag.*`).
    pub tags: Vec<(String, String)>,
}

/// The assignment that the leader sends to one member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Instructions {
    /// The active tasks and their input partitions.
    pub active: Vec<(TaskId, Vec<TopicPartition>)>,
    /// The standby tasks and their input partitions.
    pub standby: Vec<(TaskId, Vec<TopicPartition>)>,
    /// The wall-clock time of a follow-up rebalance, if one is scheduled. 0 means immediately.
    pub join_again_ms: Option<i64>,
    /// [`Self::NONE`], or the reason for an empty assignment, such as [`Self::MISSING_SOURCES`].
    pub error: i32,
    /// The code and detail of a group status, as in a streams group. Kafka Streams ignores it.
    pub status: Option<(i8, String)>,
    /// The query endpoints and the partitions that they host.
    pub endpoints: Vec<QueryEndpoint>,
    /// Whether `endpoints` has only the member's own address, because the group is large. See `assignor::endpoints`.
    pub omits_endpoints: bool,
}

impl Instructions {
    /// No error.
    pub const NONE: i32 = 0;
    /// A source topic does not exist.
    pub const MISSING_SOURCES: i32 = 1;
    /// The leader could not assign the tasks.
    pub const ASSIGNMENT_FAILED: i32 = 3;
    /// A member requested a shutdown of the whole application.
    pub const SHUTDOWN: i32 = 4;
}
