//! The coordinator's state for one member of a classic group.
use std::sync::Arc;

use millstream_cluster::{
    ErrorClass, Result,
    internal::{
        Waker,
        classic::{ClassicResponse, JoinGroup},
    },
};

use super::{DelayedResponse, rebalance_in_progress};
use crate::errors::NetworkError;

/// How long a new member may wait for its first generation. It sends no heartbeats meanwhile, so it may be dead.
const NEW_MEMBER_TIMEOUT_MS: i64 = 300_000;

/// The delayed response that the member is waiting for.
#[derive(Default)]
pub(super) enum Waiting {
    #[default]
    No,
    /// JoinGroup, which completes with the next generation.
    Join(DelayedResponse),
    /// SyncGroup, which completes with the assignment.
    Sync(DelayedResponse),
}

#[derive(Default)]
pub(super) struct Member {
    pub(super) instance_id: Option<String>,
    /// The names and subscriptions of the member's protocols, in order of preference.
    pub(super) protocols: Vec<(String, Vec<u8>)>,
    pub(super) rebalance_timeout_ms: i64,
    session_timeout_ms: i64,
    session_until_ms: i64,
    pub(super) waiting: Waiting,
    /// Whether the member has been part of a generation.
    pub(super) established: bool,
    /// Whether the member has sent SyncGroup in this generation.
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
        member.session_until_ms = now_ms.saturating_add(NEW_MEMBER_TIMEOUT_MS);
        member
    }

    pub(super) fn update(&mut self, join: &JoinGroup) {
        self.protocols.clone_from(&join.protocols);
        self.rebalance_timeout_ms = i64::from(join.rebalance_timeout_ms.max(0));
        self.session_timeout_ms = i64::from(join.session_timeout_ms);
    }

    pub(super) fn renew_session(&mut self, now_ms: i64) {
        self.session_until_ms = now_ms.saturating_add(self.session_timeout_ms);
    }

    /// Returns the session deadline. An established member does not expire while it waits for a response.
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

    /// Completes the pending request, if any, and returns the waker to call.
    pub(super) fn respond(&mut self, result: Result<ClassicResponse>) -> Option<Arc<dyn Waker>> {
        match std::mem::take(&mut self.waiting) {
            Waiting::No => None,
            Waiting::Join(promise) | Waiting::Sync(promise) => Some(promise.fulfil(result)),
        }
    }

    /// Makes `waiting` the member's pending request. An earlier pending request fails with a timeout, because a broker
    /// would never respond to it. A SyncGroup that a JoinGroup replaces fails with REBALANCE_IN_PROGRESS instead.
    pub(super) fn set_pending(&mut self, waiting: Waiting) -> Option<Arc<dyn Waker>> {
        let replaced_request_error = match self.waiting {
            Waiting::Sync(_) if matches!(waiting, Waiting::Join(_)) => rebalance_in_progress(),
            _ => NetworkError::TimedOut.error(ErrorClass::Retry),
        };
        let waker = self.respond(Err(replaced_request_error));
        self.waiting = waiting;
        waker
    }
}
