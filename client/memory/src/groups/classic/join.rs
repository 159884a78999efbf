//! JoinGroup: admits members and starts rebalances.
//!
//! A request that must wait for other members returns `None`. Its `promise` is a slot that the coordinator keeps, and
//! fills with the response when the rebalance is complete.
use millstream_cluster::{
    Result,
    internal::{
        classic::{ClassicResponse, JoinGroup, JoinedGroup, JoinedMember},
        codes::*,
    },
};

use super::{
    ClassicGroup, DelayedResponse, State, fenced_instance,
    member::{Member, Waiting},
};
use crate::{config::MemoryClusterConfig, errors::ToError};

/// The broker's `group.min.session.timeout.ms` and `group.max.session.timeout.ms`.
const SESSION_TIMEOUTS_MS: std::ops::RangeInclusive<i32> = 6_000..=1_800_000;

/// The inputs for generating a member ID, and the settings that affect a join.
pub(super) struct JoinContext<'a> {
    pub(super) client_id: &'a str,
    /// A number for the member ID, which is unique within the cluster.
    pub(super) number: u64,
    pub(super) config: &'a MemoryClusterConfig,
}

impl JoinContext<'_> {
    /// Generates a member ID. Unlike a broker's, it is deterministic, so that runs are reproducible.
    fn member_id(&self, instance_id: Option<&str>) -> String {
        format!("{}-{:08}", instance_id.unwrap_or(self.client_id), self.number)
    }
}

impl ClassicGroup {
    /// Validates the parts of a request that do not depend on the group.
    pub(super) fn check_join(join: &JoinGroup) -> Result<()> {
        if !SESSION_TIMEOUTS_MS.contains(&join.session_timeout_ms) {
            let text = format!(
                "A session timeout of {} ms: the cluster allows {SESSION_TIMEOUTS_MS:?} ms.",
                join.session_timeout_ms
            );
            return Err(INVALID_SESSION_TIMEOUT.error(text));
        }
        if join.protocols.is_empty() {
            return Err(INCONSISTENT_GROUP_PROTOCOL.error("A member must offer at least one protocol."));
        }
        Ok(())
    }

    pub(super) fn join(
        &mut self,
        join: &JoinGroup,
        context: JoinContext<'_>,
        promise: &DelayedResponse,
        now_ms: i64,
    ) -> Result<Option<ClassicResponse>> {
        let member_id = &join.identity.member_id;
        self.check_capacity(member_id, context.config.max_group_size, now_ms)?;
        if !self.supports_protocol(join) {
            let text = "The member offers no protocol that all members of the group support.";
            return Err(INCONSISTENT_GROUP_PROTOCOL.error(text));
        }
        let outcome = match &join.identity.instance_id {
            Some(instance_id) if member_id.is_empty() => {
                let new_id = context.member_id(Some(instance_id));
                match self.member_id_of_instance(instance_id).cloned() {
                    Some(old_id) => self.replace_static_member(&old_id, new_id, join, promise, now_ms),
                    None => self.add(new_id, join, context.config, promise, now_ms),
                }
            }
            None if member_id.is_empty() => {
                let new_id = context.member_id(None);
                let until_ms = now_ms.saturating_add(i64::from(join.session_timeout_ms));
                self.pending_member_ids.insert(new_id.clone(), until_ms);
                return Ok(Some(ClassicResponse::Named(new_id)));
            }
            None if self.pending_member_ids.remove(member_id).is_some() => {
                self.add(member_id.clone(), join, context.config, promise, now_ms)
            }
            _ => self.rejoin(join, promise, now_ms)?,
        };
        self.try_complete_rebalance(now_ms);
        Ok(outcome)
    }

    /// Rejects a new member if the group is full. Existing members may rejoin.
    fn check_capacity(&mut self, member_id: &str, max_size: usize, now_ms: i64) -> Result<()> {
        if self.members.contains_key(member_id) || self.members.len() < max_size {
            return Ok(());
        }
        if self.pending_member_ids.remove(member_id).is_some() {
            self.try_complete_rebalance(now_ms);
        }
        let text = format!("The group has reached its maximum size of {max_size} members.");
        Err(GROUP_MAX_SIZE_REACHED.error(text))
    }

