//! Updates and sends the promises of a task with ordered repartition, and reports what blocks the task.
//!
//! A *stamp* is a record's position in time order. A *lane* is a group of inputs that are processed in stamp order. Its
//! *promise* is a stamp below which it will send nothing more. Downstream tasks receive the promise in a *marker*, a
//! record without data. The `Horizon` is the time up to which the application's input is complete.

use std::time::Duration;

use super::{InputOrder, Stamp, TaskOrder};
use crate::{
    clock::{Now, before},
    cluster::{TaskId, internal::Consumer},
    dsl::{
        internal::{OutOfOrder, SinkIndex, SourceIndex, TaskGraph, mutants::is_injected},
        topology::EventTime,
    },
    error::Result,
    task::{
        format::stamp::Content,
        input::{
            Input, Inputs,
            order::{Awaited, BlockedTask, Horizon, IdleCheck, MarkerTargets},
        },
        operators::{Operators, task_name},
        output::SinkWriter,
    },
};

impl TaskOrder {
    fn promise_of(&self, writer: &SinkWriter, graph: &TaskGraph) -> Stamp {
        let lanes = self.lanes.iter().filter(|lane| writer.is_fed_by(lane.number));
        let promise = lanes.map(|lane| lane.promise).min().unwrap_or_default();
        graph
            .calls()
            .held_stamp()
            .map_or(promise, |(held, _)| promise.min(held))
    }

    /// Updates the promises of the lanes, and returns whether that released a record. `buffer` is the size of a full
    /// input buffer. `on_idle_time` receives the time that each source has reached through `close_when_idle`.
    pub(crate) fn update_promises(
        &mut self,
        inputs: &mut [Input],
        ops: &Operators,
        (horizon, buffer): (&Horizon, usize),
        now: Now,
        mut on_idle_time: impl FnMut(SourceIndex, i64),
    ) -> Result<bool> {
        for input in &mut *inputs {
            input.order.follow(&mut input.buffer, horizon, now.wall_ms);
        }
        self.max_trusted_ms = self.max_trusted_ms.and(Some(now.wall_ms));
        let mut is_ready = false;
        for index in 0..self.lanes.len() {
            let outlook = self.lanes[index].outlook(inputs, &ops.graph)?;
            let limit = self.clock_limit(&self.lanes[index], &outlook, inputs);
            let lane = &mut self.lanes[index];
            lane.promise = outlook.promise();
            if lane.has_due_work {
                let due = ops.graph.clocks().due_outlook(lane.number, limit);
                let (is_due, due) = due.map_err(|e| ops.failure(*e))?;
                is_ready |= is_due && !ops.graph.calls().is_full();
                if !is_injected("PromisePassesDueWork")
                    && self.max_trusted_ms.is_none_or(|wall| lane.promise.time() <= wall)
                {
                    lane.promise = lane.promise.min(due);
                }
            }
            if let Some(delay) = self.topology.event_time().idle_delay() {
                let times = lane.inputs.iter().map(|n| inputs[*n].order.idle_time());
                lane.idle_time = times.fold(before(now.wall_ms, delay).min(lane.promise.time() - 1), i64::min);
                for n in &lane.inputs {
                    on_idle_time(inputs[*n].buffer.source, lane.idle_time);
                }
            }
            let may_proceed = outlook.may_proceed(self.slack_ms);
            is_ready |= may_proceed && lane.blocked.is_some();
            let is_blocked = !may_proceed && lane.inputs.iter().any(|n| inputs[*n].unprocessed_count() > 0);
            let unchanged = lane.blocked.filter(|(bound, _)| *bound == outlook.bound);
            lane.blocked = is_blocked.then(|| unchanged.unwrap_or((outlook.bound, now.elapsed)));
            let awaits_horizon = match is_blocked {
                true => (lane.inputs.get(outlook.bound.input)).is_some_and(|n| inputs[*n].buffer.lag_is_zero()),
                false => {
                    may_proceed
                        && lane.is_paused_at(outlook.head.stamp)
                        && lane.send_limit.is_some_and(|limit| limit.awaits_horizon)
                }
            };
            if awaits_horizon {
                for n in &lane.inputs {
                    let is_full = inputs[*n].buffer.is_full(buffer);
                    if let Some(source) = inputs[*n].order.source_mut().filter(|_| is_full) {
                        source.start_scan(horizon);
                    }
                }
            }
        }
        if !ops.graph.is_emitting() {
            let promise = self.lanes.iter().map(|lane| lane.promise).min();
            let stamper = self.collector.stamper();
            stamper.set_promise(promise.unwrap_or_default());
            // Output without an input record, such as that of a wall-clock timer, is stamped just before the promise.
            // If its stamp equalled the promise, downstream tasks would hold it until all other writers had passed it.
            if let ([lane], None) = (&self.lanes[..], ops.graph.calls().held_stamp()) {
                let earliest = lane.promise.previous();
                stamper.restore((stamper.current().max(earliest), lane.number));
            }
        }
        Ok(is_ready)
    }

