//! Detects input topics that the principal may not describe.
//!
//! When all offsets of a group are requested, brokers silently omit those of such topics, so the lag would be too low. A
//! request that names a topic fails instead. The names come from the group's topology or assignments, or else the manifest.
use std::collections::BTreeSet;

use indicatif::ProgressBar;
use millstream::{
    cluster::{Cluster, OffsetToCommit},
    internal::dsl::manifest::{self, Manifest},
};

use crate::{
    admin::{Application, ClusterAdmin},
    dead_letters::scan::OffsetRanges,
    failure::{Exit, Result},
};

/// Fails if an ACL hides an input topic of the application.
pub(crate) fn require_inputs(cluster: &dyn Cluster, admin: &mut ClusterAdmin, id: &str, found: &Application) -> Result {
    let mut topics = found.inputs();
    let is_listed = found.topology.is_some() || !found.assigned_topics().is_empty();
    // A plain consumer has no manifest, and its operator needs no ACL for one.
    if !is_listed && found.committed.values().any(has_stream_time) {
        let recorded = recorded_inputs(cluster, admin, id);
        topics.extend(recorded.map_err(|failure| failure.during("reading the input topics from the manifest"))?);
    }
    admin.partition_counts(&Vec::from_iter(topics)).map(drop)
}

/// Returns whether an offset's metadata contains a stream time. Both Millstream and Kafka Streams write one.
pub(crate) fn has_stream_time(offset: &OffsetToCommit) -> bool {
    // The metadata starts with a version byte and an eight-byte time. In Base64 that is `A`, or `T` in the compact form of
    // an ordered topology, and 11 characters.
    offset.metadata.starts_with(['A', 'T']) && offset.metadata.len() >= 12
}

/// Returns the repartition topics in the latest manifest, and the topics that the tasks with stores depend on.
fn recorded_inputs(cluster: &dyn Cluster, admin: &mut ClusterAdmin, id: &str) -> Result<BTreeSet<String>> {
    let all = manifests(cluster, admin, id)?.into_iter();
    let latest = all.max_by_key(|manifest| manifest.generation).unwrap_or_default();
    let stores = latest.stores.into_values();
    let of_stores = stores.flat_map(|store| store.sources.into_iter().chain(store.task_inputs));
    Ok(of_stores.chain(latest.repartition_topics).collect())
}

/// Returns the readable manifests of an application, in the order in which they were written.
pub(crate) fn manifests(cluster: &dyn Cluster, admin: &mut ClusterAdmin, id: &str) -> Result<Vec<Manifest>> {
    let ranges = match OffsetRanges::fetch(admin, &manifest::topic(id)) {
        Err(failure) if failure.exit == Exit::Missing => return Ok(Vec::new()),
        ranges => ranges?,
    };
    let mut all = Vec::new();
    ranges.read_raw(cluster, &ProgressBar::hidden(), &mut |_, record| {
        all.extend(Manifest::decode(record.value.unwrap_or_default()).ok());
        Ok(())
    })?;
    Ok(all)
}

/// Returns the topics in an assignment of the consumer protocol, or `None` if it has another format.
pub(crate) fn topics_of_assignment(bytes: &[u8]) -> Option<Vec<String>> {
    let (_version, rest) = bytes.split_first_chunk::<2>()?;
    let (count, mut rest) = rest.split_first_chunk()?;
    let next_topic = |_| {
        let (length, after) = rest.split_first_chunk()?;
        let (name, after) = after.split_at_checked(u16::from_be_bytes(*length).into())?;
        let (partitions, after) = after.split_first_chunk()?;
        rest = after.get((u32::from_be_bytes(*partitions) as usize).checked_mul(4)?..)?;
        String::from_utf8(name.to_vec()).ok()
    };
    (0..u32::from_be_bytes(*count)).map(next_topic).collect()
}
