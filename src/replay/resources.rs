//! The resources that the threads of a replay share: the state engine, the temporary directory and the memory budgets.
use std::{
    fs,
    path::{Path, PathBuf},
    rc::Rc,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use super::{outbox::ReplayCollector, plan::Plan, spool::Spool};
use crate::{
    dsl::{
        engine::Handlers,
        internal::{DisorderLog, GraphOptions, GraphPart, TaskEnvironment, TaskGraph, calls::CallRuntime},
    },
    error::{Error, ErrorKind, Result},
    state::{StateEngine, StateError, internal::TaskState},
};

/// A limit in rows, because the results of a replay must not depend on its speed.
const INLINE_ROWS: u64 = 4_096;

/// Returns the options of a replay that started at the real time `now_ms`.
pub(super) fn graph_options(part: GraphPart<'_>, now_ms: i64) -> GraphOptions<'_> {
    GraphOptions {
        part,
        tracks_effects: !matches!(part, GraphPart::Source(_)),
        keeps_decoded: true,
        merges_updates: false,
        prevents_late_results: true,
        complete_until: None,
        call_clock_ms: None,
        inline_rows: None,
        replay_start_ms: Some(now_ms),
    }
}

/// The purposes among which the memory budget is divided.
#[derive(Clone, Copy)]
pub(super) enum MemoryShare {
    Databases,
    RowCaches,
    Uncommitted,
    Sorting,
    /// Rows that one task has written and the next task has not received yet.
    Batches,
    /// Rows that a task has received but not yet processed.
    Held,
}

impl MemoryShare {
    pub(super) fn bytes_of(self, memory_bytes: usize) -> usize {
        let sixteenths = match self {
            Self::Databases | Self::RowCaches => 4,
            Self::Uncommitted | Self::Sorting => 3,
            Self::Batches | Self::Held => 1,
        };
        memory_bytes / 16 * sixteenths
    }
}

pub(super) struct Resources {
    pub(super) plan: Arc<Plan>,
    pub(super) handlers: Arc<Handlers>,
    pub(super) calls: Option<Arc<CallRuntime>>,
    pub(super) engine: StateEngine,
    pub(super) spool: Spool,
    pub(super) memory_bytes: usize,
    /// The number of state databases: one for each task with stores, plus one if there are global stores.
    pub(super) databases: usize,
    pub(super) is_on_disk: bool,
    pub(super) always_evicts: bool,
    /// The wall-clock time at which the replay started.
    pub(super) now_ms: i64,
    /// A task adds its records when it is closed.
    pub(super) disorder: Mutex<DisorderLog>,
    // Declared after the engine, so that the directory is deleted only after the engine has closed its files.
    pub(super) directory: TemporaryDirectory,
}

impl Resources {
    pub(super) fn disorder(&self) -> MutexGuard<'_, DisorderLog> {
        self.disorder.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the part of a budget for the stores of one task.
    pub(super) fn per_database(&self, share: MemoryShare) -> usize {
        share.bytes_of(self.memory_bytes) / self.databases.max(1)
    }

    pub(super) fn environment(
        &self,
        (task_id, partition): (Arc<str>, i32),
        collector: Rc<ReplayCollector>,
        state: TaskState,
        wall_clock_ms: i64,
    ) -> TaskEnvironment {
        TaskEnvironment {
            application_id: self.plan.application_id.clone(),
            task_id,
            partition,
            collector,
            state,
            handlers: self.handlers.clone(),
            wall_clock_ms,
        }
    }

    /// Returns the options of a task. It can commit only between records, so the work that one triggers bounds its memory.
    pub(super) fn task_options(&self, subtopology: u32) -> GraphOptions<'_> {
        GraphOptions {
            inline_rows: Some(if self.always_evicts { 1 } else { INLINE_ROWS }),
            ..graph_options(GraphPart::Task(subtopology), self.now_ms)
        }
    }

    /// Returns whether a task must commit because its uncommitted writes exceed its part of the memory budget. The
    /// budget is divided evenly among `tasks` tasks.
    #[inline]
    pub(super) fn must_commit(&self, graph: &TaskGraph, tasks: usize) -> bool {
        // `uncommitted_bytes` is halved, because more than half of it is an allowance for the copies that a commit
        // makes. These copies may exceed the budget, but they exist only during the commit.
        self.always_evicts
            || (graph.state().uncommitted_bytes() / 2).saturating_mul(tasks)
                > MemoryShare::Uncommitted.bytes_of(self.memory_bytes)
    }
}

pub(super) fn state_failed(error: StateError) -> Error {
    Error::new(ErrorKind::State, format!("the temporary state is not usable: {error}"))
        .advised("check the permissions and the free space of the temporary directory, or choose another one")
        .caused_by(error)
}

/// A directory that is created on first use. Dropping this value deletes the directory with all its content.
pub(super) struct TemporaryDirectory(PathBuf);

impl TemporaryDirectory {
    pub(super) fn within(parent: &Path) -> Self {
        Self(parent.join(format!("millstream-replay-{}", uuid::Uuid::new_v4())))
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }

    #[cfg(feature = "rocksdb")]
    pub(super) fn engine(&self, memory_bytes: usize) -> Result<StateEngine> {
        StateEngine::rocksdb(&self.0, "state", MemoryShare::Databases.bytes_of(memory_bytes)).map_err(state_failed)
    }

    #[cfg(not(feature = "rocksdb"))]
    pub(super) fn engine(&self, memory_bytes: usize) -> Result<StateEngine> {
        let unused = MemoryShare::Databases.bytes_of(memory_bytes);
        tracing::info!(
            unused,
            "the memory budget does not limit the stores without the feature `rocksdb`"
        );
        Ok(StateEngine::in_memory())
    }
}

impl Drop for TemporaryDirectory {
    fn drop(&mut self) {
        match fs::remove_dir_all(&self.0) {
            Err(error) if self.0.exists() => {
                tracing::warn!(%error, path = %self.0.display(), "could not delete the temporary directory");
            }
            _ => {}
        }
    }
}
