//! Runs a task of a *version* of a service. The live version appends its input to a *journal*. A *follower* reads its source
//! partitions through that journal, with their own offsets, and withholds its output.
//!
//! A promotion has *steps*, which each task acknowledges in its offset metadata. To drain, a source partition stops at a common
//! time: it is *sealed*. Its promise then names the step, so a task whose lanes all have that promise has nothing left to do.
mod counted;
mod following;
mod journal;
mod times;

use std::{cell::Cell, collections::BTreeMap, sync::Arc};

pub(in crate::task::input) use journal::Journal;
pub(super) use journal::process;

use super::{InputOrder, MarkerTargets, Stamp, TaskOrder};
pub use crate::task::format::{
    journal::{
        DISTANCE, Entry, EntryKind, OUTPUT_PARTITION, TRAILER, Withheld, journal_topic, results_topic, rows_topic,
        versions_topic,
    },
    marks::{TimeChecksum, VersionMarks},
};
use crate::{
    cluster::TopicPartition,
    dsl::internal::{IntoOrdered, TaskGraph, following::Repeat},
    error::Result,
    task::{
        input::{Input, TaskLogs},
        operators::Operators,
        output::Withholding,
    },
};

/// Offsets by source topic and partition.
pub type SourceOffsets = BTreeMap<String, Vec<i64>>;

fn offset_of(offsets: &SourceOffsets, source: &TopicPartition) -> Option<i64> {
    offsets.get(&*source.topic)?.get(source.partition as usize).copied()
}

/// What the tasks of a version must do. Each number that identifies a role or a step is a generation of the service's record.
#[derive(Debug, Default)]
pub struct Instruction {
    pub application_id: String,
    pub generation: i64,
    /// When the version took its role.
    pub role_since: i64,
    /// The version that it follows, and where it starts in each journal. It reads other sources directly.
    pub follows: Option<(String, SourceOffsets)>,
    /// The output topics whose rows it keeps.
    pub tables: Vec<String>,
    /// Output topics, each with the clock up to which an earlier version has written the results that are due in this one.
    pub written_until: BTreeMap<String, i64>,
    /// Those of these topics for which that clock applies only to held records. Each has the store that holds them, and the
    /// timestamp up to which the earlier version has released them.
    pub released: BTreeMap<String, (String, i64)>,
    /// The sources whose journals get a tombstone for a tombstone, so that compaction removes its key.
    pub tombstone_journals: Vec<String>,
    /// The sources whose records stay in no store.
    pub stateless_sources: Vec<String>,
    pub step: Step,
}

impl Instruction {
    /// Returns the clock after which a live version withholds nothing.
    pub fn last_written(&self) -> Option<i64> {
        self.written_until
            .values()
            .copied()
            .max()
            .filter(|_| self.follows.is_none())
    }
}

#[derive(Debug, Default)]
pub enum Step {
    #[default]
    Run,
    /// Take no source record, and keep the clock.
    Pause(i64),
    /// Process all input up to the clock, then freeze.
    Drain {
        id: i64,
        clock: i64,
        /// If the followed version is dead, the ends of its journals and its source offsets.
        remains: Option<(SourceOffsets, SourceOffsets)>,
    },
    /// Stay frozen.
    Hold,
}

/// Returns the promise of a sealed input. It precedes all due work and records after `clock`, and no earlier step has made it.
fn seal_promise(id: i64, clock: i64) -> Stamp {
    Stamp::from_parts(clock + 1, id.unsigned_abs())
}

/// How far a promotion has stopped a source partition.
#[derive(Clone, Copy, Default)]
pub(super) enum Seal {
    #[default]
    Open,
    Paused,
    /// It processes the records up to this clock.
    Draining(i64),
    /// The further records belong to the next live version. A sorter still restores and releases those up to this clock.
    Reached(i64),
    /// It has stopped with this promise.
    Sealed(Stamp),
}

impl Seal {
    /// Returns the last time that may be processed, or -1 for none.
    #[inline]
    pub(super) fn until(self) -> i64 {
        match self {
            Self::Open => i64::MAX,
            Self::Draining(clock) | Self::Reached(clock) => clock,
            Self::Paused | Self::Sealed(_) => -1,
        }
    }

    #[inline]
    pub(super) fn takes_records(self) -> bool {
        matches!(self, Self::Open | Self::Draining(_))
    }

