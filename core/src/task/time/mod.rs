//! The time of a task. It changes without records on idle input, at the end of a bounded run, and after a bad timestamp.
//!
//! *Idle time* is the event time that `close_when_idle` derives from the wall clock once a source is read to its end.

mod clocks;
mod timers;

use std::time::Duration;

pub(super) use clocks::ClockLog;

use super::{
    committed::LoggedStore,
    format::{
        Pending,
        metadata::{HeldCount, UnfinishedWork},
    },
    input::{Input, TaskLogs},
    operators::Operators,
};
use crate::{
    cluster::TopicPartition,
    dsl::{
        engine::TopicRef,
        internal::{SourceIndex, TaskGraph, repeats},
    },
    error::{Error, ErrorKind, Result},
};

/// A task that is ahead of the wall clock by no more than this is not rewound.
const CLOCK_SKEW_MS: i64 = 60_000;
/// End offsets that are not reached within this time are looked up again, because the log may have been truncated or
/// recreated.
const ENDS_VALID_MS: i64 = 30_000;

/// The end offsets that the source partitions had at a wall-clock time.
struct EndOffsets {
    wall_ms: i64,
    offsets: Vec<i64>,
}

#[derive(Default)]
pub(crate) struct TaskTime {
    /// The delay of `close_when_idle`.
    delay_ms: Option<i64>,
    /// The time that each source has reached without records. Empty without a delay.
    sources: Vec<i64>,
    /// Indices of the inputs that other applications write.
    external_inputs: Vec<usize>,
    ends: Option<EndOffsets>,
    /// When the end offsets may be looked up again.
    pub next_lookup_at: Duration,
    /// The pending output that was committed with the offsets of all inputs.
    reported: Option<Pending>,
    /// The lowest due time of those offsets.
    reported_due: Option<i64>,
    /// The value of `rewind_stream_time` that has already been applied.
    rewound: Option<i64>,
    clock_log: ClockLog,
    /// The end offsets of the inputs soon after the task was opened. Wall-clock timers wait for them.
    backlog_ends: Option<Vec<Option<i64>>>,
}

impl TaskTime {
    /// Restores the clocks of the operators from the offset metadata and the changelogs.
    pub(super) fn restore(graph: &TaskGraph, inputs: &[Input], mut clock_log: ClockLog) -> Self {
        clocks::restore(graph, inputs, &mut clock_log);
        Self {
            clock_log,
            ..Self::default()
        }
    }

    pub(super) fn record_work(&mut self, has_worked: bool) {
        self.clock_log.record_work(has_worked);
    }

    /// Writes the clocks that have changed to the changelogs. Returns whether there were any.
    pub(super) fn log_clocks(&mut self, ops: &Operators, stores: &[LoggedStore], wall_ms: i64) -> Result<bool> {
        let written = self.clock_log.write(&ops.graph, stores, self.rewound, wall_ms);
        written.map_err(|e| e.task(ops.name.clone()))
    }

    pub(super) fn closes_when_idle(&self) -> bool {
        self.delay_ms.is_some()
    }

    pub(super) fn is_rewound(&self) -> bool {
        self.rewound.is_some()
    }

    /// Stops deriving idle time from end offsets. In an ordered topology, `input/order/task/promises.rs` supplies the idle time,
    /// because it also accounts for the other partitions and for work that time triggers.
    pub(super) fn use_lane_idle_time(&mut self) {
        self.external_inputs.clear();
    }

    /// Records that a source has reached `time`, from which the idle delay is already subtracted.
    pub(super) fn advance_source_time(&mut self, source: SourceIndex, time: i64) {
        if let Some(reached) = self.sources.get_mut(source.0 as usize) {
            *reached = time.max(*reached);
        }
    }

    /// Advances idle time to the time of the end offset lookup, once the task has reached those offsets.
    fn advance_idle_time(&mut self, inputs: &[Input]) {
        let has_reached = |(n, end): (&usize, &i64)| inputs[*n].buffer().position() >= Some(*end);
        let are_reached = |ends: &mut EndOffsets| self.external_inputs.iter().zip(&ends.offsets).all(has_reached);
        if let Some((ends, delay)) = self.ends.take_if(are_reached).zip(self.delay_ms) {
            for n in self.external_inputs.clone() {
                self.advance_source_time(inputs[n].buffer().source(), ends.wall_ms.saturating_sub(delay));
            }
        }
    }

    pub(super) fn start(
        &mut self,
        inputs: &[Input],
        ops: &mut Operators,
        idle_delay: Option<Duration>,
        is_written: impl Fn(&TopicRef) -> bool,
    ) {
        let reported = |input: &Input| input.metadata().work.pending;
        let first = inputs.first().and_then(reported);
        self.reported = first.filter(|_| inputs.iter().all(|input| reported(input) == first));
        // `until_caught_up` waits while the committed `is_due` is set. Update that flag even if no record arrives.
        if inputs.iter().filter_map(reported).any(|pending| pending.is_due) {
            ops.dirty = true;
        }
        self.reported_due = inputs.iter().filter_map(|input| input.metadata().work.next_due).min();
        let Some(delay) = idle_delay else { return };
        let topics = ops.graph.sources();
        let is_external = |n: &usize| inputs[*n].buffer().topic(&ops.graph).is_some_and(|t| !is_written(t));
        let external_inputs = (0..inputs.len()).filter(is_external).collect();
        // A topic with fewer partitions than the others gives this task no input to wait for.
        let has_input = |n: usize| inputs.iter().any(|input| input.buffer().source().0 as usize == n);
        let sources = (0..topics.len())
            .map(|n| if has_input(n) { -1 } else { i64::MAX })
            .collect();
        (self.external_inputs, self.sources) = (external_inputs, sources);
        self.delay_ms = Some(i64::try_from(delay.as_millis()).unwrap_or(i64::MAX));
    }

