//! Routes a member's request to its classic group.
use millstream_cluster::{
    Result,
    internal::{
        classic::{ClassicRequest, ClassicResponse},
        codes::{INCONSISTENT_GROUP_PROTOCOL, INVALID_REQUEST},
    },
};

use super::{ClassicGroup, DelayedResponse, join::JoinContext, unknown_member};
use crate::{
    broker::Broker,
    errors::ToError,
    groups::{Groups, Membership},
};

impl Broker {
    /// Handles a request. Returns `None` if it waits for other members. The response is then put into `promise` later.
    pub(crate) fn classic(
        &mut self,
        group_id: &str,
        client_id: &str,
        request: &ClassicRequest,
        promise: &DelayedResponse,
        now_ms: i64,
    ) -> Result<Option<ClassicResponse>> {
        let groups = &mut self.groups;
        let outcome = match request {
            ClassicRequest::Join(request) => {
                ClassicGroup::check_join(request)?;
                groups.joins += 1;
                let context = JoinContext {
                    client_id,
                    number: groups.joins,
                    config: &self.config,
                };
                let group = groups.classic_to_join(group_id, &request.identity.member_id)?;
                group.join(request, context, promise, now_ms)
            }
            ClassicRequest::Sync(request) => {
                let group = groups.classic_group_mut(group_id, &request.identity.member_id)?;
                group.sync(request, promise, now_ms)
            }
            ClassicRequest::Beat(identity) => {
                let group = groups.classic_group_mut(group_id, &identity.member_id)?;
                group.heartbeat(identity, now_ms).map(Some)
            }
            ClassicRequest::Leave(identity) => {
                let group = groups.classic_group_mut(group_id, &identity.member_id)?;
                group.leave(identity, now_ms).map(Some)
            }
            _ => Err(INVALID_REQUEST.error("unsupported classic group request")),
        };
        if let Ok(group) = groups.classic_group_mut(group_id, "") {
            self.to_wake.extend(group.take_wakers());
        }
        outcome
    }
}

impl Groups {
    fn classic_group_mut(&mut self, group_id: &str, member_id: &str) -> Result<&mut ClassicGroup> {
        match self.by_id.get_mut(group_id).map(|g| &mut g.membership) {
            Some(Membership::Classic(group)) => Ok(group),
            _ => Err(unknown_member(member_id)),
        }
    }

    /// Returns the group to join. A member without an ID may create it, or convert an empty group of another kind,
    /// which keeps its offsets.
    fn classic_to_join(&mut self, group_id: &str, member_id: &str) -> Result<&mut ClassicGroup> {
        let found = self.by_id.get(group_id).map(|g| &g.membership);
        if let Some(Membership::Streams(group)) = found
            && !group.is_empty()
        {
            return Err(INCONSISTENT_GROUP_PROTOCOL.error(format!("{group_id} is a streams group with members.")));
        }
        if member_id.is_empty() && !matches!(found, Some(Membership::Classic(_))) {
            let group = self.by_id.entry(group_id.to_owned()).or_default();
            group.membership = Membership::Classic(ClassicGroup::default());
        }
        self.classic_group_mut(group_id, member_id)
    }
}
