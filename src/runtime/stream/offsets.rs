//! The stream thread's own connection to the group coordinator, for committing and fetching offsets.

use rustc_hash::FxHashMap;

use crate::{
    cluster::{
        ClusterError, OffsetToCommit,
        internal::{GroupClient, GroupIdentity, GroupRequest, GroupResponse, RequestId, Step},
    },
    commit::CommitIo,
    runtime::shared::link::MemberShared,
    task::Output,
};

/// Buffers each response until its requester takes it.
pub(super) struct OffsetClient {
    group: Box<dyn GroupClient>,
    /// The requests whose response has not been taken yet, each with its response once that has arrived.
    requests: FxHashMap<RequestId, Option<Result<GroupResponse, ClusterError>>>,
}

impl OffsetClient {
    pub(super) fn new(group: Box<dyn GroupClient>) -> Self {
        Self {
            group,
            requests: FxHashMap::default(),
        }
    }

    pub(super) fn send(&mut self, request: GroupRequest) -> RequestId {
        let id = self.group.send(request);
        self.requests.insert(id, None);
        id
    }

    pub(super) fn cancel(&mut self, id: RequestId) {
        self.requests.remove(&id);
    }

    pub(super) fn collect_responses(&mut self) {
        if self.requests.is_empty() {
            return;
        }
        while let Some((id, response)) = self.group.poll() {
            if let Some(slot) = self.requests.get_mut(&id) {
                *slot = Some(response);
            }
        }
    }

    pub(super) fn response(&mut self, id: RequestId) -> Option<Result<GroupResponse, ClusterError>> {
        let response = self.requests.get_mut(&id)?.take()?;
        self.requests.remove(&id);
        Some(response)
    }
}

/// Connects the commit state machine to the thread's clients.
pub(super) struct CommitClients<'a> {
    pub(super) output: &'a Output,
    pub(super) offsets: &'a mut OffsetClient,
    pub(super) member: &'a MemberShared,
}

impl CommitIo for CommitClients<'_> {
    fn renew_producer(&mut self) -> Result<(), ClusterError> {
        self.output.renew()
    }
    fn poll_init_transactions(&mut self) -> Result<Step<()>, ClusterError> {
        self.output.poll_init_transactions()
    }
    fn ensure_begun(&mut self) -> Result<(), ClusterError> {
        self.output.ensure_begun()
    }
    fn poll_flush(&mut self) -> Result<Step<()>, ClusterError> {
        self.output.poll_flush()
    }
    fn poll_commit(&mut self, offsets: &[OffsetToCommit], identity: &GroupIdentity) -> Result<Step<()>, ClusterError> {
        self.output.poll_commit(offsets, identity)
    }
    fn is_settled(&self) -> bool {
        self.output.is_settled()
    }
    fn send(&mut self, request: GroupRequest) -> RequestId {
        self.offsets.send(request)
    }
    fn answer(&mut self, id: RequestId) -> Option<Result<GroupResponse, ClusterError>> {
        self.offsets.collect_responses();
        self.offsets.response(id)
    }
    fn identity(&self) -> Option<GroupIdentity> {
        self.member.identity()
    }
}
