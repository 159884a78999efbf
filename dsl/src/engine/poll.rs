//! Forwards the results of async operators between input records, and keeps clocks from overtaking those results.
//!
//! An async operator *holds* each record until its call has completed, and then *releases* the result
//! downstream. It is *full* when it has reached its limit of held records. A *timed* operator has a clock, for example
//! a window; see `time/`. An operator waits only for operators that come later in topology order. The last operator
//! therefore never waits, and there is no deadlock.
use std::{cell::Cell, collections::BTreeSet, rc::Rc, sync::Arc};

use super::{
    ProcessError, ProcessResult, SourceIndex, Stamp, TaskContext, TaskGraph,
    calls::{CallRuntime, Notify},
    deadlines::Gate,
    punctuation::PunctuationQueue,
    schedule::InputOrigin,
};

/// A stamp, and the index of the *lane*: the group of inputs that the record came from.
pub(crate) type LaneStamp = (Stamp, usize);

/// An async operator, which holds records until work outside the task is complete.
pub(crate) trait AsyncOperator {
    fn connect(&self, cx: &TaskContext, runtime: &CallRuntime, notify: Notify, is_bounded: bool);
    /// Starts calls and receives their results. Changes no store.
    fn exchange(&self) -> ProcessResult;
    /// Whether records have arrived since the last exchange.
    fn has_calls_to_start(&self) -> bool;
    fn has_result(&self) -> bool;
    /// Forwards the result of one record.
    fn release(&self, cx: &TaskContext) -> ProcessResult;
    fn is_full(&self) -> bool;
    /// The number of records that a restart would process again.
    fn held(&self) -> usize;
    /// The sequence numbers from the oldest held record up to the next record to arrive.
    fn sequences(&self) -> std::ops::Range<u64>;
    fn lowest_timestamp(&self) -> Option<i64>;
    fn oldest_stamp(&self) -> Option<LaneStamp>;
    /// Sets the highest stamp for a record that [needs a new one](PollState::needs_new_stamp).
    fn limit_new_stamps(&self, limit: Stamp);
    /// The stream time of the last released record, or `None` if the operator holds no records.
    fn stream_time(&self) -> Option<i64>;
}

pub(crate) struct AsyncOperatorNode {
    pub(crate) operator: Rc<dyn AsyncOperator>,
    /// The number of timed operators that precede this one in topology order.
    pub(crate) timed_before: usize,
    /// Advances the clocks of downstream timers and TTLs with the timestamps of this operator's results.
    pub(crate) gate: Option<Gate>,
}

/// Why the current record is being forwarded.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum ForwardCause {
    #[default]
    Source,
    /// It comes from a cache, a buffer, a timer or a punctuation.
    Deferred,
    /// It is the result of the call in [`PollState::call`].
    Call,
}

#[derive(Default)]
pub(crate) struct PollState {
    pub(crate) cause: Cell<ForwardCause>,
    /// One source record can cause several calls. This number identifies the call whose result is being forwarded.
    pub(crate) call: Cell<u64>,
    /// Whether async results or due work are being forwarded. Both set the stamp of their output.
    has_stamp: Cell<bool>,
    /// The nodes downstream of an async operator.
    pub(crate) delayed_nodes: BTreeSet<Arc<str>>,
    /// The stream-time punctuations of `delayed_nodes`.
    pub(super) punctuations: PunctuationQueue,
}

impl PollState {
    /// Whether the current record has no position in the time order yet, as in a punctuation. The output of async
    /// results and of due work has the stamp of its cause. With a higher stamp, it would close downstream windows early.
    pub(crate) fn needs_new_stamp(&self) -> bool {
        self.cause.get() == ForwardCause::Deferred && !self.has_stamp.get()
    }

    /// Runs `f`, which sets the stamp of its output.
    pub(super) fn with_own_stamp<T>(&self, f: impl FnOnce() -> T) -> T {
        let outer = self.has_stamp.replace(true);
        let result = f();
        self.has_stamp.set(outer);
        result
    }
}

impl TaskContext {
    /// Returns how far the task has come. Unlike the stream time, this is not set back for work that was due earlier.
    #[inline]
    pub(crate) fn progress(&self) -> super::collector::Progress {
        super::collector::Progress {
            time: self.stream_time().max(self.time.reached.get()),
            offset: self.offset(),
        }
    }

