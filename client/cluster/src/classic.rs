//! Classic consumer groups, which every broker has: what one member says to its coordinator.
//!
//! A broker answers the requests of a connection in their order, and keeps the answer to a join back until everybody has joined. So
//! each member has a connection of its own.
use crate::Result;

/// The coordinator of a classic group, as one member sees it. At most one request is under way, but a [leave](ClassicRequest::Leave)
/// may be sent at any time: it is not held up by what is under way, which is not answered any more.
///
/// Finding the coordinator, connecting and version negotiation happen inside. A lost connection or a time-out is an answer, too
/// (`Retry`). A join and a sync wait for the other members: for the rebalance time-out of the last join and some seconds more.
pub trait ClassicMember: Send {
    /// Sends a request.
    fn send(&mut self, request: ClassicRequest);
    /// Its answer, once.
    fn poll(&mut self) -> Option<Result<ClassicResponse>>;
}

/// Who speaks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClassicIdentity {
    /// Made by the broker; empty before.
    pub member_id: String,
    /// The same in the next life of the member, which then takes the place of this one (`group.instance.id`).
    pub instance_id: Option<String>,
    /// -1: of no generation.
    pub generation: i32,
}

/// A request of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClassicRequest {
    /// JoinGroup. Answered with [`ClassicResponse::Joined`] once all members have joined, or at once with
    /// [`ClassicResponse::Named`].
    Join(JoinGroup),
    /// SyncGroup.
    Sync(SyncGroup),
    /// Heartbeat.
    Beat(ClassicIdentity),
    /// LeaveGroup.
    Leave(ClassicIdentity),
}

/// What a member brings when it joins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JoinGroup {
    /// Who joins. Its generation is not sent.
    pub identity: ClassicIdentity,
    /// After such a silence the member is dead.
    pub session_timeout_ms: i32,
    /// How long the group waits for this member to join again.
    pub rebalance_timeout_ms: i32,
    /// Names of protocols that the member understands, the best first, each with the member's subscription.
    pub protocols: Vec<(String, Vec<u8>)>,
}

/// What a member fetches its assignment with.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SyncGroup {
    /// Who asks.
    pub identity: ClassicIdentity,
    /// The protocol of this generation.
    pub protocol: String,
    /// Of the leader: member id and assignment of each member.
    pub assignments: Vec<(String, Vec<u8>)>,
}

/// An answer of the coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClassicResponse {
    /// The member is in.
    Joined(JoinedGroup),
    /// The member has got an id and has to join with it at once (MEMBER_ID_REQUIRED).
    Named(String),
    /// The assignment, as the leader wrote it. Empty: the leader did not know of this member.
    Synced(Vec<u8>),
    /// All is well.
    Beaten,
    /// The member is gone.
    Left,
}

/// A new generation of the group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JoinedGroup {
    /// Its number.
    pub generation: i32,
    /// The protocol that all members understand.
    pub protocol: String,
    /// Member id of the leader.
    pub leader: String,
    /// Id of the member that asked.
    pub member_id: String,
    /// All members, for the leader only.
    pub members: Vec<JoinedMember>,
    /// The leader is back and the assignment stands: it has nothing to work out.
    pub skip_assignment: bool,
}

/// A member as the leader hears of it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JoinedMember {
    /// Made by the broker.
    pub member_id: String,
    /// `group.instance.id`.
    pub instance_id: Option<String>,
    /// The subscription under the protocol that was chosen.
    pub subscription: Vec<u8>,
}
