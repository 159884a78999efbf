//! The calls for a task of an ordered topology, with its warm start and its journal. Other tasks ignore them.

use std::{collections::BTreeMap, rc::Rc, sync::Arc, time::Duration};

use super::Task;
use crate::{
    clock::Now,
    cluster::{TopicPartition, internal::Consumer},
    dsl::{internal::Stamp, topology::Topology},
    error::{Error, ErrorKind, Result},
    task::{
        input::{
            Input,
            order::{
                BlockedTask, ChunkStore, Completion, Horizon, IdleCheck, MarkerTargets, OrderProgress, Promise,
                ReportedPromises, SendLimit, version::Instruction,
            },
        },
        output::TaskCollector,
    },
};

impl Task {
    /// Makes the task process its inputs in event-time order, if the topology asks for that.
    pub fn order_by(
        &mut self,
        topology: &Topology,
        collector: &Rc<TaskCollector>,
        store: Rc<dyn ChunkStore>,
        wall_ms: i64,
    ) {
        self.compact_offsets = topology.event_time().ordering_slack().is_some();
        let (task, time) = ((&self.ops, &self.logs), (wall_ms, self.time.is_rewound()));
        if self.inputs.order_by(task, topology, collector, store, time) {
            self.time.use_lane_idle_time();
        }
    }

    /// Fails if the task would repeat records that it has sorted. Call it after [`order_by`](Self::order_by).
    pub fn check_sorting(&self) -> Result<()> {
        let Some(input) = self.inputs.iter().find(|input| input.has_abandoned_records()) else {
            return Ok(());
        };
        let error = Error::new(
            ErrorKind::TopologyChanged,
            "sort_within was removed while records wait to be sorted",
        );
        Err(error
            .task(self.ops.name.clone())
            .at(input.partition().topic.clone(), input.partition().partition)
            .advised("deploy sort_within(Duration::ZERO) first, and remove it after that version has run"))
    }

    /// Notes which source partitions are active, before [`follow`](Self::follow). Returns whether only newer end offsets
    /// can show that one is idle.
    pub fn check_idleness(&mut self, check: &IdleCheck, now: Duration) -> bool {
        let mut needs_lookup = false;
        for input in self.inputs.iter_mut() {
            needs_lookup |= input.check_idleness(check, now);
        }
        needs_lookup
    }

    /// Makes the source partitions wait for their history. Call it after [`order_by`](Self::order_by). `ends` has the
    /// high watermarks of the source and history partitions.
    pub fn start_history(&mut self, topology: &Topology, ends: &BTreeMap<TopicPartition, i64>) {
        if let Some((order, inputs)) = self.inputs.ordered() {
            order.start_history(inputs, &mut self.ops, &mut self.logs, topology, ends);
        }
    }

    /// Follows the horizon, and returns whether that released a record. `buffer` is the size of a full input buffer.
    pub fn follow(&mut self, horizon: &Horizon, buffer: usize, now: Now) -> Result<bool> {
        let Some((order, inputs)) = self.inputs.ordered() else {
            return Ok(false);
        };
        let on_idle_time = |source, time| self.time.advance_source_time(source, time);
        let is_ready = order.update_promises(inputs, &self.ops, (horizon, buffer), now, on_idle_time)?;
        Ok(order.advance_warm_start(inputs, &mut self.ops, &mut self.logs) || is_ready)
    }

    /// Returns how far the task is, after [`follow`](Self::follow). That holds for its output once it has committed.
    pub fn completion(&mut self, horizons: &[Horizon], check: &IdleCheck, now: Now) -> Option<Completion> {
        self.inputs.completion(&self.ops.graph, (horizons, check), now)
    }

    /// Seeks back to the position of each input that has finished reading ahead.
    pub fn end_scans(&mut self, consumer: &mut dyn Consumer) -> Result<()> {
        self.inputs.end_scans(consumer, &self.ops.name)
    }

    /// Returns the highest time seen if it has risen since the last call. The next commit publishes it.
    pub fn newly_seen(&mut self) -> Option<i64> {
        let (order, inputs) = self.inputs.ordered()?;
        order.newly_seen(inputs)
    }

    /// Returns what has changed since the last call.
    pub fn take_order_progress(&mut self) -> OrderProgress {
        (self.inputs.ordered()).map_or_else(OrderProgress::default, |(order, inputs)| order.take_progress(inputs))
    }

