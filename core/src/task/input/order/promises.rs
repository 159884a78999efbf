//! Updates and sends the promises of a task with ordered repartition, and reports what blocks the task.
//!
//! A *stamp* is a record's position in time order. A *lane* is a group of inputs that are processed in stamp order. Its
//! *promise* is a stamp below which it will send nothing more. Downstream tasks receive the promise in a *marker*, a
//! record without data. The `Horizon` is the time up to which the application's input is complete.

use std::{sync::Arc, time::Duration};

use super::{
    BlockedTask, Horizon, IdleCheck, InputOrder, MarkerTargets, Stamp, TaskOrder,
    source::{FAR_BEHIND_MS, Scan},
    stamp::Content,
};
use crate::{
    clock::{Now, before},
    cluster::{TaskId, internal::Consumer},
    dsl::internal::{SinkIndex, SourceIndex, TaskGraph, mutants::is_injected},
    error::Result,
    log_throttle,
    task::{
        input::{Input, Inputs},
        operators::{Operators, task_name},
        output::SinkWriter,
    },
};

const LATE_WARNING: &str = "records were written after newer records of other partitions had been processed, and are processed out of \
    order, possibly after their windows have closed; write all input in timestamp order, load history before starting the application, or raise EventTime::max_delay \
    to max_delay_s seconds, which then is also the wait for an idle partition; if another partition had a timestamp from the future, set \
    Consumed::max_ahead instead";
const BEHIND_WARNING: &str = "results wait for a partition whose timestamps advance, but are far behind those of the others; if its \
    producer is not catching up, correct its clock or take the time of arrival as the event time of that source";
const OWN_OUTPUT_WARNING: &str = "records of a topic that the topology also writes are processed out of order, possibly after \
    timers have fired and their windows have closed; for the topology's own records, that is what Risk::Feedback accepts, and \
    only repartition() avoids it; for those of other producers, raise EventTime::max_delay";
const WRITER_WARNING: &str = "records are older than the progress of the application that written_by names, and are processed out of \
    order, possibly after their windows have closed; sort the input of that application, and let no other producer write the \
    topic; if it was reset, reset this application too";
const IMPLAUSIBLE_WARNING: &str = "timestamps are more than a day ahead of the clock and are ignored for ordering; check that they are \
    in milliseconds, or reject them with Consumed::max_ahead";
const UNSTAMPED_WARNING: &str =
    "another producer wrote to an ordered repartition topic; its records are processed in arrival order";

