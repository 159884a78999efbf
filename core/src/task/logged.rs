//! Detects changelog data loss.
//!
//! The broker silently recreates a deleted changelog as an empty topic. There are two signs of that: the changelog's
//! offsets move backwards while a task writes to it, or it is empty although the offset metadata lists the store as
//! having records. The second also works without local state.

use std::{collections::BTreeSet, sync::Arc};

use base64::{Engine, engine::general_purpose::STANDARD_NO_PAD};

use super::{CommittedInput, CommittedMetadata, metadata::number_of};
use crate::{
    error::{Error, ErrorKind, Result},
    state::StoreIndex,
};

/// The prefix of the offset metadata entry for stores with changelog records. It is followed by one store name, or by
/// [`MANY`] and the hashes of several.
const LOGGED: &str = "millstream-logged/";
/// Cannot occur in a store name.
const MANY: char = '*';
/// The maximum number of stores listed per sub-topology, because brokers limit the size of offset metadata.
const MOST: usize = 256;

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
    pub(super) fn advance(&mut self, position: i64, partition: i32) -> Result<()> {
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

/// Returns the metadata entry that lists the stores whose changelogs have records.
pub(super) fn mark(stores: &[LoggedStore]) -> Option<(String, i64)> {
    let numbers = stores.iter().filter(|s| s.has_records()).map(|s| short_number(&s.name));
    let numbers: BTreeSet<[u8; 4]> = numbers.take(MOST).collect();
    let bytes: Vec<u8> = numbers.iter().flatten().copied().collect();
    (!bytes.is_empty()).then(|| (format!("{LOGGED}{MANY}{}", STANDARD_NO_PAD.encode(bytes)), 1))
}

/// Returns whether a metadata entry is such a list rather than a processor's value.
pub(super) fn is_mark(name: &str) -> bool {
    name.starts_with(LOGGED)
}

/// Hashes a store name to 32 bits. Two stores of a task collide with a probability of one in four billion, in which
/// case a missing changelog that was never written to is reported as lost.
fn short_number(name: &str) -> [u8; 4] {
    let number = number_of(name);
    ((number ^ (number >> 32)) as u32).to_be_bytes()
}

/// The stores whose changelogs have records, according to the offset metadata.
#[derive(Debug, Default)]
pub struct LoggedStores {
    names: BTreeSet<String>,
    numbers: BTreeSet<[u8; 4]>,
}

impl LoggedStores {
    pub fn of(inputs: &[CommittedInput]) -> Self {
        let metadata = inputs.iter().filter_map(|i| i.committed.as_ref());
        Self::in_metadata(metadata.map(|(_, text)| text.as_str()))
    }

    pub fn in_metadata<'a>(metadata: impl Iterator<Item = &'a str>) -> Self {
        let processors = metadata.flat_map(|text| CommittedMetadata::decode(text).processors);
        let mut stores = Self::default();
        for (name, _) in processors {
            match name.strip_prefix(LOGGED).map(|rest| (rest, rest.strip_prefix(MANY))) {
                Some((_, Some(numbers))) => {
                    let bytes = STANDARD_NO_PAD.decode(numbers).unwrap_or_default();
                    stores.numbers.extend(bytes.as_chunks::<4>().0);
                }
                Some((name, None)) => {
                    stores.names.insert(name.to_owned());
                }
                None => {}
            }
        }
        stores
    }

    pub fn contains(&self, store: &str) -> bool {
        self.names.contains(store) || self.numbers.contains(&short_number(store))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        cluster::TopicPartition,
        dsl::engine::{OffsetReset, SourceIndex},
    };

    fn store(position: Option<i64>) -> LoggedStore {
        LoggedStore {
            store: StoreIndex(0),
            name: "counts".into(),
            changelog: "app-counts-changelog".into(),
            position,
        }
    }

    fn committed(processors: Vec<(String, i64)>) -> CommittedInput {
        let metadata = CommittedMetadata {
            partition_time: 1,
            processors,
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
        let inputs = [
            committed(Vec::new()),
            committed(mark(&[store(Some(3))]).into_iter().collect()),
        ];
        let found = LoggedStores::of(&inputs);
        assert!(found.contains("counts") && !found.contains("count"));
        assert!(!LoggedStores::of(&inputs[..1]).contains("counts"));
        assert_eq!((mark(&[store(None)]), mark(&[store(Some(0))])), (None, None));
    }

    #[test]
    fn legacy_store_name_entries_are_decoded() {
        let mut input = committed(Vec::new());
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
        for count in [1, 30, MOST, 1000] {
            let input = committed(mark(&many(count)).into_iter().collect());
            assert!(input.committed.as_ref().unwrap().1.len() < 2048);
            let found = LoggedStores::of(&[input]);
            let known = many(count).iter().filter(|s| found.contains(&s.name)).count();
            assert_eq!(known, count.min(MOST));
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
