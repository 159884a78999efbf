//! Checks that a task's committed offsets and local state belong to the current topics, which may have been recreated.
//!
//! The check runs when the task opens. Offsets and state both carry a *lineage*: the IDs and positions of their topics.
//!
//! In `millstream-core`, `task/format/lineage.rs` defines the lineage, and `task/input/continuity.rs` handles a log that changes
//! under a running task. Stream threads commit start positions and idle offsets, so that a lost offset differs from a
//! new partition.

mod inputs;
mod stores;

use std::{collections::BTreeMap, time::Duration};

use super::{
    lookups::Lookups,
    updater::{OpenRequest, UpdaterParts, restore_error},
};
use crate::{
    cluster::{
        Admin, ClusterError, Isolation, OffsetToCommit, TopicId, TopicPartition,
        internal::codes::GROUP_AUTHORIZATION_FAILED,
    },
    dsl::{
        engine::TopicRef,
        internal::IntoOrdered,
        topology::{Subtopology, Topology},
    },
    error::{Error, ErrorKind, Result},
    restore::Changelog,
    runtime::{REQUEST_TIMEOUT, io::retry::retry_if_transient, shared::topology::backup_group},
    state::internal::TaskDatabase,
    task::{CommittedInput, Lineage, LogId, LogPosition, Origin, SourceLog, TaskLogs, order::has_checkpoint},
};

/// Returns whether any task has a store. If so, the offsets of stateless tasks matter too, as they may feed that store.
pub(in crate::runtime) fn has_state(topology: &Topology) -> bool {
    topology.subtopologies().iter().any(|s| !s.stores.is_empty())
}

/// Returns whether a lost offset must be noticed, because reading input again would corrupt state or repeat exact output.
pub(in crate::runtime) fn guards_offsets(topology: &Topology) -> bool {
    has_state(topology) || topology.event_time().is_exact()
}

/// Returns the value of [`Lineage::cluster`].
pub(in crate::runtime) fn cluster_hash(admin: &mut dyn Admin) -> std::result::Result<u32, ClusterError> {
    Ok(Lineage::hash(&admin.cluster_id(REQUEST_TIMEOUT)?.unwrap_or_default()))
}

pub(crate) struct TopicIds(BTreeMap<String, Option<LogId>>);

impl TopicIds {
    pub(crate) fn fetch(admin: &mut dyn Admin, topics: Vec<String>, timeout: Duration) -> Result<Self> {
        Self::fetch_with(topics, |topics| admin.topic_ids(topics, timeout))
    }

    fn fetch_with(
        mut topics: Vec<String>,
        request: impl FnOnce(&[String]) -> std::result::Result<Vec<Option<TopicId>>, ClusterError>,
    ) -> Result<Self> {
        topics.sort();
        topics.dedup();
        let ids = match topics.is_empty() {
            true => Vec::new(),
            false => request(&topics).map_err(retry_if_transient)?,
        };
        Ok(Self(
            topics
                .into_iter()
                .zip(ids.into_iter().map(|id| id.map(LogId::of)))
                .into_map(),
        ))
    }

    pub(crate) fn get(&self, topic: &str) -> Option<LogId> {
        self.0.get(topic).copied().flatten()
    }
}

pub(crate) struct CheckedLogs {
    pub(in crate::runtime) logs: TaskLogs,
    pub(in crate::runtime) sources: Vec<SourceLog>,
    /// Start positions that have to be committed before the task runs.
    pub(in crate::runtime) start_offsets: Vec<OffsetToCommit>,
    /// Inputs whose committed offset has no topic ID, although the topic has one.
    pub(in crate::runtime) unconfirmed: Vec<TopicPartition>,
    /// The high watermarks of the task's history partitions and their source partitions.
    pub(in crate::runtime) history_ends: BTreeMap<TopicPartition, i64>,
    /// Whether local state was discarded.
    pub(in crate::runtime) is_wiped: bool,
}

pub(in crate::runtime) struct TaskLogMetadata<'a> {
    request: &'a OpenRequest,
    subtopology: &'a Subtopology,
    has_state: bool,
    guards_offsets: bool,
    cluster: u32,
    ids: TopicIds,
    /// The lineage of each input whose committed offset has one.
    committed: BTreeMap<TopicPartition, Lineage>,
    /// The first and the end offset of each input without a committed offset.
    bounds: BTreeMap<TopicPartition, (i64, i64)>,
    ordered_ends: BTreeMap<TopicPartition, i64>,
}

