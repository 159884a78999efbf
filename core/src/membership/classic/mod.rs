//! A member of a classic group, as a sans-I/O state machine like [`Membership`](super::Membership).
//!
//! Rebalances are cooperative. A member *claims* its tasks by reporting them in JoinGroup, and keeps processing them. A
//! task is reassigned only after the member has revoked it and rejoined. The *driver* is the state machine's caller.
mod machine;
mod requests;
mod responses;
#[cfg(test)]
mod tests;

pub use machine::ClassicMembership;

use crate::cluster::{
    ClusterError,
    internal::{
        TaskLists,
        classic::{ClassicIdentity, JoinedGroup, SyncGroup},
    },
};

/// A member's configuration, which is fixed for its lifetime.
#[derive(Clone, Debug)]
pub struct ClassicConfig {
    pub group_id: String,
    /// `<process id>-<thread>`, which is stable across restarts.
    pub instance_id: String,
    /// The session timeout. If it exceeded the rebalance timeout, the group could remove a member that still runs
    /// tasks.
    pub session_timeout_ms: i32,
    /// The heartbeat interval, which also bounds how late the member learns of a rebalance.
    pub beat_interval_ms: i64,
}

/// A coordinator response, with the assignment decoded.
#[derive(Clone, Debug)]
pub enum Response {
    Joined(JoinedGroup),
    /// The coordinator has assigned this member ID, and the join must be repeated with it.
    Named(String),
    /// `None` if the leader omitted this member or sent an invalid assignment.
    Synced(Option<Assigned>),
    /// The heartbeat succeeded.
    Beaten,
    Left,
}

/// The member's assignment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Assigned {
    pub tasks: TaskLists,
    /// The time of a follow-up rebalance on the clock of `step`, if one is scheduled.
    ///
    /// When the leader revokes a task, it must schedule an immediate rebalance for the task's owner. The owner normally
    /// rejoins after the revocation anyway. But an owner that restarts first finds a stable group and has nothing to
    /// revoke. Only this field then shows that another member is waiting for the task.
    pub join_again_ms: Option<i64>,
}

/// An action for the driver. Perform actions in order.
#[derive(Clone, Debug)]
pub enum ClassicAction {
    /// Send a join that claims `owned`. `identity` has the generation in which they were assigned, or -1.
    ///
    /// The subscription must differ from that of the last join, or the coordinator treats it as a retry and does not
    /// rebalance. After an error, send the same bytes, so that the join does count as a retry.
    Join {
        identity: ClassicIdentity,
        owned: TaskLists,
    },
    Sync(SyncGroup),
    Beat(ClassicIdentity),
    Leave(ClassicIdentity),
    /// Compute the assignment as the leader, then call [`ClassicMembership::planned`]. This supersedes any plan in
    /// progress.
    Plan(JoinedGroup),
    /// As [`super::Action::Revoke`].
    Revoke(TaskLists),
    /// As [`super::Action::Assign`].
    Assign(TaskLists),
    /// As [`super::Action::Lost`].
    Lost,
    /// An unrecoverable error ended the state machine. The tasks are revoked or lost, and the member has left.
    Fatal(ClusterError),
    /// As [`super::Action::Left`].
    Left,
}
