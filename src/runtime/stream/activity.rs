//! Decides to which activity the time between two steps of a stream thread belongs.

use std::time::Duration;

use super::StreamThread;
use crate::{
    metrics::activity::Activity,
    runtime::Next,
    task::{Blocked, Task},
};

/// After this time, a quota or a stalled broker holds back the results, even if all input is processed.
const SLOW_COMMIT: Duration = Duration::from_secs(1);

impl StreamThread {
    /// Returns what the thread is busy with when a step begins.
    pub(super) fn activity(&self) -> Activity {
        match self.committer.is_idle() {
            true => Activity::Processing,
            false => Activity::Committing,
        }
    }

    /// Returns what the thread does or waits for until its next step.
    pub(super) fn activity_after(&self, next: Option<&Next>, now: Duration) -> Activity {
        if !matches!(next, Some(Next::WaitUntil(_))) {
            return self.activity();
        }
        // A commit in flight is a reason to wait only if it is slow, or the thread could not process a record that arrived now.
        let committer = &self.committer;
        let is_usual = || committer.is_in_flight() && now < committer.began_at() + SLOW_COMMIT;
        if !(committer.is_idle() || (is_usual() && committer.may_overlap(&self.tasks))) {
            return Activity::Producer;
        }
        if self.cx.stop.is_paused() || self.shutdown.is_leaving() || self.link.shared.is_unconfirmed() {
            return Activity::Other;
        }
        let waits = (self.tasks.active()).map(|(_, task)| task.map_or(Activity::Other, |task| wait_of(task, now)));
        *self.task_wait.get_or_init(|| waits.max().unwrap_or(Activity::Input))
    }
}

fn wait_of(task: &Task, now: Duration) -> Activity {
    if task.is_asleep() {
        return Activity::Input;
    }
    match task.blocked() {
        Some(Blocked::Database) => Activity::Disk,
        Some(Blocked::AsyncCalls) => Activity::Calls,
        Some(Blocked::Frozen) => Activity::Other,
        Some(Blocked::StaleTable | Blocked::AheadOfTable(_)) => Activity::Order,
        Some(Blocked::Emitting) | None if task.waits_for_order(now) => Activity::Order,
        Some(Blocked::Emitting) | None => Activity::Input,
    }
}
