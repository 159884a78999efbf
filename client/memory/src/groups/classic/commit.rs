//! Who may commit offsets, and when.
use millstream_cluster::{GroupIdentity, Result, codes::ILLEGAL_GENERATION};

use super::{ClassicGroup, State, rebalancing, unknown_member};
use crate::errors::ToError;

impl ClassicGroup {
    /// The generation and the member id are the fence. A member may commit what another one owns.
    pub(crate) fn check_commit(&self, identity: &GroupIdentity, in_transaction: bool) -> Result<()> {
        let GroupIdentity {
            member_id,
            member_epoch: generation,
            ..
        } = identity;
        if member_id.is_empty() && *generation < 0 && (in_transaction || self.state == State::Empty) {
            return Ok(());
        }
        if !self.members.contains_key(member_id) {
            return Err(unknown_member(member_id));
        }
        if *generation != self.generation {
            let text = format!("Generation {generation} is not the current one, {}.", self.generation);
            return Err(ILLEGAL_GENERATION.error(text));
        }
        // The leader is about to give these partitions to somebody, who will read the offsets. A transaction holds them up.
        if self.state == State::CompletingRebalance && !in_transaction {
            return Err(rebalancing());
        }
        Ok(())
    }

    /// A commit is a sign of life.
    pub(crate) fn has_committed(&mut self, identity: &GroupIdentity, now_ms: i64) {
        if let Some(member) = self.members.get_mut(&identity.member_id) {
            member.renew_session(now_ms);
        }
    }
}
