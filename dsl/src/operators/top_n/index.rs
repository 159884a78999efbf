//! The store in which a task ranks its own rows. The first byte of a store key gives the kind of row.
//!
//! A *rank* is a row's score and key in sortable form (`rank.rs`). A *list* holds the top N ranks of one group.
use std::rc::Rc;

use millstream_state::{
    Result,
    internal::{KeyValueStore, UpdateContext},
};

use super::rank::{ranks, reposition};
use crate::{
    serde::framing::put_field,
    store::composite::{end_of, malformed, prefix_of},
};

/// A single row with the score type and the N for which the lists were built.
pub(super) const SETTINGS: u8 = 0;
// Byte 1 starts the index rows: one `prefix_of(group) ++ rank` for each ranked row.
/// Maps a row's key to `score ++ group`. An index row that disagrees with this is stale, left by a crash.
pub(super) const GROUP_RANK: u8 = 2;
/// Maps a group to its list, so that an update outside the top N needs no scan of the index.
pub(super) const TOP: u8 = 3;
/// Keyed by group. Marks a group whose list may be outdated, or may not have reached the repartition topic.
pub(super) const UNCONFIRMED: u8 = 4;

#[derive(PartialEq, Eq)]
pub(super) struct GroupRank {
    pub(super) group: Vec<u8>,
    pub(super) rank: Vec<u8>,
}

impl GroupRank {
    pub(super) fn new(group: &[u8], score: &[u8; 8], key: &[u8]) -> Self {
        Self {
            group: group.to_vec(),
            rank: [&score[..], key].concat(),
        }
    }
}

pub(super) fn row_key(kind: u8, key: &[u8]) -> Vec<u8> {
    [&[kind][..], key].concat()
}

fn index_key(group: &[u8], rank: &[u8]) -> Vec<u8> {
    let mut key = prefix_of(group);
    key.extend_from_slice(rank);
    key
}

pub(super) struct Index {
    pub(super) store: Rc<KeyValueStore>,
    pub(super) n: usize,
}

impl Index {
    /// Returns the value of a row, which is empty if there is no such row.
    pub(super) fn get(&self, kind: u8, key: &[u8]) -> Result<Vec<u8>> {
        let mut value = Vec::new();
        let found = self.store.get(&row_key(kind, key), &mut value)?;
        Ok(found.map_or_else(Vec::new, |_| value))
    }

    /// Writes a row, or deletes it if `value` is empty.
    pub(super) fn put(&self, kind: u8, key: &[u8], value: &[u8], context: &dyn UpdateContext) -> Result<()> {
        self.store
            .put(&row_key(kind, key), (!value.is_empty()).then_some(value), -1, context)
    }

    /// Returns up to `limit` groups that have a row of this kind, starting at `from`.
    pub(super) fn groups(&self, kind: u8, from: &[u8], limit: usize) -> Result<Vec<Vec<u8>>> {
        let rows = self.store.range(Some(&row_key(kind, from)), Some(&[kind + 1]), false);
        let group = |row: millstream_state::internal::Row| row.key.strip_prefix(&[kind]).map(<[u8]>::to_vec);
        rows.filter_map(|row| row.map(group).transpose()).take(limit).collect()
    }

    pub(super) fn group_rank(&self, key: &[u8]) -> Result<Option<GroupRank>> {
        let row = self.get(GROUP_RANK, key)?;
        Ok(row
            .split_first_chunk()
            .map(|(score, group)| GroupRank::new(group, score, key)))
    }

    pub(super) fn move_row(
        &self,
        key: &[u8],
        old: Option<&GroupRank>,
        new: Option<&GroupRank>,
        context: &dyn UpdateContext,
    ) -> Result<()> {
        let mut group_rank = Vec::new();
        if let Some(GroupRank { group, rank }) = new {
            self.store.put(&index_key(group, rank), Some(&[]), -1, context)?;
            group_rank.extend(rank.iter().take(8).chain(group));
        }
        self.put(GROUP_RANK, key, &group_rank, context)?;
        old.map_or(Ok(()), |old| {
            self.store.put(&index_key(&old.group, &old.rank), None, -1, context)
        })
    }

    /// Whether a row with this rank is, or would be, in the list of its group.
    pub(super) fn is_top(&self, group_rank: &GroupRank) -> Result<bool> {
        let list = self.get(TOP, &group_rank.group)?;
        let ranks = ranks(&list).map_err(|_| malformed(&self.store))?;
        Ok(ranks.get(self.n - 1).is_none_or(|last| group_rank.rank[..] <= **last))
    }

    /// Returns the list of a group after a row has moved from the rank `old` to the rank `new`. Each is `None` unless
    /// that rank is in the top N of its group, which need not be `group`.
    pub(super) fn updated_list(
        &self,
        group: &[u8],
        old: Option<&GroupRank>,
        new: Option<&GroupRank>,
        context: &dyn UpdateContext,
    ) -> Result<Vec<u8>> {
        let stored = self.get(TOP, group)?;
        let mut ranks = ranks(&stored).map_err(|_| malformed(&self.store))?;
        let new = new.filter(|new| new.group == group).map(|new| &new.rank[..]);
        let gap_after = reposition(&mut ranks, self.n, |rank| old.is_some_and(|old| old.rank == *rank), new);
        let mut list = Vec::with_capacity(stored.len());
        ranks.iter().for_each(|rank| put_field(Some(rank), &mut list));
        if let Some(last) = gap_after {
            list.extend(self.list_after(group, last, 1, context)?);
        }
        Ok(list)
    }

    /// Reads up to `count` ranks that follow `after` in the index, and deletes stale index rows. Starting at `after`
    /// avoids scanning the tombstones before it.
    pub(super) fn list_after(
        &self,
        group: &[u8],
        after: &[u8],
        mut count: usize,
        context: &dyn UpdateContext,
    ) -> Result<Vec<u8>> {
        let (from, mut list) = (index_key(group, after), Vec::new());
        let mut rows = self.store.range(Some(&from), Some(&end_of(prefix_of(group))), false);
        while count > 0
            && let Some(row) = rows.next().transpose()?
        {
            let rank = row.key.get(from.len() - after.len()..).unwrap_or_default();
            let group_rank = self.group_rank(rank.get(8..).ok_or_else(|| malformed(&self.store))?)?;
            if group_rank.is_none_or(|group_rank| group_rank.group != group || group_rank.rank != rank) {
                self.store.put(&row.key, None, -1, context)?;
            } else if rank != after {
                put_field(Some(rank), &mut list);
                count -= 1;
            }
        }
        Ok(list)
    }
}
