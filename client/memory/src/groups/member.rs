//! A member of a streams group: its assigned and revoking tasks, and their reconciliation with the target assignment.
use std::collections::{BTreeMap, BTreeSet};

use millstream_cluster::{TaskId, internal::TaskLists};

/// Tasks with the epoch in which they were assigned.
pub(super) type EpochTasks = BTreeMap<TaskId, i32>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct OwnedTasks {
    pub(super) active: EpochTasks,
    pub(super) standby: EpochTasks,
}

impl OwnedTasks {
    pub(super) fn is_empty(&self) -> bool {
        self.active.is_empty() && self.standby.is_empty()
    }

    pub(super) fn lists(&self) -> TaskLists {
        TaskLists {
            active: self.active.keys().copied().collect(),
            standby: self.standby.keys().copied().collect(),
            warmup: Vec::new(),
        }
    }

    fn contains_all(&self, lists: &TaskLists) -> bool {
        lists.active.iter().all(|t| self.active.contains_key(t))
            && lists.standby.iter().all(|t| self.standby.contains_key(t))
    }

    fn contains_any(&self, lists: &TaskLists) -> bool {
        lists.active.iter().any(|t| self.active.contains_key(t))
            || lists.standby.iter().any(|t| self.standby.contains_key(t))
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum State {
    #[default]
    Stable,
    /// The member must revoke tasks and has not acknowledged that yet.
    Unrevoked,
    /// The member waits for tasks that other members have not revoked yet.
    Unreleased,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Member {
    pub(super) epoch: i32,
    pub(super) previous_epoch: i32,
    pub(super) state: State,
    pub(super) assigned: OwnedTasks,
    pub(super) revoking: OwnedTasks,
    pub(super) process_id: String,
    pub(super) client_tags: Vec<(String, String)>,
    pub(super) user_endpoint: Option<(String, u16)>,
    pub(super) rebalance_timeout_ms: i64,
    pub(super) session_deadline_ms: i64,
    /// The deadline for acknowledging the revocation.
    pub(super) revoke_deadline_ms: Option<i64>,
}

/// The process IDs of the members that hold each task, including this member. A task that is being revoked is still
/// held.
#[derive(Default)]
pub(super) struct TaskHolders {
    active: BTreeMap<TaskId, Vec<String>>,
    standby: BTreeMap<TaskId, Vec<String>>,
}

impl TaskHolders {
    pub(super) fn of<'a>(members: impl Iterator<Item = &'a Member>) -> Self {
        let mut holders = TaskHolders::default();
        for member in members {
            for tasks in [&member.assigned, &member.revoking] {
                for task in tasks.active.keys() {
                    holders.active.entry(*task).or_default().push(member.process_id.clone());
                }
                for task in tasks.standby.keys() {
                    let processes = holders.standby.entry(*task).or_default();
                    processes.push(member.process_id.clone());
                }
            }
        }
        holders
    }

    /// Returns whether no member runs the task, and the receiving process has no standby of it.
    fn active_is_free(&self, task: &TaskId, process: &str) -> bool {
        !self.active.contains_key(task) && self.standby_is_free(task, process)
    }

    /// Returns whether the receiving process has neither the active task nor a standby of it.
    fn standby_is_free(&self, task: &TaskId, process: &str) -> bool {
        let holders = self.active.get(task).into_iter().chain(self.standby.get(task));
        !holders.flatten().any(|holder| holder == process)
    }
}

impl Member {
    /// Returns whether a heartbeat may use `epoch`. The member may have missed the response with its current epoch. So
    /// the previous epoch is accepted too, if all tasks that the heartbeat reports in `owned` are still assigned.
    pub(super) fn accepts_epoch(&self, epoch: i32, owned: Option<&TaskLists>) -> bool {
        epoch == self.epoch
            || (epoch == self.previous_epoch && owned.is_some_and(|lists| self.assigned.contains_all(lists)))
    }

    /// Takes one step towards the target: revoke tasks, then move to the new epoch, then acquire the tasks that are
    /// free.
    pub(super) fn reconcile(
        &mut self,
        target: &TaskLists,
        target_epoch: i32,
        owned: Option<&TaskLists>,
        others: impl FnOnce(&Member) -> TaskHolders,
        now_ms: i64,
    ) {
        match self.state {
            State::Stable if self.epoch == target_epoch => return,
            State::Unrevoked => {
                let has_revoked = owned.is_some_and(|lists| !self.revoking.contains_any(lists));
                if !has_revoked {
                    return;
                }
                self.revoking = OwnedTasks::default();
                self.revoke_deadline_ms = None;
            }
            State::Stable | State::Unreleased => {}
        }
        let (keep_active, lose_active) = split(&self.assigned.active, &target.active);
        let (keep_standby, lose_standby) = split(&self.assigned.standby, &target.standby);
        let to_revoke = OwnedTasks {
            active: lose_active,
            standby: lose_standby,
        };
        self.assigned = OwnedTasks {
            active: keep_active,
            standby: keep_standby,
        };
        if !to_revoke.is_empty() {
            self.revoking = to_revoke;
            self.state = State::Unrevoked;
            self.revoke_deadline_ms = Some(now_ms.saturating_add(self.rebalance_timeout_ms));
            return;
        }
        let holders = others(self);
        let mut waiting = false;
        for task in &target.active {
            if self.assigned.active.contains_key(task) {
                continue;
            }
            if holders.active_is_free(task, &self.process_id) {
                self.assigned.active.insert(*task, target_epoch);
            } else {
                waiting = true;
            }
        }
        for task in &target.standby {
            if self.assigned.standby.contains_key(task) {
                continue;
            }
            if holders.standby_is_free(task, &self.process_id) {
                self.assigned.standby.insert(*task, target_epoch);
            } else {
                waiting = true;
            }
        }
        if self.epoch != target_epoch {
            self.previous_epoch = self.epoch;
            self.epoch = target_epoch;
        }
        self.state = if waiting { State::Unreleased } else { State::Stable };
    }

    /// Returns the epoch in which the member got an active task that it still holds or is revoking.
    pub(super) fn assignment_epoch(&self, task: &TaskId) -> Option<i32> {
        let holds = |tasks: &OwnedTasks| tasks.active.get(task).copied();
        holds(&self.assigned).or_else(|| holds(&self.revoking))
    }
}

fn split(owned: &EpochTasks, target: &[TaskId]) -> (EpochTasks, EpochTasks) {
    let target: BTreeSet<&TaskId> = target.iter().collect();
    owned
        .iter()
        .map(|(t, e)| (*t, *e))
        .partition(|(t, _)| target.contains(t))
}
