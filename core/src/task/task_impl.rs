//! [`Task`]: its inputs and its operator graph.

use std::{sync::Arc, time::Duration};

use super::{
    TableMarker, TaskLogs,
    clocks::{self, ClockLog},
    failure::{INVALID_TIMESTAMP, failure, process_error},
    input::Input,
    logged::{Changelogs, LoggedStore},
    metadata::OperatorValues,
    moving::{MovePhase, MoveState},
    order::{HistoryPhase, TaskOrder},
    placement::Placement,
    selector::RecordSelector,
};
use crate::{
    cluster::{TaskId, TopicPartition},
    dsl::engine::{DroppedRecords, OffsetReset, ProcessError, SourceIndex, TaskGraph, TopicRef},
    error::{Error, Result},
    state::{StoreIndex, TaskDatabase},
};

/// An input partition and its committed offset.
#[derive(Clone, Debug)]
pub struct CommittedInput {
    pub partition: TopicPartition,
    pub source: SourceIndex,
    pub committed: Option<(i64, String)>,
    pub reset: OffsetReset,
    /// The offset at which a reset by duration starts. `None` resets to the end.
    pub since: Option<i64>,
}

/// The components from which a [`Task`] is built.
pub struct TaskParts {
    pub id: TaskId,
    pub graph: TaskGraph,
    pub inputs: Vec<CommittedInput>,
    /// Stores whose changelog is a source topic, with the topic.
    pub source_changelogs: Vec<(StoreIndex, Arc<str>)>,
    pub logged: Vec<LoggedStore>,
    pub max_task_idle: Option<Duration>,
    pub placement: Placement,
}

/// Formats a task ID as `<subtopology>_<partition>`.
pub fn task_name(id: TaskId) -> String {
    format!("{}_{}", id.subtopology, id.partition)
}

/// A running task, owned by its stream thread.
pub struct Task {
    id: TaskId,
    pub(super) name: Arc<str>,
    pub(super) graph: TaskGraph,
    pub(super) inputs: Vec<Input>,
    pub logs: TaskLogs,
    pub time: super::time::TaskTime,
    pub(super) timers: super::timers::TaskTimers,
    pub(super) clock_log: ClockLog,
    pub(super) order: Option<Box<TaskOrder>>,
    /// Whether all stored keys are known to have the current encoding. Committed with the offsets.
    pub keys_checked: bool,
    /// Whether the task's repartition topics are partitioned by the key bytes of the input records. Committed with the
    /// offsets.
    pub by_input: bool,
    /// Whether the offset metadata uses the compact form, which neither Kafka Streams nor earlier releases can read.
    pub compact_offsets: bool,
    /// The warm-start phase. It is still committed after the topology stops using `history_before`, so that a later
    /// version with `history_before` knows that the history was already processed.
    pub(super) history_phase: Option<HistoryPhase>,
    pub(super) moving: MoveState,
    pub pause: super::pause::Pause,
    pub(super) changelogs: Changelogs,
    pub(super) selector: RecordSelector,
    /// Whether the task has done any work since the last commit.
    pub(super) dirty: bool,
    /// Whether the task needs no turn as long as it is not dirty (`sleep.rs`).
    pub(super) sleeps: bool,
    pub(super) committed_work: bool,
    /// Whether `log_progress` has sent records after the last commit. The next commit must flush those records.
    pub(super) awaits_flush: bool,
    /// The snapshot for the commit in flight, if the task has continued processing since it began.
    pub(super) commit_snapshot: Option<super::committing::CommitSnapshot>,
    dropped_reported: DroppedRecords,
    pub(super) placement: Placement,
}

impl Task {
    /// Builds a task, and restores the clock (the event time) of each operator from the offset metadata and the stores.
    pub fn open(parts: TaskParts) -> Result<Self> {
        let log = ClockLog::read(&parts.graph, &parts.logged);
        let log = log.map_err(|e| clocks::clock_error("read", e).task(task_name(parts.id)))?;
        Ok(Self::with_clocks(parts, log))
    }

    #[deprecated(note = "use `open`, which also restores the clocks that are kept with the stores")]
    pub fn new(parts: TaskParts) -> Self {
        Self::with_clocks(parts, ClockLog::default())
    }