    /// Returns the highest time seen if it has risen since the last call. The next commit publishes it.
    pub(crate) fn newly_seen(&mut self, inputs: &mut [Input]) -> Option<i64> {
        let input = inputs.iter_mut().max_by_key(|input| input.order.max_fetched_ms())?;
        self.published_ms = Some(input.order.max_fetched_ms()).filter(|ms| *ms > self.published_ms)?;
        input.buffer.recommit = true;
        Some(self.published_ms)
    }

    /// Returns the highest time without fast records, if a time from the future would hide it until that is due.
    pub(crate) fn hidden_ms(&self, inputs: &[Input], wall_ms: i64) -> Option<i64> {
        let sources = inputs.iter().filter_map(|input| input.order.source());
        let times = sources.map(|source| source.watermark().newest_ms());
        (self.published_ms > wall_ms).then(|| times.filter(|time| *time < self.published_ms).max())?
    }

    /// Returns the highest time that upstream tasks are known to have seen.
    pub(crate) fn announced_ms(inputs: &[Input]) -> Option<i64> {
        let announced_ms = |input: &Input| match &input.order {
            InputOrder::Merge(merge) => Some(merge.announced_ms),
            _ => None,
        };
        inputs.iter().filter_map(announced_ms).max()
    }

    /// Returns the lowest time among the sent promises that can rise.
    pub(crate) fn outdated_promise_ms(&self, graph: &TaskGraph) -> Option<i64> {
        let writers = self.collector.stamper().writers().filter(|_| !graph.is_emitting());
        let outdated = writers.filter(|(_, writer)| self.promise_of(writer, graph) > writer.promised().0);
        outdated.map(|(_, writer)| writer.promised().0.time()).min()
    }

    pub(crate) fn send_promises(&self, ops: &mut Operators, targets: &MarkerTargets) -> Result<bool> {
        // If an operator was interrupted while emitting results, the remaining results still get the stamp of the last
        // record. A marker with a higher promise must not precede them.
        if ops.graph.is_emitting() {
            return Ok(false);
        }
        ops.graph.before_promise().map_err(|e| ops.failure(*e))?;
        let (stamper, mut sent) = (self.collector.stamper(), false);
        let held_time = ops.graph.calls().held_time(usize::MAX);
        for (sink, writer) in stamper.writers() {
            let lanes = self.lanes.iter().filter(|lane| writer.is_fed_by(lane.number));
            let time = lanes.map(|lane| lane.idle_time).min().unwrap_or(-1);
            let time = time.min(ops.graph.clocks().emitted_until(SinkIndex(sink as u32)));
            let (promise, time) = (self.promise_of(writer, &ops.graph), time.min(held_time));
            let last = writer.promised();
            if promise > last.0 || time > last.1 {
                // A dirty task commits an offset. Without an offset, the transaction could not be fenced.
                (ops.dirty, sent) = (true, true);
                let marker = stamper.encode(writer.id(), promise, Content::Marker(time));
                let partitions = targets.get(self.collector.sink_name(sink));
                self.collector.broadcast(sink, partitions.map(Vec::as_slice), &marker)?;
                writer.set_promised(promise, time);
            }
        }
        Ok(sent)
    }

    pub(crate) fn repeat_markers(&self) {
        for (_, writer) in self.collector.stamper().writers() {
            writer.set_promised(Stamp::default(), -1);
        }
    }