    /// Runs `f` at an earlier stream time.
    pub(crate) fn at_stream_time<T>(&self, time: i64, f: impl FnOnce() -> T) -> T {
        let current = self.stream_time();
        self.time.reached.update(|reached| reached.max(current));
        self.rewind_stream_time(time);
        let result = f();
        self.rewind_stream_time(current);
        result
    }
}

impl TaskGraph {
    #[inline]
    pub fn has_async(&self) -> bool {
        !self.calls.nodes().is_empty()
    }

    fn can_release(&self, index: usize) -> bool {
        let node = &self.calls.nodes()[index];
        let is_blocked = self.calls.iter().skip(index + 1).any(|later| later.is_full())
            || (self.is_emitting() && self.clocks.must_emit_after(node.timed_before));
        !is_blocked && node.operator.has_result()
    }

    /// Whether [`poll`](Self::poll) has work for which there will be no notification.
    pub fn wants_poll(&self) -> bool {
        self.calls
            .iter()
            .enumerate()
            .any(|(index, operator)| operator.has_calls_to_start() || self.can_release(index))
    }

    /// Starts calls and forwards results while `has_time` returns true. Returns whether there is something to commit.
    pub fn poll(&self, has_time: &mut dyn FnMut() -> bool) -> Result<bool, Box<ProcessError>> {
        let cx = &*self.context;
        let interrupted_stamp = self.is_emitting().then(|| cx.collector().stamp(false));
        cx.end_global_update();
        let needs_commit = cx.poll.with_own_stamp(|| self.release_results(has_time));
        self.limit_new_stamps();
        // Forwarding the results has changed the collector's stamp. If a timed operator was interrupted while it
        // emitted results, restore the previous stamp, because that operator will resume with it. Otherwise set the
        // stamp of the oldest held record, so that output without an input record does not overtake the held records.
        if let Some(stamp) = interrupted_stamp.or_else(|| self.calls.held_stamp().filter(|_| !self.is_emitting())) {
            cx.collector().set_stamp(stamp);
        }
        needs_commit
    }

    /// Keeps the output of a punctuation from overtaking what earlier async operators have yet to forward: their held
    /// records, and the due work that their results have created.
    fn limit_new_stamps(&self) {
        let mut limit = Stamp::MAX;
        for (index, pair) in self.calls.nodes().windows(2).enumerate() {
            let held = pair[0].operator.oldest_stamp().map_or(Stamp::MAX, |(stamp, _)| stamp);
            limit = limit
                .min(held)
                .min(self.clocks.next_due_stamp(InputOrigin::Results(index)));
            pair[1].operator.limit_new_stamps(limit);
        }
    }

    fn release_results(&self, has_time: &mut dyn FnMut() -> bool) -> Result<bool, Box<ProcessError>> {
        let mut needs_commit = false;
        for (index, operator) in self.calls.iter().enumerate() {
            operator.exchange()?;
            while self.can_release(index) {
                // The caches upstream of a table join are flushed whenever the source changes. Each async operator
                // counts as a separate source for this, with an index that no real source has.
                self.flush_on_source_change(SourceIndex(u32::MAX - index as u32))?;
                let (origin, stamp) = (
                    InputOrigin::Results(index),
                    operator.oldest_stamp().unwrap_or_default().0,
                );
                let downstream_has_room = || !self.calls.iter().skip(index + 1).any(|later| later.is_full());
                if !self
                    .clocks
                    .run_earliest_due_work(origin, stamp, &mut || has_time() && downstream_has_room())?
                {
                    self.clocks.announce_next_stamp(origin, stamp);
                    operator.release(&self.context)?;
                    self.calls.punctuate_delayed()?;
                }
                needs_commit = true;
                if !has_time() {
                    break;
                }
            }
            if let Some(gate) = &self.calls.nodes()[index].gate
                && !self.is_emitting()
                && self
                    .calls
                    .iter()
                    .take(index + 1)
                    .all(|operator| operator.oldest_stamp().is_none())
            {
                needs_commit |= gate.catch_up(&self.context)?;
            }
        }
        Ok(self.calls.punctuate_delayed()? || needs_commit)
    }
}