    pub(super) fn rewind(
        &mut self,
        inputs: &mut [Input],
        ops: &mut Operators,
        logs: &mut TaskLogs,
        to: i64,
        wall_ms: i64,
    ) -> Result<()> {
        if !(0..=wall_ms).contains(&to) {
            let error = Error::new(
                ErrorKind::Configuration,
                format!("rewind_stream_time is {to}, which is not a past time"),
            );
            return Err(error.advised("give the last correct stream time, in milliseconds since the epoch"));
        }
        self.rewound = Some(to);
        let has_applied_rewind = |input: &Input| input.metadata().work.rewound == Some(to);
        let from = ops.graph.clocks().highest_time();
        if from <= wall_ms.saturating_add(CLOCK_SKEW_MS) {
            return Ok(());
        }
        let task = ops.name.clone();
        if inputs
            .iter()
            .filter(|input| input.committed_offset().is_some())
            .all(has_applied_rewind)
        {
            repeats::warn(
                "stream time is in the future, but this value of rewind_stream_time was already used; set a new one",
                format!("task {task}, at {from}"),
            );
            return Ok(());
        }
        ops.graph
            .clocks()
            .rewind_time(wall_ms, to)
            .map_err(|e| ops.failure(*e))?;
        inputs.iter_mut().for_each(|input| input.rewind_time(wall_ms, to));
        repeats::warn(
            "stream time was rewound; windows that are open at the new time may be emitted again",
            format!("task {task}, from {from} to {to}"),
        );
        ops.dirty = true;
        logs.wants_commit = true;
        Ok(())
    }

    /// Returns the unfinished work for the metadata of a commit.
    pub(super) fn report_work(&mut self, ops: &Operators) -> UnfinishedWork {
        let pending = Pending::of_graph(&ops.graph);
        if ops.dirty || pending.is_some_and(|pending| pending.is_due) {
            self.reported = pending;
        }
        // Report no due time after `rewind_stream_time`. The highest timestamp seen is then still in the future, and
        // `until_caught_up` must not wait for the task's time to reach it.
        let due = ops.graph.clocks().next_due_time().filter(|_| !self.is_rewound());
        // A task that did no work may not recommit its offsets, so the old due time may remain in their metadata.
        let previous_due = self.reported_due.filter(|_| !ops.dirty);
        self.reported_due = due.into_iter().chain(previous_due).min();
        UnfinishedWork {
            held: held_count(ops),
            pending,
            next_due: due,
            rewound: self.rewound,
        }
    }

    pub(super) fn ends_wanted(&self, inputs: &[Input], ops: &Operators, wall_ms: i64) -> Option<Vec<TopicPartition>> {
        let time = wall_ms.saturating_sub(self.delay_ms?);
        let external = || self.external_inputs.iter().map(|n| &inputs[*n]);
        let is_waiting = self
            .ends
            .as_ref()
            .is_some_and(|ends| (0..ENDS_VALID_MS).contains(&wall_ms.saturating_sub(ends.wall_ms)));
        let is_wanted =
            !is_waiting && external().any(|input| input.buffer().lag_is_zero()) && ops.graph.clocks().is_behind(time);
        is_wanted.then(|| external().map(|input| input.partition().clone()).collect())
    }

    pub(super) fn found_ends(&mut self, wall_ms: i64, offsets: Vec<i64>) {
        self.ends = Some(EndOffsets { wall_ms, offsets });
    }

    pub(super) fn advance(
        &mut self,
        inputs: &[Input],
        ops: &mut Operators,
        wall_ms: i64,
        finished: u32,
        mut has_time: impl FnMut() -> bool,
    ) -> Result<()> {
        self.advance_idle_time(inputs);
        let latest = wall_ms.saturating_sub(self.delay_ms.unwrap_or(0));
        let times: Vec<i64> = self.sources.iter().map(|time| latest.min(*time)).collect();
        let worked = ops.graph.clocks().advance_time(&times, finished, &mut has_time);
        let is_awaited = finished > 0 || self.reported.is_some_and(|pending| pending.is_due);
        // `until_caught_up` waits for the committed due time. After that time, commit even if no work was due.
        let has_passed = self
            .reported_due
            .is_some_and(|reported| ops.graph.clocks().next_due_time().is_none_or(|due| due > reported));
        if worked.map_err(|e| ops.failure(*e))?
            || has_passed
            || (is_awaited && self.reported != Pending::of_graph(&ops.graph))
        {
            ops.dirty = true;
        }
        Ok(())
    }
}

/// Returns how many input records the async operators hold, because their results have not been forwarded.
pub(super) fn held_count(ops: &Operators) -> Option<HeldCount> {
    let (records, subtopology) = (ops.graph.calls().held_records() as u64, ops.id.subtopology as u16);
    (records > 0).then_some(HeldCount { records, subtopology })
}
