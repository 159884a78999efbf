//! Stores that hold the records of one source topic, and can therefore be rebuilt from it.
use std::sync::Arc;

use super::{TopicRef, Topology, instantiate};
use crate::engine::{ProcessError, ProcessErrorKind, TaskEnvironment, TaskGraph};

/// The topic that fills a store. `nodes` names the source that reads the topic and the processor that writes the store.
#[derive(Clone)]
pub(crate) struct StoreSource {
    pub(crate) topic: Arc<str>,
    pub(crate) nodes: [Arc<str>; 2],
}

impl Topology {
    fn table_source(&self, store: &str) -> Option<&StoreSource> {
        self.store_named(store)?.table_source.as_ref()
    }

    /// Builds only the source and the processor that fill such a store. Nothing downstream sees their records.
    #[doc(hidden)]
    pub fn build_source_table(
        &self,
        store: &str,
        environment: TaskEnvironment,
    ) -> Result<TaskGraph, Box<ProcessError>> {
        let Some(source) = self.table_source(store) else {
            let message = "the store is not filled from a source topic".to_owned();
            return Err(ProcessError::new(ProcessErrorKind::Other, &store.into(), message));
        };
        let index = |name: &Arc<str>| self.inner.nodes.iter().position(|node| node.name == *name);
        let members: Vec<usize> = source.nodes.iter().filter_map(index).collect();
        let topics = vec![TopicRef::External(source.topic.clone())];
        let graph = instantiate::assemble(self, &members, topics, Vec::new(), environment, false)?;
        let graph = instantiate::initialize(graph)?;
        // Do not expire rows during restoration. The running task expires them, because it can forward the deletions.
        graph.context.deadlines.clear();
        Ok(graph)
    }
}

impl TaskGraph {
    /// Marks the graph as one that restores a table. `committed_time` is the latest timestamp that processing accepted,
    /// or negative if that is unknown.
    #[doc(hidden)]
    pub fn restore_until(&self, committed_time: i64) {
        let latest = if committed_time < 0 { i64::MAX } else { committed_time };
        self.context.restore_time_limit.set(Some(latest));
    }

    /// Sets the clock that operators see for a replayed record, without running punctuations.
    #[doc(hidden)]
    pub fn replay_at(&self, wall_clock_ms: i64) {
        self.context.set_wall_clock(wall_clock_ms);
    }
}
