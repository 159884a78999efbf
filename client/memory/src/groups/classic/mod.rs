//! The coordinator of a classic group: the members join a generation, and their leader computes the assignment.
//!
//! It follows Kafka's coordinator, including the error codes and the order in which they are checked.
mod commit;
mod join;
mod member;
mod rebalance;
mod request;
mod session;
mod sync;

use std::{collections::BTreeMap, sync::Arc};

use millstream_cluster::{
    ClusterError, ErrorClass, Result,
    internal::{
        Waker,
        classic::{ClassicIdentity, ClassicResponse},
        codes::*,
    },
};

use self::member::{Member, Waiting};
use crate::{errors::ToError, promise::Promise};

/// The delayed response to a member's request.
pub(crate) type DelayedResponse = Promise<ClassicResponse>;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Empty,
    /// Members are joining. At `until_ms` the rebalance stops waiting for the members that have not joined.
    PreparingRebalance {
        until_ms: i64,
        /// The initial rebalance delay, if the group was empty before.
        first: Option<FirstRebalance>,
    },
    /// All members have joined, and the leader is computing the assignment.
    CompletingRebalance,
    Stable,
}

/// The initial rebalance delay, which is extended whenever another member has joined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct FirstRebalance {
    /// The length of the current delay.
    delay_ms: i64,
    /// The remaining time by which the delay may be extended.
    remaining_ms: i64,
    member_joined: bool,
}

#[derive(Default)]
pub(super) struct ClassicGroup {
    state: State,
    generation: i32,
    /// The protocol of this generation, which all members support.
    protocol: String,
    leader: Option<String>,
    members: BTreeMap<String, Member>,
    /// Member IDs that have been issued but not used to join yet, with their expiry times.
    pending_member_ids: BTreeMap<String, i64>,
    /// The deadline for each member's SyncGroup.
    sync_until_ms: i64,
    /// The wakers of completed requests, to be called after the lock is released.
    to_wake: Vec<Arc<dyn Waker>>,
}

impl ClassicGroup {
    /// Returns whether the group has no members. Unused member IDs do not count.
    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Returns the ID and assignment of each member.
    pub(super) fn assignments(&self) -> impl Iterator<Item = (&String, &[u8])> {
        self.members.iter().map(|(id, member)| (id, &*member.assignment))
    }

    /// Returns whether the group has neither members nor unused member IDs.
    pub(super) fn is_idle(&self) -> bool {
        self.members.is_empty() && self.pending_member_ids.is_empty()
    }

    pub(super) fn has_waiting_member(&self) -> bool {
        self.members.values().any(|m| !matches!(m.waiting, Waiting::No))
    }

    pub(super) fn take_wakers(&mut self) -> Vec<Arc<dyn Waker>> {
        std::mem::take(&mut self.to_wake)
    }

    fn is_leader(&self, member_id: &str) -> bool {
        self.leader.as_deref() == Some(member_id)
    }

    fn member_id_of_instance(&self, instance_id: &str) -> Option<&String> {
        let mut members = self.members.iter();
        let found = members.find(|(_, m)| m.instance_id.as_deref() == Some(instance_id));
        found.map(|(member_id, _)| member_id)
    }

    /// Looks up a member. A replaced static member gets FENCED_INSTANCE_ID if it sends its instance ID.
    fn member_mut(&mut self, identity: &ClassicIdentity) -> Result<&mut Member> {
        if let Some(instance_id) = &identity.instance_id {
            match self.member_id_of_instance(instance_id) {
                None => return Err(unknown_member(&identity.member_id)),
                Some(member_id) if *member_id != identity.member_id => return Err(fenced_instance(instance_id)),
                Some(_) => {}
            }
        }
        let member = self.members.get_mut(&identity.member_id);
        member.ok_or_else(|| unknown_member(&identity.member_id))
    }

    fn check_generation(&self, generation: i32) -> Result<()> {
        if generation == self.generation {
            return Ok(());
        }
        let text = format!("Generation {generation} is not the current one, {}.", self.generation);
        // The member keeps its ID and rejoins.
        Err(ILLEGAL_GENERATION.error(text).of_class(ErrorClass::Retry))
    }

    /// Removes a member and fails its pending request.
    fn remove(&mut self, member_id: &str) {
        let Some(mut member) = self.members.remove(member_id) else {
            return;
        };
        self.to_wake.extend(member.respond(Err(unknown_member(member_id))));
        if self.is_leader(member_id) {
            self.leader = self.members.keys().next().cloned();
        }
    }
}

fn unknown_member(member_id: &str) -> ClusterError {
    UNKNOWN_MEMBER_ID.error(format!("The group has no member {member_id:?}."))
}

fn fenced_instance(instance_id: &str) -> ClusterError {
    FENCED_INSTANCE_ID.error(format!("Another member has joined as instance {instance_id}."))
}

fn rebalance_in_progress() -> ClusterError {
    REBALANCE_IN_PROGRESS.error("The group is rebalancing: join again.")
}
