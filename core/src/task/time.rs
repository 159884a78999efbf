//! Changes a task's time without records: on idle input, at the end of a bounded run, and after a bad timestamp.
//!
//! *Idle time* is the event time that `close_when_idle` derives from the wall clock once a source is read to its end.

use std::time::Duration;

use super::{
    Task,
    input::Input,
    metadata::{OffsetMetadata, UnfinishedWork},
};
use crate::{
    cluster::TopicPartition,
    dsl::engine::{SourceIndex, TaskGraph, TopicRef, repeats},
    error::{Error, ErrorKind, Result},
};

/// A task that is ahead of the wall clock by no more than this is not rewound.
const CLOCK_SKEW_MS: i64 = 60_000;
/// End offsets that are not reached within this time are looked up again, because the log may have been truncated or
/// recreated.
const ENDS_VALID_MS: i64 = 30_000;

/// The output that a task with windows has yet to emit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pending {
    /// Whether results of closed windows are waiting.
    pub is_due: bool,
    /// The first stage that has an open window, or `u32::MAX`. An operator's stage is the number of topics between the
    /// application's input and that operator.
    pub open_stage: u32,
}

impl Pending {
    fn of_graph(graph: &TaskGraph) -> Option<Self> {
        let (is_due, open_stage) = graph.clocks().pending_results()?;
        Some(Self { is_due, open_stage })
    }

    /// Reads the value from offset metadata. Returns `None` if the offset was committed by an earlier version or by a
    /// task without windows.
    pub fn of_offset(metadata: &str) -> Option<Self> {
        OffsetMetadata::decode(metadata).work.pending
    }
}

/// Returns the earliest event time at which time alone may trigger work in a task, such as closing a window. The value
/// is read from the task's offset metadata. Returns `None` if the task has no such work.
pub fn next_due_time(metadata: &str) -> Option<i64> {
    OffsetMetadata::decode(metadata).work.next_due
}

/// The end offsets that the source partitions had at a wall-clock time.
struct EndOffsets {
    wall_ms: i64,
    offsets: Vec<i64>,
}

#[derive(Default)]
pub struct TaskTime {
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
    /// The lowest [`next_due_time`] of those offsets.
    reported_due: Option<i64>,
    /// The value of `rewind_stream_time` that has already been applied.
    pub(super) rewound: Option<i64>,
}

impl TaskTime {
    pub(super) fn closes_when_idle(&self) -> bool {
        self.delay_ms.is_some()
    }

    pub(super) fn is_rewound(&self) -> bool {
        self.rewound.is_some()
    }

    /// Stops deriving idle time from end offsets. In an ordered topology, `order/promises.rs` supplies the idle time,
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
        let has_reached = |(n, end): (&usize, &i64)| inputs[*n].position >= Some(*end);
        let are_reached = |ends: &mut EndOffsets| self.external_inputs.iter().zip(&ends.offsets).all(has_reached);
        if let Some((ends, delay)) = self.ends.take_if(are_reached).zip(self.delay_ms) {
            for n in self.external_inputs.clone() {
                self.advance_source_time(inputs[n].source, ends.wall_ms.saturating_sub(delay));
            }
        }
    }
}

impl Task {
    /// Applies the event-time settings to a task that was just opened. `is_written` returns whether the application
    /// writes to a topic.
    pub fn start_time(&mut self, idle_delay: Option<Duration>, is_written: impl Fn(&TopicRef) -> bool) {
        let reported = |input: &Input| input.metadata().work.pending;
        let first = self.inputs.first().and_then(reported);
        self.time.reported = first.filter(|_| self.inputs.iter().all(|input| reported(input) == first));
        // `until_caught_up` waits while the committed `is_due` is set. Update that flag even if no record arrives.
        if self.inputs.iter().filter_map(reported).any(|pending| pending.is_due) {
            self.require_commit();
        }
        self.time.reported_due = self
            .inputs
            .iter()
            .filter_map(|input| input.metadata().work.next_due)
            .min();
        let Some(delay) = idle_delay else { return };
        let topics = self.graph().sources();
        let is_external = |n: &usize| {
            topics
                .get(self.inputs[*n].source.0 as usize)
                .is_some_and(|t| !is_written(t))
        };
        let external_inputs = (0..self.inputs.len()).filter(is_external).collect();
        // A topic with fewer partitions than the others gives this task no input to wait for.
        let has_input = |n: usize| self.inputs.iter().any(|input| input.source.0 as usize == n);
        let sources = (0..topics.len())
            .map(|n| if has_input(n) { -1 } else { i64::MAX })
            .collect();
        (self.time.external_inputs, self.time.sources) = (external_inputs, sources);
        self.time.delay_ms = Some(i64::try_from(delay.as_millis()).unwrap_or(i64::MAX));
    }

