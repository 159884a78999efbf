//! The versioned key-value store. `rows.rs` describes its rows. A deletion also writes a *deletion marker* row. When
//! the marker's segment expires, the store *reclaims* the marker: it deletes the marker, and also the key's row if the
//! key is still deleted.
pub(crate) mod rekey;
mod rows;

use std::cell::{Cell, RefCell};
use std::ops::Bound;
use std::rc::Rc;

use crate::rows::held::HeldRows;
use crate::stores::core::Core;
use crate::stores::key_value::Scan;
use crate::{Headers, Result, Row, StoreIndex, StoreKind, UpdateContext};

pub(crate) use self::rows::{NEWEST, Rows, Version};
use self::rows::{key_in_marker, marker_key, newest_key, segment_start};

/// What `put` returns if the version is older than the history retention and is dropped.
pub(crate) const NOT_PUT: i64 = i64::MIN;
/// What `put` returns if the version is the newest, so that its validity has no end.
pub(crate) const VALID_TO_UNDEFINED: i64 = -1;

/// The changelog header of a version that has become the newest of its key, although it is older than the history
/// retention. Restoration drops other records of that age.
pub(crate) const OLD_ROW: &str = "millstream-old-row";

/// The maximum number of deletion markers that one put reclaims. Reclaiming a whole segment would stall the put.
const MARKERS_PER_PUT: usize = 16;

/// The history retention settings.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Retention {
    pub(crate) history_ms: i64,
    segment_ms: i64,
}

impl Retention {
    pub(crate) fn of(kind: &StoreKind) -> Self {
        match *kind {
            StoreKind::Versioned {
                history_retention_ms,
                segment_interval_ms,
            } => Self {
                history_ms: history_retention_ms,
                segment_ms: segment_interval_ms.max(1),
            },
            _ => Self {
                history_ms: 0,
                segment_ms: 1,
            },
        }
    }

    pub(crate) fn segment(self, time: i64) -> i64 {
        time.max(0) / self.segment_ms
    }

    fn first_live_segment(self, max_timestamp_ms: i64) -> i64 {
        self.segment(self.history_start(max_timestamp_ms))
    }

    /// Returns the row key below which all superseded versions have expired.
    pub(crate) fn expired_below(self, max_timestamp_ms: i64) -> [u8; 9] {
        segment_start(self.first_live_segment(max_timestamp_ms))
    }

    pub(crate) fn history_start(self, max_timestamp_ms: i64) -> i64 {
        max_timestamp_ms.saturating_sub(self.history_ms)
    }
}

/// A version of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VersionedRow {
    /// Value bytes.
    pub value: Rc<[u8]>,
    /// Start of validity, inclusive.
    pub valid_from: i64,
    /// End of validity, exclusive; `None` for the latest version.
    pub valid_to: Option<i64>,
}

/// The history of each key. Kafka Streams: `VersionedKeyValueStore`.
pub struct VersionedStore {
    core: Rc<Core>,
    retention: Retention,
    reclaimed: RefCell<ReclaimProgress>,
    row: Cell<Vec<u8>>,
    keeps_tombstones: Cell<bool>,
    keeps_newest_versions: Cell<bool>,
    withdraws_later_versions: Cell<bool>,
}
millstream_record::opaque_debug!(VersionedStore);

/// The progress of reclaiming deletion markers. Discarding uncommitted writes brings markers back, so it is then reset.
#[derive(Default)]
struct ReclaimProgress {
    until: Vec<u8>,
    /// All markers in the segments before this segment have been reclaimed.
    before: i64,
    generation: u64,
}

impl VersionedStore {
    pub(crate) fn new(core: Rc<Core>) -> Self {
        let retention = Retention::of(&core.spec.kind);
        Self {
            core,
            retention,
            reclaimed: RefCell::default(),
            row: Cell::default(),
            keeps_tombstones: Cell::new(false),
            keeps_newest_versions: Cell::new(false),
            withdraws_later_versions: Cell::new(false),
        }
    }

    /// Index among the stores of the task.
    pub fn index(&self) -> StoreIndex {
        self.core.index
    }

    /// Name of the store.
    pub fn name(&self) -> &str {
        &self.core.spec.name
    }

    /// Makes a tombstone a version even if it replaces the newest one. In Kafka Streams both can vanish, and an older
    /// update then revives the key.
    pub fn keep_tombstones(&self) {
        self.keeps_tombstones.set(true);
    }

