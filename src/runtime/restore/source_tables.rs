//! Decides whether a table is restored from its source topic or from a changelog.
//!
//! The topology alone does not determine this. After the source-table optimisation is switched off, the new changelog
//! is empty. The table is still restored from its source topic until a task has *backfilled* the changelog with its
//! rows. A [`TableMarker`] in the offset metadata records which of the two topics holds the table.

use std::{collections::BTreeSet, sync::Arc};

use super::updater::{OpenedTask, UpdaterParts, restore_error};
use crate::{
    cluster::{Isolation, OffsetToCommit, TaskId, TopicPartition},
    config::{StreamsConfig, TopologyChanges},
    dsl::{
        internal::IntoOrdered,
        topology::{StoreDefinition, Subtopology, Topology},
    },
    error::Result,
    restore::{Changelog, Replay},
    runtime::{REQUEST_TIMEOUT, io::retry::retry_if_transient, shared::preparations::incomplete_source_error},
    state::internal::{StoreIndex, TaskDatabase},
    task::{CommittedMetadata, LoggedStores, TableMarker},
};

/// The name of a metadata entry in a task's database. It has one line `<store> <topic>` per store, which names the
/// topic that the store's checkpoint refers to.
const STORE_TOPICS: &str = "store-topics";

/// One partition of a table that is filled from a source topic.
pub(crate) struct SourceTable {
    pub(in crate::runtime) replay: Replay,
    /// The committed offset of the source partition.
    pub(in crate::runtime) processed: i64,
    /// The marker that the task writes into its offset metadata.
    pub(in crate::runtime) marker: TableMarker,
    /// The changelog partition that has to be backfilled, and its end offset.
    pub(in crate::runtime) backfill: Option<(TopicPartition, i64)>,
    /// Whether the last committed marker already said that the table is restored from the source topic.
    was_in_source: bool,
}

/// Returns the tables that are restored from their source topics.
pub(in crate::runtime) fn in_source(tables: &[SourceTable]) -> impl Iterator<Item = &SourceTable> {
    tables.iter().filter(|table| table.marker.in_source)
}

/// Returns whether a store has a topic to be restored from.
pub(in crate::runtime) fn is_restored(store: &StoreDefinition) -> bool {
    store.changelog.is_some() || store.source_changelog.is_some()
}

/// Returns the source topics that serve as changelogs.
pub(in crate::runtime) fn source_changelogs(topology: &Topology) -> BTreeSet<Arc<str>> {
    let stores = topology.subtopologies().iter().flat_map(|s| &s.stores);
    stores.filter_map(|store| store.source_changelog.clone()).into_set()
}

/// Warns if standby replicas are configured but cannot be assigned: the coordinator of a streams group assigns them
/// only for sub-topologies that have a changelog topic.
pub(in crate::runtime) fn warn_of_missing_standbys(topology: &Topology, config: &StreamsConfig) {
    let wanted = config.group.standby_replicas.is_some_and(|replicas| replicas > 0);
    for s in topology.subtopologies() {
        if wanted && s.stores.iter().any(is_restored) && s.stores.iter().all(|store| store.changelog.is_none()) {
            tracing::warn!(
                subtopology = s.id,
                "a streams group assigns no standby replicas to a sub-topology whose stores are all restored from source topics; \
                 use GroupProtocol::Classic, or switch reuse_table_source_topics off"
            );
        }
    }
}

impl OpenedTask {
    /// Returns the checkpointed changelog offset of a store. Returns `None` if it is restored from a source topic.
    pub(in crate::runtime) fn changelog_position(&self, store: StoreIndex) -> Option<i64> {
        let of_source = in_source(&self.tables).any(|table| table.replay.store == store);
        self.database.offset(store).filter(|_| !of_source)
    }
}

