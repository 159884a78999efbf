//! Schedules when the tasks of an ordered topology send markers and publish the times they have seen.
//!
//! A *marker* is a record in a repartition topic by which a task promises its readers that it will send nothing older.

use std::time::Duration;

use super::{TaskExecutor, round::RoundOutcome};
use crate::{
    clock::Now,
    error::Result,
    runtime::stream::tasks::{Runnable, TaskManager},
};

const MARKER_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum delay of a commit that other tasks wait for, regardless of the commit interval.
const PUBLISH_WITHIN: Duration = Duration::from_millis(500);

impl TaskExecutor {
    /// Sends due markers after each round. Returns the deadline for a commit that other tasks are waiting for.
    pub(in crate::runtime::stream) fn send_due_markers(
        &mut self,
        manager: &mut TaskManager,
        now: Now,
        (commits_early, next_commit): (bool, Duration),
        work: &mut RoundOutcome,
    ) -> Result<Option<Duration>> {
        if self.cx.topology.order_plan().lanes.is_empty() {
            return Ok(None);
        }
        let (shared, config) = (&self.cx.updater.horizon, &self.cx.config);
        let (horizon, since) = (shared.get(), now.elapsed.saturating_sub(self.markers_sent_at));
        // Readers see a transaction only when it commits, so its markers are written last.
        let is_visible_soon =
            !config.exactly_once() || commits_early || manager.is_commit_requested() || now.elapsed >= next_commit;
        // Markers add every partition to the transaction. With enough slack, no reader is waiting for them.
        let are_awaited = self.cx.topology.event_time().ordering_slack() < Some(2 * MARKER_INTERVAL);
        let markers_are_due = match is_visible_soon {
            true => since >= MARKER_INTERVAL || (commits_early && are_awaited),
            false => since >= PUBLISH_WITHIN,
        };
        let mut publishes = false;
        let Runnable {
            mut slots,
            consumer,
            preparations,
        } = manager.runnable();
        for task in slots.running() {
            if preparations.migrates_keys(task.id()) || preparations.is_blocked_by_operators(task.id()) {
                continue;
            }
            task.end_scans(consumer)?;
            work.made_progress |= horizon.apply(task, config.buffered_records, now)? && !self.cx.stop.is_paused();
            if let Some(seen) = task.newly_seen() {
                shared.observe_time(seen);
                publishes = true;
            }
            if markers_are_due && task.send_markers()? {
                self.markers_sent_at = now.elapsed;
                publishes |= config.exactly_once();
            }
        }
        work.wake_by(now.elapsed + MARKER_INTERVAL);
        Ok(publishes.then(|| now.elapsed + PUBLISH_WITHIN))
    }
}
