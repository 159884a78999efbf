//! Reads a changelog to find out which rows a restored store would contain, without storing their keys or values. The
//! caller can attach a value of its own, a *note*, to each record. It gets back the notes of the rows that remain.
use std::collections::BTreeMap;

use rustc_hash::FxHashMap;

use super::rekey::Rekeying;
use crate::{ChangelogFormat, ChangelogRecord, StoreKind, format::keys::hash_of, rows::segments::Segments};

/// The maximum number of tracked rows, which bounds the memory. Beyond it, the oldest rows are dropped.
const MAX_ROWS: usize = 250_000;

struct Row<T> {
    offset: i64,
    time: i64,
    note: Option<T>,
}

/// Tracks a caller's note for each changelog row, until the row is deleted, expires or is evicted.
pub struct LiveRows<T> {
    kind: StoreKind,
    rows: FxHashMap<u64, Row<T>>,
    by_offset: BTreeMap<i64, u64>,
    max_timestamp_ms: i64,
    max_rows: usize,
}
millstream_record::opaque_debug!(LiveRows<T>);

impl<T> LiveRows<T> {
    /// Creates an empty tracker for a store of this kind.
    pub fn new(kind: StoreKind) -> Self {
        Self {
            kind,
            rows: FxHashMap::default(),
            by_offset: BTreeMap::new(),
            max_timestamp_ms: -1,
            max_rows: MAX_ROWS,
        }
    }

    /// Like `new`, but without a limit on the number of rows.
    pub fn unbounded(kind: StoreKind) -> Self {
        Self {
            max_rows: usize::MAX,
            ..Self::new(kind)
        }
    }

    /// Returns the number of rows in memory.
    pub fn held(&self) -> usize {
        self.rows.len()
    }

    /// Returns the record key in the changelog key `logged`, without the suffix that a window or session store appends.
    pub fn key_in<'a>(&self, logged: &'a [u8]) -> &'a [u8] {
        ChangelogFormat(&self.kind).key_in(logged)
    }

    /// Applies a changelog record. `current` is its [record key](Self::key_in), converted to the current key encoding.
    pub fn apply(&mut self, record: &ChangelogRecord<'_>, current: &[u8], note: Option<T>) {
        let time = Segments::of(&self.kind).and_then(|segments| segments.time_of(record.key));
        let time = time.unwrap_or(-1);
        let id = match Rekeying::has_duplicates(&self.kind) {
            // Restoration re-encodes the keys of such a store, so a tombstone matches a row in another encoding.
            true => hash_of(&[current, &record.key[self.key_in(record.key).len()..]].concat()),
            false => hash_of(record.key),
        };
        if let Some(row) = self.rows.remove(&id) {
            self.by_offset.remove(&row.offset);
        }
        if super::rewind::is_marker(record) {
            self.max_timestamp_ms = time;
        }
        if record.value.is_none() {
            return;
        }
        self.max_timestamp_ms = self.max_timestamp_ms.max(time);
        let capacity = match self.kind {
            StoreKind::Lru { max_entries, .. } => max_entries,
            _ if note.is_some() => self.max_rows,
            _ => return,
        };
        let offset = record.offset;
        self.rows.insert(id, Row { offset, time, note });
        self.by_offset.insert(offset, id);
        if self.rows.len() > capacity
            && let Some((_, eldest)) = self.by_offset.pop_first()
        {
            self.rows.remove(&eldest);
        }
    }

    /// Like `notes`, in any order, and with the rows that a longer retention would keep.
    pub fn notes_with_expired(&self) -> impl Iterator<Item = &T> {
        self.rows.values().filter_map(|row| row.note.as_ref())
    }

    /// Returns the notes of the remaining rows, in the order of the changelog.
    pub fn notes(&self) -> impl Iterator<Item = &T> {
        let segments = Segments::of(&self.kind);
        let is_alive =
            move |row: &&Row<T>| segments.is_none_or(|s| s.id(row.time) >= s.first_live_segment(self.max_timestamp_ms));
        let rows = self.by_offset.values().filter_map(|id| self.rows.get(id));
        rows.filter(is_alive).filter_map(|row| row.note.as_ref())
    }
}
