//! The requests and responses of the classic group protocol.
//!
//! A broker responds in order on each connection, and delays a JoinGroup response until all members have joined. Each
//! member therefore needs a separate connection.
use crate::Result;

/// One member's client of a classic group coordinator. At most one request is in flight. A
/// [leave](ClassicRequest::Leave) may be sent at any time; it cancels the pending request, which gets no response.
///
/// The client handles coordinator discovery, connections and version negotiation. A lost connection or a timeout
/// completes a request with an error of class `Retry`. JoinGroup and SyncGroup requests time out a few seconds after
/// the `rebalance_timeout_ms` of the most recent JoinGroup request.
pub trait ClassicMember: Send {
    /// Sends a request.
    fn send(&mut self, request: ClassicRequest);
    /// Returns the response to the pending request, or `None` if it has not arrived. A response is returned only once.
    fn poll(&mut self) -> Option<Result<ClassicResponse>>;
}

/// Identifies a member to the coordinator.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClassicIdentity {
    /// The ID that the broker assigned; empty until then.
    pub member_id: String,
    /// The `group.instance.id`. A member that joins with the same one replaces this member.
    pub instance_id: Option<String>,
    /// The generation, or -1 if the member has none.
    pub generation: i32,
}

/// A request of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClassicRequest {
    /// JoinGroup. The response is [`ClassicResponse::Joined`] once all members have joined, or an immediate
    /// [`ClassicResponse::Named`].
    Join(JoinGroup),
    /// SyncGroup.
    Sync(SyncGroup),
    /// Heartbeat.
    Beat(ClassicIdentity),
    /// LeaveGroup.
    Leave(ClassicIdentity),
}

/// A JoinGroup request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JoinGroup {
    /// The joining member. Its generation is not sent.
    pub identity: ClassicIdentity,
    /// How long the group waits for a heartbeat before it removes the member.
    pub session_timeout_ms: i32,
    /// How long the group waits for this member to join again.
    pub rebalance_timeout_ms: i32,
    /// The supported protocols in order of preference, each with the member's subscription.
    pub protocols: Vec<(String, Vec<u8>)>,
}

/// A SyncGroup request, which fetches the member's assignment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SyncGroup {
    /// The requesting member.
    pub identity: ClassicIdentity,
    /// The protocol of this generation.
    pub protocol: String,
    /// The ID and assignment of each member. Only the leader sends them.
    pub assignments: Vec<(String, Vec<u8>)>,
}

/// A response of the coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClassicResponse {
    /// The member has joined.
    Joined(JoinedGroup),
    /// The member must join again immediately with this ID (MEMBER_ID_REQUIRED).
    Named(String),
    /// The assignment, as the leader encoded it. It is empty if the leader did not know of this member.
    Synced(Vec<u8>),
    /// The heartbeat succeeded.
    Beaten,
    /// The member has left.
    Left,
}

/// A new generation of the group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JoinedGroup {
    /// The generation number.
    pub generation: i32,
    /// The protocol that all members support.
    pub protocol: String,
    /// The member ID of the leader.
    pub leader: String,
    /// The ID of the member that sent the request.
    pub member_id: String,
    /// All members of the group if this member is the leader, and empty otherwise.
    pub members: Vec<JoinedMember>,
    /// Whether the leader has rejoined and must keep the current assignment.
    pub skip_assignment: bool,
}

/// A member, as reported to the leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JoinedMember {
    /// The ID that the broker assigned.
    pub member_id: String,
    /// `group.instance.id`.
    pub instance_id: Option<String>,
    /// The subscription under the protocol that was chosen.
    pub subscription: Vec<u8>,
}
