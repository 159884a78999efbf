//! The work of a task's turn: records, async calls, event time and punctuations.

use std::time::Duration;

use super::{Blocked, Task};
use crate::{
    cluster::{TopicPartition, internal::Consumer},
    dsl::internal::TaskGraph,
    error::Result,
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

    /// Processes only what it takes to empty the application's repartition topics. `time_ms` is the time of the latest stamp
    /// in them, or -1.
    pub fn drain_until(&mut self, time_ms: i64) {
        self.inputs.drain_until(time_ms);
    }

    /// Returns the lowest timestamp among the next records of the task's inputs.
    pub fn next_timestamp(&mut self) -> Result<Option<i64>> {
        self.inputs.next_timestamp(&self.ops)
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

    /// Returns the source partitions whose end offsets could advance the time of the task.
    pub fn ends_wanted(&self, wall_ms: i64) -> Option<Vec<TopicPartition>> {
        self.time.ends_wanted(&self.inputs, &self.ops, wall_ms)
    }

    /// Stores the high watermarks of the partitions from `ends_wanted`, which were looked up after `wall_ms`.
    pub fn found_ends(&mut self, wall_ms: i64, offsets: Vec<i64>) {
        self.time.found_ends(wall_ms, offsets);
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
