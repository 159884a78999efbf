//! The warm start. A source topic's *history* is its records from before a point in event time, the *cut-over*. At
//! start-up, the history is loaded from files into an internal history topic, which tasks read before the source topic.
//!
//! No instance joins the group before every history is loaded. The history topics then never change again, so a task
//! can find their ends with an end offset lookup.

mod batches;
mod checks;
mod gap;
mod loader;

use std::{collections::BTreeMap, ops::RangeInclusive, sync::Arc};

use loader::Loader;

use crate::{
    cluster::{Cluster, Isolation},
    config::StreamsConfig,
    dsl::topology::Topology,
    error::{Error, ErrorKind, Result},
    runtime::{
        io::{
            retry::{AttemptResult, Failure},
            writer::SourceRecord,
        },
        startup::{facts::UnloadedHistories, session::Session},
    },
};

/// The input of a history.
pub(crate) struct Records {
    /// The records in load order. An item of `Ok(None)` means that the next record is not ready yet.
    pub(crate) rows: Box<dyn Iterator<Item = Result<Option<SourceRecord>>>>,
    /// After the last record, returns the event times of the input, including its rows after the cut-over.
    pub(crate) times: Box<dyn Fn() -> Option<RangeInclusive<i64>>>,
}
/// Opens a history, given the partition count of its topic. It is called only if something is left to load.
pub(crate) type History = Box<dyn FnOnce(i32) -> Result<Records> + Send>;
/// The histories, by source topic.
pub(crate) type Histories = BTreeMap<String, History>;

/// Loads the histories one after another, or waits while another instance loads them.
#[derive(Default)]
pub(crate) struct WarmStart(Vec<Loader>);

impl WarmStart {
    pub(crate) fn new(
        topology: &Topology,
        config: &Arc<StreamsConfig>,
        cluster: &Arc<dyn Cluster>,
        mut histories: Histories,
        batch_rows: usize,
    ) -> Result<Self> {
        let plan = topology.plan().history_plan();
        if plan.cut_over.is_some() && config.isolation() != Isolation::ReadCommitted {
            let message = "history is loaded in transactions, and the application would also read the aborted ones";
            return Err(Error::new(ErrorKind::Configuration, message).advised("remove read_committed(false)"));
        }
        let loader = |topic: &Arc<str>| {
            let history = histories.remove(&**topic);
            Loader::new(topology, config, cluster, (topic, history), batch_rows)
        };
        Ok(Self(plan.topics.iter().map(loader).collect()))
    }

    pub(super) fn set_topology(&mut self, topology: &Topology) {
        self.0.iter_mut().for_each(|loader| loader.topology = topology.clone());
    }

    pub(super) async fn inspect(&mut self, session: &mut Session<'_>) -> AttemptResult<UnloadedHistories> {
        let mut unloaded = Vec::new();
        for loader in &mut self.0 {
            let verdict = match loader.inspect(session).await {
                Err(Failure::Fatal(error)) => Some(Err(loader.error(error))),
                is_unloaded => is_unloaded?.then_some(Ok(())),
            };
            unloaded.extend(verdict.map(|verdict| (loader.source.to_string(), verdict)));
        }
        Ok(unloaded)
    }

    /// Returns the event time from which the history and the topic together have all records, once it is loaded.
    pub(super) fn whole_since(&self, topic: &str) -> Option<i64> {
        self.0
            .iter()
            .find(|loader| *loader.source == *topic)?
            .loaded()?
            .whole_since
    }

    /// Returns once all history of a source topic is in Kafka.
    pub(super) async fn load(&mut self, session: &mut Session<'_>, topic: &str) -> Result<()> {
        for loader in self.0.iter_mut().filter(|loader| *loader.source == *topic) {
            session.timer.repeat(|now| loader.step(session, now)).await?;
        }
        Ok(())
    }
}
