//! Detects changelog data loss.
//!
//! The broker silently recreates a deleted changelog as an empty topic. There are two signs of that: the changelog's
//! offsets move backwards while a task writes to it, or it is empty although the offset metadata lists the store as
//! having records. The second sign is visible even to an instance without local state.

use std::sync::Arc;

use crate::{
    error::{Error, ErrorKind, Result},
    state::internal::StoreIndex,
    task::{
        format::{Lineage, LogPosition},
        input::{Input, TaskLogs},
    },
};

/// The maximum number of changelog positions per task, because brokers limit the size of offset metadata.
const MAX_CHANGELOGS: usize = 64;

/// A store with a dedicated changelog topic.
pub struct LoggedStore {
    pub store: StoreIndex,
    pub name: Arc<str>,
    pub changelog: Arc<str>,
    /// The next changelog offset to write, which the store's rows reflect. `None` if nothing was ever written.
    pub position: Option<i64>,
}

impl LoggedStore {
    fn has_records(&self) -> bool {
        self.position.is_some_and(|p| p > 0)
    }

    /// Records the changelog position after a commit, and fails if it has moved backwards.
    fn advance(&mut self, position: i64, partition: i32) -> Result<()> {
        match self.position.replace(position) {
            Some(before) if position < before => {
                let message =
                    format!("the changelog has gone back from offset {before} to {position}: it was created again");
                Err(Error::new(ErrorKind::ChangelogLost, message).at(self.changelog.clone(), partition))
            }
            _ => Ok(()),
        }
    }
}

/// Returns the changelog positions for the offset metadata. `opened` has the topic IDs.
pub(super) fn positions(stores: &[LoggedStore], opened: &Lineage) -> Vec<LogPosition> {
    let (written, empty): (Vec<_>, Vec<_>) = stores.iter().partition(|store| store.has_records());
    let position = |store: &LoggedStore| {
        let id = opened.position(&store.changelog).and_then(|log| log.id);
        LogPosition::of_store(&store.name, id, store.position.unwrap_or(0))
    };
    written
        .into_iter()
        .chain(empty)
        .take(MAX_CHANGELOGS)
        .map(position)
        .collect()
}

/// The changelogs of a task, with their positions as of the last commit.
pub(crate) struct Changelogs {
    logged: Vec<LoggedStore>,
    /// Stores whose changelog is a source topic, with the topic.
    in_source: Vec<(StoreIndex, Arc<str>)>,
}

impl Changelogs {
    pub(crate) fn new(logged: Vec<LoggedStore>, in_source: Vec<(StoreIndex, Arc<str>)>) -> Self {
        Self { logged, in_source }
    }

    pub(super) fn stores(&self) -> &[LoggedStore] {
        &self.logged
    }

    /// Updates the positions, and fails if one has moved backwards.
    pub(super) fn advance(&mut self, positions: &[(StoreIndex, i64)], partition: i32) -> Result<()> {
        for (store, position) in positions {
            if let Some(logged) = self.logged.iter_mut().find(|l| l.store == *store) {
                logged.advance(*position, partition)?;
            }
        }
        Ok(())
    }

    pub(super) fn add_source_offsets(&self, inputs: &[Input], positions: &mut Vec<(StoreIndex, i64)>) {
        for (store, topic) in &self.in_source {
            let input = inputs.iter().find(|input| input.partition().topic == *topic);
            if let Some(offset) = input.and_then(Input::committed_offset) {
                // This store was restored from its source topic. Its checkpoint stays an offset of that topic until
                // the task is reopened, even if a new changelog has been backfilled meanwhile.
                positions.retain(|(logged, _)| logged != store);
                positions.push((*store, offset));
            }
        }
    }

    /// Returns the lineage to store in the database: these source positions, and the last committed changelog
    /// positions.
    pub(super) fn lineage_at(&self, logs: &TaskLogs, sources: &[LogPosition]) -> Lineage {
        let opened = &logs.opened;
        let changelogs = self.logged.iter().filter_map(|store| {
            let mut log = opened.position(&store.changelog)?;
            log.offset = store.position.unwrap_or(0);
            Some(log)
        });
        Lineage {
            logs: changelogs
                .chain(sources.iter().chain(&logs.coverage).copied())
                .collect(),
            ..*opened
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::task::format::{CommittedInput, LoggedStores, metadata::OffsetMetadata};
    use crate::{
        cluster::TopicPartition,
        dsl::{engine::OffsetReset, internal::SourceIndex},
        task::CommittedMetadata,
    };

    fn store(position: Option<i64>) -> LoggedStore {
        LoggedStore {
            store: StoreIndex(0),
            name: "counts".into(),
            changelog: "app-counts-changelog".into(),
            position,
        }
    }

    fn committed(stores: &[LoggedStore]) -> CommittedInput {
        let metadata = OffsetMetadata {
            changelogs: positions(stores, &Lineage::default()),
            ..OffsetMetadata::default()
        };
        CommittedInput {
            partition: TopicPartition::new("in", 0),
            source: SourceIndex(0),
            committed: Some((7, metadata.encode())),
            reset: OffsetReset::Earliest,
            since: None,
        }
    }

    #[test]
    fn metadata_lists_only_stores_with_records() {
        let inputs = [committed(&[store(None), store(Some(0))]), committed(&[store(Some(3))])];
        let found = LoggedStores::of(&inputs);
        assert!(found.contains("counts") && !found.contains("count"));
        assert!(!LoggedStores::of(&inputs[..1]).contains("counts"));
    }

    #[test]
    fn legacy_store_name_entries_are_decoded() {
        let mut input = committed(&[]);
        let text = "AgAAAAAAAAAFAAAAAgAAABhtaWxsc3RyZWFtLWxvZ2dlZC9jb3VudHMAAAAAAAAAAQAAAApwZXItbWludXRlAAAAAAAAAE0=";
        input.committed = Some((7, text.into()));
        let found = LoggedStores::of(&[input]);
        assert!(found.contains("counts") && !found.contains("per-minute"));
        assert_eq!(
            CommittedMetadata::value_of(&CommittedMetadata::decode(text).processors, "per-minute"),
            Some(77)
        );
    }

    #[test]
    fn store_list_fits_the_broker_metadata_limit() {
        let many = |count: usize| -> Vec<LoggedStore> {
            let named = |n| LoggedStore {
                name: format!("{n}-{}", "x".repeat(80)).into(),
                ..store(Some(1))
            };
            (0..count).map(named).collect()
        };
        for count in [1, 30, MAX_CHANGELOGS, 1000] {
            let input = committed(&many(count));
            assert!(input.committed.as_ref().unwrap().1.len() < 2048);
            let found = LoggedStores::of(&[input]);
            let known = many(count).iter().filter(|s| found.contains(&s.name)).count();
            assert_eq!(known, count.min(MAX_CHANGELOGS));
        }
    }

    #[test]
    fn decreasing_changelog_offset_is_reported_as_recreation() {
        let mut logged = store(None);
        logged.advance(5, 0).unwrap();
        logged.advance(5, 0).unwrap();
        let error = logged.advance(2, 0).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ChangelogLost);
        assert_eq!(error.context().topic.as_deref(), Some("app-counts-changelog"));
    }
}
