//! The loops that process a batch of a task's records.

use std::time::Duration;

use super::{
    Task,
    readiness::Readiness,
    selector::{head_timestamp, process_head},
};
use crate::{dsl::engine::TaskGraph, error::Result};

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
        if self.graph.is_emitting() || self.pause.is_active() {
            return Ok((0, None));
        }
        let mut should_continue = |graph: &TaskGraph| should_continue(graph) && !graph.is_emitting();
        let must_wait = |graph: &TaskGraph| graph.calls().is_full() || graph.context().awaited_version().is_some();
        // Only a task with async operators or versioned global tables can have to wait. `process_while` is compiled
        // twice, so that other tasks do not pay for `must_wait` after each record.
        match self.graph.has_async() || self.graph.context().waits_for_versions() {
            true if must_wait(&self.graph) || self.graph.context().has_stale_versions() => Ok((0, None)),
            true => self.process_while(max, now, |graph| should_continue(graph) && !must_wait(graph)),
            false => self.process_while(max, now, should_continue),
        }
    }

    fn process_while(
        &mut self,
        max: usize,
        now: Duration,
        should_continue: impl FnMut(&TaskGraph) -> bool,
    ) -> Result<(usize, Option<Duration>)> {
        match self.inputs.len() {
            0 => Ok((0, None)),
            _ if self.order.is_some() => self.process_in_order(max, should_continue).map(|n| (n, None)),
            1 if self.inputs[0].pacing.until.is_none() => self.process_single(max, should_continue).map(|n| (n, None)),
            _ => self.process_by_time(max, now, should_continue),
        }
    }

    /// The fast path for a single input, which needs no record selection.
    fn process_single(&mut self, max: usize, mut should_continue: impl FnMut(&TaskGraph) -> bool) -> Result<usize> {
        let mut done = 0;
        while done < max {
            if !process_head(&mut self.inputs, 0, &self.graph, &self.name)? {
                break;
            }
            done += 1;
            if !should_continue(&self.graph) {
                break;
            }
        }
        self.dirty |= done > 0 || self.graph.is_emitting();
        Ok(done)
    }

    fn process_by_time(
        &mut self,
        max: usize,
        now: Duration,
        mut should_continue: impl FnMut(&TaskGraph) -> bool,
    ) -> Result<(usize, Option<Duration>)> {
        let mut done = 0;
        match self.selector.readiness(&mut self.inputs, now) {
            Readiness::NotReady => return Ok((0, None)),
            Readiness::At(at) => return Ok((0, Some(at))),
            Readiness::Ready => {}
        }
        self.selector.clear();
        for n in 0..self.inputs.len() {
            self.selector.offer(&mut self.inputs, n, &self.graph, &self.name)?;
        }
        while done < max {
            let Some(n) = self.selector.pop() else { break };
            let until = self.inputs[n].pacing.until;
            if until.is_some() && self.inputs[n].head_timestamp > until {
                break;
            }
            self.dirty = true;
            done += usize::from(process_head(&mut self.inputs, n, &self.graph, &self.name)?);
            self.selector.offer(&mut self.inputs, n, &self.graph, &self.name)?;
            if !should_continue(&self.graph) {
                break;
            }
            // An input is drained, so check again whether the others may continue without it.
            if self.inputs.get(n).is_some_and(|i| i.buffered() == 0)
                && (until.is_some() || self.selector.readiness(&mut self.inputs, now) != Readiness::Ready)
            {
                break;
            }
        }
        Ok((done, None))
    }

    /// Returns the lowest timestamp among the next records of the task's inputs.
    pub fn next_timestamp(&mut self) -> Result<Option<i64>> {
        let mut lowest: Option<i64> = None;
        for input in &mut self.inputs {
            if let Some(timestamp) = head_timestamp(input, &self.graph, &self.name)? {
                lowest = Some(lowest.map_or(timestamp, |lowest| lowest.min(timestamp)));
            }
        }
        Ok(lowest)
    }
}
