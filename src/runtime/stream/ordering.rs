//! Schedules when the tasks of an ordered topology send markers and publish the times they have seen.

use std::{rc::Rc, time::Duration};

use super::{StreamThread, slot::Slot, work::Work};
use crate::{clock::Now, config::StreamsConfig, error::Result, runtime::spill::Spill};

const HELD_IN_MEMORY: usize = 16 << 20;
const MARKER_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum delay of a commit that other tasks wait for, regardless of the commit interval.
const PUBLISH_WITHIN: Duration = Duration::from_millis(500);

pub(super) struct Ordering {
    pub(super) spill: Rc<Spill>,
    markers_sent_at: Duration,
}

impl Ordering {
    pub(super) fn new(config: &StreamsConfig) -> Self {
        Self {
            spill: Spill::new(config.state_dir.clone(), HELD_IN_MEMORY),
            markers_sent_at: Duration::ZERO,
        }
    }
}

impl StreamThread {
    /// Runs after each round.
    pub(super) fn keep_order(&mut self, now: Now, commits_early: bool, work: &mut Work) -> Result<()> {
        if self.cx.topology.order_plan().lanes.is_empty() {
            return Ok(());
        }
        let (shared, config) = (&self.cx.updater.horizon, &self.cx.config);
        let (horizon, since) = (shared.get(), now.elapsed.saturating_sub(self.ordering.markers_sent_at));
        // Readers see a transaction only when it commits, so its markers are written last.
        let is_visible_soon =
            !config.exactly_once() || commits_early || self.commit_requested || now.elapsed >= self.next_commit;
        // Markers add every partition to the transaction. With enough slack, no reader is waiting for them.
        let are_awaited = self.cx.topology.event_time().ordering_slack() < Some(2 * MARKER_INTERVAL);
        let markers_are_due = match is_visible_soon {
            true => since >= MARKER_INTERVAL || (commits_early && are_awaited),
            false => since >= PUBLISH_WITHIN,
        };
        let mut publishes = false;
        for task in self.slots.values_mut().filter_map(Slot::running_mut) {
            if self.key_migrations.contains_key(&task.id()) || self.migrations.blocks(task.id()) {
                continue;
            }
            task.end_scans(self.consumer.as_mut())?;
            work.any |= horizon.apply(task, config.buffered_records, now)? && !self.cx.stop.is_paused();
            if let Some(seen) = task.newly_seen() {
                shared.see(seen);
                publishes = true;
            }
            if markers_are_due && task.send_markers()? {
                self.ordering.markers_sent_at = now.elapsed;
                publishes |= config.exactly_once();
            }
        }
        if publishes {
            self.next_commit = self.next_commit.min(now.elapsed + PUBLISH_WITHIN);
        }
        work.wake_by(now.elapsed + MARKER_INTERVAL);
        Ok(())
    }
}
