//! [`Task`], which owns the four parts and coordinates them. Each file has the calls of one phase of the thread's loop.

mod blocked;
mod committing;
mod fetching;
mod lifecycle;
mod ordering;
mod pause;
mod processing;
mod starting;
#[cfg(test)]
mod tests;
pub mod waits;

use std::{sync::Arc, time::Duration};

pub use blocked::Blocked;
pub use lifecycle::Phase;
pub use ordering::{Advanced, Progress};
pub use starting::TaskStart;

use super::{
    committed::{Changelogs, Committed, LoggedStore},
    failure::{INVALID_TIMESTAMP, process_error},
    format::{CommittedInput, MovePhase},
    input::{Input, Inputs, Placement, TaskLogs},
    operators::{Operators, task_name},
    output::TaskOutput,
    time::{ClockLog, TaskTime},
};
use crate::{
    cluster::TaskId,
    dsl::{
        engine::{DroppedRecords, ProcessError},
        internal::TaskGraph,
    },
    error::{Error, Result},
    state::internal::{StoreIndex, TaskDatabase},
};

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

/// A running task, owned by its stream thread.
pub struct Task {
    ops: Operators,
    inputs: Inputs,
    time: TaskTime,
    output: TaskOutput,
    committed: Committed,
    logs: TaskLogs,
    /// Whether all stored keys are known to have the current encoding. Committed with the offsets.
    keys_checked: bool,
    /// Whether the task's repartition topics are partitioned by the key bytes of the input records. Committed with the
    /// offsets.
    by_input: bool,
    /// Whether the offset metadata uses the compact form, which Kafka Streams cannot read. An ordered topology does.
    compact_offsets: bool,
    pause: pause::Pause,
    /// Whether the task needs no turn as long as it is not dirty.
    sleeps: bool,
    /// Whether `log_progress` has sent records after the last commit. The next commit must flush those records.
    awaits_flush: bool,
    dropped_reported: DroppedRecords,
}

impl Task {
    /// Builds a task, and restores the clock (the event time) of each operator from the offset metadata and the stores.
    pub fn open(parts: TaskParts) -> Result<Self> {
        let log = ClockLog::read(&parts.graph, &parts.logged);
        let log = log.map_err(|e| e.task(task_name(parts.id)))?;
        Ok(Self::with_clocks(parts, log))
    }

    fn with_clocks(parts: TaskParts, clock_log: ClockLog) -> Self {
        let (id, graph, phase) = (parts.id, parts.graph, MovePhase::of_inputs(&parts.inputs));
        let name = task_name(id).into();
        let mut inputs = Inputs::new(parts.inputs, (&graph, &name), parts.max_task_idle, parts.placement);
        if phase == Some(MovePhase::Drain) {
            inputs.iter_mut().for_each(Input::start_draining);
        }
        Self {
            time: TaskTime::restore(&graph, &inputs, clock_log),
            output: TaskOutput::default(),
            committed: Committed::new(&inputs, Changelogs::new(parts.logged, parts.source_changelogs), phase),
            logs: TaskLogs::default(),
            keys_checked: inputs.iter().any(|input| input.metadata().keys_checked),
            by_input: false,
            compact_offsets: false,
            pause: Default::default(),
            sleeps: false,
            awaits_flush: false,
            dropped_reported: DroppedRecords::default(),
            inputs,
            ops: Operators {
                id,
                name,
                graph,
                dirty: false,
            },
        }
    }

    pub fn id(&self) -> TaskId {
        self.ops.id
    }

    pub fn name(&self) -> &Arc<str> {
        &self.ops.name
    }

    pub fn graph(&self) -> &TaskGraph {
        &self.ops.graph
    }

    pub fn logs(&self) -> &TaskLogs {
        &self.logs
    }

    pub fn pause(&self) -> &pause::Pause {
        &self.pause
    }

    pub fn keys_checked(&self) -> bool {
        self.keys_checked
    }

    pub fn set_keys_checked(&mut self, are_checked: bool) {
        self.keys_checked = are_checked;
    }

    pub fn set_partitioned_by_input(&mut self, by_input: bool) {
        self.by_input = by_input;
    }

    pub fn set_coverage(&mut self, coverage: Vec<super::LogPosition>) {
        self.logs.coverage = coverage;
    }

    /// Returns whether the task has asked for an early commit since the last call.
    pub fn take_commit_request(&mut self) -> bool {
        std::mem::take(&mut self.logs.wants_commit)
    }

    /// Returns when the end offsets for `close_when_idle` may be looked up again.
    pub fn next_lookup_at(&self) -> Duration {
        self.time.next_lookup_at
    }

    pub fn defer_lookup(&mut self, until: Duration) {
        self.time.next_lookup_at = until;
    }

    /// Returns the counts of records that operators dropped since the last call.
    pub fn newly_dropped(&mut self) -> DroppedRecords {
        let dropped = self.ops.graph.dropped_by_reason();
        dropped.since(&std::mem::replace(&mut self.dropped_reported, dropped))
    }

    /// Adds the task to an error. If a record cache or an async operator delayed the work, also adds its input record.
    pub fn failure(&self, error: ProcessError) -> Error {
        self.ops.failure(error)
    }

    /// Closes the task, drops its uncommitted writes and returns its database.
    ///
    /// If `clean` is set, an error from a user processor's `close` is returned.
    pub fn close(self, clean: bool) -> (Option<TaskDatabase>, Result<()>) {
        let closed = self.ops.graph.close();
        let result = match closed {
            Err(e) if clean => Err(process_error(*e).task(self.ops.name.clone())),
            _ => Ok(()),
        };
        let state = self.ops.graph.state().clone();
        state.discard();
        // Operators own store handles, and the database can be reclaimed only after all of them are dropped.
        drop(self.ops.graph);
        (state.into_database(), result)
    }
}

/// Adds context to an error after the broker rejected a timestamp. The write may have come from a record cache, long
/// after its input was processed.
pub fn with_rejected_timestamp(error: Error, task: Option<&Task>) -> Error {
    let jump = task.and_then(|task| task.graph().context().last_time_jump());
    let cause = jump.map(|jump| format!(" after {jump}")).unwrap_or_default();
    let context = format!(
        "the broker rejected a timestamp (INVALID_TIMESTAMP, see message.timestamp.before.max.ms and \
         message.timestamp.after.max.ms of the topic){cause}"
    );
    error.after(&context).advised(INVALID_TIMESTAMP)
}
