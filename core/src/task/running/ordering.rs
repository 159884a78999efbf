//! The calls for a task of an ordered topology, with its warm start and its journal. Other tasks ignore them.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::Task;
use crate::{
    clock::Now,
    cluster::{TopicPartition, internal::Consumer},
    dsl::internal::{OutOfOrder, Stamp},
    error::Result,
    task::input::{
        Input,
        order::{
            BlockedTask, Completion, Horizons, MarkerTargets, Promise, ReportedPromises, SendLimit, TaskOrder,
            version::Instruction,
        },
    },
};

/// What the thread knows about the rest of the application.
pub struct Progress<'a> {
    pub horizons: &'a Horizons,
    /// The promises from the progress topic.
    pub reports: Option<&'a BTreeMap<TopicPartition, ReportedPromises>>,
    /// Set if markers are due. The thread reports [`Task::promises`] to the other partitions.
    pub markers: Option<&'a MarkerTargets>,
    /// The size of a full input buffer.
    pub buffer: usize,
}

/// What has changed in [`Task::advance`].
#[derive(Debug, Default)]
pub struct Advanced {
    /// Whether a record or due work may have been released.
    pub is_ready: bool,
    /// Whether only newer end offsets can show that an ordered source partition is idle.
    pub needs_lookup: bool,
    /// How far the task is. That holds for its output once it has committed.
    pub completion: Option<Completion>,
    /// The highest time seen, if it has risen. The next commit publishes it.
    pub newly_seen_ms: Option<i64>,
    /// While that is in the future, the highest time of the other records.
    pub hidden_ms: Option<i64>,
    /// With a short delay, the highest time that upstream tasks are known to have seen.
    pub announced_ms: Option<i64>,
    /// With a short delay, the lowest time among the promises that could rise before any markers were sent.
    pub outdated_promise_ms: Option<i64>,
    pub has_sent_markers: bool,
}

impl Task {
    /// Applies the progress of the application to the inputs, and passes on that of the task.
    pub fn advance(&mut self, progress: &Progress<'_>, consumer: &mut dyn Consumer, now: Now) -> Result<Advanced> {
        let (horizons, mut advanced) = (progress.horizons, Advanced::default());
        self.inputs.end_scans(consumer)?;
        advanced.needs_lookup = self.inputs.check_idleness(&horizons.check, now.elapsed);
        if let Some((order, inputs)) = self.inputs.ordered() {
            advanced.is_ready = progress
                .reports
                .is_some_and(|reports| order.apply_reports(inputs, reports));
            for horizon in horizons.by_topic.iter().map(Some).chain([None]) {
                if horizon.is_none_or(|own| inputs.iter().any(|input| own.ends.contains_key(input.partition()))) {
                    let horizon = (horizon.unwrap_or(&horizons.common), progress.buffer);
                    let on_idle_time = |source, time| self.time.advance_source_time(source, time);
                    advanced.is_ready |= order.update_promises(inputs, &self.ops, horizon, now, on_idle_time)?;
                    advanced.is_ready |= order.advance_warm_start(inputs, &mut self.ops, &mut self.logs);
                }
            }
        }
        advanced.completion = self.inputs.completion(&self.ops.graph, horizons, now);
        let Some((order, inputs)) = self.inputs.ordered() else {
            return Ok(advanced);
        };
        advanced.newly_seen_ms = order.newly_seen(inputs);
        advanced.hidden_ms = order.hidden_ms(inputs, now.wall_ms);
        if horizons.short_delay.is_some() {
            advanced.announced_ms = TaskOrder::announced_ms(inputs);
            advanced.outdated_promise_ms = order.outdated_promise_ms(&self.ops.graph);
        }
        if let Some(targets) = progress.markers {
            advanced.has_sent_markers = order.send_promises(&mut self.ops, targets)?;
        }
        Ok(advanced)
    }

    /// Returns the records since the last call that were later than `max_delay` or `sort_within` allow.
    #[inline]
    pub fn take_late_records(&mut self) -> OutOfOrder {
        self.inputs.take_late_records()
    }

    /// Returns the promises that were sent last, with their topics. They hold once the task has committed.
    pub fn promises(&self) -> impl Iterator<Item = (&Arc<str>, Promise)> {
        self.inputs.order().into_iter().flat_map(|order| order.promises())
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

    /// Makes `advance` repeat all promises. A downstream task can miss a marker if the topic was truncated, or if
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

    /// Applies the instruction of a version, and continues with it if the task `may_work`. Returns whether anything has
    /// changed. Call it after [`advance`](Self::advance).
    pub fn instruct(&mut self, instruction: &Arc<Instruction>, may_work: bool) -> Result<bool> {
        let Some((order, inputs)) = self.inputs.ordered() else {
            return Ok(false);
        };
        let is_new = order.instruct(inputs, &self.ops, instruction);
        let stores = self.committed.stores().iter().map(|store| &store.name);
        Ok((may_work && order.advance_version(inputs, &mut self.ops, &mut self.logs, stores)?) || is_new)
    }

    /// Whether the task has drained, and must do nothing until it knows its next role.
    pub fn is_frozen(&self) -> bool {
        self.inputs.order().is_some_and(|order| order.is_frozen())
    }

    /// Fetches for an input that reads a journal. Returns `None` for any other, and otherwise whether it has made progress.
    pub fn fetch_journal(
        &mut self,
        n: usize,
        consumer: &mut dyn Consumer,
        max: usize,
        now: Duration,
    ) -> Result<Option<bool>> {
        self.inputs[n].fetch_journal(&self.ops.graph, consumer, max, now)
    }

    /// Stops reading the journals of another version, before the task is closed.
    pub fn unassign_journals(&self, consumer: &mut dyn Consumer) {
        let journals = self.inputs.iter().filter_map(Input::tapped);
        journals.for_each(|partition| consumer.unassign(partition));
    }
}
