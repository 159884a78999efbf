//! Starts the wall-clock timers once the input backlog is processed, because its records may cancel overdue timers.

use super::TaskTime;
use crate::{cluster::internal::Consumer, dsl::internal::TaskGraph, task::input::Input};

impl TaskTime {
    pub(crate) fn resume_timers(&mut self, inputs: &[Input], graph: &TaskGraph, consumer: &mut dyn Consumer) {
        if !graph.deadlines().wall_clock_timers_wait() {
            return;
        }
        // The lookup blocks, so it is done once, and only if a timer is pending. If it fails, the timers wait until the
        // task has no lag.
        if self.backlog_ends.is_none() && graph.deadlines().has_wall_clock_timers() {
            let ends = inputs
                .iter()
                .map(|input| Some(consumer.bounds(input.partition()).ok()??.1));
            self.backlog_ends = Some(ends.collect());
        }
        let Some(ends) = &self.backlog_ends else { return };
        let is_done = inputs.iter().zip(ends).all(|(input, end)| match end {
            Some(_) if input.buffer().position() >= *end => true,
            _ => input.buffer().lag_is_zero() && input.unprocessed_count() == 0,
        });
        if is_done {
            graph.deadlines().resume_wall_clock_timers(graph.calls());
        }
    }
}
