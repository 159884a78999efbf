//! Drives a task in a replay, which runs a topology over finite input without a broker.
//!
//! A *stamp* is a record's position in time order. A *lane* is a group of inputs that are processed in stamp order.
//! *Due work* is work that time triggers, such as closing a window.
//!
//! A replay proceeds in *rounds*. Each round covers the input up to a stamp, its *limit*. A lane runs only after it has
//! received all its records of the round, so it never waits for an upstream task.

use std::{rc::Rc, sync::Arc};

use super::{
    input::InputOrder,
    lane::{self, Lane},
    merge::Merge,
    messages::Rules,
    queue::ChunkStore,
    source::Watermark,
};
use crate::{
    cluster::TopicPartition,
    dsl::{
        engine::{OffsetReset, ProcessError, RawRecord},
        internal::{Collector, Pace, SourceIndex, Stamp, TaskGraph},
    },
    error::{Error, Result},
    task::{
        failure::failure,
        format::{checkpoint::Checkpoint, stamp::WriterId},
        input::{Buffer, Input},
    },
};

/// Stamps the rows of one source partition.
pub struct SourceStamps {
    watermark: Watermark,
    offset: i64,
    bound_ms: i64,
    pace: Option<Pace>,
    /// The time of the last fast record.
    fast_ms: i64,
}

impl SourceStamps {
    /// `rank` is the position of the topic in the order that breaks ties.
    pub fn new(rank: usize, partition: i32, wall_ms: i64) -> Self {
        let origin = Stamp::origin(rank, partition);
        Self {
            watermark: Watermark::new(
                Rules {
                    origin,
                    ..Rules::default()
                },
                -1,
                wall_ms,
            ),
            offset: -1,
            bound_ms: 0,
            pace: None,
            fast_ms: -1,
        }
    }

    /// Applies `Consumed::sort_within`, and the rule for fast records if the source holds them.
    #[must_use]
    pub fn sorted_within(self, bound_ms: i64, holds_fast_records: bool) -> Self {
        let pace = holds_fast_records.then(|| Pace::new(bound_ms > 0));
        Self { bound_ms, pace, ..self }
    }

    /// Returns the stamp that a task gives to the next record of the partition.
    #[inline]
    pub fn in_arrival_order(&mut self, timestamp: i64, record: &RawRecord<'_>) -> Stamp {
        let pace = self.pace.as_mut().filter(|_| timestamp >= 0 && record.value.is_some());
        if pace.is_some_and(|pace| pace.observe(self.offset, timestamp, record.timestamp))
            && timestamp > self.watermark.time()
        {
            if let Some(reached_ms) = self.pace.and_then(|pace| pace.reached_ms(record.timestamp)) {
                self.watermark.pass(reached_ms);
            }
            self.fast_ms = timestamp;
            return self.in_time_order(timestamp);
        }
        if self.pace.is_some_and(|pace| pace.clears_first()) {
            self.watermark.pass(self.fast_ms);
        }
        let newest_ms = self.watermark.pass(timestamp);
        let time = if (0..newest_ms).contains(&timestamp) {
            timestamp
        } else {
            newest_ms
        };
        self.in_time_order(time.max(newest_ms.saturating_sub(self.bound_ms)))
    }

    /// Returns a stamp with exactly this `time`, for a partition that will be sorted. Ties keep their input order.
    #[inline]
    pub fn in_time_order(&mut self, time: i64) -> Stamp {
        self.offset += 1;
        Stamp::new(time, self.watermark.rules().origin, self.offset)
    }
}

/// One round of a replay: the section of the input up to a stamp.
#[derive(Debug, Default)]
pub struct Round {
    /// No later record has a lower stamp.
    pub limit: Stamp,
    /// The ascending times of the round's rows and of the next row. Wall-clock punctuations run at these times.
    pub times: Vec<i64>,
    /// Zero until the input ends. Then all windows of the first `finished` stages close. An operator's stage is the
    /// number of topics between the application's input and that operator.
    pub finished: u32,
}

/// An input partition of a [`ReplayTask`].
pub struct ReplayInput {
    pub partition: TopicPartition,
    pub source: SourceIndex,
    pub lane: usize,
}

