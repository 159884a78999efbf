//! Runs a task's warm start: the task processes old records from a history topic, then switches to the live topic.
//!
//! The *cut-over* is the event time at which the history ends and the live topics begin. A *lane* is a group of inputs
//! that are processed together by *stamp*, a record's position in time order (see `order/mod.rs`).
//!
//! A history partition is an extra input in the lane of its source. Its stamps are before the cut-over. The stamps of
//! the live partition start at the cut-over, so each task's event time reaches the cut-over even without a live record.

use std::collections::BTreeMap;

use super::{HistoryPhase, TaskOrder};
use crate::{
    cluster::TopicPartition,
    task::{
        input::{Input, TaskLogs, order::Part},
        operators::Operators,
    },
};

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

fn set_part(input: &mut Input, part: Part) {
    if let Some(source) = input.order.source_mut() {
        source.set_part(part);
    }
}

impl TaskOrder {
    pub(crate) fn history_phase(&self) -> Option<HistoryPhase> {
        self.history_phase
    }

    /// Makes the source partitions wait for their history. `ends` has the high watermarks.
    pub(crate) fn start_history(
        &mut self,
        inputs: &mut [Input],
        ops: &mut Operators,
        logs: &mut TaskLogs,
        ends: &BTreeMap<TopicPartition, i64>,
    ) {
        let plan = self.topology.plan().history_plan();
        let Some(cut_over) = plan.cut_over else {
            return;
        };
        let with_end_offset = |n: usize| Some((n, *ends.get(&inputs[n].buffer.partition)?));
        let (live, histories): (Vec<InputWithEnd>, Vec<InputWithEnd>) = (0..inputs.len())
            .filter_map(with_end_offset)
            .partition(|(n, _)| plan.topics.contains(&inputs[*n].buffer.partition.topic));
        let mut waiting = Vec::new();
        for &(n, end) in &live {
            let has_same_source = |(other, _): &InputWithEnd| inputs[*other].buffer.source == inputs[n].buffer.source;
            let history = histories.iter().copied().find(has_same_source);
            let lane = self.lanes.iter_mut().find(|lane| lane.inputs.contains(&n));
            if let Some((lane, (history, _))) = lane.zip(history) {
                lane.inputs.push(history);
                set_part(&mut inputs[history], Part::History);
            }
            set_part(&mut inputs[n], Part::AwaitsHistory { cut_over });
            waiting.push(((n, end), history));
        }
        self.warm_start = Some(WarmStart {
            cut_over,
            live,
            waiting,
        });
        ops.graph
            .skip_output_before(self.history_phase.is_none().then_some(cut_over));
        self.switch_to_live_topics(inputs, ops, logs);
    }

    /// Advances the warm start. Returns whether a source switched from its history to its live topic.
    pub(crate) fn advance_warm_start(
        &mut self,
        inputs: &mut [Input],
        ops: &mut Operators,
        logs: &mut TaskLogs,
    ) -> bool {
        let Some(warm_start) = &self.warm_start else {
            return false;
        };
        if !warm_start.waiting.is_empty() {
            return self.switch_to_live_topics(inputs, ops, logs);
        }
        let held = ops.graph.calls().held_stamp().map(|(stamp, _)| stamp);
        let emitting = ops.graph.is_emitting().then(|| self.collector.stamper().current());
        let mut stamps = self.lanes.iter().map(|lane| lane.promise).chain(held).chain(emitting);
        let has_passed = stamps.all(|stamp| stamp.time() >= warm_start.cut_over);
        let is_past_overlap = |(n, end): &InputWithEnd| inputs[*n].buffer.position >= Some(*end);
        let phase = has_passed.then(|| match warm_start.live.iter().all(is_past_overlap) {
            true => HistoryPhase::Done,
            false => HistoryPhase::Overlap,
        });
        if phase.max(self.history_phase) == Some(HistoryPhase::Done) {
            self.warm_start = None;
        }
        if phase > self.history_phase {
            // Stop dropping output whose stamp is before the cut-over. That filter could now drop live output: the
            // current stamp is unknown after a restart, and is stale for output that no input record caused.
            ops.graph.skip_output_before(None);
            self.history_phase = phase;
            (ops.dirty, logs.wants_commit) = (true, true);
        }
        false
    }

    /// Switches each source partition from its history to its topic once the whole history is committed. Under
    /// at-least-once, a crash after an earlier switch could repeat history after the readers have passed the cut-over.
    fn switch_to_live_topics(&mut self, inputs: &mut [Input], ops: &mut Operators, logs: &mut TaskLogs) -> bool {
        let Some(warm_start) = &mut self.warm_start else {
            return false;
        };
        let (cut_over, previous_waiting_count) = (warm_start.cut_over, warm_start.waiting.len());
        warm_start.waiting.retain(|&((live, live_end), history)| {
            if let Some((n, end)) = history {
                let input = &inputs[n];
                if input.committed_offset() < Some(end) {
                    logs.wants_commit |= input.buffer.position >= Some(end);
                    return true;
                }
                let time = input.buffer.partition_time;
                inputs[live].buffer.partition_time = inputs[live].buffer.partition_time.max(time);
                for lane in &mut self.lanes {
                    lane.inputs.retain(|other| *other != n);
                }
            }
            let input = &mut inputs[live];
            set_part(input, Part::AfterHistory { cut_over });
            ops.graph.skip_input_before(input.buffer.source, cut_over, live_end);
            if self.history_phase.is_none() {
                // The ID of an async call depends on its record's offset. The live topic repeats the offsets of the
                // history, so its records need new IDs.
                ops.graph.calls().restart_log(&input.buffer.partition.topic, Some(0));
            }
            false
        });
        warm_start.waiting.len() < previous_waiting_count
    }
}
