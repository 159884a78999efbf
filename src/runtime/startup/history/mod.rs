//! The warm start. A source topic's *history* is its records from before a point in event time, the *cut-over*. At
//! start-up, the history is loaded from files into an internal history topic, which tasks read before the source topic.
//!
//! No instance joins the group before every history is loaded. The history topics then never change again, so a task
//! can find their ends with an end offset lookup.

mod batches;
mod checks;
mod loader;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use loader::Loader;

use crate::{
    clock::Now,
    cluster::{Cluster, Isolation},
    config::StreamsConfig,
    dsl::engine::Topology,
    error::{Error, ErrorKind, Result},
    runtime::io::{cluster_admin::ClusterAdmin, writer::SourceRecord},
};

/// The records of a history, in load order. An item of `Ok(None)` means that the next record is not ready yet.
pub(crate) type Records = Box<dyn Iterator<Item = Result<Option<SourceRecord>>>>;
/// Opens a history, given the partition count of its topic. It is called only if something is left to load.
pub(crate) type History = Box<dyn FnOnce(i32) -> Result<Records> + Send>;
/// The histories, by source topic.
pub(crate) type Histories = BTreeMap<String, History>;

/// Loads the histories one after another, or waits while another instance loads them.
pub(crate) struct WarmStart(Vec<Loader>);

impl WarmStart {
    pub(crate) fn new(
        topology: &Topology,
        config: &Arc<StreamsConfig>,
        cluster: &Arc<dyn Cluster>,
        mut histories: Histories,
        batch_rows: usize,
    ) -> Result<Self> {
        let plan = topology.history_plan();
        if plan.cut_over.is_some() && config.isolation() != Isolation::ReadCommitted {
            let message = "history is loaded in transactions, and the application would also read the aborted ones";
            return Err(Error::new(ErrorKind::Configuration, message)
                .advised("set read_committed(true), or processing_guarantee(ProcessingGuarantee::ExactlyOnce)"));
        }
        let loader = |topic: &Arc<str>| {
            let history = histories.remove(&**topic);
            Loader::new(topology, config, cluster, (topic, history), batch_rows)
        };
        Ok(Self(plan.topics.iter().rev().map(loader).collect()))
    }

    /// Returns `None` once all history is in its topics, or else the backoff before the next step.
    pub(crate) fn step(&mut self, mut admin: ClusterAdmin<'_>, now: Now) -> Result<Option<Duration>> {
        while let Some(loader) = self.0.last_mut() {
            if let Some(backoff) = loader.step(&mut admin, now)? {
                return Ok(Some(backoff));
            }
            self.0.pop();
        }
        Ok(None)
    }

    pub(crate) fn is_done(&self) -> bool {
        self.0.is_empty()
    }
}