    /// A record can wait for twice the bound: once for the horizon, and once until its partition is idle.
    fn expected_wait(&self, awaited: Awaited) -> Duration {
        let bound = match awaited {
            Awaited::Bound(bound) => Some(bound),
            Awaited::Snapshot(_) | Awaited::FastRecord => return Duration::MAX,
            Awaited::IdlePartition(_) | Awaited::Task => {
                self.topology.plan().order_plan().sort_bounds.values().copied().max()
            }
            _ => return Duration::ZERO,
        };
        let delay = (self.topology.plan().longest_delay()).saturating_sub(EventTime::default().producer_delay());
        bound.unwrap_or_default().max(delay).saturating_mul(2)
    }

    pub(crate) fn holds_back(&self) -> bool {
        (self.lanes.iter()).any(|lane| lane.blocked.is_some() || lane.send_limit.is_some())
    }

    pub(crate) fn describe_blocked(&self, inputs: &[Input], ops: &Operators, now: Duration) -> Option<BlockedTask> {
        let blocked = self.lanes.iter().filter_map(|lane| Some((lane, lane.blocked?)));
        let (lane, (bound, since)) = blocked.min_by_key(|(_, (_, since))| *since)?;
        let input = &inputs[*lane.inputs.get(bound.input)?];
        let topic = input.buffer.topic(&ops.graph)?;
        let times = lane.inputs.iter().map(|n| &inputs[*n]);
        let record_ms = times
            .filter_map(|input| input.order.next_time().or(input.buffer.head_timestamp()))
            .min();
        let upstream = self.topology.subtopologies().iter().find(|s| s.sinks.contains(topic));
        let upstream = upstream.filter(|_| matches!(&input.order, InputOrder::Merge(merge) if merge.is_ready()));
        let mut sources = lane.inputs.iter().filter_map(|n| inputs[*n].order.source());
        let is_fast = record_ms.is_some() && sources.any(|source| source.fast_record_ms() == record_ms);
        let (awaited, idle_from) = match input.order.source() {
            Some(source) => source.awaited(&input.buffer, record_ms, is_fast),
            None => (upstream.map_or(Awaited::End, |_| Awaited::Task), None),
        };
        let timing = self.topology.plan().order_plan().timing(topic);
        Some(BlockedTask {
            awaited,
            expected: self.expected_wait(awaited),
            task: ops.name.clone(),
            topic: input.buffer.partition.topic.clone(),
            writer: upstream.map(|s| task_name(TaskId::new(s.id, bound.writer.partition.into())).into()),
            application: timing.and_then(|timing| timing.written_by.clone()),
            source: timing.map(|timing| timing.name.clone()),
            record_ms,
            idle_in: idle_from.map(|at| at.saturating_sub(now)),
            records: lane.inputs.iter().map(|n| inputs[*n].unprocessed_count()).sum(),
            lasting: now.saturating_sub(since),
        })
    }
}

impl Inputs {
    /// Seeks back to the position of each input that has finished reading ahead.
    pub(crate) fn end_scans(&mut self, consumer: &mut dyn Consumer) -> Result<()> {
        for n in 0..self.all.len() {
            let Input { buffer, order, .. } = &mut self.all[n];
            if order.end_scan(buffer) {
                self.all.iter_mut().for_each(|input| input.update_epoch(consumer));
                consumer.unassign(self.all[n].partition());
                self.all[n].assign(consumer)?;
            }
        }
        Ok(())
    }

    /// Notes which source partitions are active. Returns whether only newer end offsets can show that one is idle.
    pub(crate) fn check_idleness(&mut self, check: &IdleCheck, now: Duration) -> bool {
        self.all
            .iter_mut()
            .fold(false, |needs_lookup, Input { buffer, order, .. }| {
                order
                    .source_mut()
                    .is_some_and(|source| source.check_idleness(buffer, check, now))
                    | needs_lookup
            })
    }

    /// Returns the records since the last call that were later than `max_delay` or `sort_within` allow.
    #[inline]
    pub(crate) fn take_late_records(&mut self) -> OutOfOrder {
        let mut all = OutOfOrder::default();
        for source in self.all.iter_mut().filter_map(|input| input.order.source_mut()) {
            all.add(source.take_late_records());
        }
        all
    }
}
