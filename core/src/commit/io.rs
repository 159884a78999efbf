//! The I/O interface of the commit protocol.

use crate::cluster::{
    ClusterError, OffsetToCommit,
    internal::{GroupIdentity, GroupRequest, GroupResponse, RequestId, Step},
};

type Result<T> = std::result::Result<T, ClusterError>;

/// The effects of the commit protocol. No method blocks.
pub trait CommitIo {
    /// Replaces the producer with a new one that has the same transactional ID.
    fn renew_producer(&mut self) -> Result<()>;
    fn poll_init_transactions(&mut self) -> Result<Step<()>>;
    /// Begins a transaction unless one is open.
    fn ensure_begun(&mut self) -> Result<()>;
    fn poll_flush(&mut self) -> Result<Step<()>>;
    fn poll_commit(&mut self, offsets: &[OffsetToCommit], identity: &GroupIdentity) -> Result<Step<()>>;
    /// Returns whether the producer can be reused after a successful commit. Returns `false` if a request of the
    /// transaction may still reach the broker, such as the original of a retried `EndTxn`.
    fn is_settled(&self) -> bool;
    fn send(&mut self, request: GroupRequest) -> RequestId;
    /// Takes the response to a request, if it has arrived.
    fn answer(&mut self, id: RequestId) -> Option<Result<GroupResponse>>;
    /// Returns the current group identity, or `None` if not a member.
    fn identity(&self) -> Option<GroupIdentity>;
}
