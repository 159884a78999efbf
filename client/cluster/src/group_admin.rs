//! Group administration, which needs no membership.

use std::time::Duration;

use crate::{
    OffsetToCommit, Result,
    internal::{TaskLists, TopologyDescription},
};

/// A streams group as its coordinator knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupDescription {
    /// The number of members, including unresponsive ones whose session has not expired.
    pub members: usize,
    /// The group's topology. The coordinator does not report co-partition groups.
    pub topology: Option<TopologyDescription>,
}

/// The protocol of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GroupKind {
    /// The broker assigns tasks (KIP-1071).
    Streams,
    /// The group leader assigns tasks. A group that has only offsets is also classic.
    Classic,
}

/// The members of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMembers {
    /// The group's protocol.
    pub kind: GroupKind,
    /// The members, including unresponsive ones whose session has not expired.
    pub members: Vec<GroupMember>,
}

/// A member of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupMember {
    /// The member ID.
    pub id: String,
    /// The client address that the broker sees; empty if it is not reported.
    pub host: String,
    /// Its tasks; known only in streams groups.
    pub tasks: TaskLists,
    /// Its encoded assignment in a classic group; empty during a rebalance.
    pub assignment: Vec<u8>,
}

/// Describes and changes groups. Each call blocks for at most `timeout`.
pub trait GroupAdmin: Send {
    /// Describes a streams group, or returns `None` if it does not exist.
    fn describe(&mut self, group: &str, timeout: Duration) -> Result<Option<GroupDescription>>;
    /// Lists the members of a group of either kind, or returns `None` if it does not exist.
    fn members(&mut self, group: &str, timeout: Duration) -> Result<Option<GroupMembers>>;
    /// Returns the protocol that a group's members use or last used. Returns `None` if the group does not exist or has
    /// only offsets.
    fn protocol(&mut self, group: &str, timeout: Duration) -> Result<Option<GroupKind>>;
    /// Returns the sorted IDs of all groups that the principal may describe.
    fn groups(&mut self, timeout: Duration) -> Result<Vec<String>>;
    /// Returns all committed offsets of a group. Fails with `Retry` while an open transaction has a pending offset.
    fn committed(&mut self, group: &str, timeout: Duration) -> Result<Vec<OffsetToCommit>>;
    /// Like [`committed`](Self::committed), but ignores open transactions.
    #[doc(hidden)]
    fn last_committed(&mut self, group: &str, timeout: Duration) -> Result<Vec<OffsetToCommit>>;
    /// Returns whether the producer with this transactional ID has a transaction that it has not begun to end.
    #[doc(hidden)]
    fn has_open_transaction(&mut self, transactional_id: &str, timeout: Duration) -> Result<bool>;
    /// Commits offsets, and creates the group if necessary. Fails with `Migrated` if it has members.
    fn commit(&mut self, group: &str, offsets: &[OffsetToCommit], timeout: Duration) -> Result<()>;
    /// Sets the given group configs, named as on the broker, and keeps the others.
    fn set_configs(&mut self, group: &str, configs: &[(String, String)], timeout: Duration) -> Result<()>;
    /// Deletes a group and its offsets, if it exists. Fails with `Migrated` if it has members.
    fn delete(&mut self, group: &str, timeout: Duration) -> Result<()>;
}