/// Fails if an input's offset is only in the backup group. This instance has then joined just after another one deleted
/// the streams group, which it must leave, so that the offsets can be restored.
fn check_backup(parts: &UpdaterParts, inputs: &[CommittedInput], lookups: &mut Lookups) -> Result<()> {
    let mut missing = inputs.iter().filter(|input| input.committed.is_none()).peekable();
    if missing.peek().is_none() || parts.config.group.is_classic() {
        return Ok(());
    }
    if lookups.backup.is_none() {
        let mut groups = parts.cluster.group_admin(&parts.application_id)?;
        lookups.backup = Some(match groups.committed(&backup_group(&parts.config), REQUEST_TIMEOUT) {
            Err(error) if error.code == GROUP_AUTHORIZATION_FAILED => Ok(Vec::new()),
            offsets => offsets.map_err(retry_if_transient),
        });
    }
    let backup = lookups.backup.clone().transpose()?.unwrap_or_default();
    if missing.any(|input| backup.iter().any(|offset| offset.partition == input.partition)) {
        let message = "this instance joined the group while a deployment was recreating it";
        return Err(Error::new(ErrorKind::TopologyChanged, message)
            .advised("start the intended version again, which restores the offsets"));
    }
    Ok(())
}

impl<'a> TaskLogMetadata<'a> {
    /// Fetches all metadata up front, so that no request can fail while the database is open.
    pub(in crate::runtime) fn take(
        parts: &mut UpdaterParts,
        request: &'a OpenRequest,
        subtopology: &'a Subtopology,
        inputs: &[CommittedInput],
        changelogs: &[Changelog],
        lookups: &mut Lookups,
    ) -> Result<Self> {
        check_backup(parts, inputs, lookups)?;
        let admin = parts.admin.as_mut();
        let cluster = match parts.cluster_hash {
            Some(known) => known,
            None => cluster_hash(admin).map_err(retry_if_transient)?,
        };
        parts.cluster_hash = Some(cluster);
        let missing = inputs.iter().filter(|i| i.committed.is_none());
        let missing: Vec<_> = missing.map(|i| i.partition.clone()).collect();
        let isolation = parts.config.isolation();
        let bounds = lookups
            .offsets(admin, &missing, isolation)
            .map_err(retry_if_transient)?;
        let partitions = inputs
            .iter()
            .map(|i| &i.partition)
            .chain(changelogs.iter().map(|c| &c.partition));
        let lineage = |input: &CommittedInput| {
            let (offset, metadata) = input.committed.as_ref()?;
            let lineage = Lineage::of_offset(&input.partition.topic, *offset, metadata)?;
            (lineage.cluster == cluster).then(|| (input.partition.clone(), lineage))
        };
        let log_metadata = Self {
            request,
            subtopology,
            has_state: has_state(&parts.topology),
            guards_offsets: guards_offsets(&parts.topology),
            cluster,
            ordered_ends: match parts.topology.event_time().ordering_slack() {
                Some(_) => ordered_ends(admin, subtopology, inputs, cluster)?,
                None => BTreeMap::new(),
            },
            ids: TopicIds::fetch_with(partitions.map(|p| p.topic.to_string()).collect(), |topics| {
                lookups.topic_ids(admin, topics)
            })?,
            committed: inputs.iter().filter_map(lineage).into_map(),
            bounds: missing.into_iter().zip(bounds).into_map(),
        };
        own_changelogs(changelogs).try_for_each(|changelog| log_metadata.check_changelog(changelog))?;
        Ok(log_metadata)
    }

