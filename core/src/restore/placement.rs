//! Scans a changelog partition for rows whose keys now belong to another partition.

use crate::{
    dsl::{
        engine::RawRecord,
        internal::{StoreKeys, murmur2},
        serde::SerdeError,
    },
    error::Result,
    state::internal::{ChangelogRecord, LiveRows, TaskDatabase, unstaged},
    task::partition_of,
};

/// The reason why a row is, or may be, in the wrong partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finding {
    /// Records with the row's key go to another partition.
    Misplaced,
    /// The row is misplaced if its custom processor stores rows by record key. Holds the hash of the key.
    MaybeMisplaced(u32),
    /// The row's key has an outdated encoding, so other rows may be misplaced.
    Outdated,
    /// The key of the record that wrote the row is unknown.
    Shared,
    /// The row's key has a different type than the record keys.
    Unrouted,
    /// The row's key cannot be deserialized.
    Unreadable,
}

/// The scan of one changelog partition.
pub struct PlacementScan {
    pub keys: StoreKeys,
    pub partition: i32,
    /// The partition count of the store's repartition topic.
    partitions: i32,
    rows: LiveRows<Finding>,
    /// `(has_value, has_outdated_key)` of the last changelog record with a value. If the scan has seen only tombstones,
    /// the pair describes the last tombstone.
    last_flags: Option<(bool, bool)>,
}

impl PlacementScan {
    pub fn new(keys: StoreKeys, partition: i32, partitions: i32) -> Self {
        Self {
            rows: LiveRows::new(keys.spec.kind.clone()),
            keys,
            partition,
            partitions,
            last_flags: None,
        }
    }

    /// Adds the next changelog record to the scan.
    ///
    /// # Errors
    /// Fails if the serde is unavailable.
    pub fn add(&mut self, record: &RawRecord<'_>) -> Result<()> {
        let Some(changelog_key) = record.key.filter(|_| !TaskDatabase::is_clock_record(record.key)) else {
            return Ok(());
        };
        let key = self.rows.key_in(changelog_key);
        if unstaged(key).is_some() {
            return Ok(());
        }
        let has_value = record.value.is_some();
        let (new_key, finding) = match self.classify_key(key) {
            Ok((new_key, finding)) => {
                if has_value || self.last_flags.is_none_or(|(had_value, _)| !had_value) {
                    self.last_flags = Some((has_value, new_key != key));
                }
                (new_key, finding)
            }
            Err(cause) if cause.is_unavailable() => {
                return Err(super::keys::MigrationFailure::from(cause).in_store(&self.keys));
            }
            Err(_) => (key.to_vec(), Some(Finding::Unreadable)),
        };
        let record = ChangelogRecord {
            key: changelog_key,
            value: record.value,
            timestamp: record.timestamp,
            offset: record.offset,
            headers: None,
        };
        self.rows.apply(&record, &new_key, finding);
        Ok(())
    }

    fn classify_key(&self, key: &[u8]) -> std::result::Result<(Vec<u8>, Option<Finding>), SerdeError> {
        let (partition_key_bytes, new_key) = (self.keys.partition_key(key)?, self.keys.canonical(key)?);
        let finding = match partition_key_bytes {
            None if self.keys.is_shared => Some(Finding::Shared),
            None => Some(Finding::Unrouted),
            Some(bytes) if partition_of(&bytes, self.partitions) == self.partition => {
                (new_key != key).then_some(Finding::Outdated)
            }
            Some(_) if self.keys.is_ordered && new_key == key => None,
            Some(bytes) if self.keys.is_custom && new_key == key => Some(Finding::MaybeMisplaced(murmur2(&bytes))),
            Some(_) => Some(Finding::Misplaced),
        };
        Ok((new_key, finding))
    }

    /// Returns the findings about rows that still exist.
    pub fn findings(&self) -> impl Iterator<Item = Finding> {
        self.rows.notes().copied()
    }

    /// Returns whether there are rows, and the serde can read none of the keys.
    pub fn is_unreadable(&self) -> bool {
        self.last_flags.is_none() && self.findings().next().is_some()
    }

    /// Returns whether the last readable key, if there is one, has another encoding than the serde writes.
    pub fn is_outdated(&self) -> Option<bool> {
        self.last_flags.map(|(_, is_outdated)| is_outdated)
    }

    /// Returns whether a row is misplaced, even one that only the previous version's retention keeps.
    pub fn has_misplaced_rows(&self) -> bool {
        self.rows.notes_with_expired().any(|f| *f == Finding::Misplaced)
    }

    /// Returns whether the last records of a changelog suggest that the key encoding has changed since they were written.
    pub fn suggests_change(&self) -> bool {
        self.is_outdated() == Some(true) || self.findings().any(|f| f == Finding::Misplaced)
    }
}
