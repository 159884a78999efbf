//! Chooses the next record of a lane: a group of inputs that wait for each other and are processed in stamp order.
//! A *stamp* is a record's position in time order. *Due work* is work that time triggers, such as closing a window.
//! `slack_ms` is how far a record may be processed ahead of an input that could still deliver an earlier record.

use std::{sync::Arc, time::Duration};

use super::{InputOrder, SendLimit, Stamp, buffer_failed, source::Next, stamp::WriterId};
use crate::{
    dsl::internal::{DueUntil, TaskGraph, mutants::is_injected as is_injected_in_operators},
    error::Result,
    failpoint::fail_point,
    mutants::{Mutant, is_injected},
    task::{
        failure::{at_record, process_error},
        input::{
            Input,
            selector::{head_timestamp, process_head},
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
    pub(super) fn outlook(&self, inputs: &mut [Input], graph: &TaskGraph, task: &Arc<str>) -> Result<LaneOutlook> {
        let (mut head, mut bound) = (LanePosition::NEVER, LanePosition::NEVER);
        for (index_in_lane, n) in self.inputs.iter().enumerate() {
            let input = &mut inputs[*n];
            let position_of = |(stamp, writer)| LanePosition {
                stamp,
                input: index_in_lane,
                writer,
            };
            if let InputOrder::Merge(merge) = &input.order {
                head = head.min(merge.peek().map_or(LanePosition::NEVER, position_of));
                bound = bound.min(position_of(merge.bound()));
                continue;
            }
            let next = match input.sorter() {
                Some(_) => Some(input.next_sorted(graph, task)?),
                None => None,
            };
            let timestamp = match next {
                Some(_) => None,
                None => head_timestamp(input, graph, task)?,
            };
            if let InputOrder::Source(source) = &mut input.order {
                let next = next.unwrap_or_else(|| match timestamp.zip(input.position) {
                    // Use the input's position in place of the record's offset. It gives the same order without a lookup.
                    Some((timestamp, position)) => Next::Record(source.stamp(timestamp, position)),
                    None => Next::Bound(source.bound(input.position)),
                });
                let at = |stamp| position_of((stamp, WriterId::default()));
                match next {
                    Next::Record(stamp) if stamp.time() <= source.seal.until() => head = head.min(at(stamp)),
                    Next::Record(stamp) => bound = bound.min(at(source.bound_while_stopped(stamp, input.position))),
                    Next::Bound(stamp) => bound = bound.min(at(stamp)),
                }
            }
        }
        Ok(LaneOutlook { head, bound })
    }
}

/// Returns the timestamp of the record that [`process`] would take.
pub(super) fn next_timestamp(input: &Input) -> Option<i64> {
    match &input.order {
        InputOrder::Merge(merge) => Some(merge.head()?.record().timestamp),
        _ => input.next_held_timestamp().or(input.head_timestamp),
    }
}

/// Processes the head of an input. Returns false if it has to wait for timers.
#[inline]
pub(super) fn process(
    input: &mut Input,
    stamp: Stamp,
    slack_ms: i64,
    graph: &TaskGraph,
    task: &Arc<str>,
) -> Result<bool> {
    let InputOrder::Merge(merge) = &mut input.order else {
        let process = |input: &mut Input| process_buffered(input, stamp, slack_ms, graph, task);
        return match input.sorter() {
            Some(_) => input.process_sorted(stamp, (graph, task), process),
            None => process(input),
        };
    };
    let Some(held) = merge.head() else {
        return Err(buffer_failed(std::io::ErrorKind::InvalidData.into(), task));
    };
    let mut record = held.record();
    record.topic = input.by_pattern.then_some(&*input.partition.topic);
    let (offset, bytes) = (record.offset, held.bytes);
    let timestamp = graph.process_next(input.source, &mut record, input.partition_time);
    if timestamp.as_ref().is_err_and(|e| e.is_deferral()) {
        return Ok(false);
    }
    let timestamp = timestamp.map_err(|e| at_record(*e, &input.partition, offset, task))?;
    merge.pop(offset, bytes).map_err(|e| buffer_failed(e, task))?;
    input.partition_time = input.partition_time.max(timestamp);
    input.fetched_count += 1;
    fail_point("process.record");
    graph
        .punctuate_stream_time()
        .map(|_| true)
        .map_err(|e| process_error(*e).task(task.clone()))
}

#[inline(always)]
fn process_buffered(
    input: &mut Input,
    stamp: Stamp,
    slack_ms: i64,
    graph: &TaskGraph,
    task: &Arc<str>,
) -> Result<bool> {
    if let (InputOrder::Source(source), Some(head)) = (&mut input.order, input.head_timestamp.zip(input.position))
        && source.processed(stamp, head, slack_ms)
    {
        graph.note_late(input.source, head.0);
    }
    if input.journal.is_some() {
        return super::version::process(input, graph, task);
    }
    process_head(std::slice::from_mut(input), 0, graph, task)
}
