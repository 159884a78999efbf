//! Rebalances: the group waits until all members have joined or the timeout expires, then starts a new generation.
use std::collections::BTreeMap;

use millstream_cluster::internal::classic::ClassicResponse;

use super::{ClassicGroup, FirstRebalance, State, member::Waiting, rebalance_in_progress};

impl ClassicGroup {
    fn rebalance_timeout_ms(&self) -> i64 {
        let timeouts = self.members.values().map(|m| m.rebalance_timeout_ms);
        timeouts.max().unwrap_or(0)
    }

    /// Starts the first rebalance of an empty group.
    pub(super) fn prepare_first_rebalance(&mut self, delay_ms: i64, now_ms: i64) {
        self.state = State::PreparingRebalance {
            until_ms: now_ms.saturating_add(delay_ms),
            first: Some(FirstRebalance {
                delay_ms,
                remaining_ms: self.rebalance_timeout_ms().saturating_sub(delay_ms).max(0),
                member_joined: false,
            }),
        };
    }

    /// Starts a rebalance, unless one is already being prepared.
    pub(super) fn prepare_rebalance(&mut self, now_ms: i64) {
        if !matches!(self.state, State::CompletingRebalance | State::Stable) {
            return;
        }
        for member in self.members.values_mut() {
            if matches!(member.waiting, Waiting::Sync(_)) {
                member.renew_session(now_ms);
                self.to_wake.extend(member.respond(Err(rebalance_in_progress())));
            }
        }
        self.state = State::PreparingRebalance {
            until_ms: now_ms.saturating_add(self.rebalance_timeout_ms()),
            first: None,
        };
    }

    pub(super) fn member_joined(&mut self) {
        if let State::PreparingRebalance { first: Some(first), .. } = &mut self.state {
            first.member_joined = true;
        }
    }

    /// Starts the next generation if the rebalance is complete.
    pub(super) fn try_complete_rebalance(&mut self, now_ms: i64) {
        let State::PreparingRebalance { until_ms, first } = self.state else {
            return;
        };
        let is_over = until_ms <= now_ms;
        match first {
            Some(first) if is_over && first.member_joined && first.remaining_ms > 0 => {
                let delay_ms = first.delay_ms.min(first.remaining_ms);
                self.state = State::PreparingRebalance {
                    until_ms: now_ms.saturating_add(delay_ms),
                    first: Some(FirstRebalance {
                        delay_ms,
                        remaining_ms: first.remaining_ms.saturating_sub(delay_ms),
                        member_joined: false,
                    }),
                };
            }
            Some(_) if !is_over => {}
            None if !is_over && !self.have_all_joined() => {}
            _ => self.begin_generation(now_ms),
        }
    }

    /// Returns whether all members have joined. A client that holds an unused member ID is also expected to join.
    fn have_all_joined(&self) -> bool {
        self.pending_member_ids.is_empty() && self.members.values().all(super::member::Member::has_joined)
    }

    fn begin_generation(&mut self, now_ms: i64) {
        let late = |m: &super::member::Member| !m.has_joined() && m.instance_id.is_none();
        // Remove the members that have not rejoined in time. A static member stays in the group, with its last
        // subscription, until its session expires.
        let late: Vec<String> = self
            .members
            .iter()
            .filter(|(_, m)| late(m))
            .map(|(id, _)| id.clone())
            .collect();
        for member_id in late {
            self.remove(&member_id);
        }
        if !self.elect_leader() {
            let until_ms = now_ms.saturating_add(self.rebalance_timeout_ms());
            self.state = State::PreparingRebalance { until_ms, first: None };
            return;
        }
        self.generation += 1;
        self.protocol = self.best_protocol();
        if self.members.is_empty() {
            self.state = State::Empty;
            return;
        }
        self.state = State::CompletingRebalance;
        self.sync_until_ms = now_ms.saturating_add(self.rebalance_timeout_ms());
        let responses: Vec<_> = self.members.keys().map(|id| self.join_response(id)).collect();
        for (member, joined) in self.members.values_mut().zip(responses) {
            self.to_wake.extend(member.respond(Ok(ClassicResponse::Joined(joined))));
            member.renew_session(now_ms);
            member.established = true;
            member.synced = false;
        }
    }

    /// Elects a leader, keeping the current one if it has joined. Returns `false` if there are members but none has
    /// joined.
    fn elect_leader(&mut self) -> bool {
        let has_joined = |id: &String| self.members.get(id).is_some_and(super::member::Member::has_joined);
        if !self.leader.as_ref().is_some_and(has_joined) {
            let first = self.members.iter().find(|(_, m)| m.has_joined());
            let Some((member_id, _)) = first else {
                return self.members.is_empty();
            };
            self.leader = Some(member_id.clone());
        }
        true
    }

    /// Selects the common protocol that most members prefer. Ties go to the first name, so that runs are reproducible.
    pub(super) fn best_protocol(&self) -> String {
        let is_supported_by_all = |name: &str| self.members.values().all(|m| m.subscription(name).is_some());
        let mut votes = BTreeMap::<&str, usize>::new();
        for member in self.members.values() {
            let mut names = member.protocols.iter().map(|(name, _)| name.as_str());
            if let Some(favourite) = names.find(|name| is_supported_by_all(name)) {
                *votes.entry(favourite).or_default() += 1;
            }
        }
        let best = votes.into_iter().rev().max_by_key(|(_, votes)| *votes);
        best.map(|(name, _)| name.to_owned()).unwrap_or_default()
    }
}
