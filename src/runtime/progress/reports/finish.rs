//! Passes the end of the input along a chain of applications.
//!
//! When `finish` succeeds, it writes a report that says so. The `finish` of an application with `written_by` waits for that
//! report. It holds only until an instance starts or input follows, so it has the end offsets of every source topic further up the chain.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{
    super::{INTERVAL, REQUEST_TIMEOUT, SharedHorizon},
    channel::{self, RETURN_TIMEOUT},
    report::{self, Report},
};
use crate::{
    cluster::{
        Admin, Cluster, ClusterError, ErrorClass, Isolation, Result,
        internal::{ProducerConfig, Step},
    },
    config::StreamsConfig,
    dsl::{
        engine::TopicRef,
        internal::{IntoOrdered, OutputPlan},
        topology::Topology,
    },
    runtime::{
        io::wake::{Park, ThreadWaker},
        topics::{self, Topic},
    },
    task::order::MAX_AHEAD_MS,
};

/// Says that an application has written all results of its input.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Finished {
    /// The wall-clock time of the report.
    pub(super) at_ms: i64,
    /// The key of each output topic, with the highest event time of the input from which it derives.
    outputs: BTreeMap<u64, i64>,
    /// The key and the sum of the end offsets of each source topic, also of the applications that it follows.
    ends: BTreeMap<String, (u64, i64)>,
}

impl Finished {
    /// Keeps one of the keys for each topic. Returns `None` if the application does not write all of them.
    pub(super) fn of_outputs(&self, topics: impl Iterator<Item = [u64; 2]>) -> Option<Self> {
        let output = |keys: [u64; 2]| keys.into_iter().find_map(|key| Some((key, *self.outputs.get(&key)?)));
        let outputs = topics.map(output).collect::<Option<_>>()?;
        Some(Self {
            outputs,
            ..self.clone()
        })
    }

    pub(crate) fn time_ms(&self) -> Option<i64> {
        self.outputs.values().copied().max().filter(|time| *time >= 0)
    }
}

/// How far the input of an application has advanced.
pub(crate) struct InputTimes {
    /// The highest event time of the ordered input, or -1.
    pub(crate) clock_ms: i64,
    /// The highest timestamp processed in each partition, with its topic.
    pub(crate) partitions: Vec<(Arc<str>, i64)>,
    pub(crate) wall_ms: i64,
}

/// An instance's place in a chain, during one call of `finish`. The methods block.
pub(crate) struct Chain {
    pub(crate) cluster: Arc<dyn Cluster>,
    pub(crate) config: Arc<StreamsConfig>,
    pub(crate) topology: Topology,
    pub(crate) horizon: Arc<SharedHorizon>,
}

impl Chain {
    pub(crate) fn admin(&self) -> Result<Box<dyn Admin>> {
        self.cluster.admin(&self.client_id())
    }

    fn client_id(&self) -> String {
        format!("{}-finish", self.config.application_id)
    }

    /// Returns whether another application can follow this one.
    pub(crate) fn can_be_followed(&self) -> bool {
        self.config.exactly_once() && !self.topology.plan().output_plans().is_empty()
    }

    /// Returns the combined reports of the applications that `written_by` names, or what one of them lacks.
    pub(crate) fn writers(&self, admin: &mut dyn Admin) -> Result<std::result::Result<Finished, String>> {
        let mut all = Finished::default();
        for name in self.topology.plan().order_plan().written_by.values().into_set() {
            let Some(finished) = self.horizon.finished(name) else {
                return Ok(Err(format!(
                    "{name} has not finished since its last start, or does not write the topic"
                )));
            };
            // The high watermarks also show the records behind an open transaction, which the application has not read.
            let ends = end_sums(
                admin,
                finished.ends.keys().cloned().collect(),
                Isolation::ReadUncommitted,
            )?;
            if let Some(topic) = ends.keys().find(|topic| ends[*topic] != finished.ends[*topic]) {
                return Ok(Err(format!(
                    "{topic} has changed since {name} finished, or has an open transaction"
                )));
            }
            all.outputs.extend(finished.outputs);
            all.ends.extend(ends);
        }
        Ok(Ok(all))
    }

