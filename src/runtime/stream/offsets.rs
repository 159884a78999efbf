//! The stream thread's own connection to the group coordinator, for committing and fetching offsets.

use rustc_hash::FxHashMap;

use crate::{
    cluster::{ClusterError, GroupClient, GroupIdentity, GroupRequest, GroupResponse, OffsetToCommit, RequestId, Step},
    commit::CommitIo,
    runtime::link::MemberShared,
    task::Output,
};

/// Buffers each response until its requester takes it.
pub(super) struct OffsetClient {
    group: Box<dyn GroupClient>,
    responses: FxHashMap<RequestId, Result<GroupResponse, ClusterError>>,
    waiting: Vec<RequestId>,
}

impl OffsetClient {
    pub(super) fn new(group: Box<dyn GroupClient>) -> Self {
        Self {
            group,
            responses: FxHashMap::default(),
            waiting: Vec::new(),
        }
    }

    pub(super) fn send(&mut self, request: GroupRequest) -> RequestId {
        let id = self.group.send(request);
        self.waiting.push(id);
        id
    }

    pub(super) fn cancel(&mut self, id: RequestId) {
        self.responses.remove(&id);
        self.waiting.retain(|w| *w != id);
    }

    pub(super) fn collect_responses(&mut self) {
        if self.waiting.is_empty() {
            return;
        }
        while let Some((id, response)) = self.group.poll() {
            if self.waiting.contains(&id) {
                self.responses.insert(id, response);
            }
        }
    }

    pub(super) fn response(&mut self, id: RequestId) -> Option<Result<GroupResponse, ClusterError>> {
        let response = self.responses.remove(&id)?;
        self.waiting.retain(|w| *w != id);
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
