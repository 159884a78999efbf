//! Groups from outside: what an operator can look at and change while no member is there.

use std::time::Duration;

use crate::{
    ClusterError, ErrorClass, OffsetToCommit, Result, TaskLists, TopologyDescription, codes::UNSUPPORTED_VERSION,
};

/// A streams group as its coordinator knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupDescription {
    /// How many members it has, those included that have not been heard of for a while.
    pub members: usize,
    /// What its members consist of; a coordinator does not say which topics are joined.
    pub topology: Option<TopologyDescription>,
}

/// How the members of a group share its work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GroupKind {
    /// Brokers say who does what (KIP-1071).
    Streams,
    /// One of the members does. Also a group that has only offsets.
    Classic,
}

/// Who is in a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMembers {
    /// Which kind of group it is.
    pub kind: GroupKind,
    /// Those included that have not been heard of for a while.
    pub members: Vec<GroupMember>,
}

/// A member of a group as an operator looks for it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupMember {
    /// Its name in the group.
    pub id: String,
    /// Where it connects from, as the brokers see it; empty if they do not say.
    pub host: String,
    /// What it does; only known in streams groups.
    pub tasks: TaskLists,
    /// What the leader of a classic group has told it, in the group's own protocol; empty while the members are being told.
    pub assignment: Vec<u8>,
}

/// Looks at groups and changes them. Every call may wait for at most `timeout`.
pub trait GroupAdmin: Send {
    /// None: there is no streams group of this name.
    fn describe(&mut self, group: &str, timeout: Duration) -> Result<Option<GroupDescription>>;
    /// Who is in a group, of whichever kind; None: there is none of this name. By default this is refused.
    fn members(&mut self, group: &str, _timeout: Duration) -> Result<Option<GroupMembers>> {
        Err(ClusterError::new(
            ErrorClass::Fatal,
            UNSUPPORTED_VERSION,
            format!("this client cannot list the members of group {group}"),
        ))
    }
    /// Every offset a group has committed; `Retry` while a transaction holds one.
    fn committed(&mut self, group: &str, timeout: Duration) -> Result<Vec<OffsetToCommit>>;
    /// Commits offsets for a group that has no members; otherwise `Migrated`. A group that does not exist is made.
    fn commit(&mut self, group: &str, offsets: &[OffsetToCommit], timeout: Duration) -> Result<()>;
    /// Changes some settings of a group, under the names that brokers have for them; the others stay. By default this is refused.
    fn set_configs(&mut self, group: &str, _configs: &[(String, String)], _timeout: Duration) -> Result<()> {
        Err(ClusterError::new(
            ErrorClass::Fatal,
            UNSUPPORTED_VERSION,
            format!("this client cannot change the settings of group {group}"),
        ))
    }
    /// Forgets a group with its offsets; `Migrated` if it has members. One that does not exist is no error.
    fn delete(&mut self, group: &str, timeout: Duration) -> Result<()>;
}
