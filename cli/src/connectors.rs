//! Finds the sources and sinks of an application, from its positions topic and the groups of its sinks.
//!
//! The *positions topic* is an internal topic that records how far each source has read. A warm start, which fills the
//! state from past data, also records there how much of that data (its *history*) it has loaded.
use std::collections::{BTreeMap, BTreeSet};

use millstream::{
    client::ClusterExt,
    cluster::{Cluster, StartOffset},
    dsl::prelude::{BytesSerde, OptionSerde},
    internal::dsl::HistoryPlan,
};

use crate::{
    admin::{Application, ClusterAdmin},
    failure::{Failure, Result},
};

/// The content of the positions topic.
#[derive(Default)]
pub(crate) struct StoredPositions {
    /// The time of the last commit of each source.
    pub(crate) sources: BTreeMap<String, i64>,
    /// The keys under which a warm start has stored its positions.
    pub(crate) histories: BTreeSet<Vec<u8>>,
}

impl StoredPositions {
    /// Reads the positions topic, if it is among `topics`, which lists all topics of the cluster.
    pub(crate) fn read(cluster: &dyn Cluster, application: &str, topics: &[String]) -> Result<Self> {
        let (topic, mut positions) = (HistoryPlan::positions_topic(application), Self::default());
        if !topics.contains(&topic) {
            return Ok(positions);
        }
        let mut reader = cluster
            .reader(&topic, BytesSerde, OptionSerde::new(BytesSerde), StartOffset::Earliest)
            .map_err(positions_topic_failure)?;
        // The position of a source has the key `<name>/<split>`. A split is an independently read part of the source.
        // The position of a history has a topic name as its key, so its key never contains a slash.
        reader
            .read_to_end(|record| match String::from_utf8_lossy(&record.key).split_once('/') {
                Some((source, _)) => _ = positions.sources.insert(source.to_owned(), record.timestamp_ms),
                None if record.value.is_some() => _ = positions.histories.insert(record.key.clone()),
                None => _ = positions.histories.remove(&record.key),
            })
            .map_err(positions_topic_failure)?;
        Ok(positions)
    }

    /// Makes the next warm start load its history again. The positions of the sources are kept.
    pub(crate) fn delete_history_positions(&self, cluster: &dyn Cluster, application: &str) -> Result {
        if self.histories.is_empty() {
            return Ok(());
        }
        let tombstones = self.histories.iter().map(|key| (key.clone(), None::<Vec<u8>>));
        let topic = HistoryPlan::positions_topic(application);
        cluster
            .write(&topic, BytesSerde, OptionSerde::new(BytesSerde), tombstones)
            .map_err(positions_topic_failure)
    }
}

fn positions_topic_failure(error: millstream::Error) -> Failure {
    Failure::of_client(&error).during("the positions topic")
}

pub(crate) struct SinkGroup {
    pub(crate) name: String,
    pub(crate) group: String,
    /// `None` if the offsets or the topic cannot be read.
    pub(crate) lag: Option<i64>,
}

/// Finds the application's sinks among `groups`, which lists all groups of the cluster.
pub(crate) fn sinks(admin: &mut ClusterAdmin, application: &str, groups: &[String]) -> Vec<SinkGroup> {
    let prefix = format!("{application}-sink-");
    let sink = |group: &String| {
        let name = group.strip_prefix(&prefix)?.to_owned();
        let offsets = admin.committed(group).ok();
        // The ID of another application can have the same prefix, so check that a sink committed the offsets. An offset
        // that was set manually has no metadata, and is accepted too.
        let is_from_sink = |metadata: &str| metadata.is_empty() || metadata.starts_with("millstream-sink:");
        if !offsets.iter().flatten().all(|offset| is_from_sink(&offset.metadata)) {
            return None;
        }
        let reader = offsets.map(|offsets| Application {
            members: None,
            topology: None,
            committed: offsets.into_iter().map(|o| (o.partition.clone(), o)).collect(),
        });
        let lags = reader.and_then(|reader| admin.partition_lags(&reader).ok());
        Some(SinkGroup {
            name,
            group: group.clone(),
            lag: lags.map(|lags| lags.iter().map(|p| p.lag).sum()),
        })
    };
    groups.iter().filter_map(sink).collect()
}
