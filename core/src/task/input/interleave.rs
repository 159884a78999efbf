//! Determines the earliest timestamp that each input of a task may still deliver. A thread needs this to
//! *interleave* tasks, that is, to process the records of several tasks in timestamp order.
//!
//! An input is *drained* if it has neither buffered records nor lag. An empty input is *awaited* if more records are
//! expected, so that the other inputs wait for it.

use std::{rc::Rc, time::Duration};

use super::Input;
use crate::{cluster::internal::Consumer, task::output::Written};

/// An input that has not been drained for this long has a backlog.
pub const BACKLOG_AFTER: Duration = Duration::from_secs(1);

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
    pub(crate) fn observe(
        &mut self,
        source: &mut SourceProgress,
        consumer: &dyn Consumer,
        timeouts: Timeouts,
        now: Duration,
    ) {
        let processed = self.buffer.processed();
        let read = processed.saturating_sub(std::mem::replace(&mut self.pacing.processed, processed));
        let is_empty = self.buffer.is_empty();
        let empty_since = self.pacing.empty_since.filter(|_| is_empty && read == 0).unwrap_or(now);
        let waited = now.saturating_sub(empty_since);
        let has_unread = source.written.as_ref().is_some_and(|written| {
            written.has_unread(
                self.buffer.partition.partition,
                read,
                self.buffer.partition_time,
                waited > timeouts.written,
            )
        });
        let is_drained = is_empty
            && (self.buffer.lag_is_zero()
                || self.buffer.absence.is_some()
                || consumer
                    .end(&self.buffer.partition)
                    .is_some_and(|end| self.buffer.position >= Some(end)));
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
            .min(self.buffer.head_timestamp().unwrap_or(self.earliest_awaited_ms()));
    }

    pub(crate) fn earliest_awaited_ms(&self) -> i64 {
        if self.pacing.is_awaited {
            self.buffer.partition_time
        } else {
            i64::MAX
        }
    }

    pub(crate) fn process_until(&mut self, timestamp: i64) {
        self.pacing.until = Some(timestamp);
    }
}