    /// Applies `rewind_stream_time` to a task that was just opened, once for each value.
    pub fn rewind_time(&mut self, to: i64, wall_ms: i64) -> Result<()> {
        if !(0..=wall_ms).contains(&to) {
            let error = Error::new(
                ErrorKind::Configuration,
                format!("rewind_stream_time is {to}, which is not a past time"),
            );
            return Err(error.advised("give the last correct stream time, in milliseconds since the epoch"));
        }
        self.time.rewound = Some(to);
        let has_applied_rewind = |input: &Input| input.metadata().work.rewound == Some(to);
        let from = self.graph().clocks().highest_time();
        if from <= wall_ms.saturating_add(CLOCK_SKEW_MS) {
            return Ok(());
        }
        let task = self.name().clone();
        if self
            .inputs
            .iter()
            .filter(|input| input.committed.is_some())
            .all(has_applied_rewind)
        {
            repeats::warn(
                "stream time is in the future, but this value of rewind_stream_time was already used; set a new one",
                format!("task {task}, at {from}"),
            );
            return Ok(());
        }
        self.graph()
            .clocks()
            .rewind_time(wall_ms, to)
            .map_err(|e| self.failure(*e))?;
        for input in self.inputs.iter_mut().filter(|input| input.partition_time > wall_ms) {
            input.partition_time = to;
        }
        repeats::warn(
            "stream time was rewound; windows that are open at the new time may be emitted again",
            format!("task {task}, from {from} to {to}"),
        );
        self.require_commit();
        self.logs.wants_commit = true;
        Ok(())
    }

    /// Returns the unfinished work for the metadata of a commit.
    pub(super) fn report_work(&mut self) -> UnfinishedWork {
        let pending = Pending::of_graph(&self.graph);
        if self.is_dirty() || pending.is_some_and(|pending| pending.is_due) {
            self.time.reported = pending;
        }
        // Report no due time after `rewind_stream_time`. The highest timestamp seen is then still in the future, and
        // `until_caught_up` must not wait for the task's time to reach it.
        let due = self
            .graph()
            .clocks()
            .next_due_time()
            .filter(|_| !self.time.is_rewound());
        // A task that did no work may not recommit its offsets, so the old due time may remain in their metadata.
        let previous_due = self.time.reported_due.filter(|_| !self.is_dirty());
        self.time.reported_due = due.into_iter().chain(previous_due).min();
        UnfinishedWork {
            held: self.held_count(),
            pending,
            next_due: due,
            rewound: self.time.rewound,
        }
    }

    /// Returns the source partitions whose end offsets could advance the time of the task.
    pub fn ends_wanted(&self, wall_ms: i64) -> Option<Vec<TopicPartition>> {
        let time = wall_ms.saturating_sub(self.time.delay_ms?);
        let inputs = || self.time.external_inputs.iter().map(|n| &self.inputs[*n]);
        let is_waiting = self
            .time
            .ends
            .as_ref()
            .is_some_and(|ends| (0..ENDS_VALID_MS).contains(&wall_ms.saturating_sub(ends.wall_ms)));
        let is_wanted = !is_waiting && inputs().any(Input::lag_is_zero) && self.graph().clocks().is_behind(time);
        is_wanted.then(|| inputs().map(|input| input.partition.clone()).collect())
    }

    /// Stores the high watermarks of the partitions from `ends_wanted`, which were looked up after `wall_ms`.
    pub fn found_ends(&mut self, wall_ms: i64, offsets: Vec<i64>) {
        self.time.ends = Some(EndOffsets { wall_ms, offsets });
    }

    /// Records that all records of an ordered source before the time `promise` have been processed.
    pub fn promise_time(&mut self, source: SourceIndex, promise: i64) {
        if let Some(delay) = self.time.delay_ms {
            self.time.advance_source_time(source, promise.saturating_sub(delay));
        }
    }

    /// Emits due results while `has_time` returns true, and closes all windows of the first `finished` stages.
    pub fn advance_time(&mut self, wall_ms: i64, finished: u32, mut has_time: impl FnMut() -> bool) -> Result<()> {
        self.time.advance_idle_time(&self.inputs);
        let latest = wall_ms.saturating_sub(self.time.delay_ms.unwrap_or(0));
        let times: Vec<i64> = self.time.sources.iter().map(|time| latest.min(*time)).collect();
        let worked = self.graph().clocks().advance_time(&times, finished, &mut has_time);
        let is_awaited = finished > 0 || self.time.reported.is_some_and(|pending| pending.is_due);
        // `until_caught_up` waits for the committed due time. After that time, commit even if no work was due.
        let has_passed = self
            .time
            .reported_due
            .is_some_and(|reported| self.graph().clocks().next_due_time().is_none_or(|due| due > reported));
        if worked.map_err(|e| self.failure(*e))?
            || has_passed
            || (is_awaited && self.time.reported != Pending::of_graph(&self.graph))
        {
            self.require_commit();
        }
        Ok(())
    }
}
