//! Deletes the local state of unassigned tasks after a delay. Such state uses disk space, and it eventually becomes
//! unusable, because compaction removes changelog tombstones that it has not applied.
//!
//! The delay counts only while the instance is `Running`. Tasks that are lost in an outage usually return afterwards.

use std::{collections::BTreeMap, time::Duration};

use crate::{clock::Now, runtime::shared::state_machine::State, state::StateEngine};

/// The longest interval between scans of the state directory.
const MAX_INTERVAL: Duration = Duration::from_secs(30);
const MIN_INTERVAL: Duration = Duration::from_millis(100);

/// Tracks how long each task directory has been unused.
pub(in crate::runtime) struct StateCleaner {
    delay: Duration,
    idle: BTreeMap<String, Duration>,
    next_scan_at: Duration,
}

impl StateCleaner {
    /// Creates a cleaner for directories that are unused for `delay`.
    pub(in crate::runtime) fn new(delay: Duration) -> Self {
        Self {
            delay,
            idle: BTreeMap::new(),
            next_scan_at: Duration::ZERO,
        }
    }

    /// Scans the state directory if a scan is due. `wanted` returns true for tasks that are about to be opened.
    pub(in crate::runtime) fn step(
        &mut self,
        engine: &StateEngine,
        state: State,
        wanted: impl Fn(&str) -> bool,
        now: Now,
    ) {
        if now.elapsed < self.next_scan_at {
            return;
        }
        self.next_scan_at = now.elapsed + (self.delay / 2).clamp(MIN_INTERVAL, MAX_INTERVAL);
        if state != State::Running {
            return self.idle.clear();
        }
        let mut idle = match engine.idle_tasks() {
            Ok(idle) => idle,
            Err(e) => return tracing::warn!(error = %e, "could not list the local state of unassigned tasks"),
        };
        idle.retain(|task| !wanted(task));
        self.idle.retain(|task, _| idle.contains(task));
        for task in idle {
            let since = *self.idle.entry(task.clone()).or_insert(now.elapsed);
            if now.elapsed < since + self.delay {
                continue;
            }
            match engine.wipe_idle_task(&task) {
                Ok(()) => tracing::debug!(task, "deleted the local state of an unassigned task"),
                Err(e) => tracing::warn!(task, error = %e, "could not delete the local state of an unassigned task"),
            }
            self.idle.remove(&task);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::internal::MemoryDisk;

    #[test]
    fn unassigned_state_is_deleted_after_the_delay() {
        let disk = MemoryDisk::new("p");
        let engine = StateEngine::on_memory_disk(&disk);
        for task in ["0_0", "0_1", "0_2"] {
            drop(engine.open_task(task, &[]).unwrap());
        }
        let _open = engine.open_task("0_1", &[]).unwrap();
        let mut cleaner = StateCleaner::new(Duration::from_secs(100));
        let mut after = |seconds, state| {
            let elapsed = Duration::from_secs(seconds);
            let now = Now { elapsed, wall_ms: 0 };
            cleaner.step(&engine, state, |task| task == "0_2", now);
            disk.tasks()
        };
        assert_eq!(after(0, State::Running).len(), 3);
        assert_eq!(after(90, State::Rebalancing).len(), 3);
        assert_eq!(after(180, State::Running).len(), 3, "the group was not settled");
        assert_eq!(after(279, State::Running).len(), 3);
        assert_eq!(after(330, State::Running), ["0_1", "0_2"]);
    }
}
