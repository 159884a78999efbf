//! Fills the global stores of a replay. The stores are updated only while no task is running.
use std::{collections::BTreeMap, rc::Rc, sync::Arc};

use super::{
    outbox::ReplayCollector,
    packed::RawRow,
    resources::{Resources, graph_options, state_failed},
};
use crate::{
    cluster::{TaskId, TopicPartition},
    dsl::internal::{GraphPart, SourceIndex, TaskGraph},
    error::Result,
    runtime::stream::task_build_error,
    state::{
        StoreSpec,
        internal::{GlobalReader, GlobalState},
    },
    task::at_record,
};

const TASK: &str = "global";

pub(super) struct Globals<'a> {
    resources: &'a Resources,
    // Declared before `state`, so that the operators' store handles are dropped first.
    pub(super) graph: TaskGraph,
    state: GlobalState,
    pub(super) collector: Rc<ReplayCollector>,
    /// The next offset and the highest timestamp, by topic and partition.
    positions: BTreeMap<(usize, i32), (i64, i64)>,
    has_changes: bool,
}

impl<'a> Globals<'a> {
    /// Returns `None` if the topology has no global store.
    pub(super) fn open(resources: &'a Resources, wall_ms: i64) -> Result<Option<Self>> {
        let plan = &resources.plan;
        let specs: Vec<StoreSpec> = plan.topology.global_stores().iter().map(|s| s.spec.clone()).collect();
        if specs.is_empty() {
            return Ok(None);
        }
        let state = GlobalState::open(&resources.engine, &specs).map_err(state_failed)?;
        let id = TaskId::new(0, 0);
        let collector = Rc::new(ReplayCollector::new(plan.clone(), resources.spool.clone(), id, &[]));
        let environment = resources.environment((TASK.into(), -1), collector.clone(), state.state().clone(), wall_ms);
        let options = graph_options(GraphPart::Global, resources.now_ms);
        let graph = plan.topology.plan().instantiate(environment, options);
        let graph = graph.map_err(|error| task_build_error(*error, TASK.into()))?;
        Ok(Some(Self {
            resources,
            graph,
            state,
            collector,
            positions: BTreeMap::new(),
            has_changes: false,
        }))
    }

    pub(super) fn reader(&self) -> Result<GlobalReader> {
        self.state.reader().map_err(state_failed)
    }

    pub(super) fn apply(&mut self, topic: usize, row: RawRow<'_>) -> Result<()> {
        let name = &self.resources.plan.topics[topic].name;
        let source = self.graph.sources().iter().position(|source| source.name() == name);
        let (offset, time) = self.positions.entry((topic, row.partition())).or_insert((0, -1));
        let mut record = row.record();
        record.offset = *offset;
        self.graph.set_partition(row.partition());
        self.graph.context().follow_stamp(row.stamp().time());
        let processed = self
            .graph
            .process_next(SourceIndex(source.unwrap_or(0) as u32), &mut record, *time);
        let topic_partition = || TopicPartition::new(name.clone(), row.partition());
        let timestamp = processed.map_err(|e| at_record(*e, &topic_partition(), *offset, &Arc::from(TASK)))?;
        (*offset, *time, self.has_changes) = (*offset + 1, timestamp.max(*time), true);
        match self.resources.must_commit(&self.graph, self.resources.databases) {
            true => self.publish(),
            false => Ok(()),
        }
    }

    /// Commits the rows that have been applied so far, which makes them visible to the tasks.
    pub(super) fn publish(&mut self) -> Result<()> {
        match std::mem::take(&mut self.has_changes) {
            true => self.state.commit().map_err(state_failed),
            false => Ok(()),
        }
    }

    pub(super) fn close(&self) -> Result<()> {
        self.graph
            .close()
            .map_err(|error| task_build_error(*error, TASK.into()))
    }
}
