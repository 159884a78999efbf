//! *Lingering* rows were removed from their store, but are still visible through the record cache. As in Kafka Streams,
//! the cache ignores retention and LRU eviction, so a read finds a cached row until the cache itself evicts that row.
//!
//! A cached row moves here from the store's in-memory table when its segment expires or an LRU store evicts it.
use std::collections::BTreeMap;
use std::ops::Bound;

use crate::database::{KeyRange, RawRow, directed, merge_newer_rows};

use super::overlay::row_bytes;

/// Removed rows, in database format.
#[derive(Default)]
pub(super) struct Lingering {
    rows: BTreeMap<Box<[u8]>, Box<[u8]>>,
    bytes: usize,
    /// The highest segment of any row here. Almost all reads are for later segments, so they can skip the map lookup.
    last_segment: [u8; 8],
}

impl Lingering {
    /// Adds a row. Above `budget_bytes`, drops the lowest keys. In a segmented store, those are the oldest rows.
    pub(super) fn add(&mut self, key: &[u8], row: Box<[u8]>, budget_bytes: usize) {
        if let Some(segment) = key.first_chunk::<8>() {
            self.last_segment = self.last_segment.max(*segment);
        }
        self.bytes += row_bytes(key, Some(&row));
        if let Some(replaced) = self.rows.insert(key.into(), row) {
            self.bytes -= row_bytes(key, Some(&replaced));
        }
        while self.bytes > budget_bytes {
            let Some((key, row)) = self.rows.pop_first() else { break };
            self.bytes -= row_bytes(&key, Some(&row));
        }
    }

    fn may_have(&self, key: &[u8]) -> bool {
        !self.rows.is_empty()
            && key
                .first_chunk::<8>()
                .is_none_or(|segment| *segment <= self.last_segment)
    }

    pub(super) fn remove(&mut self, key: &[u8]) {
        if !self.may_have(key) {
            return;
        }
        if let Some(row) = self.rows.remove(key) {
            self.bytes -= row_bytes(key, Some(&row));
        }
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&[u8]> {
        if !self.may_have(key) {
            return None;
        }
        self.rows.get(key).map(AsRef::as_ref)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Merges the lingering rows in `range` into a page that was read from the database. A row can be in both, because
    /// the database keeps expired segments until the next commit. The start of `range` must not be after its end.
    pub(super) fn merge_into(&self, page: &mut Vec<RawRow>, range: KeyRange<'_>, reverse: bool, max_rows: usize) {
        if self.is_empty() {
            return;
        }
        let rows = self.rows.range::<[u8], (Bound<&[u8]>, Bound<&[u8]>)>(range);
        let owned = |(key, row): (&_, &_)| (Box::clone(key), Box::clone(row));
        merge_newer_rows(page, directed(rows, reverse).map(owned), reverse, max_rows);
    }

    /// Returns the distinct eight-byte prefixes of the keys, in order. In a segmented store, these are the segments.
    pub(super) fn prefixes(&self) -> Vec<[u8; 8]> {
        let mut prefixes = Vec::new();
        let mut next = self.rows.first_key_value();
        while let Some((key, _)) = next {
            let Some(prefix) = key.first_chunk::<8>() else { break };
            prefixes.push(*prefix);
            let next_prefix = u64::from_be_bytes(*prefix).saturating_add(1).to_be_bytes();
            next = self
                .rows
                .range::<[u8], _>((Bound::Included(&next_prefix[..]), Bound::Unbounded))
                .next();
        }
        prefixes
    }

    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_rows_are_evicted_first() {
        let mut lingering = Lingering::default();
        let cost = row_bytes(b"segment1a", Some(b"1"));
        for key in [b"segment2b", b"segment1a", b"segment2c"] {
            lingering.add(key, Box::new(*b"1"), 2 * cost);
        }
        assert_eq!(
            (lingering.get(b"segment1a"), lingering.prefixes()),
            (None, vec![*b"segment2"])
        );
        lingering.remove(b"segment2b");
        lingering.remove(b"segment2c");
        assert_eq!((lingering.is_empty(), lingering.bytes), (true, 0));
    }
}
