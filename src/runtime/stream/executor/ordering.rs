//! Decides when the tasks of a topology with ordered repartition topics report their progress to other tasks.
//!
//! A task *promises* the readers of its repartition topics that it will send nothing older. The promise travels in *markers*,
//! which are records of those topics, or after the commit through the progress topic. A task also *publishes* the highest
//! timestamp that it has seen, in its offset metadata.

use std::{sync::Arc, time::Duration};

use super::{TaskExecutor, round::RoundOutcome};
use crate::{
    clock::Now,
    dsl::internal::{Stamp, mutants::is_injected},
    error::Result,
    runtime::stream::tasks::{Readiness, Runnable, TaskManager},
    task::{Progress, Task, order::version::Step},
};

const MARKER_INTERVAL: Duration = Duration::from_millis(100);
/// If other tasks wait for a commit, it begins within this time, regardless of the commit interval.
const PUBLISH_WITHIN: Duration = Duration::from_millis(500);
const SHARE_INTERVAL: Duration = Duration::from_millis(20);

impl Drop for TaskExecutor {
    fn drop(&mut self) {
        self.cx.updater.horizon.set_tasks(self.cx.index, Vec::new(), Vec::new());
        self.cx.updater.horizon.set_completed(self.cx.index, &[]);
    }
}

impl TaskExecutor {
    /// Has the progress of the thread's tasks reported, after their commit. They make no promise while it is in flight.
    pub(in crate::runtime::stream) fn committed(&self, manager: &TaskManager) {
        let shared = &self.cx.updater.horizon;
        if shared.is_active() {
            shared.set_completed(self.cx.index, &self.completed);
            shared.report_promises(self.cx.index, manager.running());
        }
    }

    /// Tells the horizon tracker which tasks the thread has, and how far they are.
    fn share_tasks(&mut self, manager: &TaskManager, now: Now) {
        if now.elapsed < self.share_tasks_at {
            return;
        }
        self.share_tasks_at = now.elapsed + SHARE_INTERVAL;
        let lanes = &self.cx.topology.plan().order_plan().lanes;
        let mut positions = vec![Stamp::MAX; lanes.len()];
        for (id, task) in manager.active() {
            let restoring = (0..lanes.len()).filter(|n| task.is_none() && lanes[*n].subtopology == id.subtopology);
            let running = task.into_iter().flat_map(Task::lane_promises);
            for (lane, stamp) in running.chain(restoring.map(|lane| (lane, Stamp::default()))) {
                positions[lane] = positions[lane].min(stamp);
            }
        }
        let tasks = manager.active().map(|(id, _)| id).collect();
        self.cx.updater.horizon.set_tasks(self.cx.index, tasks, positions);
    }

    /// Passes the role of a version to its tasks. Returns whether one has taken a step.
    fn pass_on_role(&self, manager: &mut TaskManager, now: Now) -> Result<bool> {
        let Some(instruction) = self.cx.role.as_ref().map(|role| role.instruction()) else {
            return Ok(false);
        };
        if let Step::Drain { clock, .. } = instruction.step {
            self.cx.updater.horizon.observe_time(clock, now.wall_ms);
        }
        let mut has_changed = false;
        for (task, readiness) in manager.runnable().slots.range(..).filter_map(|(_, task)| task) {
            has_changed |= task.instruct(&instruction, readiness > Readiness::Blocked)?;
        }
        Ok(has_changed)
    }

    /// Sends the markers that are due. Returns the deadline for the next commit, if other tasks are waiting for it.
    pub(in crate::runtime::stream) fn send_due_markers(
        &mut self,
        manager: &mut TaskManager,
        now: Now,
        (commits_early, is_on_schedule): (bool, bool),
        work: &mut RoundOutcome,
    ) -> Result<Option<Duration>> {
        if !self.cx.updater.horizon.is_active() {
            return Ok(None);
        }
        self.share_tasks(manager, now);
        let (shared, config) = (&self.cx.updater.horizon, &self.cx.config);
        let reports = shared.progress();
        if let Some(reports) = reports
            .as_ref()
            .filter(|reports| !Arc::ptr_eq(&reports.markers, &self.marker_targets))
        {
            self.marker_targets = reports.markers.clone();
            manager.running().for_each(Task::repeat_markers);
        }
        let (horizons, since_markers) = (shared.get(), now.elapsed.saturating_sub(self.markers_sent_at));
        // Readers see markers only when their transaction commits, so prefer to write them just before a commit.
        let is_visible_soon =
            !config.exactly_once() || commits_early || manager.is_commit_requested() || is_on_schedule;
        // A marker goes to every partition, which makes a transaction expensive. If the ordering slack covers two
        // marker intervals, readers do not wait for markers, so an early commit needs no extra ones.
        let readers_await_markers = self.cx.topology.event_time().ordering_slack() < Some(2 * MARKER_INTERVAL);
        let markers_are_due = match is_visible_soon {
            true => since_markers >= MARKER_INTERVAL || (commits_early && readers_await_markers),
            false => since_markers >= PUBLISH_WITHIN,
        };
        let progress = Progress {
            horizons: &horizons,
            reports: reports.as_ref().map(|reports| &*reports.promises),
            markers: (markers_are_due && reports.is_some()).then_some(&self.marker_targets),
            buffer: config.buffered_records,
        };
        let mut publishes = false;
        self.completed.clear();
        let Runnable {
            mut slots, consumer, ..
        } = manager.runnable();
        for (_, task) in slots.range(..) {
            let Some((task, Readiness::MarkersOnly | Readiness::Ready)) = task else {
                continue;
            };
            let advanced = task.advance(&progress, consumer, now)?;
            shared.observe(task, &advanced, horizons.short_delay.is_some(), now);
            work.made_progress |= advanced.is_ready && !self.cx.stop.is_paused();
            work.has_awaited_markers |= advanced
                .outdated_promise_ms
                .is_some_and(|ms| ms <= shared.max_seen_ms());
            self.completed
                .extend(advanced.completion.map(|own| (task.id(), own.time_ms)));
            if advanced.has_sent_markers {
                self.markers_sent_at = now.elapsed;
            }
            publishes |= advanced.newly_seen_ms.is_some() || (advanced.has_sent_markers && config.exactly_once());
        }
        shared.end_round(|| self.cx.clock.now());
        if !manager.running().any(Task::is_dirty) || is_injected("OutputTimeBeforeCommit") {
            shared.set_completed(self.cx.index, &self.completed);
        }
        work.made_progress |= self.pass_on_role(manager, now)?;
        work.wake_by(now.elapsed + MARKER_INTERVAL);
        Ok(publishes.then(|| now.elapsed + PUBLISH_WITHIN))
    }
}
