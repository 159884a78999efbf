//! The clocks of a task in its offset metadata, so that a closed window stays closed, and how they are rewound.
use super::{ProcessResult, TaskGraph, time::TimedNode};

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

    /// Includes the position, so that the metadata of two different commits cannot combine to skip rows.
    fn rows_name(&self, next: i64) -> String {
        name("#s", &format!("{}/{next}", self.id))
    }
}

impl TaskGraph {
    /// Begins the names of [`saved_times`](Self::saved_times) that can be estimated from the stores if they are missing.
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
            }
            if let Some(emitted) = node.operator.emitted().filter(|emitted| emitted.rows.get() > 0) {
                saved.push((node.rows_name(emitted.next.get()), emitted.rows.get()));
            }
        }
        saved
    }

    /// Sets the clocks after a restart. The stream time and the processor metadata must have been restored.
    #[doc(hidden)]
    pub fn restore_times(&self, saved: &[(String, i64)]) {
        let value = |name: &str| saved.iter().find(|(n, _)| n == name).map(|(_, value)| *value);
        let stream_time = self.stream_time();
        for node in &self.timed {
            // Earlier versions and Kafka Streams commit only the time of the task, which may be far ahead of an operator.
            let estimate = match node.operator.stored_time() {
                (..0, _) => -1,
                (_, highest) => highest.min(stream_time),
            };
            let clock = node.operator.clock();
            clock.observe(value(&node.newest_name()).unwrap_or(estimate));
            clock.now.set(clock.now().max(value(&node.now_name()).unwrap_or(-1)));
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
            .set(self.timed.iter().any(|node| node.operator.is_due()));
        self.context.time.advanced.set(value(STREAM_TIME));
        self.set_stream_time(value(STREAM_TIME).unwrap_or(-1));
    }

    /// Returns whether results are due, and the first stage with an open window (`u32::MAX`: none). None: no operator has a clock.
    #[doc(hidden)]
    pub fn pending_results(&self) -> Option<(bool, u32)> {
        let stage = |node: &TimedNode| match node.operator.clock().now() < node.end() {
            true => node.stage,
            false => u32::MAX,
        };
        let is_due = self.timed.iter().any(|node| node.operator.is_due());
        Some((is_due, self.timed.iter().map(stage).min()?))
    }

    /// Returns the highest time that the task or one of its operators has seen.
    #[doc(hidden)]
    pub fn highest_time(&self) -> i64 {
        let times = self.timed.iter().map(|node| node.operator.clock().newest.get());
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
        for node in self.timed.iter().filter(|node| node.operator.clock().now() > limit) {
            // A window that its store has expired must not be open.
            let (stored, _) = node.operator.stored_time();
            let time = if stored <= limit { stored.max(to) } else { to };
            let clock = node.operator.clock();
            clock.now.set(time);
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