    /// Keeps the newest version of each key, however old, and makes it the key's last changelog record. Kafka Streams drops
    /// any version before the history retention, and lets compaction keep the one that has arrived last.
    pub fn keep_newest_versions(&self) {
        self.keeps_newest_versions.set(true);
    }

    /// Makes a tombstone also remove the later versions of its key. That is not logged, so the store must have no changelog.
    pub fn withdraw_later_versions(&self) {
        self.withdraws_later_versions.set(true);
    }

    /// Whether a time is before the history retention.
    pub fn has_expired(&self, timestamp: i64) -> bool {
        timestamp < self.retention.history_start(self.core.max_timestamp_ms())
    }

    /// Adds a version, and returns the time at which its validity ends. As in Kafka Streams, the result is -1 if the
    /// version is the newest, and `i64::MIN` if the version is too old to keep.
    ///
    /// # Errors
    /// Propagates errors from the database and the changelog.
    pub fn put(&self, key: &[u8], value: Option<&[u8]>, timestamp: i64, context: &dyn UpdateContext) -> Result<i64> {
        if value.is_none() && self.withdraws_later_versions.get() {
            self.core.check_writable()?;
            self.with_rows(|rows| rows.remove_after(key, timestamp))?;
        }
        if self.keeps_newest_versions.get() && self.has_expired(timestamp) {
            return self.put_old(key, value, timestamp);
        }
        // The first tombstone removes the version, and the second stays. Both are logged, so restoration needs no setting.
        if value.is_none()
            && self.keeps_tombstones.get()
            && self.get(key)?.is_some_and(|row| row.valid_from == timestamp)
        {
            self.put_once(key, None, timestamp, context)?;
        }
        let valid_to = self.put_once(key, value, timestamp, context)?;
        if valid_to != VALID_TO_UNDEFINED
            && self.keeps_newest_versions.get()
            && let (newest, Some(since)) = self.newest(key)?
        {
            let value = newest.as_ref().map(|row| &*row.value);
            self.core.log(key, value, since, &Headers::new())?;
        }
        Ok(valid_to)
    }

    /// Adds a version from before the history retention, unless its key has a later one.
    fn put_old(&self, key: &[u8], value: Option<&[u8]>, from: i64) -> Result<i64> {
        self.core.check_writable()?;
        if from < 0 || self.newest(key)?.1 > Some(from) {
            return Ok(NOT_PUT);
        }
        let (headers, max_timestamp_ms) = (Headers::new(), self.core.max_timestamp_ms());
        headers.add(OLD_ROW, None);
        self.core.admit_with_headers(key, value, from, &headers)?;
        self.with_rows(|rows| {
            rows.put_old(key, Version { from, value }, max_timestamp_ms);
            Ok(())
        })?;
        self.core.log_with_headers(key, value, from, &headers)?;
        self.reclaim(max_timestamp_ms)?;
        Ok(VALID_TO_UNDEFINED)
    }

    #[inline]
    fn put_once(&self, key: &[u8], value: Option<&[u8]>, timestamp: i64, context: &dyn UpdateContext) -> Result<i64> {
        self.core.check_writable()?;
        if self.core.needs_admission(key, value, context) {
            self.core.admit(key, value, timestamp, context.headers())?;
        }
        let max_timestamp_ms = self.core.observe_timestamp(timestamp);
        let valid_to = if timestamp < self.retention.history_start(max_timestamp_ms) {
            NOT_PUT
        } else {
            let mut row = self.row.take();
            let valid_to = self.with_rows(|rows| rows.put(key, value, timestamp, &mut row));
            self.row.set(row);
            let valid_to = valid_to?;
            self.core.expire_below(&self.retention.expired_below(max_timestamp_ms));
            valid_to
        };
        self.core.log(key, value, timestamp, context.headers())?;
        self.reclaim(max_timestamp_ms)?;
        Ok(valid_to)
    }