/// The operators of a task, and the records that they have yet to process.
pub struct ReplayTask {
    name: Arc<str>,
    graph: TaskGraph,
    collector: Rc<dyn Collector>,
    inputs: Vec<Input>,
    lanes: Vec<Lane>,
    /// The last time to which the wall clock was advanced without running a punctuation.
    idle_tick: i64,
    reports_sorting: bool,
    /// The stamp of the record that has failed.
    pub failed_stamp: Option<Stamp>,
}

/// What a task needs from its thread while it runs.
pub struct Host<'a> {
    /// Blocks until an async call may have ended.
    pub wait: &'a dyn Fn(),
    /// Whether the uncommitted rows have used up their memory. It interrupts due work, which can delete any number of rows.
    pub must_commit: &'a dyn Fn(&TaskGraph) -> bool,
    pub commit: &'a dyn Fn(&ReplayTask) -> Result<()>,
}

impl ReplayTask {
    /// Creates a task. `collector` must be the graph's collector. The inputs of a lane must be in its planned order.
    pub fn new(
        name: Arc<str>,
        graph: TaskGraph,
        collector: Rc<dyn Collector>,
        inputs: Vec<ReplayInput>,
        store: &Rc<dyn ChunkStore>,
    ) -> Self {
        let mut lanes: Vec<Lane> = Vec::new();
        for (index, input) in inputs.iter().enumerate() {
            match lanes.iter_mut().find(|lane| lane.number == input.lane) {
                Some(lane) => lane.inputs.push(index),
                None => lanes.push(Lane::new(input.lane, vec![index], &graph)),
            }
        }
        let open = |ReplayInput { partition, source, .. }| {
            let mut merge = Merge::new(store.clone(), Some(0), Checkpoint::default());
            merge.set_expected_writers(&[0]);
            let mut input = Input::new(
                Buffer::new(name.clone(), partition, source),
                None,
                (OffsetReset::Earliest, None),
            );
            input.buffer.by_pattern = graph.sources()[source.0 as usize].is_pattern();
            input.order = InputOrder::Merge(Box::new(merge));
            input
        };
        Self {
            reports_sorting: inputs.iter().any(|input| graph.reports_sorting(input.source)),
            inputs: inputs.into_iter().map(open).collect(),
            name,
            graph,
            collector,
            lanes,
            idle_tick: -1,
            failed_stamp: None,
        }
    }

    pub fn graph(&self) -> &TaskGraph {
        &self.graph
    }

    /// Adds the task to an error.
    pub fn failure(&self, error: ProcessError) -> Error {
        failure(error, &self.name)
    }

    /// Buffers a record. `writer` holds the writer's number in the order plan, and the partition of its task.
    #[inline]
    pub fn receive(&mut self, input: usize, stamp: Stamp, writer: [u16; 2], record: RawRecord<'_>) -> Result<()> {
        let Input { buffer, order, .. } = &mut self.inputs[input];
        let ([number, partition], InputOrder::Merge(merge)) = (writer, order) else {
            return Ok(());
        };
        let appended = merge.append(stamp, WriterId { number, partition }, record);
        appended.map_err(|e| buffer.queue_failure(e))
    }

    /// Returns a lower bound for the time at which the task has work without receiving a record.
    pub fn next_due_time(&self) -> i64 {
        let times = [
            self.graph.clocks().next_due_time(),
            self.graph.next_wall_clock_punctuation(),
        ];
        times.into_iter().flatten().min().unwrap_or(i64::MAX)
    }

    /// Returns the stamp of a lane's next due work or wall-clock punctuation, or `limit` if that is lower. The lane
    /// must receive no more records below `limit`.
    pub fn next_work(&self, lane: usize, round: &Round, limit: Stamp) -> Result<Stamp> {
        if self.lanes.iter().all(|own| own.number != lane) {
            return Ok(limit);
        }
        let limit = self.next_tick(round).map_or(limit, |tick| tick.min(limit));
        let outlook = self.graph.clocks().due_outlook(lane, limit);
        let (_, due) = outlook.map_err(|e| self.failure(*e))?;
        Ok(due.min(limit))
    }

