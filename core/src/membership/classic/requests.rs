//! Chooses the next action for the driver and the next request to the coordinator.
use super::{
    ClassicAction,
    machine::{Asked, ClassicMembership, Kind, Phase, UnderWay},
};
use crate::{
    cluster::{
        TaskLists,
        classic::{ClassicIdentity, SyncGroup},
    },
    membership::tasks,
};

impl ClassicMembership {
    /// Moves the owned tasks towards the assignment, revoking before assigning.
    pub(super) fn reconcile(&mut self, actions: &mut Vec<ClassicAction>) {
        if self.asked != Asked::Nothing || self.phase == Phase::Finished {
            return;
        }
        if self.leaving {
            self.give_back(self.owned.clone(), actions);
            return;
        }
        // A join invalidates the last assignment. A task opened now would be unclaimed and could go to another member.
        if self.phase != Phase::Stable {
            return;
        }
        self.give_back(tasks::minus(&self.owned, &self.target), actions);
        let missing = tasks::minus(&self.target, &self.owned);
        if self.asked == Asked::Nothing && !tasks::is_empty(&missing) {
            self.asked = Asked::Take(missing.clone());
            actions.push(ClassicAction::Assign(missing));
        }
    }

    fn give_back(&mut self, lists: TaskLists, actions: &mut Vec<ClassicAction>) {
        if !tasks::is_empty(&lists) {
            self.asked = Asked::GiveBack(lists.clone());
            actions.push(ClassicAction::Revoke(lists));
        }
    }

    pub(super) fn send(&mut self, now_ms: i64, actions: &mut Vec<ClassicAction>) {
        if self.phase == Phase::Finished {
            return;
        }
        if self.leaving && self.asked == Asked::Nothing && tasks::is_empty(&self.owned) {
            self.send_leave(now_ms, actions);
            return;
        }
        if let Some(planning) = self.planning.as_mut().filter(|planning| now_ms >= planning.again_ms) {
            planning.again_ms = i64::MAX;
            actions.push(ClassicAction::Plan(planning.group.clone()));
        }
        if self.under_way.is_some() {
            return;
        }
        if self.phase == Phase::Stable && now_ms >= self.join_due_ms() {
            self.join_at(now_ms);
        }
        if now_ms < self.next_ms || self.must_wait() {
            return;
        }
        let (kind, action) = match self.phase {
            Phase::Joining => (Kind::Join, self.join()),
            Phase::Syncing => (
                Kind::Sync,
                ClassicAction::Sync(SyncGroup {
                    identity: self.speaker(self.generation),
                    protocol: self.protocol.clone(),
                    assignments: self.assignments.clone(),
                }),
            ),
            _ => (Kind::Beat, ClassicAction::Beat(self.speaker(self.generation))),
        };
        self.begin(kind, now_ms);
        actions.push(action);
    }

    fn join(&mut self) -> ClassicAction {
        self.claimed = match &self.asked {
            Asked::Take(lists) => tasks::plus(&self.owned, lists),
            _ => self.owned.clone(),
        };
        self.hands_over = false;
        self.wish = false;
        self.join_again_ms = i64::MAX;
        ClassicAction::Join {
            identity: self.speaker(self.assigned_in),
            owned: self.claimed.clone(),
        }
    }

    /// Sends the leave even while a join is pending, because only the leave ends that wait.
    fn send_leave(&mut self, now_ms: i64, actions: &mut Vec<ClassicAction>) {
        let kind = self.under_way.map(|request| request.kind);
        // The group may know the member before the member knows its ID. The instance ID then identifies it.
        let joined = !self.member_id.is_empty() || kind == Some(Kind::Join);
        if !joined {
            self.finish(actions);
        } else if kind != Some(Kind::Leave) && (self.leave_since_ms.is_none() || now_ms >= self.next_ms) {
            self.leave_since_ms.get_or_insert(now_ms);
            self.planning = None;
            self.begin(Kind::Leave, now_ms);
            actions.push(ClassicAction::Leave(self.speaker(self.generation)));
        }
    }

    fn begin(&mut self, kind: Kind, now_ms: i64) {
        self.under_way = Some(UnderWay {
            kind,
            since_ms: now_ms,
            outdated: false,
        });
    }

    fn speaker(&self, generation: i32) -> ClassicIdentity {
        ClassicIdentity {
            member_id: self.member_id.clone(),
            instance_id: Some(self.config.instance_id.clone()),
            generation,
        }
    }

    /// Returns whether the driver must act before the next request.
    pub(super) fn must_wait(&self) -> bool {
        self.asked == Asked::Drop && self.phase == Phase::Joining
    }

    /// Returns when a stable member rejoins on its own initiative.
    pub(super) fn join_due_ms(&self) -> i64 {
        let given_back = || match &self.asked {
            Asked::Nothing => true,
            // The driver may be opening a task that it must revoke next.
            Asked::Take(lists) => tasks::is_empty(&tasks::minus(lists, &self.target)),
            Asked::GiveBack(_) | Asked::Drop => false,
        };
        if self.leaving {
            i64::MAX
        } else if self.hands_over && given_back() {
            // The join also claims the tasks that are being opened.
            i64::MIN
        } else if self.asked != Asked::Nothing {
            i64::MAX
        } else if self.wish {
            i64::MIN
        } else {
            self.join_again_ms
        }
    }

    /// Returns the estimated time at which the coordinator expires the session.
    pub(super) fn session_end_ms(&self) -> i64 {
        let waits = matches!(
            self.under_way,
            Some(UnderWay {
                kind: Kind::Join | Kind::Sync | Kind::Leave,
                ..
            })
        );
        match self.phase {
            Phase::Finished => i64::MAX,
            // The session does not expire while a join or a sync is pending.
            _ if waits || self.member_id.is_empty() => i64::MAX,
            _ => self.heard_ms.saturating_add(i64::from(self.config.session_timeout_ms)),
        }
    }
}
