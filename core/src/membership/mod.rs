//! A member of a streams group (KIP-1071), as a sans-I/O state machine.
//!
//! It reads no clock and does no I/O. The driver calls [`Membership::step`] with the time and any heartbeat response,
//! performs the returned [`Action`]s, and calls again at [`Membership::next_wake_ms`] or after an event.
//!
//! The design follows from this broker behaviour:
//! - an assignment is sent only once, so after a lost response the member no longer knows its tasks (see
//!   `machine::Membership::on_failure`);
//! - a response may go to a client that no longer exists, so the member periodically describes the group (see `audit`);
//! - the assignment and the member epoch change independently, so the member compares task lists and not epochs;
//! - only heartbeats deliver changes, so they are frequent while the group is unsettled (see [`Timing`]).
mod audit;
pub mod changes;
pub mod classic;
mod machine;
mod requests;
mod tasks;
#[cfg(test)]
mod tests;
mod timing;

use std::sync::Arc;

pub use machine::Membership;
pub use timing::Timing;

use crate::cluster::{
    ClusterError,
    internal::{HeartbeatRequest, TaskLists, TopologyDescription},
};

/// A member's configuration. It must not change, or the broker would rebalance the group.
#[derive(Clone, Debug)]
pub struct MemberConfig {
    /// The group, i.e. the application ID.
    pub group_id: String,
    /// A unique ID per stream thread, kept across rejoins. Java uses a base64url UUID.
    pub member_id: String,
    /// The UUID from the state directory. If empty, standby replicas could share a process with their active tasks.
    pub process_id: String,
    /// The topology description, with every list sorted.
    pub topology: Arc<TopologyDescription>,
    /// The time allowed for revoking tasks before the broker removes the member. Kafka's default: 300 000.
    pub rebalance_timeout_ms: i32,
    /// The endpoint for interactive queries (`application.server`).
    pub user_endpoint: Option<(String, u16)>,
    /// The tags for rack-aware placement of standby replicas (`client.tag.*`).
    pub client_tags: Vec<(String, String)>,
    /// The heartbeat intervals.
    pub timing: Timing,
}

/// An action for the driver. Perform actions in order.
#[derive(Clone, Debug)]
pub enum Action {
    /// Send this heartbeat and pass the result to the next `step`. At most one is in flight.
    Send(HeartbeatRequest),
    /// Request this member's [description](crate::cluster::internal::GroupRequest::DescribeMember) and pass the result to
    /// [`Membership::described`]. No heartbeat is in flight meanwhile.
    Describe,
    /// Stop, commit (with [`Membership::identity`], which is still valid) and close these tasks. Once no commit is in
    /// flight, call [`Membership::acknowledge`] with the remaining tasks.
    Revoke(TaskLists),
    /// Create these tasks in addition to those owned; then [`Membership::acknowledge`] with all that are owned.
    Assign(TaskLists),
    /// All tasks were reassigned. Drop them without committing, abort any open transaction, then call
    /// [`Membership::acknowledge`] with no tasks.
    Lost,
    /// The full group status, whenever it changes; empty if the group is healthy.
    Status(Vec<GroupStatus>),
    /// An unrecoverable error ended the state machine. Close the tasks; commits may still succeed.
    Fatal(ClusterError),
    /// The group has been left; the machine is finished.
    Left,
}

/// One entry of a group's status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupStatus {
    /// The status code.
    pub code: StatusCode,
    /// The broker's message, which names the topics.
    pub detail: String,
}

/// Status codes of KIP-1071.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StatusCode {
    /// This member's topology is older than the group's. Tasks are still assigned.
    StaleTopology,
    /// Source topics are missing. All tasks are revoked until they exist.
    MissingSourceTopics,
    /// Topics that are joined, or a changelog, have the wrong number of partitions.
    IncorrectlyPartitionedTopics,
    /// The broker is creating repartition or changelog topics, or failed to (the detail says why).
    MissingInternalTopics,
    /// A member asked all others to stop.
    ShutdownApplication,
    /// The broker waits for more members before it assigns.
    AssignmentDelayed,
    /// A code that this library does not know.
    Other(i8),
}

impl StatusCode {
    pub fn of(code: i8) -> Self {
        match code {
            0 => Self::StaleTopology,
            1 => Self::MissingSourceTopics,
            2 => Self::IncorrectlyPartitionedTopics,
            3 => Self::MissingInternalTopics,
            4 => Self::ShutdownApplication,
            5 => Self::AssignmentDelayed,
            other => Self::Other(other),
        }
    }
}
