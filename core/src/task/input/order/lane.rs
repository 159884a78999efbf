//! Chooses the next record of a lane: a group of inputs that wait for each other and are processed in stamp order.
//! A *stamp* is a record's position in time order. *Due work* is work that time triggers, such as closing a window.
//! `slack_ms` is how far a record may be processed ahead of an input that could still deliver an earlier record.

use std::time::Duration;

use super::{input::InputOrder, messages::SendLimit, source::Next};
use crate::{
    dsl::internal::{DueUntil, Stamp, TaskGraph, mutants::is_injected as is_injected_in_operators},
    error::Result,
    mutants::{Mutant, is_injected},
    task::{
        format::stamp::WriterId,
        input::{
            Input,
            deliver::{Handling, deliver},
        },
    },
};

/// A position in the processing order of a lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LanePosition {
    pub(super) stamp: Stamp,
    /// An index into [`Lane::inputs`].
    pub(super) input: usize,
    pub(super) writer: WriterId,
}

impl LanePosition {
    const NEVER: Self = Self {
        stamp: Stamp::MAX,
        input: usize::MAX,
        writer: WriterId {
            number: 0,
            partition: 0,
        },
    };
}

pub(super) struct Lane {
    /// The lane's index in the order plan.
    pub(super) number: usize,
    /// Indices of the task's inputs, in the order of the plan.
    pub(super) inputs: Vec<usize>,
    /// Whether any operator of the lane is driven by the clock.
    pub(super) has_due_work: bool,
    /// No record or due work that is still to be processed has a lower stamp.
    pub(super) promise: Stamp,
    /// The time that all inputs have reached through `close_when_idle`, or -1.
    pub(super) idle_time: i64,
    /// Set while buffered records must wait: the `LaneOutlook::bound` that blocks them, and when the wait began.
    pub(super) blocked: Option<(LanePosition, Duration)>,
    pub(super) send_limit: Option<SendLimit>,
}

/// The position of a lane's first buffered record (`head`), and the lowest possible one of a future record (`bound`).
pub(super) struct LaneOutlook {
    pub(super) head: LanePosition,
    pub(super) bound: LanePosition,
}

impl LaneOutlook {
    #[inline]
    pub(super) fn may_proceed(&self, slack_ms: i64) -> bool {
        self.head != LanePosition::NEVER
            && (self.head <= self.bound || self.head.stamp.time() - self.bound.stamp.time() < slack_ms)
    }

    /// Returns the stamp that the clock may advance to.
    #[inline]
    pub(super) fn limit(&self, slack_ms: i64) -> Stamp {
        match self.may_proceed(slack_ms) {
            true => self.head.stamp,
            false if self.bound.stamp == Stamp::MAX || is_injected_in_operators("DueWorkWaitsForRecord") => {
                Stamp::default()
            }
            false => self.bound.stamp,
        }
    }

    pub(super) fn promise(&self) -> Stamp {
        if is_injected(Mutant::PromiseBeforeHeldRecords) && self.bound.stamp != Stamp::MAX {
            return self.bound.stamp;
        }
        self.head.min(self.bound).stamp
    }
}

impl Lane {
    pub(super) fn new(number: usize, inputs: Vec<usize>, graph: &TaskGraph) -> Self {
        Self {
            number,
            inputs,
            has_due_work: graph.clocks().has_schedule(number),
            promise: Stamp::default(),
            idle_time: -1,
            blocked: None,
            send_limit: None,
        }
    }

    #[inline]
    pub(super) fn is_paused_at(&self, stamp: Stamp) -> bool {
        self.send_limit.is_some_and(|limit| stamp > limit.until)
    }

    #[inline]
    pub(super) fn due_until(&self, limit: impl FnOnce() -> Stamp) -> Option<DueUntil> {
        let lane = Some(self.number);
        self.has_due_work.then(|| DueUntil { lane, limit: limit() })
    }

    #[inline]
    pub(super) fn outlook(&self, inputs: &mut [Input], graph: &TaskGraph) -> Result<LaneOutlook> {
        let (mut head, mut bound) = (LanePosition::NEVER, LanePosition::NEVER);
        for (input, n) in self.inputs.iter().enumerate() {
            let (Input { buffer, order, .. }, at) =
                (&mut inputs[*n], |(stamp, writer)| LanePosition { stamp, input, writer });
            match order {
                InputOrder::Unordered => {}
                InputOrder::Merge(merge) => {
                    head = head.min(merge.peek().map_or(LanePosition::NEVER, at));
                    bound = bound.min(at(merge.bound()));
                }
                InputOrder::Source(source) => match source.next(buffer, graph)? {
                    Next::Record(stamp) => head = head.min(at((stamp, WriterId::default()))),
                    Next::Bound(stamp) => bound = bound.min(at((stamp, WriterId::default()))),
                },
            }
        }
        Ok(LaneOutlook { head, bound })
    }
}

/// Returns the timestamp of the record that [`process`] would take.
pub(super) fn next_timestamp(input: &Input) -> Option<i64> {
    match &input.order {
        InputOrder::Merge(merge) => Some(merge.head()?.record().timestamp),
        order => order.source()?.found_timestamp(&input.buffer),
    }
}

/// Processes the next record of an input. Returns false if it has to wait for timers.
#[inline]
pub(super) fn process(input: &mut Input, stamp: Stamp, slack_ms: i64, graph: &TaskGraph) -> Result<bool> {
    let buffer = &mut input.buffer;
    let merge = match &mut input.order {
        InputOrder::Unordered => return Ok(false),
        InputOrder::Source(source) => return source.process(buffer, graph, stamp, slack_ms),
        InputOrder::Merge(merge) => merge,
    };
    let held = (merge.head()).ok_or_else(|| buffer.queue_failure(std::io::ErrorKind::InvalidData.into()))?;
    let (mut record, bytes) = (held.record(), held.bytes);
    record.topic = buffer.by_pattern.then_some(&*buffer.partition.topic);
    let Some(delivered) = deliver(graph, buffer, record, Handling::Extract)? else {
        return Ok(false);
    };
    merge
        .pop(delivered.offset, bytes)
        .map_err(|e| buffer.queue_failure(e))?;
    buffer.partition_time = buffer.partition_time.max(delivered.timestamp);
    buffer.fetched_count += 1;
    delivered.finish(graph, buffer)
}
