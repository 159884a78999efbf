//! Moves the rows of a store to other keys, in the store and in its changelog, after the key encoding has changed.
//!
//! A move logs the row under its new key, merged with any row that is already there, and then deletes the old key.
//! Without transactions, a crash in between leaves both rows, and merging them again would count the moved row twice.
//! So the merged value is first logged under the old key, marked as an *intent*. If the next attempt finds an intent,
//! it copies that value to the new key without merging.
use std::{ops::Bound, rc::Rc};

use super::{core::Core, suppress, transfer::unstaged, versioned};
use crate::{
    Headers, Result, StateError, StoreKind,
    database::RawRow,
    format::{PREFIX_BYTES, is_append_only, suffix_bytes},
    keep_headers,
    rows::append_only,
};

/// The suffix that marks a value as an intent. It is long and random, so that no ordinary value ends with it.
pub(crate) const INTENT: &str = "\0moved:7c1e94b05fa3d862e0b7";
/// The page size for append-only stores. It is small, because one database row can hold megabytes of records.
const PACKED_PAGE_ROWS: usize = 16;

/// Combines an older and a newer value.
pub type MergeValues<'a, E> = &'a dyn Fn(&[u8], &[u8]) -> std::result::Result<Vec<u8>, E>;

/// The key of a row.
pub struct StoredKey {
    /// The record key, without the prefix and suffix that the store adds.
    pub key: Vec<u8>,
    prefix: Vec<u8>,
    suffix: Vec<u8>,
}
millstream_record::opaque_debug!(StoredKey);

impl StoredKey {
    fn row_key(&self, key: &[u8]) -> Vec<u8> {
        [&self.prefix[..], key, &self.suffix].concat()
    }

    pub(super) fn logged_key(&self, key: &[u8]) -> Vec<u8> {
        [key, &self.suffix].concat()
    }
}

/// The current value and timestamp of a key. `value` is `None` only for a deleted key in a versioned store.
pub(crate) struct Entry {
    pub(crate) value: Option<Vec<u8>>,
    pub(crate) timestamp: i64,
}

/// One pass over the committed keys of a store. After a move, the task must be reopened before it processes input.
pub struct Rekeying {
    pub(super) core: Rc<Core>,
    last_key: Option<Box<[u8]>>,
}
millstream_record::opaque_debug!(Rekeying);

impl Rekeying {
    pub(crate) fn new(core: Rc<Core>) -> Self {
        Self { core, last_key: None }
    }

    /// Restarts the pass at the first key.
    pub fn rewind(&mut self) {
        self.last_key = None;
    }

    /// Returns whether stores of this kind cannot delete single rows. Such stores need
    /// [`rewrite_page`](Self::rewrite_page) instead of `move_row`.
    pub fn is_append_only(kind: &StoreKind) -> bool {
        is_append_only(kind)
    }

    /// Versioned stores and suppression buffers have several rows per key. Returns the first key byte of the kind of
    /// row that exists exactly once for each key.
    fn key_row_tag(&self) -> Option<u8> {
        match self.core.spec.kind {
            StoreKind::Versioned { .. } => Some(versioned::NEWEST),
            StoreKind::Suppress => Some(suppress::INDEX),
            _ => None,
        }
    }

    fn page(&mut self, reverse: bool, max_rows: usize) -> Result<Vec<RawRow>> {
        let bounds = self.key_row_tag().map(|tag| ([tag], [tag + 1]));
        let mut range = match &bounds {
            Some((lo, hi)) => (Bound::Included(&lo[..]), Bound::Excluded(&hi[..])),
            None => (Bound::Unbounded, Bound::Unbounded),
        };
        if let Some(last_key) = &self.last_key {
            *(if reverse { &mut range.1 } else { &mut range.0 }) = Bound::Excluded(&**last_key);
        }
        let index = self.core.index;
        let rows = self.core.database.with(index, |database| {
            database.page(index.0 as usize, range, reverse, max_rows)
        })?;
        if let Some((last, _)) = rows.last() {
            self.last_key = Some(last.clone());
        }
        Ok(rows)
    }

