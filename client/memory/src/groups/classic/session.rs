//! The timers of a classic group: sessions, rebalance and sync timeouts, and unused member IDs.
use super::{ClassicGroup, State};

impl ClassicGroup {
    pub(crate) fn restart_sessions(&mut self, at_ms: i64) {
        self.members.values_mut().for_each(|member| member.renew_session(at_ms));
    }

    /// Runs the timers that are due, and returns the number of members that timed out.
    pub(crate) fn run_timers(&mut self, now_ms: i64) -> u64 {
        self.pending_member_ids.retain(|_, until_ms| *until_ms > now_ms);
        let sync_is_over = self.sync_until_ms().is_some_and(|at| at <= now_ms);
        let members = self.members.iter();
        let expired_ids = members.filter(|(_, m)| m.session_until_ms() <= now_ms || sync_is_over && !m.synced);
        let expired_ids: Vec<String> = expired_ids.map(|(member_id, _)| member_id.clone()).collect();
        for member_id in &expired_ids {
            self.remove(member_id);
        }
        if !expired_ids.is_empty() {
            self.prepare_rebalance(now_ms);
        }
        self.try_complete_rebalance(now_ms);
        expired_ids.len() as u64
    }

    /// Returns the SyncGroup deadline, if some member has not synced yet.
    fn sync_until_ms(&self) -> Option<i64> {
        let in_generation = matches!(self.state, State::CompletingRebalance | State::Stable);
        let missing = in_generation && self.members.values().any(|m| !m.synced);
        missing.then_some(self.sync_until_ms)
    }

    pub(crate) fn next_timeout_ms(&self) -> i64 {
        let sessions = self.members.values().map(super::member::Member::session_until_ms);
        let ids = self.pending_member_ids.values().copied();
        let rebalance = match self.state {
            State::PreparingRebalance { until_ms, .. } => Some(until_ms),
            _ => self.sync_until_ms(),
        };
        sessions.chain(ids).chain(rebalance).min().unwrap_or(i64::MAX)
    }
}