/// What a task reports to its thread after a round.
#[derive(Debug, Default)]
pub struct OrderProgress {
    /// The highest time seen, if it has risen. The next commit publishes it.
    pub newly_seen_ms: Option<i64>,
    /// The highest time that upstream tasks are known to have seen.
    pub announced_ms: Option<i64>,
}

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
            input.apply_horizon(horizon, now.wall_ms);
            input.log_warnings(&ops.name);
        }
        self.max_trusted_ms = self.max_trusted_ms.and(Some(now.wall_ms));
        let mut is_ready = false;
        for index in 0..self.lanes.len() {
            let outlook = self.lanes[index].outlook(inputs, &ops.graph, &ops.name)?;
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
                    on_idle_time(inputs[*n].source, lane.idle_time);
                }
            }
            let may_proceed = outlook.may_proceed(self.slack_ms);
            is_ready |= may_proceed && lane.blocked.is_some();
            let is_blocked = !may_proceed && lane.inputs.iter().any(|n| inputs[*n].unprocessed_count() > 0);
            let unchanged = lane.blocked.filter(|(bound, _)| *bound == outlook.bound);
            lane.blocked = is_blocked.then(|| unchanged.unwrap_or((outlook.bound, now.elapsed)));
            let awaits_horizon = match is_blocked {
                true => (lane.inputs.get(outlook.bound.input)).is_some_and(|n| inputs[*n].lag_is_zero()),
                false => {
                    may_proceed
                        && lane.is_paused_at(outlook.head.stamp)
                        && lane.send_limit.is_some_and(|limit| limit.awaits_horizon)
                }
            };
            if awaits_horizon {
                for n in &lane.inputs {
                    inputs[*n].start_scan(horizon, buffer);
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

    pub(crate) fn newly_seen(&mut self, inputs: &mut [Input]) -> Option<i64> {
        let input = inputs.iter_mut().max_by_key(|input| input.order.max_fetched_ms())?;
        self.published_ms = Some(input.order.max_fetched_ms()).filter(|ms| *ms > self.published_ms)?;
        input.recommit = true;
        Some(self.published_ms)
    }

    pub(crate) fn take_progress(&mut self, inputs: &mut [Input]) -> OrderProgress {
        let announced_ms = |input: &Input| match &input.order {
            InputOrder::Merge(merge) => Some(merge.announced_ms),
            _ => None,
        };
        OrderProgress {
            newly_seen_ms: self.newly_seen(inputs),
            announced_ms: inputs.iter().filter_map(announced_ms).max(),
        }
    }

    pub(crate) fn take_late_records(&self, inputs: &mut [Input]) -> u64 {
        let take = |input: &mut Input| match &mut input.order {
            InputOrder::Source(source) => std::mem::take(&mut source.unreported_late_records),
            _ => 0,
        };
        inputs.iter_mut().map(take).sum()
    }

    pub(crate) fn has_awaited_promise(&self, graph: &TaskGraph, seen_ms: i64) -> bool {
        let is_awaited = |(_, writer): (usize, &SinkWriter)| {
            let (last, _) = writer.promised();
            last.time() <= seen_ms && self.promise_of(writer, graph) > last
        };
        !graph.is_emitting() && self.collector.stamper().writers().any(is_awaited)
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

    pub(crate) fn describe_blocked(&self, inputs: &[Input], ops: &Operators, now: Duration) -> Option<BlockedTask> {
        let blocked = self.lanes.iter().filter_map(|lane| Some((lane, lane.blocked?)));
        let (lane, (bound, since)) = blocked.min_by_key(|(_, (_, since))| *since)?;
        let input = &inputs[*lane.inputs.get(bound.input)?];
        let topic = input.topic(&ops.graph)?;
        let upstream = self.topology.subtopologies().iter().find(|s| s.sinks.contains(topic));
        let upstream = upstream.filter(|_| matches!(&input.order, InputOrder::Merge(merge) if merge.is_ready()));
        Some(BlockedTask {
            task: ops.name.clone(),
            topic: input.partition.topic.clone(),
            writer: upstream.map(|s| task_name(TaskId::new(s.id, bound.writer.partition.into())).into()),
            application: self
                .topology
                .plan()
                .order_plan()
                .written_by
                .get(&input.partition.topic)
                .cloned(),
            records: lane.inputs.iter().map(|n| inputs[*n].unprocessed_count()).sum(),
            lasting: now.saturating_sub(since),
        })
    }
}

impl Inputs {
    /// Seeks back to the position of each input that has finished reading ahead, either for timestamps (`Scan`) or for
    /// a lost checkpoint (`recovery.rs`). A scan for timestamps ends once the input's buffer is empty.
    pub(crate) fn end_scans(&mut self, consumer: &mut dyn Consumer, task: &Arc<str>) -> Result<()> {
        for n in 0..self.all.len() {
            let input = &mut self.all[n];
            let is_drained = input.buffered() == 0;
            let was_scanned = match &mut input.order {
                InputOrder::Source(source) => is_drained && std::mem::take(&mut source.scan) == Scan::Ahead,
                _ => input.end_search(),
            };
            if was_scanned {
                self.all.iter_mut().for_each(|input| input.update_epoch(consumer));
                consumer.unassign(&self.all[n].partition);
                self.all[n].assign(consumer, task)?;
            }
        }
        Ok(())
    }
}

impl Input {
    /// See [`Source::check_idleness`](super::source::Source::check_idleness).
    pub(crate) fn check_idleness(&mut self, check: &IdleCheck, now: Duration) -> bool {
        let InputOrder::Source(source) = &mut self.order else {
            return false;
        };
        source.check_idleness(check, now)
    }

    fn apply_horizon(&mut self, horizon: &Horizon, wall_ms: i64) {
        match &mut self.order {
            InputOrder::Unordered => {}
            InputOrder::Source(source) => {
                source.wall_ms = wall_ms;
                let has_position = self.journal.as_ref().is_none_or(|journal| journal.has_position());
                if let Some((end, position)) = horizon
                    .ends
                    .get(&self.partition)
                    .zip(self.position)
                    .filter(|_| has_position)
                {
                    source.apply_horizon((horizon.time, *end), position);
                }
            }
            InputOrder::Merge(merge) => {
                if let Some(tasks) = horizon.writers.get(&self.partition.topic) {
                    merge.set_expected_writers(tasks);
                    self.sync_position_with_merge();
                }
            }
        }
    }

    fn start_scan(&mut self, horizon: &Horizon, buffer: usize) {
        if self.buffered() >= buffer
            && let InputOrder::Source(source) = &mut self.order
            && source.scan == Scan::Off
            && source.buffered_to > horizon.time
            && source.buffered_to >= source.scanned_to
        {
            source.scan = Scan::Started;
        }
    }

    fn log_warnings(&mut self, task: &Arc<str>) {
        let (topic, partition) = (&*self.partition.topic, self.partition.partition);
        let warn = |count: &mut u64, offset: Option<i64>, delays: Option<(i64, i64)>, message: &str| {
            if *count > 0 && log_throttle::left_out(&format!("{topic} {message}")).is_some() {
                let (records, (delay_ms, max_delay_s)) = (std::mem::take(count), delays.unzip());
                tracing::warn!(
                    task = &**task,
                    topic,
                    partition,
                    offset,
                    records,
                    delay_ms,
                    max_delay_s,
                    "{message}"
                );
            }
        };
        match &mut self.order {
            InputOrder::Unordered => {}
            InputOrder::Source(source) => {
                let is_behind = source
                    .behind_since_ms
                    .is_some_and(|since| source.wall_ms - since > FAR_BEHIND_MS);
                if is_behind && log_throttle::left_out(&format!("{topic} {BEHIND_WARNING}")).is_some() {
                    tracing::warn!(
                        task = &**task,
                        topic,
                        partition,
                        time_ms = source.time,
                        "{BEHIND_WARNING}"
                    );
                }
                let delays = (source.delay_ms, source.sufficient_delay_s());
                warn(
                    &mut source.late_records.0,
                    Some(source.late_records.1),
                    Some(delays).filter(|_| !source.has_written_by),
                    match (source.has_written_by, source.is_own_output) {
                        (true, _) => WRITER_WARNING,
                        (false, true) => OWN_OUTPUT_WARNING,
                        (false, false) => LATE_WARNING,
                    },
                );
                warn(
                    &mut source.implausible_records.0,
                    Some(source.implausible_records.1),
                    None,
                    IMPLAUSIBLE_WARNING,
                );
            }
            InputOrder::Merge(merge) => warn(&mut merge.unstamped_records, None, None, UNSTAMPED_WARNING),
        }
    }
}
