//! Starts a task's wall-clock timers, and releases its held changelog records for sending. Under at-least-once,
//! changelog records are *held* in memory until the output that they caused is acknowledged (`held_changes.rs`).
use std::rc::Rc;

use super::{Task, TaskCollector};
use crate::{cluster::Consumer, error::Result};

#[derive(Default)]
pub(super) struct TaskTimers {
    collector: Option<Rc<TaskCollector>>,
    /// The end offsets of the inputs soon after the task was opened.
    ends: Option<Vec<Option<i64>>>,
}

impl TaskTimers {
    pub(super) fn held_bytes(&self) -> usize {
        self.collector.as_ref().map_or(0, |collector| collector.held_bytes())
    }
}

impl Task {
    /// Prepares a task that was just opened.
    pub fn start_timers(&mut self, collector: &Rc<TaskCollector>) {
        self.graph.deadlines().pace_timers();
        self.timers.collector = collector.holds_changes().then(|| collector.clone());
    }

    /// Adds the held changelog records to the commit that is starting. The caches must have been flushed.
    pub fn release_changes(&self) -> Result<()> {
        Ok(self
            .timers
            .collector
            .as_ref()
            .map_or(Ok(()), |collector| collector.release_changes(|_| true))?)
    }

    /// Between commits, releases a store's held changelog records if no record cache still has output that they caused.
    pub fn release_sent_changes(&self) -> Result<()> {
        let Some(collector) = &self.timers.collector else {
            return Ok(());
        };
        let state = self.graph.state();
        Ok(collector.release_changes(|affected| {
            affected.is_some_and(|stores| stores.iter().all(|store| state.cached_updates(*store) == 0))
        })?)
    }

    /// Starts the wall-clock timers once the input backlog is processed, because its records may cancel overdue timers.
    pub fn resume_timers(&mut self, consumer: &mut dyn Consumer) {
        if !self.graph.deadlines().wall_clock_timers_wait() {
            return;
        }
        // The lookup blocks, so it is done once, and only if a timer is pending. If it fails, the timers wait until the
        // task has no lag.
        if self.timers.ends.is_none() && self.graph.deadlines().has_wall_clock_timers() {
            let ends = self
                .inputs
                .iter()
                .map(|input| Some(consumer.bounds(&input.partition).ok()??.1));
            self.timers.ends = Some(ends.collect());
        }
        let Some(ends) = &self.timers.ends else { return };
        let is_done = self.inputs.iter().zip(ends).all(|(input, end)| match end {
            Some(_) if input.position >= *end => true,
            _ => input.lag_is_zero() && input.unprocessed_count() == 0,
        });
        if is_done {
            self.graph.deadlines().resume_wall_clock_timers(self.graph.calls());
        }
    }
}