impl UpdaterParts {
    /// Returns the source tables of a task that have a topic to be restored from.
    pub(in crate::runtime) fn source_tables(
        &mut self,
        subtopology: &Subtopology,
        task: TaskId,
        committed: &[OffsetToCommit],
    ) -> Result<Vec<SourceTable>> {
        let partition_of = |topic: Arc<str>| TopicPartition::new(topic, task.partition);
        let mut tables = Vec::new();
        for (index, store) in (0..).map(StoreIndex).zip(&subtopology.stores) {
            let topic = self.topology.plan().source_table_topic(&store.spec.name);
            let Some(topic) = topic.filter(|_| is_restored(store)) else {
                continue;
            };
            let partition = partition_of(topic.clone());
            let committed = committed.iter().find(|o| o.partition == partition);
            let text = committed.map_or("", |o| o.metadata.as_str());
            let metadata = CommittedMetadata::decode(text);
            let found = TableMarker::of(&metadata);
            let logged = match found {
                Some(marker) => !marker.in_source,
                None => LoggedStores::in_metadata(std::iter::once(text)).contains(&store.spec.name),
            };
            let found = found.unwrap_or_default();
            let mut backfill = None;
            if let Some(changelog) = &store.changelog
                && (found.in_source || (!logged && metadata.partition_time >= 0))
            {
                let changelog = partition_of(changelog.full_name(&self.application_id).into());
                let (_, end) = self.bounds_of(&changelog)?;
                // Earlier releases and Kafka Streams write no marker, so an empty changelog is the only evidence.
                backfill = (found.in_source || end == 0).then_some((changelog, end));
            }
            let in_source = store.changelog.is_none() || backfill.is_some();
            let table = SourceTable {
                replay: Replay {
                    topology: self.topology.clone(),
                    application_id: self.application_id.as_str().into(),
                    handlers: self.config.handlers.clone(),
                    globals: self.globals.reader().cloned(),
                    task,
                    store: index,
                    store_name: store.spec.name.clone(),
                    partition,
                    committed_time: metadata.partition_time,
                    partition_time: -1,
                },
                processed: committed.map_or(0, |o| o.offset),
                marker: TableMarker {
                    in_source,
                    switched: found.switched || (in_source && logged),
                },
                backfill,
                was_in_source: found.in_source,
            };
            if in_source && logged {
                self.check_source_is_complete(&table)?;
            }
            tables.push(table);
        }
        Ok(tables)
    }

    /// Returns the start offset and the high watermark of a partition.
    pub(in crate::runtime) fn bounds_of(&mut self, partition: &TopicPartition) -> Result<(i64, i64)> {
        let bounds = self.admin.offsets(
            std::slice::from_ref(partition),
            Isolation::ReadUncommitted,
            REQUEST_TIMEOUT,
        );
        Ok(bounds.map_err(retry_if_transient)?.first().copied().unwrap_or_default())
    }

    /// Fails if retention has deleted source records of a table that is about to lose its changelog.
    fn check_source_is_complete(&mut self, table: &SourceTable) -> Result<()> {
        let Replay {
            partition, store_name, ..
        } = &table.replay;
        let (first, _) = self.bounds_of(partition)?;
        if first == 0 || self.config.topology_changes == TopologyChanges::Always {
            return Ok(());
        }
        let policy = self
            .admin
            .topic_setting(&[partition.topic.to_string()], "cleanup.policy", REQUEST_TIMEOUT);
        if policy
            .map_err(retry_if_transient)?
            .into_iter()
            .flatten()
            .any(|policy| policy == "compact")
        {
            return Ok(());
        }
        Err(incomplete_source_error(store_name, partition, first))
    }

    /// Wipes each store whose checkpoint refers to another topic than it is now restored from. This happens if the
    /// source-table optimisation was switched on or off, or if the task ID belonged to another sub-topology.
    pub(in crate::runtime) fn discard_foreign_rows(
        &mut self,
        task: &str,
        database: &mut TaskDatabase,
        changelogs: &[Changelog],
        tables: &[SourceTable],
    ) -> Result<()> {
        let failed = |e| restore_error(e).task(task);
        let recorded_topics = database.note(STORE_TOPICS).map_err(failed)?;
        let recorded_topics = recorded_topics.as_deref().map(String::from_utf8_lossy);
        let mut lines = Vec::new();
        for changelog in changelogs {
            let Some(store) = database
                .specs()
                .get(changelog.store.0 as usize)
                .map(|spec| spec.name.clone())
            else {
                continue;
            };
            let topic = &*changelog.partition.topic;
            let line = format!("{store} {topic}");
            let table = tables.iter().find(|table| table.replay.store == changelog.store);
            let is_foreign = match &recorded_topics {
                Some(recorded_topics) => !recorded_topics.lines().any(|known| known == line),
                // An earlier release wrote this database, so it has no such entry.
                None => table.is_some_and(|table| table.marker.switched),
            };
            if is_foreign && database.offset(changelog.store).is_some() {
                if let Some(table) = table.filter(|table| table.marker.in_source && !table.was_in_source) {
                    self.check_source_is_complete(table)?;
                }
                tracing::info!(
                    task,
                    store = &*store,
                    topic,
                    "the local store is from another topology; restoring it from the beginning"
                );
                database.wipe(changelog.store).map_err(failed)?;
            }
            lines.push(line);
        }
        let current = lines.join("\n");
        if recorded_topics.unwrap_or_default() != current {
            database.write_note(STORE_TOPICS, current.as_bytes()).map_err(failed)?;
        }
        Ok(())
    }
}
