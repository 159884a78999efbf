//! Saves and restores a task's clocks, so that closed windows stay closed after a restart. Can also rewind the clocks.
//!
//! An operator such as a window or `suppress` has its own event-time *clock*. Its *stage* is the number of topics
//! between the application's input and the operator (`mod.rs`). *Due work* is output that time triggers, such as a
//! final window result. In an ordered topology it has a *stamp*, its position in the time order (`schedule.rs`).
use super::{Clocks, TimedNode};
use crate::engine::{ProcessError, ProcessResult, Stamp, TaskGraph, marks::Mark, mutants::is_stamp_not_committed};

/// The state that an operator with a clock needs after a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SavedClock {
    /// The highest timestamp of a record, or -1.
    pub newest: i64,
    pub now: i64,
    /// The stamp of due work that has not finished.
    pub stamp: Option<Stamp>,
    /// The emit position: all rows before the time `next` have been emitted, plus the first `rows` rows at that time.
    pub next: i64,
    pub rows: i64,
}

impl TimedNode {
    fn snapshot(&self) -> SavedClock {
        let (clock, emitted) = (self.operator.clock(), self.operator.emitted());
        let unfinished = self
            .scheduled
            .as_ref()
            .filter(|_| self.is_due() && !is_stamp_not_committed());
        SavedClock {
            newest: clock.newest.get(),
            now: clock.now(),
            stamp: unfinished.map(|scheduled| scheduled.current_stamp.get()),
            next: emitted.map_or(0, |emitted| emitted.next.get()),
            rows: emitted.map_or(0, |emitted| emitted.rows.get()),
        }
    }

    fn restore(&self, saved: SavedClock) {
        let clock = self.operator.clock();
        clock.newest.update(|known| known.max(saved.newest));
        clock.advance(saved.now);
        if let Some((scheduled, stamp)) = self.scheduled.as_ref().zip(saved.stamp) {
            scheduled.current_stamp.set(stamp);
        }
        if let Some(emitted) = self.operator.emitted() {
            let has_moved = emitted.next.replace(saved.next) != saved.next;
            emitted.is_restored.update(|is_restored| is_restored || has_moved);
            emitted.rows.set(saved.rows);
        }
    }
}

impl Clocks {
    /// Returns each clock with its ID, which is the name of its store, a slash and a suffix.
    pub fn saved_clocks(&self) -> impl Iterator<Item = (&str, SavedClock)> {
        self.timed.iter().map(|node| (&*node.id, node.snapshot()))
    }

    /// Returns the stream time if it has advanced without a record.
    pub fn advanced_stream_time(&self) -> Option<i64> {
        self.context.time.advanced_stream_time.get()
    }

    /// Sets the clocks after a restart. The stream time and the processor metadata must have been restored.
    ///
    /// `advanced` is the saved result of `advanced_stream_time`. `source_times` has the highest timestamp that each
    /// source has delivered. `saved` is called with the ID of a clock and an estimate of its state. It returns the
    /// saved state of that clock, or the estimate if nothing was saved.
    pub fn restore_clocks(
        &self,
        advanced: Option<i64>,
        source_times: &[i64],
        saved: &dyn Fn(&str, SavedClock) -> SavedClock,
    ) {
        for node in &self.timed {
            let source_time = node
                .sources
                .iter()
                .filter_map(|n| source_times.get(*n))
                .fold(-1, |a, b| a.max(*b));
            node.operator.resume(source_time);
            // An operator has no saved clock if it is new or was migrated from Kafka Streams, so compute an estimate.
            // Prefer the highest timestamp in the operator's stores, because the sources may be far ahead of it. A
            // negative lower bound means that the stores are empty. An upper bound of `i64::MAX` means "unknown".
            let newest = match node.operator.stored_time() {
                (..0, _) => -1,
                (_, i64::MAX) => source_time,
                (_, highest) => highest.min(self.context.stream_time()),
            };
            let estimate = SavedClock {
                newest,
                now: newest,
                stamp: None,
                next: node.operator.emitted().map_or(0, |emitted| emitted.next.get()),
                rows: 0,
            };
            node.restore(saved(&node.id, estimate));
            // Detect a saved clock by passing an impossible estimate, which comes back only if nothing was saved.
            let newest = i64::MIN;
            if saved(&node.id, SavedClock { newest, ..estimate }).newest != newest {
                self.context.marks.add_known_clock(node.node);
            }
        }
        // The previous owner of the task may have been interrupted while it emitted results. They must be emitted
        // before the next record, which could expire them.
        self.context
            .time
            .interrupted
            .set(self.timed.iter().any(TimedNode::awaits_time_hook));
        self.context.time.advanced_stream_time.set(advanced);
        self.context.advance_stream_time(advanced.unwrap_or(-1));
    }

