//! Plans the back-fills of a deployment without the tasks' state, so that start-up can reject it before any task has run.
//!
//! A back-fill sends the existing rows of a table to an operator that was added to it; see `backfill.rs`.
use std::{collections::BTreeSet, rc::Rc, sync::Arc};

use millstream_state::{
    StateEngine, StoreSpec,
    internal::{NoChangelog, TaskState},
};

use super::backfill::{BackfillPlan, plan_backfill_with};
use crate::engine::{GraphOptions, GraphPart, NoOutput, RawRecord, SourceIndex, TaskEnvironment, TaskGraph};
use crate::topology::{Subtopology, TopicRef, Topology};

/// The committed state of a task, as read from the cluster.
pub struct CommittedTask {
    /// The entries of its offset metadata, sorted.
    pub entries: Vec<(String, i64)>,
    /// The highest timestamp that each source has delivered, or -1.
    pub source_times: Vec<i64>,
    /// The stores that have rows.
    pub filled: BTreeSet<Arc<str>>,
}
millstream_record::opaque_debug!(CommittedTask);

/// Returns the first operator that any of `tasks` would back-fill, and the obstacles of the first task that has any.
/// `replayed` lists the stores that can be restored from their source topics.
///
/// Returns `None` if planning itself fails. The running task reports that failure.
pub fn predict_backfill(
    topology: &Topology,
    subtopology: &Subtopology,
    tasks: &[CommittedTask],
    replayed: &[Arc<str>],
    is_exactly_once: bool,
) -> Option<BackfillPlan> {
    let (graph, mut combined) = (build_empty_task(topology, subtopology)?, BackfillPlan::default());
    for task in tasks {
        graph.restore_marks(&task.entries, &task.source_times);
        let plan = plan_backfill_with(topology, &graph, replayed, Some(&task.filled), is_exactly_once).ok()?;
        combined.operator = combined.operator.or(plan.operator);
        if combined.obstacles.is_empty() {
            combined.obstacles = plan.obstacles;
        }
    }
    Some(combined)
}

pub(super) fn build_empty_task(topology: &Topology, subtopology: &Subtopology) -> Option<TaskGraph> {
    let stores = subtopology.stores.iter().chain(topology.global_stores());
    let specs = Vec::from_iter(stores.map(|store| store.spec.clone()));
    build_empty(
        topology,
        GraphPart::DormantTask(subtopology.id),
        &format!("{}_0", subtopology.id),
        &specs,
    )
}

/// Returns a function that gives the event time of a record of `source`, unless the source would refuse the record.
pub fn event_times(
    topology: &Topology,
    source: &TopicRef,
    wall_ms: i64,
) -> impl Fn(&RawRecord<'_>) -> Option<i64> + use<> {
    let graph = build_empty(topology, GraphPart::Source(source), "input", &[]);
    move |record| {
        let graph = graph.as_ref()?;
        graph.context.set_wall_clock(wall_ms);
        let time = graph.extract_timestamp(SourceIndex(0), record, -1).ok()?;
        (time >= 0 && graph.can_read(SourceIndex(0), record).ok()?).then_some(time)
    }
}

fn build_empty(topology: &Topology, part: GraphPart<'_>, task_id: &str, specs: &[StoreSpec]) -> Option<TaskGraph> {
    let database = StateEngine::in_memory().open_task(task_id, specs).ok()?;
    let environment = TaskEnvironment {
        application_id: "".into(),
        task_id: task_id.into(),
        partition: 0,
        collector: Rc::new(NoOutput),
        state: TaskState::new(database, Rc::new(NoChangelog), 0),
        handlers: Arc::default(),
        wall_clock_ms: 0,
    };
    let options = GraphOptions::standalone(part);
    topology.plan().instantiate(environment, options).ok()
}
