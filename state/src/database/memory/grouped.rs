//! In-memory window and session rows. A row key consists of a *group* (segment number and record key) and a *suffix*
//! (the times). The rows of a group are stored together, so a put takes one lookup and a read visits no other group.
use std::collections::HashMap;
use std::ops::Bound;

use super::family::{Hasher, SHARDS, shard_of};
use crate::database::{KeyRange, RawRow};
use crate::format::keys::{Suffix, search_suffix, split};
use crate::format::small_bytes::{Key, Value};

/// The rows of one group, sorted by the suffix that holds their window or session times.
type Group = Vec<(Suffix, Value)>;

/// Rows with a fixed-length time suffix, indexed by the rest of the key.
#[derive(Clone)]
pub(super) struct Grouped {
    suffix_bytes: usize,
    shards: Vec<HashMap<Key, Group, Hasher>>,
    rows: usize,
}

fn suffix_of((end, _): &(Suffix, Value)) -> &Suffix {
    end
}

impl Grouped {
    /// Returns `None` if the suffix is empty or too long.
    pub(super) fn new(suffix_bytes: usize) -> Option<Self> {
        (1..=size_of::<Suffix>()).contains(&suffix_bytes).then(|| Self {
            suffix_bytes,
            shards: vec![HashMap::default(); SHARDS],
            rows: 0,
        })
    }

    pub(super) fn suffix_bytes(&self) -> usize {
        self.suffix_bytes
    }

    pub(super) fn len(&self) -> usize {
        self.rows
    }

    fn group(&self, group: &[u8]) -> Option<&Group> {
        self.shards.get(shard_of(group))?.get(group)
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&[u8]> {
        let (group, suffix) = split(key, self.suffix_bytes)?;
        let group = self.group(group)?;
        let at = search_suffix(group, &suffix, suffix_of).ok()?;
        group.get(at).map(|(_, value)| &**value)
    }

    /// Returns whether the row is new.
    pub(super) fn put(&mut self, key: &[u8], value: Value) -> bool {
        let Some((group, suffix)) = split(key, self.suffix_bytes) else {
            return false;
        };
        let Some(shard) = self.shards.get_mut(shard_of(group)) else {
            return false;
        };
        let Some(rows) = shard.get_mut(group) else {
            shard.insert(group.into(), vec![(suffix, value)]);
            self.rows += 1;
            return true;
        };
        match search_suffix(rows, &suffix, suffix_of) {
            Ok(at) => {
                if let Some((_, old)) = rows.get_mut(at) {
                    *old = value;
                }
                false
            }
            Err(at) => {
                rows.insert(at, (suffix, value));
                self.rows += 1;
                true
            }
        }
    }

    /// Returns whether the row existed.
    pub(super) fn remove(&mut self, key: &[u8]) -> bool {
        let Some((group, suffix)) = split(key, self.suffix_bytes) else {
            return false;
        };
        // Keep an empty group until its segment expires. A session that grows is removed and then inserted again.
        let rows = self
            .shards
            .get_mut(shard_of(group))
            .and_then(|shard| shard.get_mut(group));
        if let Some(rows) = rows
            && let Ok(at) = search_suffix(rows, &suffix, suffix_of)
        {
            rows.remove(at);
            self.rows -= 1;
            return true;
        }
        false
    }

    pub(super) fn remove_below(&mut self, end: &[u8]) {
        let mut remaining_rows = 0;
        for shard in &mut self.shards {
            shard.retain(|group, rows| {
                match end.strip_prefix(&**group) {
                    Some(rest) => {
                        let first = rows.partition_point(|(suffix, _)| *suffix < Suffix::of(rest));
                        rows.drain(..first);
                    }
                    None if **group < *end => return false,
                    None => {}
                }
                remaining_rows += rows.len();
                !rows.is_empty()
            });
        }
        self.rows = remaining_rows;
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = Key> {
        let groups = self.shards.iter().flat_map(HashMap::iter);
        groups.flat_map(|(group, rows)| {
            rows.iter()
                .map(|(suffix, _)| Key::from_parts(group, self.end(&suffix.bytes())))
        })
    }

    fn end<'s>(&self, suffix: &'s [u8; 16]) -> &'s [u8] {
        suffix.get(..self.suffix_bytes).unwrap_or_default()
    }

    /// Returns a group's rows in order. Both bounds must start with the group.
    pub(super) fn page(&self, group: &[u8], range: KeyRange<'_>, max_rows: usize) -> Vec<RawRow> {
        let Some(rows) = self.group(group) else {
            return Vec::new();
        };
        let end = |key: &[u8]| Suffix::of(key.get(group.len()..).unwrap_or_default());
        let first = match range.0 {
            Bound::Included(lo) => rows.partition_point(|(row, _)| *row < end(lo)),
            Bound::Excluded(lo) => rows.partition_point(|(row, _)| *row <= end(lo)),
            Bound::Unbounded => 0,
        };
        let last = match range.1 {
            Bound::Included(hi) => rows.partition_point(|(row, _)| *row <= end(hi)),
            Bound::Excluded(hi) => rows.partition_point(|(row, _)| *row < end(hi)),
            Bound::Unbounded => rows.len(),
        };
        let rows = rows.get(first..last).unwrap_or_default().iter().take(max_rows);
        rows.map(|(suffix, value)| ([group, self.end(&suffix.bytes())].concat().into(), Box::from(&**value)))
            .collect()
    }
}
