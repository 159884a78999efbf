//! Runs a task's warm start: the task processes old records from a history topic, then switches to the live topic.
//!
//! The *cut-over* is the event time at which the history ends and the live topics begin. A *lane* is a group of inputs
//! that are processed together by *stamp*, a record's position in time order (see `mod.rs`).
//!
//! A history partition is an extra input in the lane of its source. Its stamps are before the cut-over. The stamps of
//! the live partition start at the cut-over, so each task's event time reaches the cut-over even without a live record.

use std::collections::BTreeMap;

use super::InputOrder;
use crate::{
    cluster::TopicPartition,
    dsl::engine::Topology,
    task::{Task, metadata::OffsetMetadata},
};

/// How far a task is past the cut-over. The numbers are stored in offset metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HistoryPhase {
    /// The task has processed all history, but its source partitions may still repeat some of it.
    Overlap = 1,
    /// The task no longer depends on `history_before`.
    Done = 2,
}

impl HistoryPhase {
    pub(in crate::task) const ALL: [Self; 2] = [Self::Overlap, Self::Done];

    /// Reads the phase from offset metadata. Returns `None` if the task has not passed a cut-over.
    pub fn of_offset(metadata: &str) -> Option<Self> {
        OffsetMetadata::decode(metadata).history_phase
    }
}

/// An index into the task's inputs, and the end offset of that partition when the task was opened.
type InputWithEnd = (usize, i64);

/// The state of a warm start that has not finished.
pub(super) struct WarmStart {
    cut_over: i64,
    /// The source partitions that have history.
    live: Vec<InputWithEnd>,
    /// The source partitions that still wait for their history, each with its history partition if there is one.
    waiting: Vec<(InputWithEnd, Option<InputWithEnd>)>,
}

impl Task {
    /// Makes the source partitions wait for their history. Call it after [`order_by`](Self::order_by). `ends` has the
    /// high watermarks of the source and history partitions.
    pub fn start_history(&mut self, topology: &Topology, ends: &BTreeMap<TopicPartition, i64>) {
        let plan = topology.history_plan();
        let (Some(order), Some(cut_over)) = (&mut self.order, plan.cut_over) else {
            return;
        };
        let with_end_offset = |n: usize| Some((n, *ends.get(&self.inputs[n].partition)?));
        let (live, histories): (Vec<InputWithEnd>, Vec<InputWithEnd>) = (0..self.inputs.len())
            .filter_map(with_end_offset)
            .partition(|(n, _)| plan.topics.contains(&self.inputs[*n].partition.topic));
        let mut waiting = Vec::new();
        for &(n, end) in &live {
            let has_same_source = |(other, _): &InputWithEnd| self.inputs[*other].source == self.inputs[n].source;
            let history = histories.iter().copied().find(has_same_source);
            let lane = order.lanes.iter_mut().find(|lane| lane.inputs.contains(&n));
            if let Some((lane, (history, _))) = lane.zip(history) {
                lane.inputs.push(history);
                self.inputs[history].is_history = true;
            }
            let input = &mut self.inputs[n];
            (input.cut_over, input.awaits_history) = (Some(cut_over), true);
            if let InputOrder::Source(source) = &mut input.order {
                (source.time, source.max_fetched_ms) = (source.time.max(cut_over), source.max_fetched_ms.max(cut_over));
            }
            waiting.push(((n, end), history));
        }
        order.warm_start = Some(WarmStart {
            cut_over,
            live,
            waiting,
        });
        self.graph
            .skip_output_before(self.history_phase.is_none().then_some(cut_over));
        self.switch_to_live_topics();
    }

    /// Advances the warm start during `follow`. Returns whether a source switched from its history to its live topic.
    pub(super) fn advance_warm_start(&mut self) -> bool {
        let Some(order) = &mut self.order else { return false };
        let Some(warm_start) = &order.warm_start else {
            return false;
        };
        if !warm_start.waiting.is_empty() {
            return self.switch_to_live_topics();
        }
        let held = self.graph.calls().held_stamp().map(|(stamp, _)| stamp);
        let emitting = self
            .graph
            .is_emitting()
            .then(|| order.collector.stamper.current.get().1);
        let mut stamps = order.lanes.iter().map(|lane| lane.promise).chain(held).chain(emitting);
        let has_passed = stamps.all(|stamp| stamp.time() >= warm_start.cut_over);
        let is_past_overlap = |(n, end): &InputWithEnd| self.inputs[*n].position >= Some(*end);
        let phase = has_passed.then(|| match warm_start.live.iter().all(is_past_overlap) {
            true => HistoryPhase::Done,
            false => HistoryPhase::Overlap,
        });
        if phase.max(self.history_phase) == Some(HistoryPhase::Done) {
            order.warm_start = None;
        }
        if phase > self.history_phase {
            // Stop dropping output whose stamp is before the cut-over. That filter could now drop live output: the
            // current stamp is unknown after a restart, and is stale for output that no input record caused.
            self.graph.skip_output_before(None);
            self.history_phase = phase;
            (self.dirty, self.logs.wants_commit) = (true, true);
        }
        false
    }

    /// Switches each source partition from its history to its topic once the whole history is committed. Under
    /// at-least-once, a crash after an earlier switch could repeat history after the readers have passed the cut-over.
    fn switch_to_live_topics(&mut self) -> bool {
        let Some(order) = &mut self.order else { return false };
        let Some(warm_start) = &mut order.warm_start else {
            return false;
        };
        let previous_waiting_count = warm_start.waiting.len();
        warm_start.waiting.retain(|&((live, live_end), history)| {
            if let Some((n, end)) = history {
                let input = &self.inputs[n];
                if input.committed_offset() < Some(end) {
                    self.logs.wants_commit |= input.position >= Some(end);
                    return true;
                }
                let time = input.partition_time;
                self.inputs[live].partition_time = self.inputs[live].partition_time.max(time);
                for lane in &mut order.lanes {
                    lane.inputs.retain(|other| *other != n);
                }
            }
            let input = &mut self.inputs[live];
            input.awaits_history = false;
            self.graph
                .skip_input_before(input.source, warm_start.cut_over, live_end);
            if self.history_phase.is_none() {
                // The ID of an async call depends on its record's offset. The live topic repeats the offsets of the
                // history, so its records need new IDs.
                self.graph.calls().restart_log(&input.partition.topic, Some(0));
            }
            false
        });
        warm_start.waiting.len() < previous_waiting_count
    }
}
