//! Implements `commit_when_idle`: decides when a thread that has run out of input commits before its interval ends.
//!
//! A thread has at most one commit in flight, and pauses after each commit. Slow brokers therefore get fewer and larger
//! commits. A *round* is one pass of the thread over its tasks.

use std::time::Duration;

use super::Committer;
use crate::{
    clock::Now,
    cluster::TopicPartition,
    runtime::stream::{
        context::BATCH_RECORDS,
        executor::{RoundOutcome, TaskExecutor},
        tasks::TaskManager,
    },
};

/// The shortest time between the starts of two commits.
const MIN_PERIOD: Duration = Duration::from_millis(5);
/// The shortest pause after a commit. The brokers write its transaction markers meanwhile.
const MIN_PAUSE: Duration = Duration::from_millis(2);
/// How long after the pause a commit still waits to fetch the records that this thread wrote to its repartition topics.
/// The wait needs a limit, because an open transaction of another thread can hide those records.
const READ_BACK_TIMEOUT: Duration = Duration::from_millis(5);

#[derive(Default)]
pub(super) struct IdleCommit {
    /// Whether a record or an async result was processed since the last commit began, or a marker is awaited. Other
    /// work, such as a punctuation, does not trigger an idle commit.
    pub(super) has_results: bool,
    began_at: Duration,
    last_duration: Duration,
    /// The end of the pause after the last commit.
    not_before: Duration,
    /// The input partitions of this thread that the last commit wrote to, each with the last written offset. An entry
    /// is removed once that offset has been fetched.
    unfetched_offsets: Vec<(TopicPartition, i64)>,
}

impl IdleCommit {
    pub(super) fn record_commit_start(&mut self, now: Duration) {
        (self.has_results, self.began_at) = (false, now);
    }

    pub(super) fn committed(&mut self, now: Duration) {
        let duration = now.saturating_sub(self.began_at);
        // Use the shorter of the last two commits, so that one slow commit, such as the first, causes no long pause.
        let usual_duration = duration.min(std::mem::replace(&mut self.last_duration, duration));
        self.not_before = (now + MIN_PAUSE.max(usual_duration / 2)).max(self.began_at + MIN_PERIOD);
    }
}

impl Committer {
    /// Returns when the latest commit began.
    pub(in crate::runtime::stream) fn began_at(&self) -> Duration {
        self.idle_commit.began_at
    }

    /// Makes the next idle commit wait until the thread has fetched the records that the last commit wrote to its own
    /// repartition topics. Otherwise these records would miss the next commit. The wait costs little, because the
    /// transaction coordinator rejects the next commit anyway until the records are visible.
    pub(super) fn await_repartitioned(&mut self, tasks: &TaskManager) {
        if self.cx.config.commit_when_idle {
            let last_written_offset = |input: &TopicPartition| {
                let offset = self.output.last_offset(&input.topic, input.partition)?;
                Some((input.clone(), offset))
            };
            let inputs = tasks.running().flat_map(|task| task.partitions());
            self.idle_commit.unfetched_offsets = inputs.filter_map(last_written_offset).collect();
        }
    }

    /// Lets the next round commit the markers that downstream records are waiting for.
    pub(in crate::runtime::stream) fn count_awaited_markers(&mut self, work: &mut RoundOutcome) {
        if work.has_awaited_markers && self.cx.config.commit_when_idle {
            work.made_progress |= !std::mem::replace(&mut self.idle_commit.has_results, true);
        }
    }

    /// Returns whether the thread should commit now. `work` is the outcome of the round that has just ended.
    pub(in crate::runtime::stream) fn idle_commit_is_due(
        &mut self,
        tasks: &TaskManager,
        executor: &TaskExecutor,
        now: Now,
        work: &mut RoundOutcome,
    ) -> bool {
        if !self.cx.config.commit_when_idle || !self.idle_commit.has_results {
            return false;
        }
        if now.elapsed < self.idle_commit.not_before {
            work.wake_by(self.idle_commit.not_before);
            return false;
        }
        let IdleCommit {
            unfetched_offsets,
            not_before,
            ..
        } = &mut self.idle_commit;
        if !unfetched_offsets.is_empty() && now.elapsed < *not_before + READ_BACK_TIMEOUT {
            unfetched_offsets.retain(|(input, offset)| tasks.consumer().end(input).is_some_and(|end| end <= *offset));
            // Run another round, because the last of these records may have arrived after their task's turn.
            work.made_progress |= unfetched_offsets.is_empty();
            work.wake_by(*not_before + READ_BACK_TIMEOUT);
            return false;
        }
        // A thread with many tasks pauses between rounds that find few records. It may then never have an empty round,
        // so such a pause also counts as idle.
        let is_idle = !work.made_progress || executor.is_paused(now);
        // A thread with a backlog also runs out of records while it waits for a fetch, so check the lag.
        let mut running = tasks.running();
        is_idle && !running.any(|task| task.lags_by_more_than(BATCH_RECORDS as i64, tasks.consumer()))
    }
}