    /// Does all work of a lane up to the limit of the round.
    pub fn run(&mut self, lane: usize, round: &Round, host: &Host<'_>) -> Result<()> {
        let Some(index) = self.lanes.iter().position(|own| own.number == lane) else {
            return Ok(());
        };
        self.drain(index, round, host)?;
        if round.finished > 0 {
            self.collector.set_stamp((round.limit.previous(), lane));
            self.emit(round.finished, host)?;
            self.drain(index, round, host)?;
        }
        Ok(())
    }

    fn drain(&mut self, lane: usize, round: &Round, host: &Host<'_>) -> Result<()> {
        loop {
            if self.graph.is_emitting() || self.graph.clocks().pending_results().is_some_and(|(is_due, _)| is_due) {
                self.emit(0, host)?;
            }
            let is_blocked = self.graph.is_emitting() || self.graph.calls().is_full();
            if !is_blocked && self.step(lane, round, host)? {
                self.commit_if_due(host)?;
                continue;
            }
            let has_polled = self.graph.has_async() && self.graph.poll(&mut || true).map_err(|e| self.failure(*e))?;
            match self.graph.calls().held_stamp() {
                _ if has_polled || self.graph.wants_poll() => {}
                Some(_) => (host.wait)(),
                None if is_blocked => {}
                None => return Ok(()),
            }
        }
    }

    /// Returns whether it has committed.
    #[inline]
    fn commit_if_due(&self, host: &Host<'_>) -> Result<bool> {
        match (host.must_commit)(&self.graph) {
            true => (host.commit)(self).map(|()| true),
            false => Ok(false),
        }
    }

    fn emit(&self, finished: u32, host: &Host<'_>) -> Result<()> {
        let graph = &self.graph;
        loop {
            let emitted = graph
                .clocks()
                .advance_time(&[], finished, &mut || !(host.must_commit)(graph));
            emitted.map_err(|e| self.failure(*e))?;
            if !(self.commit_if_due(host)? && graph.is_emitting()) || graph.calls().is_full() {
                return Ok(());
            }
        }
    }

    /// Runs the earliest due work, wall-clock punctuation or record. Returns false if there is none.
    #[inline]
    fn step(&mut self, lane: usize, round: &Round, host: &Host<'_>) -> Result<bool> {
        let (lane, graph) = (&self.lanes[lane], &self.graph);
        let outlook = lane.outlook(&mut self.inputs, graph)?;
        let head = outlook.may_proceed(0).then_some(outlook.head);
        let next = head.map_or(round.limit, |head| head.stamp);
        let tick = self.next_tick(round).filter(|tick| *tick <= next);
        let due = lane.due_until(|| tick.unwrap_or(next));
        let record = (head.is_some() && tick.is_none()).then_some((next, lane.number));
        let has_run = graph.run_due_or_enter(due, record, &mut || {
            !graph.calls().is_full() && !(host.must_commit)(graph)
        });
        if has_run.map_err(|e| self.failure(*e))? {
            return Ok(true);
        }
        if let Some(tick) = tick {
            let (current, _) = self.collector.stamp(false);
            self.collector.set_stamp((current.max(tick), lane.number));
            if !graph.advance_wall_clock(tick.time()).map_err(|e| self.failure(*e))? {
                self.idle_tick = tick.time();
            }
            return Ok(true);
        }
        let Some(head) = head else { return Ok(false) };
        let input = &mut self.inputs[lane.inputs[head.input]];
        if self.reports_sorting {
            // A row that is beyond the bound has the watermark as the time of its stamp.
            graph.note_sorted_until(input.buffer.source, head.stamp.time());
        }
        // The error of a punctuation that follows the record has no offset.
        lane::process(input, head.stamp, 0, graph)
            .inspect_err(|error| self.failed_stamp = error.context().offset.map(|_| head.stamp))?;
        Ok(true)
    }

    /// Returns the stamp of the next wall-clock punctuation. A punctuation runs only at the time of a row, from any
    /// partition, so that a gap of years in the input does not run it millions of times.
    #[inline]
    fn next_tick(&self, round: &Round) -> Option<Stamp> {
        let due = self.graph.next_wall_clock_punctuation()?;
        let earliest = due
            .max(self.graph.context().wall_clock_ms())
            .max(self.idle_tick.saturating_add(1));
        let time = round.times.get(round.times.partition_point(|time| *time < earliest))?;
        Some(Stamp::after(time - 1))
    }
}
