//! The tasks assigned to this instance, and whether a rebalance may still add to them.
//!
//! Each stream thread is a separate group member. A member has *settled* when it owns its whole assignment and has no
//! handover pending.
//!
//! A task that moves between two threads is briefly assigned to neither, and the receiving thread learns of the task
//! only from its next heartbeat. After a change, the assignment is therefore *stable* only when all members have
//! settled, and each has then completed another heartbeat without a change. A single member only has to settle.
use std::{collections::BTreeMap, time::Duration};

use crate::{
    cluster::{TaskId, internal::TaskLists},
    dsl::internal::IntoOrdered,
};

/// Counts the heartbeats of one member.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Heartbeats {
    sent: u64,
    /// The value of `sent` when a heartbeat last succeeded.
    succeeded: u64,
    /// When the last heartbeat and the last successful heartbeat were sent, in milliseconds since the epoch.
    pub(crate) sent_ms: i64,
    confirmed_ms: i64,
    /// Whether the member waits for a rebalance, during which it sends none.
    pub(crate) is_rebalancing: bool,
}

impl Heartbeats {
    pub(crate) fn on_request(&mut self, now_ms: i64) {
        self.sent_ms = now_ms;
        self.sent += 1;
    }

    pub(crate) fn on_success(&mut self) {
        self.succeeded = self.sent;
        self.confirmed_ms = self.sent_ms;
    }
}

/// A group member as the control thread sees it.
pub(crate) struct MemberStatus<'a> {
    pub(crate) member: u64,
    /// The tasks that the group has assigned to the member.
    pub(crate) tasks: &'a TaskLists,
    /// The member epoch, or the generation of a classic group.
    pub(crate) epoch: Option<i32>,
    pub(crate) settled: bool,
    pub(crate) heartbeats: Heartbeats,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Changing,
    /// All members have settled, and each must complete another heartbeat. Holds how many each had sent at that point.
    Confirming(Vec<u64>),
    /// The assignment stays stable until the next change, so that an unreachable coordinator does not fail scans.
    Stable,
}

/// The assignment of all members of this instance.
#[derive(Debug, Default)]
pub(crate) struct Assignment {
    members: BTreeMap<u64, TaskLists>,
    /// The send time of each member's last successful heartbeat.
    confirmed_ms: BTreeMap<u64, i64>,
    /// Whether any member waits for a rebalance.
    pub(crate) is_rebalancing: bool,
    /// The highest epoch of a member. It changes whenever any member of the group joins or leaves.
    pub(crate) epoch: Option<i32>,
    phase: Phase,
    /// Whether the current change involves more than one member.
    several_members: bool,
}

impl Assignment {
    pub(crate) fn update(&mut self, members: &[MemberStatus<'_>]) {
        self.confirmed_ms = members.iter().map(|m| (m.member, m.heartbeats.confirmed_ms)).into_map();
        self.is_rebalancing = members.iter().any(|m| m.heartbeats.is_rebalancing);
        self.epoch = members.iter().filter_map(|m| m.epoch).max();
        let unchanged = |m: &MemberStatus<'_>| self.members.get(&m.member) == Some(m.tasks);
        if members.len() != self.members.len() || !members.iter().all(unchanged) {
            self.several_members |= members.len().max(self.members.len()) > 1;
            self.members = members.iter().map(|m| (m.member, m.tasks.clone())).into_map();
            self.phase = Phase::Changing;
        }
        let pending = |(m, sent): (&MemberStatus<'_>, &u64)| m.heartbeats.succeeded <= *sent;
        self.phase = match &self.phase {
            Phase::Stable => return,
            _ if members.is_empty() || members.iter().any(|m| !m.settled) => Phase::Changing,
            Phase::Changing if self.several_members => {
                Phase::Confirming(members.iter().map(|m| m.heartbeats.sent).collect())
            }
            Phase::Confirming(sent) if members.iter().zip(sent).any(pending) => return,
            Phase::Changing | Phase::Confirming(_) => {
                self.several_members = false;
                Phase::Stable
            }
        };
    }

    pub(crate) fn is_stable(&self) -> bool {
        self.phase == Phase::Stable
    }

    /// Returns how long ago the member sent its last successful heartbeat. A clock that was set back counts too.
    pub(crate) fn unconfirmed_for(&self, member: u64, now_ms: i64) -> Duration {
        let age = |at_ms: &i64| Duration::from_millis(now_ms.abs_diff(*at_ms));
        self.confirmed_ms.get(&member).map_or(Duration::MAX, age)
    }

    /// Returns whether the task is active on this instance, as confirmed by a heartbeat sent at `since_ms` or later.
    pub(crate) fn is_active_since(&self, task: TaskId, since_ms: i64) -> bool {
        (self.confirmed_ms.iter()).any(|(member, at_ms)| *at_ms >= since_ms && self.is_active_on(task, *member))
    }

    pub(crate) fn is_active_on(&self, task: TaskId, member: u64) -> bool {
        self.members
            .get(&member)
            .is_some_and(|tasks| tasks.active.contains(&task))
    }

    /// Returns the partitions of a sub-topology with an active task here or, if requested, a standby task.
    pub(crate) fn partitions(&self, subtopology: u32, standbys: bool) -> impl Iterator<Item = i32> {
        self.members
            .values()
            .flat_map(move |tasks| {
                tasks
                    .active
                    .iter()
                    .chain(tasks.standby.iter().filter(move |_| standbys))
            })
            .filter(move |task| task.subtopology == subtopology)
            .map(|task| task.partition)
    }
}