    /// Discards local state that was built from topics that have since been recreated, or before an application reset.
    /// Then decides where each input starts.
    pub(in crate::runtime) fn apply(
        &self,
        inputs: &mut [CommittedInput],
        changelogs: &mut [Changelog],
        database: &mut TaskDatabase,
        now_ms: i64,
    ) -> Result<CheckedLogs> {
        let generation = self.committed.values().map(|lineage| lineage.generation).max();
        let is_wiped = stores::wipe_stores_of_other_logs(database, changelogs, &self.ids, generation, now_ms)
            .map_err(restore_error)?;
        let local = stores::lineage(database).map_err(restore_error)?;
        let sources = self.sources(inputs, changelogs, local.as_ref())?;
        for (input, _) in inputs
            .iter_mut()
            .zip(&sources)
            .filter(|(_, log)| log.origin == Origin::Recreated)
        {
            // Keep the metadata, because it also holds the values of processors.
            if let Some((offset, _)) = &mut input.committed {
                *offset = 0;
            }
            for table in changelogs.iter_mut().filter(|c| c.partition == input.partition) {
                table.limit = Some(0);
            }
        }
        let has_empty_changelogs = own_changelogs(changelogs).map(|c| c.bounds.end).max() == Some(0);
        let log = |c: &Changelog| LogPosition::new(&c.partition.topic, self.ids.get(&c.partition.topic), 0);
        let opened = Lineage {
            cluster: self.cluster,
            generation: generation.unwrap_or(if has_empty_changelogs { now_ms } else { 0 }),
            logs: own_changelogs(changelogs).map(log).collect(),
            leader_epoch: None,
        };
        let without_id = inputs
            .iter()
            .zip(&sources)
            .filter(|(_, log)| log.id.is_none() && log.opened_id.is_some());
        Ok(CheckedLogs {
            unconfirmed: without_id.map(|(input, _)| input.partition.clone()).collect(),
            start_offsets: self.start_offsets(inputs, &sources, opened.clone()),
            sources,
            is_wiped,
            history_ends: BTreeMap::new(),
            logs: TaskLogs {
                opened,
                ordered_ends: self.ordered_ends.clone(),
                has_stores: !self.subtopology.stores.is_empty(),
                ..TaskLogs::default()
            },
        })
    }

    /// Returns the positions in `topic` that the task's offset metadata records.
    fn committed_positions(&self, topic: &str) -> impl Iterator<Item = LogPosition> {
        self.committed
            .values()
            .filter_map(move |lineage| lineage.position(topic))
    }
}

impl UpdaterParts {
    /// Discards the stores of a standby replica that were built from changelogs with other topic IDs.
    pub(in crate::runtime) fn check_standby_logs(
        &mut self,
        database: &mut TaskDatabase,
        changelogs: &[Changelog],
        now_ms: i64,
    ) -> Result<()> {
        let topics = changelogs.iter().map(|c| c.partition.topic.to_string());
        let ids = TopicIds::fetch(self.admin.as_mut(), topics.collect(), REQUEST_TIMEOUT)?;
        stores::wipe_stores_of_other_logs(database, changelogs, &ids, None, now_ms).map_err(restore_error)?;
        Ok(())
    }
}

/// Returns the high watermarks of the repartition inputs whose offset metadata has lost its ordering checkpoint.
fn ordered_ends(
    admin: &mut dyn Admin,
    subtopology: &Subtopology,
    inputs: &[CommittedInput],
    cluster: u32,
) -> Result<BTreeMap<TopicPartition, i64>> {
    let is_lost = |input: &&CommittedInput| {
        matches!(
            subtopology.sources.get(input.source.0 as usize),
            Some(TopicRef::Internal(_))
        ) && input
            .committed
            .as_ref()
            .is_some_and(|(_, metadata)| !has_checkpoint(metadata, cluster))
    };
    let partitions: Vec<_> = inputs
        .iter()
        .filter(is_lost)
        .map(|input| input.partition.clone())
        .collect();
    if partitions.is_empty() {
        return Ok(BTreeMap::new());
    }
    let bounds = admin.offsets(&partitions, Isolation::ReadUncommitted, REQUEST_TIMEOUT);
    let ends = bounds.map_err(retry_if_transient)?.into_iter().map(|(_, end)| end);
    Ok(partitions.into_iter().zip(ends).into_map())
}

/// Returns the changelogs that are not source topics.
fn own_changelogs(changelogs: &[Changelog]) -> impl Iterator<Item = &Changelog> {
    changelogs.iter().filter(|changelog| changelog.limit.is_none())
}