    /// Returns a pair, or `None` if no operator has a clock. The first element says whether `advance_time` has due
    /// results to emit. The second is the lowest stage that has an open window, or `u32::MAX` if all are closed.
    pub fn pending_results(&self) -> Option<(bool, u32)> {
        let stage = |node: &TimedNode| match node.operator.clock().now() < node.closes_at()
            || (node.scheduled.is_some() && node.is_due())
        {
            true => node.stage,
            false => u32::MAX,
        };
        let is_due = self.timed.iter().any(TimedNode::awaits_time_hook);
        Some((is_due, self.timed.iter().map(stage).min()?))
    }

    /// Returns the highest time that the task or one of its operators has seen.
    pub fn highest_time(&self) -> i64 {
        let times = self.timed.iter().map(|node| match node.scheduled {
            Some(_) => node.operator.clock().newest.get().max(node.input_time()),
            None => node.operator.clock().newest.get(),
        });
        times.fold(self.context.stream_time(), i64::max)
    }

    /// Resets every time beyond `limit` to `to`, and deletes the windows beyond `limit`. Valid only before any record.
    pub fn rewind_time(&self, limit: i64, to: i64) -> ProcessResult {
        let cx = &self.context;
        cx.state()
            .rewind(limit, to)
            .map_err(|e| cx.store_failed(&"task".into(), e))?;
        if cx.stream_time() > limit {
            cx.rewind_stream_time(to);
            cx.time.advanced_stream_time.set(None);
        }
        for node in &self.timed {
            let clock = node.operator.clock();
            if let Some(scheduled) = &node.scheduled {
                scheduled.current_stamp.take();
            }
            let lag_ms = if node.scheduled.is_some() { node.lag_ms } else { 0 };
            if clock.now().saturating_add(lag_ms).max(clock.newest.get()) <= limit {
                continue;
            }
            // Do not rewind below the store's highest timestamp. That would reopen windows that the store has expired.
            let (stored, _) = node.operator.stored_time();
            let time = if stored <= limit { stored.max(to) } else { to };
            clock.now.set(time.saturating_sub(lag_ms).min(clock.now()));
            clock.newest.set(time);
            node.operator.grace().inspect(|grace| grace.reopen());
            node.operator.rewound(cx, limit)?;
            let by_span = time.saturating_sub(node.span_ms).saturating_add(1).max(0);
            let open_from = node.operator.first_open(time).unwrap_or(by_span);
            if let Some(emitted) = node
                .operator
                .emitted()
                .filter(|emitted| emitted.next.get() >= open_from)
            {
                emitted.next.set(open_from);
                emitted.rows.set(0);
            }
        }
        Ok(())
    }
}

impl TaskGraph {
    /// Advances each of the [`saved_clocks`](Clocks::saved_clocks) and emits the results that become due. Each
    /// element of `clocks` is `[newest, now]`, as in `SavedClock`. Returns false if `has_time` interrupted it.
    pub fn advance_clocks(
        &self,
        clocks: &[[i64; 2]],
        has_time: &mut dyn FnMut() -> bool,
    ) -> Result<bool, Box<ProcessError>> {
        // Advance one clock at a time. Otherwise a downstream operator would drop the results from upstream as late.
        for (node, [newest, now]) in self.clocks.timed.iter().zip(clocks) {
            self.flush_caches()?;
            let clock = node.operator.clock();
            clock.newest.update(|known| known.max(*newest));
            clock.advance(*now);
            self.clocks.advance_time(&[], 0, has_time)?;
            if self.is_emitting() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns the entries that [`restore_marks`](Self::restore_marks) needs. One input partition, the *carrier*,
    /// commits all marks. The other partitions commit only `AddedAt` marks, which downstream tasks look up by topic.
    pub fn saved_marks(&self, is_carrier: bool) -> Vec<(String, i64)> {
        let mut saved = self.context.marks.entries();
        if !is_carrier {
            saved.retain(|(name, _)| name.starts_with(Mark::AddedAt.prefix()));
            return saved;
        }
        for node in &self.clocks.timed {
            let now = node.operator.clock().now();
            // If the operator has emitted all closed windows, its saved emit position already says up to when windows
            // have closed. The mark is then omitted, because the offset metadata has no room for both.
            let is_implied = node.operator.emitted().is_some_and(|emitted| emitted.next.get() > 0) && !node.is_due();
            let grace = node.operator.grace().filter(|_| now >= 0 && !is_implied);
            saved.extend(grace.map(|grace| (Mark::ClosedUntil.name(&node.id), grace.closed(now))));
        }
        saved
    }

    /// Restores the marks from the committed entries. `source_times` has the highest timestamp of each source.
    pub fn restore_marks(&self, committed: &[(String, i64)], source_times: &[i64]) {
        let marks = &self.context.marks;
        marks.restore(committed, source_times);
        let closed = marks.take(Mark::ClosedUntil);
        for node in &self.clocks.timed {
            if let Some((grace, time)) = node.operator.grace().zip(closed.get(&Mark::ClosedUntil.name(&node.id))) {
                grace.close_until(*time);
            }
        }
    }
}
