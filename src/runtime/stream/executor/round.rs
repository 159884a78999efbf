//! Limits the duration of a *round*, which is one pass of a stream thread over its tasks. Commits, group events,
//! punctuations and shutdown all have to wait until the round ends.

use std::time::Duration;

use crate::{
    clock::Now,
    runtime::{
        shared::{coarse_clock::CoarseClock, stop_flags::StopFlags},
        stream::context::BATCH_RECORDS,
    },
};

/// The usual time limit of a round. The record in progress is still completed. The limit is far below a commit
/// interval, and far above the overhead of the thread's loop.
pub(in crate::runtime::stream) const LONGEST_ROUND: Duration = Duration::from_millis(20);

/// A round fetches for every task, even an idle one. With many tasks, longer rounds and pauses keep that cost small.
const LENGTH_PER_TASK: Duration = Duration::from_micros(40);
const PAUSE_PER_TASK: Duration = Duration::from_micros(15);
/// The same if a pause delays no result. The rounds then take about a tenth of the time.
const UNSEEN_PAUSE_PER_TASK: Duration = Duration::from_micros(60);
const MANY_TASKS: usize = 64;

/// Returns the time limit of a round: `usual`, or more if there are many tasks.
pub(super) fn length(usual: Duration, tasks: usize) -> Duration {
    usual.max(LENGTH_PER_TASK.saturating_mul(u32::try_from(tasks).unwrap_or(u32::MAX)))
}

/// Returns the pause after a round. With many tasks and few records, the thread lets more records accumulate.
pub(super) fn pause(tasks: usize, records: u64, is_unseen: bool) -> Duration {
    if tasks < MANY_TASKS || records >= 2 * tasks as u64 {
        return Duration::ZERO;
    }
    let per_task = if is_unseen {
        UNSEEN_PAUSE_PER_TASK
    } else {
        PAUSE_PER_TASK
    };
    LONGEST_ROUND.min(per_task.saturating_mul(u32::try_from(tasks).unwrap_or(u32::MAX)))
}

pub(super) struct Round<'a> {
    clock: &'a dyn CoarseClock,
    stop: &'a StopFlags,
    /// The tick count of the coarse clock when this round last read it.
    seen_ticks: u64,
    length: Duration,
    ends_at: Duration,
    /// The number of records that the round may still process.
    remaining_records: usize,
    /// The latest known time.
    pub(super) at: Duration,
    pub(super) is_over: bool,
}

impl<'a> Round<'a> {
    pub(super) fn new(
        clock: &'a dyn CoarseClock,
        stop: &'a StopFlags,
        now: Now,
        (length, remaining_records): (Duration, usize),
    ) -> Self {
        Self {
            clock,
            stop,
            seen_ticks: 0,
            length,
            ends_at: now.elapsed + length,
            remaining_records,
            at: now.elapsed,
            is_over: false,
        }
    }

    /// Returns the maximum number of records that a task may process in one call.
    pub(super) fn batch(&self) -> usize {
        BATCH_RECORDS.min(self.remaining_records)
    }

    pub(super) fn count(&mut self, records: usize) {
        self.remaining_records = self.remaining_records.saturating_sub(records);
        self.is_over |= self.remaining_records == 0;
    }

    /// Returns whether there is time for another record. Cheap enough to call after each one.
    pub(super) fn can_continue(&mut self) -> bool {
        if let Some(at) = self.clock.now_if_ticked(&mut self.seen_ticks) {
            self.advance(at);
        }
        !self.is_over
    }

    /// Returns whether there is time left, by the exact clock. Call after a punctuation or a partial cache flush.
    pub(super) fn has_time(&mut self) -> bool {
        self.advance(self.clock.now());
        !self.is_over
    }

    /// Returns a closure like `has_time` that allows a full round length from now. On a backlog, records use up the
    /// time of every round. Without the extra time, a task would handle only one wall-clock timer or expiry per round.
    pub(super) fn fresh_time_budget(&mut self) -> impl FnMut() -> bool {
        let ends_at = self.at + self.length;
        move || self.has_time() || (self.at < ends_at && !self.stop.requested())
    }

    fn advance(&mut self, at: Duration) {
        self.at = self.at.max(at);
        self.is_over |= at >= self.ends_at || self.stop.requested();
    }
}

#[derive(Default)]
pub(in crate::runtime::stream) struct RoundOutcome {
    /// Whether any work was done, in which case there may be more.
    pub(in crate::runtime::stream) made_progress: bool,
    /// The number of processed records.
    pub(in crate::runtime::stream) records: u64,
    /// Whether async operators made progress.
    pub(in crate::runtime::stream) has_async_progress: bool,
    /// Whether downstream records wait for markers of these tasks, and `max_delay` is short.
    pub(in crate::runtime::stream) has_awaited_markers: bool,
    /// When a task must run again even if no record arrives.
    pub(in crate::runtime::stream) wake_at: Option<Duration>,
}

impl RoundOutcome {
    pub(in crate::runtime::stream) fn wake_by(&mut self, at: Duration) {
        self.wake_at = Some(self.wake_at.map_or(at, |w| w.min(at)));
    }
}
