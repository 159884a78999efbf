//! Passes the end of the input along a chain of applications.
//!
//! When `finish` succeeds, it writes a report that says so. The `finish` of an application with `written_by` waits for that
//! report. It holds only while no input has followed, so it has the end offsets of every source topic further up the chain.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use super::{
    super::{INTERVAL, REQUEST_TIMEOUT, SharedHorizon},
    channel::{self, RETURN_TIMEOUT},
    report::{self, Report},
};
use crate::{
    cluster::{Admin, Cluster, ClusterError, ErrorClass, Isolation, ProducerConfig, Result, Step},
    config::StreamsConfig,
    dsl::engine::{TopicRef, Topology},
    runtime::{
        io::wake::{Park, ThreadWaker},
        topics::{self, Topic},
    },
};

/// Says that an application has written all results of its input.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Finished {
    /// The keys of its output topics.
    pub(super) outputs: Vec<u64>,
    /// The highest event time of that input.
    pub(crate) time_ms: i64,
    /// The sum of the end offsets of each source topic, also of the applications that it follows.
    ends: BTreeMap<String, i64>,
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
        self.config.exactly_once() && !self.topology.output_plans().is_empty()
    }

    /// Returns the combined reports of the applications that `written_by` names, or what one of them lacks.
    pub(crate) fn writers(&self, admin: &mut dyn Admin) -> Result<std::result::Result<Finished, String>> {
        let mut all = Finished::default();
        for name in BTreeSet::from_iter(self.topology.order_plan().written_by.values()) {
            let Some(finished) = self.horizon.finished(name) else {
                return Ok(Err(format!("{name} has not finished, or does not write the topic")));
            };
            let ends = end_sums(admin, finished.ends.keys().cloned().collect())?;
            if let Some(topic) = ends.keys().find(|topic| ends[*topic] != finished.ends[*topic]) {
                return Ok(Err(format!("{topic} has new records since {name} finished")));
            }
            all.time_ms = all.time_ms.max(finished.time_ms);
            all.ends.extend(ends);
        }
        Ok(Ok(all))
    }

    /// Adds the application's own topics to the reports of its `writers`. Call it before the last check of the lag.
    pub(crate) fn describe(&self, admin: &mut dyn Admin, writers: &Finished) -> Result<Finished> {
        let sources = self.topology.subtopologies().iter().flat_map(|part| &part.sources);
        let sources = sources.filter(|topic| matches!(topic, TopicRef::External(_)));
        let mut ends = end_sums(admin, sources.map(|topic| topic.name().to_string()).collect())?;
        ends.extend(writers.ends.clone());
        let (plans, mut cluster_id) = (self.topology.output_plans(), None);
        let names = Vec::from_iter(plans.keys().flatten().map(ToString::to_string));
        let mut outputs = report::keys(admin, &mut cluster_id, &names)?;
        outputs.extend((plans.contains_key(&None)).then(|| report::dynamic_key(cluster_id.as_deref())));
        let time_ms = writers.time_ms;
        Ok(Finished { outputs, time_ms, ends })
    }

    /// Writes the report. It creates the progress topic, because the next application may start only later.
    pub(crate) fn report(&self, admin: &mut dyn Admin, finished: Finished) -> Result<()> {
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

fn end_sums(admin: &mut dyn Admin, topics: Vec<String>) -> Result<BTreeMap<String, i64>> {
    if topics.is_empty() {
        return Ok(BTreeMap::new());
    }
    let partitions = admin.partitions(&topics, REQUEST_TIMEOUT)?;
    let bounds = admin.offsets(&partitions, Isolation::ReadCommitted, REQUEST_TIMEOUT)?;
    let mut sums = BTreeMap::from_iter(topics.into_iter().map(|topic| (topic, 0)));
    for (partition, (_, end)) in partitions.iter().zip(bounds) {
        *sums.entry(partition.topic.to_string()).or_default() += end;
    }
    Ok(sums)
}