    /// Returns the number of records since the last call that were later than `max_delay` or `sort_within` allow.
    #[inline]
    pub fn take_late_records(&mut self) -> u64 {
        (self.inputs.ordered()).map_or(0, |(order, inputs)| order.take_late_records(inputs))
    }

    /// Returns whether a promise can rise that other tasks may wait for. `seen_ms` is the instance's highest time.
    pub fn has_awaited_promise(&self, seen_ms: i64) -> bool {
        (self.inputs.order()).is_some_and(|order| order.has_awaited_promise(&self.ops.graph, seen_ms))
    }

    /// Sends a marker to `targets` for each promise that has risen, and returns whether any marker was sent. The caller
    /// reports [`promises`](Self::promises) to the other partitions.
    pub fn send_promises(&mut self, targets: &MarkerTargets) -> Result<bool> {
        (self.inputs.order()).map_or(Ok(false), |order| order.send_promises(&mut self.ops, targets))
    }

    /// Returns the promises that were sent last, with their topics. They hold once the task has committed.
    pub fn promises(&self) -> impl Iterator<Item = (&Arc<str>, Promise)> {
        self.inputs.order().into_iter().flat_map(|order| order.promises())
    }

    /// Takes promises from the progress topic, before [`follow`](Self::follow). Returns whether that may have released a record.
    pub fn apply_reports(&mut self, reports: &BTreeMap<TopicPartition, ReportedPromises>) -> bool {
        (self.inputs.ordered()).is_some_and(|(order, inputs)| order.apply_reports(inputs, reports))
    }

    /// Returns the index of each lane in the order plan, and the stamp below which it has processed everything.
    pub fn lane_promises(&self) -> impl Iterator<Item = (usize, Stamp)> {
        self.inputs.order().into_iter().flat_map(|order| order.lane_promises())
    }

    /// Returns the last stamp and the size of what was sent to each ordered topic since the last result, if that is `min_bytes` or more.
    pub fn take_sent(&self, min_bytes: usize) -> impl Iterator<Item = (&Arc<str>, (Stamp, usize))> {
        self.inputs
            .order()
            .into_iter()
            .flat_map(move |order| order.take_sent(min_bytes))
    }

    /// Gives each lane the lowest limit of the topics that it writes.
    pub fn limit_lanes(&mut self, limit_of: impl Fn(&str) -> Option<SendLimit>) {
        if let Some((order, _)) = self.inputs.ordered() {
            order.limit_lanes(limit_of);
        }
    }

    /// Makes `send_promises` repeat all promises. A downstream task can miss a marker if the topic was truncated, or if
    /// a user has reset its offsets.
    pub fn repeat_markers(&self) {
        if let Some(order) = self.inputs.order() {
            order.repeat_markers();
        }
    }

    /// Returns the cause that has blocked the task's records the longest.
    pub fn describe_blocked(&self, now: Duration) -> Option<BlockedTask> {
        self.inputs.order()?.describe_blocked(&self.inputs, &self.ops, now)
    }

    /// Applies an instruction, and returns whether it is new. The first call must follow [`start_history`](Self::start_history).
    pub fn instruct(&mut self, instruction: &Arc<Instruction>) -> bool {
        (self.inputs.ordered()).is_some_and(|(order, inputs)| order.instruct(inputs, &self.ops, instruction))
    }

    /// Whether the task has drained, and must do nothing until it knows its next role.
    pub fn is_frozen(&self) -> bool {
        self.inputs.order().is_some_and(|order| order.is_frozen())
    }

    /// Continues with the current instruction, after [`follow`](Self::follow). Returns whether anything has changed.
    pub fn advance_version(&mut self) -> Result<bool> {
        let Some((order, inputs)) = self.inputs.ordered() else {
            return Ok(false);
        };
        let stores = self.committed.stores().iter().map(|store| &store.name);
        order.advance_version(inputs, &mut self.ops, &mut self.logs, stores)
    }

    /// Fetches for an input that reads a journal. Returns `None` for any other, and otherwise whether it has made progress.
    pub fn fetch_journal(
        &mut self,
        n: usize,
        consumer: &mut dyn Consumer,
        max: usize,
        now: Duration,
    ) -> Result<Option<bool>> {
        self.inputs[n].fetch_journal(&self.ops, consumer, max, now)
    }

    /// Stops reading the journals of another version, before the task is closed.
    pub fn unassign_journals(&self, consumer: &mut dyn Consumer) {
        let journals = self.inputs.iter().filter_map(Input::tapped);
        journals.for_each(|partition| consumer.unassign(partition));
    }
}
