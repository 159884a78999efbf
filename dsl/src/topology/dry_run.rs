//! Plans the back-fills of a deployment without the tasks' state, so that start-up can reject it before any task has run.
//!
//! A back-fill sends the existing rows of a table to an operator that was added to it; see `backfill.rs`.
use std::{collections::BTreeSet, rc::Rc, sync::Arc};

use millstream_state::{NoChangelog, StateEngine, TaskState};

use super::{Subtopology, Topology};
use crate::engine::{GraphOptions, GraphPart, NoOutput, ProcessError, ProcessErrorKind, TaskEnvironment, TaskGraph};

/// The committed state of a task, as read from the cluster.
pub struct CommittedTask {
    /// The entries of its offset metadata, sorted.
    pub entries: Vec<(String, i64)>,
    /// The highest timestamp that each source has delivered, or -1.
    pub source_times: Vec<i64>,
    /// The stores that have rows.
    pub filled: BTreeSet<Arc<str>>,
}

impl Topology {
    /// Returns the first error that prevents the back-fill of any of `tasks`. If planning itself fails, the failure is
    /// ignored, and the running task reports it.
    /// `replayed` lists the stores that can be restored from their source topics. If `rows_move` between partitions, no
    /// back-fill is possible, because both must come before any input.
    #[doc(hidden)]
    pub fn backfill_obstacle(
        &self,
        subtopology: &Subtopology,
        tasks: &[CommittedTask],
        replayed: &[Arc<str>],
        is_exactly_once: bool,
        rows_move: bool,
    ) -> Option<ProcessError> {
        let graph = self.build_empty_task(subtopology)?;
        tasks.iter().find_map(|task| {
            graph.restore_marks(&task.entries, &task.source_times);
            let obstacles = self.plan_backfill_with(&graph, replayed, Some(&task.filled), is_exactly_once);
            if !rows_move {
                return obstacles.ok()?.into_iter().next();
            }
            let message = "rows must move between partitions, and the deployment also adds an operator to a table; deploy \
                the new key encoding alone first";
            let error = || *ProcessError::new(ProcessErrorKind::Other, &"back-fill".into(), message);
            graph.needs_backfill().then(error)
        })
    }

    pub(super) fn build_empty_task(&self, subtopology: &Subtopology) -> Option<TaskGraph> {
        let stores = subtopology.stores.iter().chain(self.global_stores());
        let specs = Vec::from_iter(stores.map(|store| store.spec.clone()));
        let task_id: Arc<str> = format!("{}_0", subtopology.id).into();
        let database = StateEngine::in_memory().open_task(&task_id, &specs).ok()?;
        let environment = TaskEnvironment {
            application_id: "".into(),
            task_id,
            partition: 0,
            collector: Rc::new(NoOutput),
            state: TaskState::new(database, Rc::new(NoChangelog), 0),
            handlers: Arc::default(),
            wall_clock_ms: 0,
        };
        let options = GraphOptions::standalone(GraphPart::DormantTask(subtopology.id));
        self.instantiate(environment, options).ok()
    }
}
