//! SyncGroup, Heartbeat and LeaveGroup.
//!
//! A SyncGroup request that must wait for the leader's assignment returns `None`. Its `promise` is a slot that the
//! coordinator keeps, and fills with the response later.
use millstream_cluster::{
    Result,
    internal::{
        classic::{ClassicIdentity, ClassicResponse, SyncGroup},
        codes::{INCONSISTENT_GROUP_PROTOCOL, UNKNOWN_SERVER_ERROR},
    },
};

use super::{ClassicGroup, DelayedResponse, State, member::Waiting, rebalance_in_progress, unknown_member};
use crate::errors::ToError;

/// Kafka stores a group as one record. This is the default `max.message.bytes` of `__consumer_offsets`.
const MAX_GROUP_BYTES: usize = 1 << 20;

impl ClassicGroup {
    pub(super) fn sync(
        &mut self,
        sync: &SyncGroup,
        promise: &DelayedResponse,
        now_ms: i64,
    ) -> Result<Option<ClassicResponse>> {
        let member_id = &sync.identity.member_id;
        self.member_mut(&sync.identity)?;
        self.check_generation(sync.identity.generation)?;
        if sync.protocol != self.protocol {
            let text = format!("The group uses protocol {:?}, not {:?}.", self.protocol, sync.protocol);
            return Err(INCONSISTENT_GROUP_PROTOCOL.error(text));
        }
        let state = self.state;
        let subscriptions = self
            .members
            .values()
            .filter_map(|member| member.subscription(&self.protocol));
        let payloads = sync.assignments.iter().map(|(_, bytes)| bytes).chain(subscriptions);
        if state == State::CompletingRebalance
            && self.is_leader(member_id)
            && payloads.map(Vec::len).sum::<usize>() > MAX_GROUP_BYTES
        {
            self.prepare_rebalance(now_ms);
            return Err(UNKNOWN_SERVER_ERROR.error("The group cannot be stored."));
        }
        let member = self.member_mut(&sync.identity)?;
        match state {
            State::Empty => Err(unknown_member(member_id)),
            State::PreparingRebalance { .. } => Err(rebalance_in_progress()),
            State::CompletingRebalance => {
                member.synced = true;
                let replaced_request_waker = member.set_pending(Waiting::Sync(promise.clone()));
                self.to_wake.extend(replaced_request_waker);
                if self.is_leader(member_id) {
                    self.assign(&sync.assignments, now_ms);
                }
                Ok(None)
            }
            State::Stable => {
                member.synced = true;
                member.renew_session(now_ms);
                Ok(Some(ClassicResponse::Synced(member.assignment.clone())))
            }
        }
    }

    /// Stores the leader's assignment. A member that it omits gets an empty assignment and no error.
    fn assign(&mut self, assignments: &[(String, Vec<u8>)], now_ms: i64) {
        for (member_id, member) in &mut self.members {
            let of_member = assignments.iter().find(|(id, _)| id == member_id);
            member.assignment = of_member.map(|(_, bytes)| bytes.clone()).unwrap_or_default();
            if matches!(member.waiting, Waiting::Sync(_)) {
                let assignment = member.assignment.clone();
                self.to_wake
                    .extend(member.respond(Ok(ClassicResponse::Synced(assignment))));
                member.renew_session(now_ms);
            }
        }
        self.state = State::Stable;
    }

    pub(super) fn heartbeat(&mut self, identity: &ClassicIdentity, now_ms: i64) -> Result<ClassicResponse> {
        self.member_mut(identity)?;
        self.check_generation(identity.generation)?;
        self.member_mut(identity)?.renew_session(now_ms);
        match self.state {
            State::PreparingRebalance { .. } => Err(rebalance_in_progress()),
            State::Empty | State::CompletingRebalance | State::Stable => Ok(ClassicResponse::Beaten),
        }
    }

    /// Removes a member. A static member may be identified by its instance ID alone.
    pub(super) fn leave(&mut self, identity: &ClassicIdentity, now_ms: i64) -> Result<ClassicResponse> {
        let by_instance = identity.instance_id.as_ref().filter(|_| identity.member_id.is_empty());
        let member_id = by_instance.and_then(|instance_id| self.member_id_of_instance(instance_id));
        let member_id = member_id.unwrap_or(&identity.member_id).clone();
        if self.pending_member_ids.remove(&member_id).is_none() {
            self.member_mut(&ClassicIdentity {
                member_id: member_id.clone(),
                ..identity.clone()
            })?;
            self.remove(&member_id);
            self.prepare_rebalance(now_ms);
        }
        self.try_complete_rebalance(now_ms);
        Ok(ClassicResponse::Left)
    }
}