    fn with_clocks(parts: TaskParts, mut clock_log: ClockLog) -> Self {
        let sources = parts.graph.sources();
        let input = |i: CommittedInput| {
            let topic = sources.get(i.source.0 as usize);
            let mut input = Input::new(i.partition, i.source, i.committed, (i.reset, i.since));
            input.by_pattern = topic.is_some_and(TopicRef::is_pattern);
            input
        };
        let phase = MovePhase::of_inputs(&parts.inputs);
        let mut inputs: Vec<Input> = parts.inputs.into_iter().map(input).collect();
        let (mut operators, processors) = (OperatorValues::default(), parts.graph.processor_metadata());
        for input in &mut inputs {
            let committed = input.metadata().operators;
            input.unknown_entries = committed.unknown_entries(&processors);
            operators.merge(&committed);
        }
        clocks::restore(&parts.graph, &inputs, &operators, &mut clock_log);
        Self {
            id: parts.id,
            name: task_name(parts.id).into(),
            graph: parts.graph,
            moving: MoveState::resume(phase, &mut inputs),
            pause: Default::default(),
            by_input: false,
            compact_offsets: false,
            keys_checked: inputs.iter().any(|input| input.metadata().keys_checked),
            history_phase: inputs.iter().filter_map(|input| input.metadata().history_phase).max(),
            inputs,
            logs: TaskLogs::default(),
            time: super::time::TaskTime::default(),
            timers: super::timers::TaskTimers::default(),
            clock_log,
            order: None,
            changelogs: Changelogs::new(parts.logged, parts.source_changelogs),
            selector: RecordSelector::new(parts.max_task_idle),
            dirty: false,
            sleeps: false,
            committed_work: false,
            awaits_flush: false,
            commit_snapshot: None,
            dropped_reported: DroppedRecords::default(),
            placement: parts.placement,
        }
    }

    pub fn id(&self) -> TaskId {
        self.id
    }

    pub fn name(&self) -> &Arc<str> {
        &self.name
    }

    pub fn graph(&self) -> &TaskGraph {
        &self.graph
    }

    /// Sets the marker that is committed with the offsets of a table's source partition.
    pub fn set_table_marker(&mut self, partition: &TopicPartition, marker: TableMarker) {
        if let Some(input) = self.inputs.iter_mut().find(|input| input.partition == *partition) {
            input.table = Some(marker);
        }
    }

    /// Makes the task take part in the next commit although it has processed no record.
    pub fn require_commit(&mut self) {
        self.dirty = true;
    }

    /// Returns the counts of records that operators dropped since the last call.
    pub fn newly_dropped(&mut self) -> DroppedRecords {
        let dropped = self.graph.dropped_by_reason();
        dropped.since(&std::mem::replace(&mut self.dropped_reported, dropped))
    }

    /// Sets the clock and runs due punctuations, stopping early if `has_time` returns false after one of them.
    pub fn punctuate(&mut self, wall_ms: i64, mut has_time: impl FnMut() -> bool) -> Result<()> {
        let ran = self
            .graph
            .advance_wall_clock_while(wall_ms, &mut has_time)
            .map_err(|e| self.failure(*e))?;
        self.dirty |= ran;
        Ok(())
    }

    /// Adds the task to an error. If a record cache or an async operator delayed the work, also adds its input record.
    pub fn failure(&self, error: ProcessError) -> Error {
        failure(error, &self.name)
    }

    /// Returns whether the task has done any work since the last commit.
    pub fn is_dirty(&self) -> bool {
        self.dirty
    }

    /// Flushes the record caches downstream and to the producer.
    pub fn flush_caches(&self) -> Result<()> {
        if self.dirty {
            self.graph.flush_caches().map_err(|e| self.failure(*e))?;
        }
        Ok(())
    }

    /// Returns whether a commit would change anything.
    pub fn needs_commit(&self) -> bool {
        self.dirty || self.awaits_flush || self.inputs.iter().any(Input::needs_commit)
    }

    /// Treats all buffered records as processed. Used only as an injected bug.
    pub fn drop_what_was_fetched(&mut self) {
        for input in &mut self.inputs {
            while let Some(offset) = input.head().map(|record| record.offset) {
                input.advance(offset, input.partition_time);
            }
        }
    }

    pub fn uncommitted_bytes(&self) -> usize {
        self.graph.state().uncommitted_bytes() + self.timers.held_bytes()
    }

    pub fn next_punctuation(&self) -> Option<i64> {
        self.graph.next_wall_clock_punctuation()
    }

    /// Closes the task, drops its uncommitted writes and returns its database.
    ///
    /// If `clean` is set, an error from a user processor's `close` is returned.
    pub fn close(self, clean: bool) -> (Option<TaskDatabase>, Result<()>) {
        let closed = self.graph.close();
        let result = match closed {
            Err(e) if clean => Err(process_error(*e).task(self.name.clone())),
            _ => Ok(()),
        };
        let state = self.graph.state().clone();
        state.discard();
        // Operators own store handles, and the database can be reclaimed only after all of them are dropped.
        drop(self.graph);
        (state.into_database(), result)
    }
}

/// Adds context to an error after the broker rejected a timestamp. The write may have come from a record cache, long
/// after its input was processed.
pub fn with_rejected_timestamp(error: Error, task: Option<&Task>) -> Error {
    let jump = task.and_then(|task| task.graph().context().last_time_jump());
    let cause = jump.map(|jump| format!(" after {jump}")).unwrap_or_default();
    let context = format!("the broker rejected a timestamp (INVALID_TIMESTAMP){cause}");
    error.after(&context).advised(INVALID_TIMESTAMP)
}