    #[inline]
    pub(super) fn promise(self) -> Stamp {
        match self {
            Self::Sealed(promise) => promise,
            _ => Stamp::default(),
        }
    }
}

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
            let InputOrder::Source(source) = &mut input.order else {
                continue;
            };
            source.seal = match instruction.step {
                Step::Run => Seal::Open,
                Step::Hold if source.is_sealed() => source.seal,
                Step::Pause(_) | Step::Hold => Seal::Paused,
                Step::Drain { clock, .. } => Seal::Draining(clock),
            };
            let topic = ops.graph.sources()[input.source.0 as usize].name();
            let declared = &self.topology.plan().history_plan().journal;
            if input.journal.is_none() {
                let own = journal_topic(&instruction.application_id, topic);
                let extracts_time = declared.extracted_times.contains_key(topic);
                input.journal = Some(Box::new(Journal::open(
                    input,
                    own,
                    self.collector.clone(),
                    extracts_time,
                )));
            }
            let corrector = declared.corrections.get(topic);
            input.take_role(instruction, corrector.filter(|_| is_follower).cloned());
            input.stop_if_sealed(&instruction.step);
            input.prepare_head();
        }
        true
    }

    pub(super) fn is_follower(&self) -> bool {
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
            ops.dirty |= input.mark_position()?;
            has_changed |= input.seal(&instruction.step)?;
        }
        let has_offsets = inputs.iter().all(|input| input.position.is_some());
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
        let unwritten = input
            .journal
            .as_ref()
            .and_then(|journal| journal.left_over_ms)
            .into_iter()
            .chain(held)
            .chain(
                input
                    .sorter()
                    .and_then(|sorter| sorter.first_time())
                    .filter(|_| version.instruction.follows.is_none()),
            )
            .min();
        let mut marks = VersionMarks {
            step: version.step,
            promised_ms: version.promised_ms,
            finished_ms: version.finished_ms.get(),
            unwritten_ms: unwritten.map_or(0, |ms| ms.max(1)),
            ..VersionMarks::default()
        };
        if let (Some(journal), InputOrder::Source(source)) = (&input.journal, &input.order) {
            marks.clock_ms = journal
                .opened
                .clock_ms
                .max(source.highest_stamp_ms())
                .max(source.complete.reached);
            marks.complete_ms = source.complete.reached.max(0);
            marks.journaled = input
                .read_position()
                .filter(|_| journal.gap.is_none())
                .unwrap_or(journal.opened.journaled);
            marks.counted = journal.counted.from.map_or(0, |offset| offset + 1);
            if let Some(times) = &journal.times {
                (marks.newest, marks.checksum) = (times.newest, times.checksum);
            }
            if input.feed.is_waiting() {
                marks.journaled = -1;
            }
            (marks.epoch, marks.cursor) = (journal.epoch, journal.cursor_at(input.order.oldest_sorted_offset()));
        }
        marks
    }
}

impl Input {
    /// Stops a source partition once it is complete up to the clock of a drain. Returns whether it did.
    fn seal(&mut self, step: &Step) -> Result<bool> {
        let Step::Drain { id, clock, remains } = step else {
            return Ok(false);
        };
        if let Some((ends, offsets)) = remains {
            self.leave_journal(ends, offsets);
        }
        let holds_earlier_records = self.holds_records_until(*clock);
        let (Some(journal), InputOrder::Source(source)) = (&mut self.journal, &mut self.order) else {
            return Ok(false);
        };
        let next_time = match source.sorter {
            Some(_) => Some(source.watermark()),
            None => self.head_timestamp.map(|timestamp| source.observe_timestamp(timestamp)),
        };
        let is_complete = (source.complete.reached >= *clock || next_time > Some(*clock)) && !holds_earlier_records;
        // A follower stops where the live version did, even if a late record has arrived since.
        let decides = !journal.follows() && self.feed.is_live();
        if let Some(position) = self
            .position
            .filter(|_| decides && is_complete && journal.cursor.sealed < *id)
        {
            journal.mark(self.partition.partition, EntryKind::Seal, position, *id)?;
            journal.cursor.sealed = *id;
        }
        Ok(self.stop_if_sealed(step))
    }

    fn holds_records_until(&self, clock: i64) -> bool {
        let sorter = self.sorter();
        sorter.is_some_and(|s| s.restored_position().is_some() || s.first_time().is_some_and(|time| time <= clock))
    }

    fn stop_if_sealed(&mut self, step: &Step) -> bool {
        let holds_earlier_records = matches!(step, Step::Drain { clock, .. } if self.holds_records_until(*clock));
        let (Step::Drain { id, clock, .. }, Some(journal), InputOrder::Source(source)) =
            (step, &self.journal, &mut self.order)
        else {
            return false;
        };
        if journal.cursor.sealed < *id || source.is_sealed() {
            return false;
        }
        source.complete.reached = source.complete.reached.max(*clock);
        source.seal = match holds_earlier_records {
            true => Seal::Reached(*clock),
            false => Seal::Sealed(seal_promise(*id, *clock)),
        };
        !holds_earlier_records
    }
}
