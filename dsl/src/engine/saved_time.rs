//! Saves a task's clocks in offset metadata, so that closed windows stay closed, and rewinds them.
use super::{ProcessError, ProcessResult, TaskGraph, mutants::is_injected, time::TimedNode};

const STREAM_TIME: &str = "#time";

/// A short name for a value of an operator: brokers keep 4096 bytes of metadata. Part of the stored format (FNV-1a, 32 bits).
fn name(prefix: &str, id: &str) -> String {
    let mix = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    format!("{prefix}{:08x}", id.bytes().fold(0x811c_9dc5, mix))
}

impl TimedNode {
    fn newest_name(&self) -> String {
        name(TaskGraph::ESTIMABLE, &self.id)
    }

    fn now_name(&self) -> String {
        name("#n", &self.id)
    }

    /// Names a clock that is behind its newest record. Without this entry it is at that record, as in earlier versions.
    fn behind_name(&self) -> String {
        name("#b", &self.id)
    }

    /// Names the two halves of the stamp of unfinished work.
    fn stamp_names(&self) -> [String; 2] {
        [name("#t", &self.id), name("#p", &self.id)]
    }

    /// Includes the position, so that the metadata of two different commits cannot combine to skip rows.
    fn rows_name(&self, next: i64) -> String {
        name("#s", &format!("{}/{next}", self.id))
    }
}

impl TaskGraph {
    /// The prefix of the [`saved_times`](Self::saved_times) entries that can be estimated from the stores if missing.
    #[doc(hidden)]
    pub const ESTIMABLE: &'static str = "#r";

    /// Returns the values that [`restore_times`](Self::restore_times) needs.
    #[doc(hidden)]
    pub fn saved_times(&self) -> Vec<(String, i64)> {
        let mut saved = Vec::new();
        saved.extend(
            self.context
                .time
                .advanced
                .get()
                .map(|time| (STREAM_TIME.to_owned(), time)),
        );
        for node in &self.timed {
            let clock = node.operator.clock();
            saved.push((node.newest_name(), clock.newest.get()));
            if clock.is_ahead() {
                saved.push((node.now_name(), clock.now()));
            } else if clock.now() < clock.newest.get() {
                saved.push((node.behind_name(), clock.now()));
            }
            if let Some(scheduled) = node
                .scheduled
                .as_ref()
                .filter(|_| node.is_due() && !is_injected("StampNotCommitted"))
            {
                let stamp = scheduled.current.get();
                saved.extend(node.stamp_names().into_iter().zip([(stamp >> 64) as i64, stamp as i64]));
            }
            if let Some(emitted) = node.operator.emitted().filter(|emitted| emitted.rows.get() > 0) {
                saved.push((node.rows_name(emitted.next.get()), emitted.rows.get()));
            }
        }
        saved
    }

    /// Sets the clocks after a restart. The stream time and the processor metadata must have been restored.
    /// `source_times` has the highest timestamp that each source has delivered.
    #[doc(hidden)]
    pub fn restore_times(&self, saved: &[(String, i64)], source_times: &[i64]) {
        let value = |name: &str| saved.iter().find(|(n, _)| n == name).map(|(_, value)| *value);
        for node in &self.timed {
            let source_time = node
                .sources
                .iter()
                .filter_map(|n| source_times.get(*n))
                .fold(-1, |a, b| a.max(*b));
            node.operator.resume(source_time);
            // A new operator has no entry, and neither has one of Kafka Streams. Its sources may be far ahead of its stores.
            let estimate = match node.operator.stored_time() {
                (..0, _) => -1,
                (_, i64::MAX) => source_time,
                (_, highest) => highest.min(self.stream_time()),
            };
            let clock = node.operator.clock();
            let newest = value(&node.newest_name()).unwrap_or(estimate);
            clock.newest.update(|known| known.max(newest));
            clock.advance(value(&node.behind_name()).unwrap_or(newest));
            clock.advance(value(&node.now_name()).unwrap_or(-1));
            if let (Some(scheduled), [Some(time), Some(place)]) =
                (&node.scheduled, node.stamp_names().map(|name| value(&name)))
            {
                scheduled
                    .current
                    .set((u128::from(time as u64) << 64) | u128::from(place as u64));
            }
            if let Some(emitted) = node.operator.emitted() {
                emitted
                    .rows
                    .set(value(&node.rows_name(emitted.next.get())).unwrap_or(0));
            }
        }
        // The last owner may have been interrupted, and the next record may expire what it has left.
        self.context
            .time
            .interrupted
            .set(self.timed.iter().any(TimedNode::awaits_time_hook));
        self.context.time.advanced.set(value(STREAM_TIME));
        self.set_stream_time(value(STREAM_TIME).unwrap_or(-1));
    }

