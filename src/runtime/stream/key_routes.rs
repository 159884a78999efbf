//! Detects two versions of an exact topology that write one repartition topic with different key encodings.
//!
//! Start-up recognizes a new encoding by the stored keys. While there are none, both versions can join the group.

use std::collections::BTreeMap;

use crate::{
    cluster::{TopicPartition, internal::RecordBatch},
    dsl::{
        internal::{IntoOrdered, KeyRoute, changes},
        topology::Topology,
    },
    error::{Error, ErrorKind, Result},
    hosting::views::Views,
    runtime::shared::routes::{partition_key, routed_stores},
    task::{order::unstamped, partition_of},
};

/// A new encoding moves most keys, so a few records of each batch are enough.
const SAMPLE_RECORDS: usize = 16;

/// The routes of the repartition topics that feed stores and whose keys can have several encodings.
pub(crate) struct KeyRoutes(BTreeMap<String, KeyRoute>);

impl KeyRoutes {
    pub(crate) fn new(topology: &Topology, id: &str) -> Self {
        let parts = topology
            .subtopologies()
            .iter()
            .filter(|_| topology.event_time().is_exact());
        let stateful = parts.filter(|part| !routed_stores(topology, part, id).0.is_empty());
        Self(
            stateful
                .flat_map(|part| changes::input_routes(topology, part, id))
                .into_map(),
        )
    }

    pub(super) fn check(&self, partition: &TopicPartition, records: &dyn RecordBatch, views: &Views) -> Result<()> {
        let Some((topic, route)) = self.0.get_key_value(&*partition.topic) else {
            return Ok(());
        };
        let Some(count) = views
            .partitions(std::slice::from_ref(topic))
            .filter(|count| *count > partition.partition)
        else {
            return Ok(());
        };
        let records = (0..records.len()).map(|n| records.get(n));
        // A record without a stamp is from another producer, such as a replay of dead letters.
        let own = records.filter(|record| {
            record
                .value
                .and_then(unstamped)
                .is_some_and(|value| Some(value) != record.value)
        });
        let mut keys = own
            .filter_map(|record| partition_key(route, record.key?))
            .take(SAMPLE_RECORDS);
        if keys.all(|key| partition_of(&key, count) == partition.partition) {
            return Ok(());
        }
        let message = "a record was partitioned by another key encoding, so the results of its key would be split";
        Err(Error::new(ErrorKind::TopologyChanged, message).at(partition.topic.clone(), partition.partition).advised(
            "stop all instances, reset the application, and start a single version whose key serde is deterministic; see docs/keys.md",
        ))
    }
}
