//! Determines the earliest timestamp that each input of a task may still deliver. A thread needs this to
//! *interleave* tasks, that is, to process the records of several tasks in timestamp order.
//!
//! An input is *drained* if it has neither buffered records nor lag. An empty input is *awaited* if more records are
//! expected, so that the other inputs wait for it.

use std::{cell::RefCell, rc::Rc, time::Duration};

use super::{Task, input::Input};
use crate::cluster::Consumer;

/// An input that has not been drained for this long has a backlog.
pub const BACKLOG_AFTER: Duration = Duration::from_secs(1);

/// The records that a thread wrote to a repartition topic and has not read back, by partition. The consumer cannot
/// see these records while they are in flight or uncommitted, so it reports the end of the partition too early.
#[derive(Default)]
pub struct Written(RefCell<Vec<UnreadRecords>>);

/// The unread records of one partition. Neither field is enough alone. `count` reaches zero too early if the task reads
/// older records first. `newest`, the highest timestamp written, does not change for out-of-order records.
#[derive(Clone, Default)]
struct UnreadRecords {
    count: u64,
    newest: Option<i64>,
}

impl Written {
    pub(super) fn add(&self, partition: i32, timestamp: i64) {
        self.with_partition(partition, |unread| {
            unread.count += 1;
            unread.newest = unread.newest.max(Some(timestamp));
        });
    }

    fn with_partition<T>(&self, partition: i32, f: impl FnOnce(&mut UnreadRecords) -> T) -> T {
        let (mut all, index) = (self.0.borrow_mut(), usize::try_from(partition).unwrap_or(0));
        if all.len() <= index {
            all.resize(index + 1, UnreadRecords::default());
        }
        f(&mut all[index])
    }

    pub fn clear(&self) {
        self.0.borrow_mut().clear();
    }
}

/// The progress of one source topic over all tasks of the thread. A time of `i64::MAX` means no record is expected.
#[derive(Default)]
pub struct SourceProgress {
    pub written: Option<Rc<Written>>,
    /// Whether the upstream tasks have a backlog, so that the end of a partition is not final.
    pub expects_more: bool,
    /// The earliest timestamp that is buffered or awaited.
    pub earliest: i64,
    /// The earliest timestamp that is buffered or awaited at any source upstream of this topic.
    pub upstream: i64,
    /// When the topic last had a backlog.
    pub backlog_at: Duration,
}

/// How long an empty input blocks others.
#[derive(Clone, Copy)]
pub struct Timeouts {
    pub fetch: Duration,
    /// The timeout for records in `Written`, which never arrive if the topic was truncated.
    pub written: Duration,
}

impl Input {
    fn observe(&mut self, source: &mut SourceProgress, consumer: &dyn Consumer, timeouts: Timeouts, now: Duration) {
        let processed = self.processed();
        let read = processed.saturating_sub(std::mem::replace(&mut self.pacing.processed, processed));
        let is_empty = self.buffered() == 0;
        let empty_since = self.pacing.empty_since.filter(|_| is_empty && read == 0).unwrap_or(now);
        let waited = now.saturating_sub(empty_since);
        let has_unread = source.written.as_ref().is_some_and(|written| {
            written.with_partition(self.partition.partition, |unread| {
                unread.count = unread.count.saturating_sub(read);
                if waited > timeouts.written {
                    *unread = UnreadRecords::default();
                }
                unread.count > 0 || unread.newest > Some(self.partition_time)
            })
        });
        let is_drained = is_empty
            && (self.lag_is_zero()
                || self.absence.is_some()
                || consumer
                    .end(&self.partition)
                    .is_some_and(|end| self.position >= Some(end)));
        let is_expected = is_empty && (!is_drained || (has_unread && source.expects_more));
        self.pacing.empty_since = is_expected.then_some(empty_since);
        self.pacing.is_awaited = is_expected && waited < timeouts.fetch;
        if is_drained {
            self.pacing.drained_at = Some(now);
        } else if self.pacing.drained_at.is_none_or(|at| now > at + BACKLOG_AFTER) {
            source.backlog_at = now;
        }
        source.earliest = source
            .earliest
            .min(self.head_timestamp.unwrap_or(self.earliest_awaited_ms()));
    }

    fn earliest_awaited_ms(&self) -> i64 {
        if self.pacing.is_awaited {
            self.partition_time
        } else {
            i64::MAX
        }
    }
}

impl Task {
    /// Updates `sources` after a fetch and [`next_timestamp`](Self::next_timestamp).
    pub fn observe(
        &mut self,
        sources: &mut [SourceProgress],
        consumer: &dyn Consumer,
        timeouts: Timeouts,
        now: Duration,
    ) {
        for input in &mut self.inputs {
            input.observe(&mut sources[input.source.0 as usize], consumer, timeouts, now);
        }
    }

    /// For each empty input, lowers `awaited[source index]` to the earliest timestamp that the input may still deliver.
    pub fn note_awaited(&self, sources: &[SourceProgress], awaited: &mut [i64]) {
        for input in self.inputs.iter().filter(|input| input.buffered() == 0) {
            let source = input.source.0 as usize;
            awaited[source] = awaited[source]
                .min(input.earliest_awaited_ms())
                .min(sources[source].upstream);
        }
    }

    pub fn empty_inputs(&self) -> usize {
        self.inputs.iter().filter(|input| input.buffered() == 0).count()
    }

    /// Sets the latest timestamp that [`process`](Self::process) takes from each source.
    pub fn process_until(&mut self, limit: impl Fn(usize) -> i64) {
        for input in &mut self.inputs {
            input.pacing.until = Some(limit(input.source.0 as usize));
        }
    }
}
