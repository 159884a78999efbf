//! Removes stale offset metadata of *returning* operators: those that were removed earlier and are now added again.
//!
//! While the topology does not read a topic, no task commits its offsets, so their metadata still describes the removed
//! operator. A task would wrongly conclude that the changelog was lost, or that it has already sent the operator the
//! existing rows of its table (the back-fill).

use std::collections::BTreeSet;

use super::{AttemptResult, ClusterAdmin, Deployment, Failure, REQUEST_TIMEOUT, Stage};
use crate::{
    cluster::OffsetToCommit,
    dsl::{
        engine::Topology,
        topology::{changes, manifest::Manifest},
    },
    error::{Error, ErrorKind},
    task::CommittedMetadata,
};

pub(super) type MetadataCorrection = (OffsetToCommit, String);

/// Returns the offsets whose metadata must be corrected. `is_alone` means that the group has no members. Read `offsets`
/// before this call: a changelog that is missing now then proves that no task of this version wrote them.
pub(super) fn corrections(
    admin: &mut ClusterAdmin<'_>,
    topology: &Topology,
    (old, new): (&Manifest, &Manifest),
    offsets: &[OffsetToCommit],
    is_alone: bool,
) -> AttemptResult<Vec<MetadataCorrection>> {
    let added = new.stores.iter().filter(|(name, _)| !old.stores.contains_key(*name));
    let logged = added
        .clone()
        .filter_map(|(name, store)| Some((&**name, &**store.changelog_topic()?)));
    let topics = Vec::from_iter(logged.clone().map(|(_, topic)| topic.to_owned()));
    let existing = match topics.is_empty() {
        true => Vec::new(),
        false => admin.topics.partition_counts(&topics, REQUEST_TIMEOUT)?,
    };
    let discarded = Vec::from_iter(logged.filter(|(_, topic)| existing.iter().all(|(name, _)| name != topic)));
    let (stores, mut returning) = (
        Vec::from_iter(discarded.iter().map(|(store, _)| *store)),
        BTreeSet::new(),
    );
    // A returning input was not read for a while. If its task read other inputs meanwhile, their joins missed updates.
    let was_read = |topic: &String| old.stores.values().any(|store| store.task_inputs.contains(topic));
    for (_, store) in added.filter(|(_, store)| is_alone && store.task_inputs.iter().any(was_read)) {
        returning.extend(store.inputs.iter().filter(|topic| !was_read(topic)).map(String::as_str));
    }
    let outdated = changes::outdated_entries(topology, &stores, false);
    let with_joins = (!returning.is_empty()).then(|| changes::outdated_entries(topology, &stores, true));
    let correct = |offset: &OffsetToCommit| {
        let is_returning = returning.contains(&*offset.partition.topic);
        let outdated = with_joins.as_ref().filter(|_| is_returning).unwrap_or(&outdated);
        let metadata = CommittedMetadata::without(&offset.metadata, &discarded, outdated)?;
        Some((offset.clone(), metadata))
    };
    Ok(offsets.iter().filter_map(correct).collect())
}

impl Deployment {
    /// Commits the corrected metadata. This runs before the new manifest is written, so that the next start repeats the
    /// correction after a crash.
    pub(super) fn correct_offsets(&mut self, admin: &mut ClusterAdmin<'_>) -> AttemptResult {
        let corrections = match &self.stage {
            Stage::PrepareGroup(Some(record)) if !record.corrections.is_empty() => record.corrections.clone(),
            _ => return Ok(()),
        };
        let (group, prepared) = (
            &self.config.application_id,
            std::mem::replace(&mut self.stage, Stage::Inspect),
        );
        let current = admin.committed(group)?;
        let is_current = |(offset, _): &MetadataCorrection| {
            let found = current.binary_search_by(|other| other.partition.cmp(&offset.partition));
            found.is_ok_and(|index| current[index] == *offset)
        };
        if !corrections.iter().all(is_current) {
            return Err(self.concurrent_change());
        }
        let offsets = corrections
            .into_iter()
            .map(|(offset, metadata)| OffsetToCommit { metadata, ..offset });
        // The broker rejects this commit while the group has members.
        admin.commit(group, &Vec::from_iter(offsets)).map_err(|error| {
            let message =
                format!("an operator that was removed earlier returns, and its offsets cannot be updated: {error}");
            Failure::Retriable(
                Error::new(ErrorKind::TopologyChanged, message).advised("stop all instances, then start this version"),
            )
        })?;
        self.stage = prepared;
        Ok(())
    }
}