    /// Returns the newest timestamp and the time of each clock in the [`saved_times`](Self::saved_times) of any partition.
    #[doc(hidden)]
    pub fn saved_clocks(&self, saved: &[(String, i64)]) -> Vec<[i64; 2]> {
        let value = |name: String| saved.iter().find(|(n, _)| *n == name).map(|(_, value)| *value);
        let clock = |node: &TimedNode| {
            let newest = value(node.newest_name()).unwrap_or(-1);
            [
                newest,
                value(node.now_name()).or(value(node.behind_name())).unwrap_or(newest),
            ]
        };
        self.timed.iter().map(clock).collect()
    }

    /// Advances the clocks to these [`saved_clocks`](Self::saved_clocks) and emits what falls due. Returns false if
    /// `has_time` interrupted it.
    #[doc(hidden)]
    pub fn advance_clocks(
        &self,
        clocks: &[[i64; 2]],
        has_time: &mut dyn FnMut() -> bool,
    ) -> Result<bool, Box<ProcessError>> {
        // One clock at a time, so that the results of an operator are not late for the next.
        for (node, [newest, now]) in self.timed.iter().zip(clocks) {
            self.flush_caches()?;
            let clock = node.operator.clock();
            clock.newest.update(|known| known.max(*newest));
            clock.advance(*now);
            self.advance_time(&[], 0, has_time)?;
            if self.is_emitting() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns whether results are due, and the first stage with an open window (`u32::MAX`: none). None: no operator has a clock.
    #[doc(hidden)]
    pub fn pending_results(&self) -> Option<(bool, u32)> {
        let stage = |node: &TimedNode| match node.operator.clock().now() < node.end()
            || (node.scheduled.is_some() && node.is_due())
        {
            true => node.stage,
            false => u32::MAX,
        };
        let is_due = self.timed.iter().any(TimedNode::awaits_time_hook);
        Some((is_due, self.timed.iter().map(stage).min()?))
    }

    /// Returns the highest time that the task or one of its operators has seen.
    #[doc(hidden)]
    pub fn highest_time(&self) -> i64 {
        let times = self.timed.iter().map(|node| match node.scheduled {
            Some(_) => node.operator.clock().newest.get().max(node.input_time()),
            None => node.operator.clock().newest.get(),
        });
        times.fold(self.stream_time(), i64::max)
    }

    /// Sets every time beyond `limit` back to `to`, and deletes the windows beyond `limit`. Only before the first record.
    #[doc(hidden)]
    pub fn rewind_time(&self, limit: i64, to: i64) -> ProcessResult {
        let cx = &self.context;
        cx.state()
            .rewind(limit, to)
            .map_err(|e| cx.store_failed(&"task".into(), e))?;
        if cx.stream_time() > limit {
            cx.rewind_stream_time(to);
            cx.time.advanced.set(None);
        }
        for node in &self.timed {
            let clock = node.operator.clock();
            if let Some(scheduled) = &node.scheduled {
                scheduled.current.set(0);
            }
            let lag_ms = if node.scheduled.is_some() { node.lag_ms } else { 0 };
            if clock.now().saturating_add(lag_ms).max(clock.newest.get()) <= limit {
                continue;
            }
            // A window that its store has expired must not be open.
            let (stored, _) = node.operator.stored_time();
            let time = if stored <= limit { stored.max(to) } else { to };
            clock.now.set(time.saturating_sub(lag_ms).min(clock.now()));
            clock.newest.set(time);
            let open_from = time.saturating_sub(node.span_ms).saturating_add(1).max(0);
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