    /// Returns whether the request offers a protocol that all members support.
    fn supports_protocol(&self, join: &JoinGroup) -> bool {
        let is_supported_by_all = |name: &str| self.members.values().all(|m| m.subscription(name).is_some());
        join.protocols.iter().any(|(name, _)| is_supported_by_all(name))
    }

    fn add(
        &mut self,
        member_id: String,
        join: &JoinGroup,
        config: &MemoryClusterConfig,
        promise: &DelayedResponse,
        now_ms: i64,
    ) -> Option<ClassicResponse> {
        let mut member = Member::new(join, now_ms);
        member.waiting = Waiting::Join(promise.clone());
        self.leader.get_or_insert_with(|| member_id.clone());
        self.members.insert(member_id, member);
        self.member_joined();
        if self.state == State::Empty {
            self.prepare_first_rebalance(config.initial_rebalance_delay_ms, now_ms);
        } else {
            self.prepare_rebalance(now_ms);
        }
        None
    }

    fn rejoin(&mut self, join: &JoinGroup, promise: &DelayedResponse, now_ms: i64) -> Result<Option<ClassicResponse>> {
        let member_id = &join.identity.member_id;
        let has_same_protocols = self.member_mut(&join.identity)?.protocols == join.protocols;
        let is_unchanged = match self.state {
            // The member may have missed the response to its first request.
            State::CompletingRebalance => has_same_protocols,
            // The leader may want a rebalance for a reason that no subscription shows.
            State::Stable => has_same_protocols && !self.is_leader(member_id),
            State::Empty | State::PreparingRebalance { .. } => false,
        };
        if is_unchanged {
            return Ok(Some(ClassicResponse::Joined(self.join_response(member_id))));
        }
        self.wait_for_generation(member_id, join, promise);
        self.prepare_rebalance(now_ms);
        Ok(None)
    }

    /// Replaces a static member with its new incarnation. A stable group does not rebalance unless the protocol
    /// changes, even if the subscription does.
    fn replace_static_member(
        &mut self,
        old_id: &str,
        new_id: String,
        join: &JoinGroup,
        promise: &DelayedResponse,
        now_ms: i64,
    ) -> Option<ClassicResponse> {
        let mut member = self.members.remove(old_id)?;
        let instance_id = member.instance_id.as_deref().unwrap_or_default();
        let fenced_error = fenced_instance(instance_id);
        self.to_wake.extend(member.respond(Err(fenced_error)));
        member.update(join);
        member.renew_session(now_ms);
        self.members.insert(new_id.clone(), member);
        if self.is_leader(old_id) {
            self.leader = Some(new_id.clone());
        }
        if self.state == State::Stable && self.best_protocol() == self.protocol {
            return Some(ClassicResponse::Joined(JoinedGroup {
                skip_assignment: self.is_leader(&new_id),
                ..self.join_response(&new_id)
            }));
        }
        self.wait_for_generation(&new_id, join, promise);
        self.prepare_rebalance(now_ms);
        None
    }

    fn wait_for_generation(&mut self, member_id: &str, join: &JoinGroup, promise: &DelayedResponse) {
        if let Some(member) = self.members.get_mut(member_id) {
            member.update(join);
            self.to_wake.extend(member.set_pending(Waiting::Join(promise.clone())));
        }
    }

    /// Builds a member's JoinGroup response for the current generation.
    pub(super) fn join_response(&self, member_id: &str) -> JoinedGroup {
        let describe = |(member_id, member): (&String, &Member)| JoinedMember {
            member_id: member_id.clone(),
            instance_id: member.instance_id.clone(),
            subscription: member.subscription(&self.protocol).cloned().unwrap_or_default(),
        };
        let members = if self.is_leader(member_id) {
            self.members.iter().map(describe).collect()
        } else {
            Vec::new()
        };
        JoinedGroup {
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.clone().unwrap_or_default(),
            member_id: member_id.to_owned(),
            members,
            skip_assignment: false,
        }
    }
}