    fn split(&self, row_key: &[u8]) -> Result<StoredKey> {
        let suffix = suffix_bytes(&self.core.spec.kind);
        let prefix = if suffix > 0 {
            PREFIX_BYTES
        } else {
            usize::from(self.key_row_tag().is_some())
        };
        let parts = row_key.split_at_checked(prefix).and_then(|(prefix, rest)| {
            let (key, suffix) = rest.split_at(rest.len().checked_sub(suffix)?);
            Some(StoredKey {
                key: key.into(),
                prefix: prefix.into(),
                suffix: suffix.into(),
            })
        });
        parts.ok_or_else(|| self.core.malformed())
    }

    /// Returns the next page of about `max_rows` keys. An empty page means that the pass is complete.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn next_keys(&mut self, max_rows: usize) -> Result<Vec<StoredKey>> {
        let is_packed = Self::is_append_only(&self.core.spec.kind);
        let rows = self.page(
            false,
            if is_packed {
                max_rows.div_ceil(PACKED_PAGE_ROWS)
            } else {
                max_rows
            },
        )?;
        let rows = append_only::unpacked(&self.core.spec, rows)?;
        rows.iter().map(|(key, _)| self.split(key)).collect()
    }

    /// Replaces each record key in the next page of an append-only store with `new_key(key)`, in one atomic batch.
    /// Nothing is written to the changelog. Returns `false` when no rows are left.
    ///
    /// # Errors
    /// Propagates errors from the database and `new_key`.
    pub fn rewrite_page<E: From<StateError>>(
        &mut self,
        new_key: impl Fn(&[u8]) -> std::result::Result<Vec<u8>, E>,
    ) -> std::result::Result<bool, E> {
        // Start at the end, so that a crash leaves no gap in the store's local log (`rows/append_only/log.rs`).
        let packed = self.page(true, PACKED_PAGE_ROWS)?;
        let mut rows = append_only::unpacked(&self.core.spec, packed.clone())?;
        for (row_key, _) in &mut rows {
            let stored = self.split(row_key)?;
            *row_key = stored.row_key(&new_key(&stored.key)?).into();
        }
        let family = self.core.index.0 as usize;
        let mut state = self.core.database.inner.borrow_mut();
        let database = state.database_mut(self.core.index).ok_or(StateError::Closed)?;
        database.apply(&mut |batch| {
            packed.iter().for_each(|(key, _)| batch.delete(family, key));
            rows.iter().for_each(|(key, value)| batch.put(family, key, &[], value));
            Ok(())
        })?;
        drop(state);
        self.core.discard();
        Ok(!packed.is_empty())
    }

    /// Moves a row to the record key `to`, and returns whether `to` already had a row. If so, the two values are
    /// combined with `merge`. Without `merge`, the row with the later timestamp is kept.
    ///
    /// # Errors
    /// Propagates errors from the database, the changelog and `merge`.
    pub fn move_row<E: From<StateError>>(
        &self,
        from: &StoredKey,
        to: &[u8],
        merge: Option<MergeValues<'_, E>>,
        now_ms: i64,
    ) -> std::result::Result<bool, E> {
        let Some(mut entry) = self.read(from, &from.key)? else {
            return Ok(false);
        };
        let is_intent = entry.value.as_mut().is_some_and(|value| self.take_intent(value));
        let other = self.read(from, to)?.filter(|_| !is_intent);
        let collides = other.is_some();
        if let Some(other) = other {
            entry = self.combine(entry, other, merge)?;
        }
        let intent = entry.value.as_deref().filter(|_| merge.is_some());
        match self.core.spec.kind {
            StoreKind::Versioned { .. } => versioned::rekey::move_row(&self.core, (&from.key, to), &entry, intent)?,
            StoreKind::Suppress => suppress::rekey::move_row(&self.core, (&from.key, to), &entry, intent)?,
            _ => self.move_plain((from, to), &entry, intent, now_ms)?,
        }
        Ok(collides)
    }

    /// Returns whether the key has a value. A versioned store also lists keys whose newest version is a deletion.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn has_value(&self, row: &StoredKey) -> Result<bool> {
        Ok(self.read(row, &row.key)?.is_some_and(|entry| entry.value.is_some()))
    }

    pub(super) fn read(&self, stored: &StoredKey, key: &[u8]) -> Result<Option<Entry>> {
        match self.core.spec.kind {
            StoreKind::Versioned { .. } => versioned::rekey::read(&self.core, key),
            StoreKind::Suppress => suppress::rekey::read(&self.core, key),
            _ => {
                let mut value = Vec::new();
                let found = self.core.get(&stored.row_key(key), &mut value)?;
                Ok(found.map(|timestamp| Entry {
                    value: Some(value),
                    timestamp,
                }))
            }
        }
    }

    fn take_intent(&self, value: &mut Vec<u8>) -> bool {
        let plain = match self.core.spec.kind {
            StoreKind::Suppress => suppress::rekey::without_intent(value),
            _ => value.strip_suffix(INTENT.as_bytes()).map(Vec::from),
        };
        plain.map(|plain| *value = plain).is_some()
    }

    fn combine<E: From<StateError>>(
        &self,
        moved: Entry,
        present: Entry,
        merge: Option<MergeValues<'_, E>>,
    ) -> std::result::Result<Entry, E> {
        let (older, newer) = if moved.timestamp > present.timestamp {
            (present, moved)
        } else {
            (moved, present)
        };
        let Some(merge) = merge else { return Ok(newer) };
        let value = match (older.value, newer.value) {
            (Some(older), Some(newer)) if self.core.spec.kind == StoreKind::Suppress => {
                Some(suppress::rekey::merge(&self.core, &older, &newer, merge)?)
            }
            (Some(mut older), Some(mut newer)) => {
                self.core.take_headers(&mut older)?;
                let headers = self.core.take_headers(&mut newer)?;
                let mut merged = merge(&older, &newer)?;
                if self.core.spec.keeps_headers() {
                    keep_headers(&headers, &mut merged);
                }
                Some(merged)
            }
            (older, newer) => newer.or(older),
        };
        Ok(Entry {
            value,
            timestamp: newer.timestamp,
        })
    }

    fn move_plain(
        &self,
        (from, to): (&StoredKey, &[u8]),
        entry: &Entry,
        intent: Option<&[u8]>,
        now_ms: i64,
    ) -> Result<()> {
        let logged_at = if entry.timestamp < 0 { now_ms } else { entry.timestamp };
        let write = |key: &[u8], value: Option<&[u8]>| {
            self.core.update_index(key, value, entry.timestamp)?;
            self.core.put(&from.row_key(key), value, entry.timestamp)?;
            self.core.log(&from.logged_key(key), value, logged_at, &Headers::new())
        };
        if let Some(value) = intent {
            write(&from.key, Some(&[value, INTENT.as_bytes()].concat()))?;
        }
        if let StoreKind::Lru { max_entries, .. } = self.core.spec.kind
            && unstaged(&from.key).is_none()
            && self.count()? >= max_entries as u64
        {
            // The store is full. If the changelog had both keys at once, every restoration would evict another row.
            write(&from.key, None)?;
        }
        write(to, entry.value.as_deref())?;
        write(&from.key, None)
    }

    fn count(&self) -> Result<u64> {
        let index = self.core.index;
        self.core
            .database
            .with(index, |database| database.approximate_count(index.0 as usize))
    }
}

impl Drop for Rekeying {
    fn drop(&mut self) {
        if let Some(database) = self.core.database.inner.borrow_mut().database_mut(self.core.index) {
            database.drop_scan_index(self.core.index.0 as usize);
        }
    }
}
