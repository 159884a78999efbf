//! Validates offset commits in a classic group.
use millstream_cluster::{
    Result,
    internal::{GroupIdentity, codes::ILLEGAL_GENERATION},
};

use super::{ClassicGroup, State, rebalance_in_progress, unknown_member};
use crate::errors::ToError;

impl ClassicGroup {
    /// Checks the generation and the member ID. As in Kafka, a member may commit partitions that it does not own.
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
        // The next owner of these partitions is about to read their offsets, and could miss this commit. A
        // transactional commit is safe, because that read fails with UNSTABLE_OFFSET_COMMIT until the transaction has
        // ended.
        if self.state == State::CompletingRebalance && !in_transaction {
            return Err(rebalance_in_progress());
        }
        Ok(())
    }

    /// Renews the session of a member that has committed.
    pub(crate) fn renew_session_after_commit(&mut self, identity: &GroupIdentity, now_ms: i64) {
        if let Some(member) = self.members.get_mut(&identity.member_id) {
            member.renew_session(now_ms);
        }
    }
}
