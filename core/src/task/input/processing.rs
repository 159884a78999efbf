//! The loops that process a batch of a task's records.

use std::time::Duration;

use super::{Buffer, Inputs, deliver::process_head, readiness::Readiness};
use crate::{
    dsl::{
        engine::TopicRef,
        internal::{Stamp, TaskGraph},
    },
    error::Result,
    task::operators::Operators,
};

impl Inputs {
    /// Returns the number of processed records, and when to call again even if no record arrives.
    pub(crate) fn process(
        &mut self,
        ops: &mut Operators,
        max: usize,
        now: Duration,
        should_continue: impl FnMut(&TaskGraph) -> bool,
    ) -> Result<(usize, Option<Duration>)> {
        let max = match self.is_draining && self.order.is_none() {
            true => max.min(self.repartitioned_records(&ops.graph)),
            false => max,
        };
        let done = match (&mut self.all[..], &mut self.order) {
            ([], _) => 0,
            (inputs, Some(order)) => order.process(inputs, ops, max, should_continue)?,
            ([input], None) if input.pacing.until.is_none() => {
                Self::process_single(&mut input.buffer, ops, max, should_continue)?
            }
            _ => return self.process_by_time(ops, max, now, should_continue),
        };
        Ok((done, None))
    }

    /// From now on, takes only those source records that precede records of repartition topics. Their order stays as it is.
    ///
    /// Without ordering, that concerns this task's own inputs. With it, a record anywhere in the application can wait for this
    /// task, so the caller passes the time of the latest one.
    pub(crate) fn drain_until(&mut self, time_ms: i64) {
        self.is_draining = true;
        self.all.iter_mut().for_each(|input| input.pacing.until = None);
        if let Some(order) = &mut self.order {
            order.last = Stamp::after(time_ms).previous();
        }
    }

    fn repartitioned_records(&self, graph: &TaskGraph) -> usize {
        let buffers = self.all.iter().map(|input| &input.buffer);
        let repartitioned = buffers.filter(|buffer| matches!(buffer.topic(graph), Some(TopicRef::Internal(_))));
        repartitioned.map(Buffer::len).sum()
    }

    /// The fast path for a single input, which needs no record selection.
    fn process_single(
        buffer: &mut Buffer,
        ops: &mut Operators,
        max: usize,
        mut should_continue: impl FnMut(&TaskGraph) -> bool,
    ) -> Result<usize> {
        let mut done = 0;
        while done < max {
            if !process_head(buffer, &ops.graph)? {
                break;
            }
            done += 1;
            if !should_continue(&ops.graph) {
                break;
            }
        }
        ops.dirty |= done > 0 || ops.graph.is_emitting();
        Ok(done)
    }

    fn process_by_time(
        &mut self,
        ops: &mut Operators,
        max: usize,
        now: Duration,
        mut should_continue: impl FnMut(&TaskGraph) -> bool,
    ) -> Result<(usize, Option<Duration>)> {
        let mut done = 0;
        match self.selector.readiness(&mut self.all, now) {
            Readiness::NotReady => return Ok((0, None)),
            Readiness::At(at) => return Ok((0, Some(at))),
            Readiness::Ready => {}
        }
        self.selector.clear();
        for n in 0..self.all.len() {
            self.selector.offer(&mut self.all, n, &ops.graph)?;
        }
        while done < max {
            let Some(n) = self.selector.pop() else { break };
            let until = self.all[n].pacing.until;
            if until.is_some() && self.all[n].buffer.head_timestamp() > until {
                break;
            }
            ops.dirty = true;
            done += usize::from(process_head(&mut self.all[n].buffer, &ops.graph)?);
            self.selector.offer(&mut self.all, n, &ops.graph)?;
            if !should_continue(&ops.graph) {
                break;
            }
            // An input is drained, so check again whether the others may continue without it.
            if self.all.get(n).is_some_and(|i| i.buffer.is_empty())
                && (until.is_some() || self.selector.readiness(&mut self.all, now) != Readiness::Ready)
            {
                break;
            }
        }
        Ok((done, None))
    }

    pub(crate) fn next_timestamp(&mut self, ops: &Operators) -> Result<Option<i64>> {
        let mut lowest: Option<i64> = None;
        for input in &mut self.all {
            if let Some(timestamp) = input.order.next_timestamp(&mut input.buffer, &ops.graph)? {
                lowest = Some(lowest.map_or(timestamp, |lowest| lowest.min(timestamp)));
            }
        }
        Ok(lowest)
    }
}