    /// Adds the application's own sources to the reports of its `writers`. Call it before the last check of the lag.
    pub(crate) fn add_sources(&self, admin: &mut dyn Admin, mut writers: Finished) -> Result<Finished> {
        let sources = self.topology.subtopologies().iter().flat_map(|part| &part.sources);
        let sources = sources.filter(|topic| matches!(topic, TopicRef::External(_)));
        let names = sources.map(|topic| topic.name().to_string()).collect();
        writers.ends.extend(end_sums(admin, names, Isolation::ReadCommitted)?);
        Ok(writers)
    }

    /// Returns the time of each output. A topic without a lane has no part in the clock, and counts only for its own outputs.
    fn outputs(&self, admin: &mut dyn Admin, times: &InputTimes) -> Result<BTreeMap<u64, i64>> {
        let plans = self.topology.plan().output_plans();
        let keys = report::output_keys(admin, &mut None, &plans)?;
        let time_of = |plan: &OutputPlan| {
            let parts = (self.topology.subtopologies().iter()).filter(|part| plan.subtopologies.contains(&part.id));
            let unordered = (parts.flat_map(|part| &part.sources))
                .filter(|topic| self.topology.plan().order_plan().lane_of(topic).is_none());
            let unordered = unordered.map(TopicRef::name).into_set();
            let own = times.partitions.iter().filter(|(topic, _)| unordered.contains(topic));
            (own.map(|(_, time)| *time))
                .filter(|time| time.saturating_sub(times.wall_ms) <= MAX_AHEAD_MS)
                .fold(times.clock_ms, i64::max)
        };
        Ok(keys.into_iter().zip(plans.values().map(time_of)).into_map())
    }

    /// Writes the report, which the instance then repeats. It creates the progress topic, because the next application may
    /// start only later.
    pub(crate) fn report(&self, admin: &mut dyn Admin, sources: Finished, times: &InputTimes) -> Result<()> {
        let finished = Finished {
            at_ms: times.wall_ms,
            outputs: self.outputs(admin, times)?,
            ends: sources.ends,
        };
        (self.horizon).set_finished(self.config.application_id.as_str().into(), Some(finished.clone()));
        let topic = Topic::progress(&self.config.application_id, &self.config);
        let name = topic.name().clone();
        topics::create(admin, &[topic])?;
        let config = ProducerConfig::new(&self.client_id(), None, self.config.transaction_timeout);
        let (waker, start) = (Arc::new(ThreadWaker::default()), self.cluster.throttling().stopwatch());
        let mut producer = self.cluster.producer(&config, waker.clone())?;
        let report = Report {
            finished: Some(finished),
            ..Report::EMPTY
        };
        producer.serve()?;
        channel::write(producer.as_mut(), &name, &report)?;
        while let Step::Pending = producer.poll_flush()? {
            if start.elapsed() > RETURN_TIMEOUT {
                let message = format!("{name} has not acknowledged a report within {RETURN_TIMEOUT:?}");
                return Err(ClusterError::new(ErrorClass::Retry, 0, message));
            }
            waker.wait(INTERVAL);
        }
        Ok(())
    }
}

fn end_sums(admin: &mut dyn Admin, topics: Vec<String>, isolation: Isolation) -> Result<BTreeMap<String, (u64, i64)>> {
    if topics.is_empty() {
        return Ok(BTreeMap::new());
    }
    let keys = report::keys(admin, &mut None, &topics)?;
    let partitions = admin.partitions(&topics, REQUEST_TIMEOUT)?;
    let bounds = admin.offsets(&partitions, isolation, REQUEST_TIMEOUT)?;
    let mut sums = topics.into_iter().zip(keys.into_iter().map(|key| (key, 0))).into_map();
    for (partition, (_, end)) in partitions.iter().zip(bounds) {
        sums.entry(partition.topic.to_string()).or_default().1 += end;
    }
    Ok(sums)
}
