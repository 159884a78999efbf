//! The work of a task's turn: records, async calls, event time and punctuations.

use std::{rc::Rc, time::Duration};

use super::{Blocked, Task};
use crate::{
    cluster::{TopicPartition, internal::Consumer},
    dsl::{
        engine::TopicRef,
        internal::{
            SourceIndex, TaskGraph,
            calls::{CallRuntime, Notify},
            repeats,
        },
    },
    error::Result,
    task::{
        format::metadata::HeldCount,
        output::{TaskCollector, TaskOutput},
        time::held_count,
    },
};

impl Task {
    /// Processes up to `max` records, stopping early if `should_continue` returns false after one of them.
    ///
    /// Returns the number processed, and when to call again even if no record arrives.
    pub fn process(
        &mut self,
        max: usize,
        now: Duration,
        mut should_continue: impl FnMut(&TaskGraph) -> bool,
    ) -> Result<(usize, Option<Duration>)> {
        if self.blocked().is_some() {
            return Ok((0, None));
        }
        let (inputs, ops) = (&mut self.inputs, &mut self.ops);
        let mut should_continue = |graph: &TaskGraph| should_continue(graph) && !graph.is_emitting();
        // The loop is compiled twice, so that only a task that can have to wait checks that after each record.
        match Blocked::may_wait(&ops.graph) {
            true => inputs.process(ops, max, now, |graph| {
                should_continue(graph) && Blocked::waiting(graph).is_none()
            }),
            false => inputs.process(ops, max, now, should_continue),
        }
    }

    /// Returns the lowest timestamp among the next records of the task's inputs.
    pub fn next_timestamp(&mut self) -> Result<Option<i64>> {
        self.inputs.next_timestamp(&self.ops)
    }

    /// Connects the async operators of a task that was just opened.
    pub fn start_calls(&mut self, runtime: &CallRuntime, notify: Notify, exactly_once: bool) {
        self.ops.graph.defer_deletions(!exactly_once);
        self.ops.graph.calls().connect(runtime, &notify, true);
        let committed_count = self.inputs.iter().filter_map(|input| input.metadata().work.held).max();
        if let Some(HeldCount { records, .. }) = committed_count.filter(|_| !self.ops.graph.has_async()) {
            let task = &*self.ops.name;
            repeats::warn(
                "an async operator was removed from this task while it held records; they are not processed here",
                format!("task {task}, {records} records"),
            );
        }
        // `until_caught_up` reads the committed number of held records. If that number has changed, request a commit
        // now, because there may be no further input record to trigger a commit.
        self.ops.dirty |= committed_count != held_count(&self.ops);
    }

    /// Starts calls and forwards their results while `should_continue` returns true. Returns whether any work was done.
    pub fn poll(&mut self, mut should_continue: impl FnMut(&TaskGraph) -> bool) -> Result<bool> {
        if !self.ops.graph.has_async() {
            return Ok(false);
        }
        let worked = self
            .ops
            .graph
            .poll(&mut || should_continue(&self.ops.graph))
            .map_err(|e| self.failure(*e))?;
        self.ops.dirty |= worked;
        Ok(worked)
    }

    /// Applies the event-time settings to a task that was just opened. `is_written` returns whether the application
    /// writes to a topic.
    pub fn start_time(&mut self, idle_delay: Option<Duration>, is_written: impl Fn(&TopicRef) -> bool) {
        self.time.start(&self.inputs, &mut self.ops, idle_delay, is_written);
    }

    /// Applies `rewind_stream_time` to a task that was just opened, once for each value.
    pub fn rewind_time(&mut self, to: i64, wall_ms: i64) -> Result<()> {
        self.time
            .rewind(&mut self.inputs, &mut self.ops, &mut self.logs, to, wall_ms)
    }

    /// Returns the source partitions whose end offsets could advance the time of the task.
    pub fn ends_wanted(&self, wall_ms: i64) -> Option<Vec<TopicPartition>> {
        self.time.ends_wanted(&self.inputs, &self.ops, wall_ms)
    }

    /// Stores the high watermarks of the partitions from `ends_wanted`, which were looked up after `wall_ms`.
    pub fn found_ends(&mut self, wall_ms: i64, offsets: Vec<i64>) {
        self.time.found_ends(wall_ms, offsets);
    }

    /// Records that all records of an ordered source before the time `promise` have been processed.
    pub fn promise_time(&mut self, source: SourceIndex, promise: i64) {
        self.time.promise_time(source, promise);
    }

    /// Emits due results while `has_time` returns true, and closes all windows of the first `finished` stages.
    pub fn advance_time(&mut self, wall_ms: i64, finished: u32, has_time: impl FnMut() -> bool) -> Result<()> {
        let order = self.inputs.order().filter(|_| finished > 0);
        let finished = if order.is_some_and(|order| order.withholds_written_results()) {
            0
        } else {
            finished
        };
        (self.time).advance(&self.inputs, &mut self.ops, wall_ms, finished, has_time)?;
        if let Some(order) = order.filter(|_| finished > 0) {
            order.on_finishing(&self.ops.graph);
        }
        Ok(())
    }

    /// Prepares a task that was just opened.
    pub fn start_timers(&mut self, collector: &Rc<TaskCollector>) {
        self.ops.graph.deadlines().pace_timers();
        self.output = TaskOutput::new(collector);
    }

    /// Starts the wall-clock timers once the input backlog is processed.
    pub fn resume_timers(&mut self, consumer: &mut dyn Consumer) {
        self.time.resume_timers(&self.inputs, &self.ops.graph, consumer);
    }

    /// Sets the clock and runs due punctuations, stopping early if `has_time` returns false after one of them.
    pub fn punctuate(&mut self, wall_ms: i64, mut has_time: impl FnMut() -> bool) -> Result<()> {
        let ran = self
            .ops
            .graph
            .advance_wall_clock_while(wall_ms, &mut has_time)
            .map_err(|e| self.failure(*e))?;
        self.ops.dirty |= ran;
        Ok(())
    }

    pub fn next_punctuation(&self) -> Option<i64> {
        self.ops.graph.next_wall_clock_punctuation()
    }
}
