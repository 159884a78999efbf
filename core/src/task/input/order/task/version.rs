//! Runs a task of a *version* of a service. The live version appends its input to a *journal*. A *follower* reads its source
//! partitions through that journal, with their own offsets, and withholds its output.
//!
//! A promotion has *steps*, which each task acknowledges in its offset metadata. To drain, a source partition stops at a common
//! time: it is *sealed*. Its promise then names the step, so a task whose lanes all have that promise has nothing left to do.

use std::{cell::Cell, sync::Arc};

use super::TaskOrder;
use crate::{
    dsl::internal::{IntoOrdered, TaskGraph, following::Repeat},
    error::Result,
    task::{
        format::marks::VersionMarks,
        input::{
            Input, TaskLogs,
            order::{
                messages::{Instruction, MarkerTargets, Step},
                source::seal_promise,
            },
        },
        operators::Operators,
        output::Withholding,
    },
};

pub(super) struct TaskVersion {
    instruction: Arc<Instruction>,
    /// The last step that the task has completed.
    step: i64,
    /// See [`VersionMarks::promised_ms`]. The lanes of a reopened task start with lower promises.
    promised_ms: i64,
    /// See [`VersionMarks::finished_ms`].
    finished_ms: Cell<i64>,
    awaits_reopening: bool,
}

impl TaskOrder {
    /// Applies an instruction, and returns whether it is new.
    pub(crate) fn instruct(&mut self, inputs: &mut [Input], ops: &Operators, instruction: &Arc<Instruction>) -> bool {
        let opened = || inputs.iter().map(|input| input.metadata().version);
        let version = self.version.get_or_insert_with(|| TaskVersion {
            instruction: Arc::default(),
            step: opened().map(|marks| marks.step).max().unwrap_or(0),
            promised_ms: opened().map(|marks| marks.promised_ms).max().unwrap_or(0),
            finished_ms: Cell::new(opened().map(|marks| marks.finished_ms).max().unwrap_or(0)),
            awaits_reopening: false,
        });
        if version.instruction.generation >= instruction.generation {
            return false;
        }
        version.instruction = instruction.clone();
        let is_follower = instruction.follows.is_some();
        ops.graph.skip_side_effects(is_follower);
        let released = instruction.released.values().filter(|_| !is_follower);
        ops.graph.keep_released(released.cloned().into_map());
        let written =
            |(topic, clock): (&String, &i64)| (topic.clone(), (*clock, instruction.released.contains_key(topic)));
        let until = (!is_follower).then(|| instruction.written_until.iter().map(written).into_map());
        let withholding = Withholding::new(&self.collector, &instruction.application_id, &instruction.tables, until);
        self.collector.withhold(withholding);
        for input in &mut *inputs {
            let metadata = input.metadata();
            if let Some(source) = input.order.source_mut() {
                let task = (&self.topology, &ops.graph, &self.collector);
                source.instruct((&mut input.buffer, metadata), instruction, task);
            }
        }
        true
    }

    pub(crate) fn is_follower(&self) -> bool {
        (self.version.as_ref()).is_some_and(|version| version.instruction.follows.is_some())
    }

    /// Whether results of the current clock would be withheld because an earlier version has written those that are due.
    pub(crate) fn withholds_written_results(&self) -> bool {
        let until = self
            .version
            .as_ref()
            .and_then(|version| version.instruction.last_written());
        until >= Some(self.collector.stamper().promise().time())
    }

    /// Notes that `finish` may have moved the clocks of the operators ahead.
    pub(crate) fn on_finishing(&self, graph: &TaskGraph) {
        let time = graph.clocks().latest();
        if let Some(version) = self
            .version
            .as_ref()
            .filter(|_| time > self.collector.stamper().promise().time())
        {
            version.finished_ms.update(|known| known.max(time));
        }
    }

    /// Whether the task has drained, and must do nothing until it knows its next role.
    pub(crate) fn is_frozen(&self) -> bool {
        let Some(version) = &self.version else { return false };
        let (instruction, step) = (&version.instruction, version.step);
        let has_stopped = match instruction.step {
            Step::Drain { id, .. } => step == id,
            Step::Hold => true,
            Step::Run | Step::Pause(_) => false,
        };
        has_stopped || version.awaits_reopening || !(instruction.role_since..=instruction.generation).contains(&step)
    }

    /// Continues with the current instruction. Returns whether anything has changed. `stores` are the logged ones.
    pub(crate) fn advance_version<'a>(
        &mut self,
        inputs: &mut [Input],
        ops: &mut Operators,
        logs: &mut TaskLogs,
        mut stores: impl Iterator<Item = &'a Arc<str>>,
    ) -> Result<bool> {
        let is_frozen = self.is_frozen();
        let Some(version) = self.version.as_mut().filter(|version| !version.awaits_reopening) else {
            return Ok(false);
        };
        let (instruction, mut has_changed) = (&*version.instruction, false);
        for input in inputs.iter_mut().filter(|_| !is_frozen) {
            if let Some(source) = input.order.source_mut() {
                ops.dirty |= source.mark_position(&input.buffer)?;
                has_changed |= source.seal(&mut input.buffer, &instruction.step)?;
            }
        }
        let has_offsets = inputs.iter().all(|input| input.buffer.position.is_some());
        let is_idle = has_offsets && !ops.graph.is_emitting() && ops.graph.calls().held_records() == 0;
        let completed = match instruction.step {
            Step::Hold => 0,
            _ if version.step < instruction.role_since => {
                // The promotion has written replies and repeated calls to the changelogs, so restore them.
                let declared = &self.topology.plan().history_plan().journal;
                let is_written = |store: &Arc<str>| {
                    let holds_calls = |repeat: &Repeat| matches!(repeat, Repeat::Hold(own) if own == store);
                    declared.request_stores.as_flattened().contains(store) || declared.repeats.values().any(holds_calls)
                };
                version.awaits_reopening = stores.any(is_written) && version.step > 0 && instruction.follows.is_none();
                logs.wants_reopening |= version.awaits_reopening;
                instruction.role_since
            }
            Step::Pause(id) if has_offsets => id,
            Step::Drain { id, clock, .. }
                if is_idle && self.lanes.iter().all(|lane| lane.promise >= seal_promise(id, clock)) =>
            {
                id
            }
            _ => 0,
        };
        has_changed |= completed > version.step;
        version.step = version.step.max(completed);
        version.promised_ms = version.promised_ms.max(self.collector.stamper().promise().time());
        if has_changed {
            logs.wants_commit = true;
            ops.dirty |= has_offsets;
        }
        // The last promise is committed with the step, in markers. A frozen task that is reopened may be unable to repeat it.
        if !is_frozen && self.is_frozen() {
            self.repeat_markers();
            self.send_promises(ops, &MarkerTargets::new())?;
        }
        Ok(has_changed)
    }

    pub(crate) fn version_marks(&self, input: &Input, graph: &TaskGraph) -> VersionMarks {
        let Some(version) = &self.version else {
            return VersionMarks::default();
        };
        let held = graph.calls().held_stamp().map(|(stamp, _)| stamp.time());
        let source = input.order.source();
        let unwritten = source.and_then(|source| source.unwritten_ms(self.is_follower()));
        let unwritten = unwritten.into_iter().chain(held).min();
        let mut marks = VersionMarks {
            step: version.step,
            promised_ms: version.promised_ms,
            finished_ms: version.finished_ms.get(),
            unwritten_ms: unwritten.map_or(0, |ms| ms.max(1)),
            ..VersionMarks::default()
        };
        if let Some(source) = source {
            source.add_marks(&input.buffer, &mut marks);
        }
        marks
    }
}
