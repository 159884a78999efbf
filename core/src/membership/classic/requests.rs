//! Chooses the next request to the coordinator, and the next action for the *driver*: the caller, which opens and
//! closes the tasks. A JoinGroup request *claims* the tasks that it reports as owned.
use super::{
    ClassicAction,
    machine::{ClassicMembership, InFlight, Pending, Phase, RequestKind},
};
use crate::{
    cluster::internal::{
        TaskLists,
        classic::{ClassicIdentity, SyncGroup},
    },
    membership::tasks,
};

impl ClassicMembership {
    /// Moves the owned tasks towards the assignment, revoking before assigning.
    pub(super) fn reconcile(&mut self, actions: &mut Vec<ClassicAction>) {
        if self.pending != Pending::Nothing || self.phase == Phase::Finished {
            return;
        }
        if self.leaving {
            self.revoke(self.owned.clone(), actions);
            return;
        }
        // A join invalidates the last assignment. A task opened now would be unclaimed and could go to another member.
        if self.phase != Phase::Stable {
            return;
        }
        self.revoke(tasks::difference(&self.owned, &self.target), actions);
        let missing = tasks::difference(&self.target, &self.owned);
        if self.pending == Pending::Nothing && !tasks::is_empty(&missing) {
            self.pending = Pending::Assign(missing.clone());
            actions.push(ClassicAction::Assign(missing));
        }
    }

    fn revoke(&mut self, lists: TaskLists, actions: &mut Vec<ClassicAction>) {
        if !tasks::is_empty(&lists) {
            self.pending = Pending::Revoke(lists.clone());
            actions.push(ClassicAction::Revoke(lists));
        }
    }

    pub(super) fn send_next_request(&mut self, now_ms: i64, actions: &mut Vec<ClassicAction>) {
        if self.phase == Phase::Finished {
            return;
        }
        if self.leaving && self.pending == Pending::Nothing && tasks::is_empty(&self.owned) {
            self.send_leave(now_ms, actions);
            return;
        }
        if let Some(planning) = self.planning.as_mut().filter(|planning| now_ms >= planning.retry_at_ms) {
            planning.retry_at_ms = i64::MAX;
            actions.push(ClassicAction::Plan(planning.group.clone()));
        }
        if self.in_flight.is_some() {
            return;
        }
        if self.phase == Phase::Stable && now_ms >= self.join_due_ms() {
            self.join_at(now_ms);
        }
        if now_ms < self.next_request_ms || self.waits_for_driver() {
            return;
        }
        let (kind, action) = match self.phase {
            Phase::Joining => (RequestKind::Join, self.build_join()),
            Phase::Syncing => (
                RequestKind::Sync,
                ClassicAction::Sync(SyncGroup {
                    identity: self.identity_at(self.generation),
                    protocol: self.protocol.clone(),
                    assignments: self.assignments.clone(),
                }),
            ),
            _ => (
                RequestKind::Heartbeat,
                ClassicAction::Beat(self.identity_at(self.generation)),
            ),
        };
        self.mark_in_flight(kind, now_ms);
        actions.push(action);
    }

    fn build_join(&mut self) -> ClassicAction {
        self.claimed = match &self.pending {
            Pending::Assign(lists) => tasks::union(&self.owned, lists),
            _ => self.owned.clone(),
        };
        self.handover_pending = false;
        self.rejoin_requested = false;
        self.join_again_ms = i64::MAX;
        ClassicAction::Join {
            identity: self.identity_at(self.target_generation),
            owned: self.claimed.clone(),
        }
    }

    /// Sends `LeaveGroup` even while a join is pending, because only leaving ends that wait.
    fn send_leave(&mut self, now_ms: i64, actions: &mut Vec<ClassicAction>) {
        let kind = self.in_flight.map(|request| request.kind);
        // While the first join is in flight, the member has no member ID, but the coordinator may already have added
        // it to the group. LeaveGroup then identifies the member by its instance ID.
        let joined = !self.member_id.is_empty() || kind == Some(RequestKind::Join);
        if !joined {
            self.finish(actions);
        } else if kind != Some(RequestKind::Leave) && (self.leave_since_ms.is_none() || now_ms >= self.next_request_ms)
        {
            self.leave_since_ms.get_or_insert(now_ms);
            self.planning = None;
            self.mark_in_flight(RequestKind::Leave, now_ms);
            actions.push(ClassicAction::Leave(self.identity_at(self.generation)));
        }
    }

    fn mark_in_flight(&mut self, kind: RequestKind, now_ms: i64) {
        self.in_flight = Some(InFlight {
            kind,
            since_ms: now_ms,
            outdated: false,
        });
    }

    fn identity_at(&self, generation: i32) -> ClassicIdentity {
        ClassicIdentity {
            member_id: self.member_id.clone(),
            instance_id: Some(self.config.instance_id.clone()),
            generation,
        }
    }

    pub(super) fn waits_for_driver(&self) -> bool {
        self.pending == Pending::Drop && self.phase == Phase::Joining
    }

    /// Returns when a stable member rejoins on its own initiative.
    pub(super) fn join_due_ms(&self) -> i64 {
        let is_revoked = || match &self.pending {
            Pending::Nothing => true,
            // The driver may be opening a task that it must revoke next.
            Pending::Assign(lists) => tasks::is_empty(&tasks::difference(lists, &self.target)),
            Pending::Revoke(_) | Pending::Drop => false,
        };
        if self.leaving {
            i64::MAX
        } else if self.handover_pending && is_revoked() {
            // The join also claims the tasks that are being opened.
            i64::MIN
        } else if self.pending != Pending::Nothing {
            i64::MAX
        } else if self.rejoin_requested {
            i64::MIN
        } else {
            self.join_again_ms
        }
    }

    /// Returns the estimated time at which the coordinator expires the session, unless that has been noticed.
    pub(super) fn session_end_ms(&self) -> i64 {
        let is_awaiting_response = matches!(
            self.in_flight,
            Some(InFlight {
                kind: RequestKind::Join | RequestKind::Sync | RequestKind::Leave,
                ..
            })
        );
        match self.phase {
            Phase::Finished => i64::MAX,
            // The session does not expire while a join or a sync is pending.
            _ if is_awaiting_response || self.member_id.is_empty() || self.is_unconfirmed => i64::MAX,
            _ => self
                .session_renewed_ms
                .saturating_add(i64::from(self.config.session_timeout_ms)),
        }
    }
}