    fn with_rows<T>(&self, f: impl FnOnce(&mut Rows<'_>) -> Result<T>) -> Result<T> {
        self.core.read(|database, table| {
            f(&mut Rows {
                store: &self.core.spec.name,
                database,
                table,
                retention: self.retention,
            })
        })
    }

    /// Reclaims some deletion markers of expired segments, so that deleted keys do not stay forever.
    fn reclaim(&self, max_timestamp_ms: i64) -> Result<()> {
        let first_live_segment = self.retention.first_live_segment(max_timestamp_ms);
        if first_live_segment == 0 {
            return Ok(());
        }
        let mut reclaimed = self.reclaimed.borrow_mut();
        if reclaimed.generation != self.core.generation() || reclaimed.until.is_empty() {
            reclaimed.generation = self.core.generation();
            reclaimed.until = marker_key(0, &[]);
            reclaimed.before = 0;
        }
        if reclaimed.before >= first_live_segment {
            return Ok(());
        }
        let end = marker_key(first_live_segment, &[]);
        let range = (Bound::Included(&reclaimed.until[..]), Bound::Excluded(&end[..]));
        let markers = self.core.page(range, false, MARKERS_PER_PUT)?;
        let mut row = Vec::new();
        for marker in &markers {
            let key = key_in_marker(&marker.key);
            let newest = self.with_rows(|rows| {
                let newest = rows.newest(key, &mut row)?;
                Ok(newest.map(|version| (version.from, version.value.is_none())))
            })?;
            let mut table = self.core.table.borrow_mut();
            if newest.is_some_and(|(from, deleted)| deleted && self.retention.segment(from) < first_live_segment) {
                table.put(&newest_key(key), None, -1);
            }
            table.put(&marker.key, None, -1);
        }
        let last = markers.last().filter(|_| markers.len() >= MARKERS_PER_PUT);
        if last.is_none() {
            reclaimed.before = first_live_segment;
        }
        // The smallest key after the last marker.
        reclaimed.until = last.map_or(end, |marker| [&marker.key[..], &[0]].concat());
        Ok(())
    }

    /// The newest version, if it is not a deletion.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn get(&self, key: &[u8]) -> Result<Option<VersionedRow>> {
        Ok(self.newest(key)?.0)
    }

    /// Returns the newest version of each key that is not deleted, in key order.
    pub fn latest_rows(&self) -> impl Iterator<Item = Result<Row>> + use<> {
        let core = Rc::clone(&self.core);
        let (lo, hi) = (Bound::Included([NEWEST].into()), Bound::Excluded([NEWEST + 1].into()));
        Scan::new(Rc::clone(&core), lo, hi, false).filter_map(move |found| {
            let row = found.and_then(|found| {
                let version = Version::decode(&found.value).ok_or_else(|| core.malformed())?;
                Ok(version.value.map(|value| Row {
                    key: found.key.get(1..).unwrap_or_default().into(),
                    value: value.into(),
                    timestamp: version.from,
                    headers: Headers::new(),
                }))
            });
            row.transpose()
        })
    }

    /// Returns the key's newest version and that version's timestamp. For a deletion, only the timestamp is `Some`.
    fn newest(&self, key: &[u8]) -> Result<(Option<VersionedRow>, Option<i64>)> {
        let mut row = Vec::new();
        self.with_rows(|rows| {
            let newest = rows.newest(key, &mut row)?;
            let value = newest.and_then(|version| {
                Some(VersionedRow {
                    value: version.value?.into(),
                    valid_from: version.from,
                    valid_to: None,
                })
            });
            Ok((value, newest.map(|version| version.from)))
        })
    }

    /// The version that was valid at a time, if it is still kept.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn get_as_of(&self, key: &[u8], timestamp: i64) -> Result<Option<VersionedRow>> {
        let (newest, since) = self.newest(key)?;
        let max_timestamp_ms = self.core.max_timestamp_ms();
        match since {
            None => Ok(None),
            Some(since) if since <= timestamp => Ok(newest),
            // Only the newest version is returned for a time before the history retention.
            Some(_) if timestamp < self.retention.history_start(max_timestamp_ms) => Ok(None),
            Some(since) => self.with_rows(|rows| {
                rows.version_at(
                    key,
                    timestamp,
                    since,
                    self.retention.first_live_segment(max_timestamp_ms),
                )
            }),
        }
    }

    /// Returns the versions valid at any time in `from..=to`. If `to` is outside the history retention, only the newest
    /// version, which never expires, is considered.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn history(&self, key: &[u8], from: i64, to: i64, ascending: bool) -> Result<Vec<VersionedRow>> {
        let (newest, since) = self.newest(key)?;
        let max_timestamp_ms = self.core.max_timestamp_ms();
        let mut found = match since {
            Some(since) if to >= self.retention.history_start(max_timestamp_ms) => {
                let first_live_segment = self.retention.first_live_segment(max_timestamp_ms);
                self.with_rows(|rows| rows.versions_between(key, (from, to), since, first_live_segment))?
            }
            _ => Vec::new(),
        };
        found.extend(newest.filter(|row| row.valid_from <= to));
        if !ascending {
            found.reverse();
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests;
