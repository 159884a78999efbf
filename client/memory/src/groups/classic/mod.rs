//! A classic group: its members agree on a generation, and the leader among them says who does what.
//!
//! Everything follows Kafka's own coordinator, error codes and their order included.
mod commit;
mod join;
mod member;
mod rebalance;
mod request;
mod session;
mod sync;

use std::{collections::BTreeMap, sync::Arc};

use millstream_cluster::{
    ClusterError, ErrorClass, Result, Waker,
    classic::{ClassicIdentity, ClassicResponse},
    codes::*,
};

use self::member::{Member, Waiting};
use crate::{errors::ToError, promise::Promise};

/// The answer to a request of a member.
pub(crate) type Answer = Promise<ClassicResponse>;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Empty,
    /// Members join; at this time the group goes on without the others.
    PreparingRebalance {
        until_ms: i64,
        /// The group was empty before.
        first: Option<FirstRebalance>,
    },
    /// All have joined, and the leader works out what each has to do.
    CompletingRebalance,
    Stable,
}

/// The first members of a group wait for others a while, and again when others have come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct FirstRebalance {
    /// How long the current wait is.
    delay_ms: i64,
    /// How long the wait may be prolonged altogether.
    left_ms: i64,
    somebody_came: bool,
}

#[derive(Default)]
pub(super) struct ClassicGroup {
    state: State,
    generation: i32,
    /// The one that all members of this generation understand.
    protocol: String,
    leader: Option<String>,
    members: BTreeMap<String, Member>,
    /// Ids that have been handed out and nobody has joined with yet, with the time at which they are forgotten.
    unused_ids: BTreeMap<String, i64>,
    /// Until then each member has to ask for its assignment.
    sync_until_ms: i64,
    /// Whose answers have come, to be woken once the cluster is unlocked.
    to_wake: Vec<Arc<dyn Waker>>,
}

impl ClassicGroup {
    /// Nobody is in it. Ids that were handed out do not count.
    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// By member.
    pub(super) fn assignments(&self) -> impl Iterator<Item = (&String, &[u8])> {
        self.members.iter().map(|(id, member)| (id, &*member.assignment))
    }

    /// Nobody is in it, or about to be.
    pub(super) fn is_idle(&self) -> bool {
        self.members.is_empty() && self.unused_ids.is_empty()
    }

    pub(super) fn somebody_waits(&self) -> bool {
        self.members.values().any(|m| !matches!(m.waiting, Waiting::No))
    }

    pub(super) fn take_wakers(&mut self) -> Vec<Arc<dyn Waker>> {
        std::mem::take(&mut self.to_wake)
    }

    fn is_leader(&self, member_id: &str) -> bool {
        self.leader.as_deref() == Some(member_id)
    }

    fn with_instance(&self, instance_id: &str) -> Option<&String> {
        let mut members = self.members.iter();
        let found = members.find(|(_, m)| m.instance_id.as_deref() == Some(instance_id));
        found.map(|(member_id, _)| member_id)
    }

    /// Is it a member? Whose place was taken by a later life of the same instance hears so, if it says which one it is.
    fn member_mut(&mut self, identity: &ClassicIdentity) -> Result<&mut Member> {
        if let Some(instance_id) = &identity.instance_id {
            match self.with_instance(instance_id) {
                None => return Err(unknown_member(&identity.member_id)),
                Some(member_id) if *member_id != identity.member_id => return Err(fenced(instance_id)),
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
        // The member keeps its id and joins again.
        Err(ILLEGAL_GENERATION.error(text).of_class(ErrorClass::Retry))
    }

    /// Takes a member out; what it waits for is answered.
    fn remove(&mut self, member_id: &str) {
        let Some(mut member) = self.members.remove(member_id) else {
            return;
        };
        self.to_wake.extend(member.answer(Err(unknown_member(member_id))));
        if self.is_leader(member_id) {
            self.leader = self.members.keys().next().cloned();
        }
    }
}

fn unknown_member(member_id: &str) -> ClusterError {
    UNKNOWN_MEMBER_ID.error(format!("The group has no member {member_id:?}."))
}

fn fenced(instance_id: &str) -> ClusterError {
    FENCED_INSTANCE_ID.error(format!("Another member has joined as instance {instance_id}."))
}

fn rebalancing() -> ClusterError {
    REBALANCE_IN_PROGRESS.error("The group is rebalancing: join again.")
}
