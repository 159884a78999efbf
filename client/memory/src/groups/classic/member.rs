//! One member, as its coordinator knows it.
use std::sync::Arc;

use millstream_cluster::{
    ErrorClass, Result, Waker,
    classic::{ClassicResponse, JoinGroup},
};

use super::{Answer, rebalancing};
use crate::transport::NetworkError;

/// How long somebody who has never been a member may wait to become one: nobody can tell whether he is still there.
const MOST_PATIENCE_MS: i64 = 300_000;

/// What the member is to be told later.
#[derive(Default)]
pub(super) enum Waiting {
    #[default]
    No,
    /// The next generation.
    Join(Answer),
    /// Its assignment.
    Sync(Answer),
}

#[derive(Default)]
pub(super) struct Member {
    pub(super) instance_id: Option<String>,
    /// Names and subscriptions, the best first.
    pub(super) protocols: Vec<(String, Vec<u8>)>,
    pub(super) rebalance_timeout_ms: i64,
    session_timeout_ms: i64,
    session_until_ms: i64,
    pub(super) waiting: Waiting,
    /// Has been part of a generation.
    pub(super) established: bool,
    /// Has asked for its assignment in this generation.
    pub(super) synced: bool,
    pub(super) assignment: Vec<u8>,
}

impl Member {
    pub(super) fn new(join: &JoinGroup, now_ms: i64) -> Self {
        let mut member = Member {
            instance_id: join.identity.instance_id.clone(),
            ..Member::default()
        };
        member.update(join);
        member.session_until_ms = now_ms.saturating_add(MOST_PATIENCE_MS);
        member
    }

    pub(super) fn update(&mut self, join: &JoinGroup) {
        self.protocols.clone_from(&join.protocols);
        self.rebalance_timeout_ms = i64::from(join.rebalance_timeout_ms.max(0));
        self.session_timeout_ms = i64::from(join.session_timeout_ms);
    }

    /// Something was heard of it.
    pub(super) fn renew_session(&mut self, now_ms: i64) {
        self.session_until_ms = now_ms.saturating_add(self.session_timeout_ms);
    }

    /// While it waits for an answer it counts as alive.
    pub(super) fn session_until_ms(&self) -> i64 {
        match self.waiting {
            Waiting::Join(_) | Waiting::Sync(_) if self.established => i64::MAX,
            _ => self.session_until_ms,
        }
    }

    pub(super) fn has_joined(&self) -> bool {
        matches!(self.waiting, Waiting::Join(_))
    }

    pub(super) fn subscription(&self, protocol: &str) -> Option<&Vec<u8>> {
        let offered = self.protocols.iter().find(|(name, _)| name == protocol);
        offered.map(|(_, subscription)| subscription)
    }

    /// Answers what it waits for. Gives whom to wake.
    pub(super) fn answer(&mut self, answer: Result<ClassicResponse>) -> Option<Arc<dyn Waker>> {
        match std::mem::take(&mut self.waiting) {
            Waiting::No => None,
            Waiting::Join(promise) | Waiting::Sync(promise) => Some(promise.keep(answer)),
        }
    }

    /// From now on it waits for this. What it has waited for before is over: a broker forgets that request, and its sender hears
    /// nothing until he gives up.
    pub(super) fn wait(&mut self, waiting: Waiting) -> Option<Arc<dyn Waker>> {
        let over = match self.waiting {
            Waiting::Sync(_) if matches!(waiting, Waiting::Join(_)) => rebalancing(),
            _ => NetworkError::TimedOut.error(ErrorClass::Retry),
        };
        let woken = self.answer(Err(over));
        self.waiting = waiting;
        woken
    }
}
