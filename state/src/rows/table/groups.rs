//! Tracks the keys whose windows or sessions are all in memory, so that reading them needs no database scan.
//!
//! A row key consists of a *group* (segment and record key) and a *suffix* (the times of the window or session). The
//! first read of a group loads its rows into the *overlay*, the in-memory table of rows (`overlay.rs`). Every write
//! then updates the group. A group is *complete* from `Group::from` onwards: all those rows are in the overlay.
//! Evicting a row from the overlay moves `from` past that row.
//!
//! After the first read of any group, uncommitted rows are also listed in groups that have not been read. Loading such
//! a group then does not require sorting all uncommitted rows.
use std::ops::Bound;

use smallvec::SmallVec;

use super::overlay::Slot;
use super::{ScannedRow, Table};
use crate::Result;
use crate::database::Database;
use crate::format::keys::{Suffix, search_suffix, split};
use crate::format::small_bytes::Key;
use crate::rows::keyed::IndexedMap;

/// An inclusive range of suffixes within one group.
pub(crate) type Times = (Suffix, Suffix);

/// Receives the two numbers in a row's suffix, the row's value and its timestamp. Returns `false` to stop.
pub(crate) type RowVisitor<'a> = &'a mut dyn FnMut([i64; 2], &[u8], i64) -> bool;

/// A group with this many database rows or more is not loaded. Every read of that group scans the database.
const MAX_ROWS: usize = 1_024;
/// The memory used by a group, excluding its rows.
const GROUP_BYTES: usize = size_of::<(Key, Group)>() + 12;

/// A row of a group.
#[derive(Clone, Copy)]
struct GroupRow {
    suffix: Suffix,
    /// The row's overlay position at the last lookup.
    position: u32,
}

const NO_POSITION: u32 = u32::MAX;

impl GroupRow {
    fn new(suffix: Suffix, position: usize) -> Self {
        let position = u32::try_from(position).unwrap_or(NO_POSITION);
        Self { suffix, position }
    }

    fn suffix(&self) -> &Suffix {
        &self.suffix
    }
}

/// What the groups know about a row, to speed up its lookup in the overlay.
pub(super) struct LookupHints {
    /// The row's last known position in the overlay, or `NO_POSITION`.
    pub(super) position: u32,
    /// Whether a row that is absent from the overlay is absent from the database too.
    pub(super) is_complete: bool,
}

struct Group {
    /// The group is complete from this suffix onwards.
    from: Suffix,
    /// The rows in suffix order, usually few. Entries before `from` are uncommitted rows, or may have been evicted.
    rows: SmallVec<GroupRow, 2>,
    /// Whether the group was read since the last call of `Groups::sweep`.
    used: bool,
}

/// The groups of a table.
#[derive(Default)]
pub(super) struct Groups {
    /// The suffix length of row keys, or 0 if the store has no windows or sessions.
    suffix_bytes: usize,
    known: IndexedMap<Group>,
    rows: usize,
    /// Whether every uncommitted row is listed in its group. To save work, listing starts at the first read of a group.
    lists_dirty_rows: bool,
    /// The database has no rows from this segment prefix onwards. `None` if it may have rows in any segment.
    unstored_from: Option<[u8; 8]>,
}

impl Groups {
    pub(super) fn new(suffix_bytes: usize) -> Self {
        Self {
            suffix_bytes,
            ..Self::default()
        }
    }

    pub(super) fn set_unstored_from(&mut self, prefix: Option<[u8; 8]>) {
        self.unstored_from = prefix;
    }

    fn is_unstored(&self, group: &[u8]) -> bool {
        self.unstored_from.is_some_and(|from| *group >= from[..])
    }

    pub(super) fn suffix_bytes(&self) -> usize {
        self.suffix_bytes
    }

    pub(super) fn hints(&self, key: &[u8]) -> LookupHints {
        let known = || {
            let (group, suffix) = split(key, self.suffix_bytes)?;
            Some((self.known.get(group)?, suffix))
        };
        let Some((group, suffix)) = (!self.known.is_empty()).then(known).flatten() else {
            return LookupHints {
                position: NO_POSITION,
                is_complete: false,
            };
        };
        let member = search_suffix(&group.rows, &suffix, GroupRow::suffix).ok();
        let member = member.and_then(|at| group.rows.get(at));
        LookupHints {
            position: member.map_or(NO_POSITION, |member| member.position),
            is_complete: group.from <= suffix,
        }
    }

    /// Records that a row was inserted at this overlay position, or that it was deleted if `position` is `None`.
    pub(super) fn record_change(&mut self, key: &[u8], position: Option<usize>) {
        if !self.lists_dirty_rows {
            return;
        }
        let Some((group, suffix)) = split(key, self.suffix_bytes) else {
            return;
        };
        let found = self.known.look_up(group);
        let Some(known) = found.ok().and_then(|position| self.known.value_at_mut(position)) else {
            if let (Err(hash), Some(position)) = (found, position) {
                let from = if self.is_unstored(group) {
                    Suffix::FIRST
                } else {
                    Suffix::LAST
                };
                let rows = SmallVec::from([GroupRow::new(suffix, position)]);
                let used = false;
                self.known.insert((group, hash), Group { from, rows, used });
                self.rows += 1;
            }
            return;
        };
        match (search_suffix(&known.rows, &suffix, GroupRow::suffix), position) {
            (Err(at), Some(position)) => {
                known.rows.insert(at, GroupRow::new(suffix, position));
                self.rows += 1;
            }
            (Ok(at), None) => {
                known.rows.remove(at);
                self.rows = self.rows.saturating_sub(1);
            }
            _ => {}
        }
    }

    /// Records that a row was evicted from the overlay. Its group is then complete only after that row.
    pub(super) fn record_eviction(&mut self, key: &[u8]) {
        if self.known.is_empty() {
            return;
        }
        let Some((group, suffix)) = split(key, self.suffix_bytes) else {
            return;
        };
        if let Some(group) = self.known.get_mut(group).filter(|group| group.from <= suffix) {
            group.from = suffix.next();
        }
    }

    /// Drops the groups whose key is below `expired`, and the groups that were not read since the last sweep. Called
    /// after the overlay has evicted rows, at a time when all rows are committed.
    pub(super) fn sweep(&mut self, expired: &[u8]) {
        let mut rows = 0;
        self.known.retain(|key, group| {
            let keep = std::mem::take(&mut group.used) && key >= expired;
            if keep {
                let old = group.rows.partition_point(|row| row.suffix < group.from);
                group.rows.drain(..old);
                rows += group.rows.len();
            }
            keep
        });
        self.rows = rows;
    }

    pub(super) fn clear(&mut self) {
        let unstored_from = self.unstored_from;
        *self = Self::new(self.suffix_bytes);
        self.unstored_from = unstored_from;
    }

    pub(super) fn bytes(&self) -> usize {
        self.known.len() * GROUP_BYTES + self.rows * size_of::<GroupRow>()
    }

    /// Returns a group's rows in `lo..=hi`, or `None` if the group is not complete from `lo` onwards.
    fn find(&mut self, group: &[u8], (lo, hi): &Times) -> Option<SmallVec<GroupRow, 4>> {
        let group = self.known.get_mut(group).filter(|group| group.from <= *lo)?;
        group.used = true;
        // Most reads are for the newest rows.
        let newest = group.rows.len().saturating_sub(8);
        let first = match group.rows.get(newest) {
            Some(row) if row.suffix < *lo => newest + group.rows.get(newest..)?.partition_point(|row| row.suffix < *lo),
            _ => group.rows.partition_point(|row| row.suffix < *lo),
        };
        let rows = group.rows.get(first..)?.iter().take_while(|row| row.suffix <= *hi);
        Some(rows.copied().collect())
    }
}

impl Table {
    /// Returns the rows of a group in a time range. `end` must be an upper bound for every suffix that the group can
    /// ever have. Returns `None` if the group cannot be served from memory. The caller must then use a range scan.
    pub(crate) fn rows_of_key(
        &mut self,
        database: &dyn Database,
        group: &[u8],
        times: &Times,
        end: Suffix,
        reverse: bool,
    ) -> Result<Option<Vec<ScannedRow>>> {
        let mut found = Vec::new();
        let mut add = |key: &[u8], _: Suffix, slot: &Slot| {
            found.push(ScannedRow::new(key, slot.value().unwrap_or_default(), slot.timestamp));
            true
        };
        let all = self.visit_group(database, (group, end), times, reverse, &mut add)?;
        Ok(all.then_some(found))
    }

    /// Like `rows_of_key`, but passes each row to `f`, until `f` returns `false`. This method returns `false` if the
    /// caller must use a range scan. In that case `f` may already have received some rows.
    pub(crate) fn visit_rows_of_key(
        &mut self,
        database: &dyn Database,
        (group, end): (&[u8], Suffix),
        times: &Times,
        reverse: bool,
        f: RowVisitor<'_>,
    ) -> Result<bool> {
        let suffix_bytes = self.groups.suffix_bytes;
        self.visit_group(database, (group, end), times, reverse, &mut |_, suffix, slot| {
            f(
                suffix.times(suffix_bytes),
                slot.value().unwrap_or_default(),
                slot.timestamp,
            )
        })
    }

    fn visit_group(
        &mut self,
        database: &dyn Database,
        (group, end): (&[u8], Suffix),
        times: &Times,
        reverse: bool,
        f: &mut dyn FnMut(&[u8], Suffix, &Slot) -> bool,
    ) -> Result<bool> {
        // Rows that remain only in the record cache (`lingering.rs`) are not in the overlay. Only a scan finds them.
        if self.groups.suffix_bytes == 0 || !self.lingering.is_empty() {
            return Ok(false);
        }
        let known = match self.groups.find(group, times) {
            Some(rows) => rows,
            None if !self.load_group(database, group, (times.0, end))? => return Ok(false),
            None => self.groups.find(group, times).unwrap_or_default(),
        };
        let mut key: SmallVec<u8, 64> = SmallVec::from(group);
        let mut moved = false;
        let mut visit = |GroupRow { suffix, position }: &GroupRow| {
            key.truncate(group.len());
            key.extend(suffix.bytes().get(..self.groups.suffix_bytes).unwrap_or_default());
            let found = self.overlay.look_up_with_hint(*position, &key).ok()?;
            moved |= found != *position as usize;
            let (key, slot) = self.overlay.slot_mut(found)?;
            slot.used = true;
            slot.value.as_ref()?;
            Some(f(key, *suffix, slot))
        };
        for n in 0..known.len() {
            let n = if reverse { known.len() - 1 - n } else { n };
            match known.get(n).and_then(&mut visit) {
                None => return Ok(false),
                Some(false) => break,
                Some(true) => {}
            }
        }
        if moved {
            self.refresh_positions(group);
        }
        Ok(true)
    }

    /// Refreshes the positions of rows that have moved since their last lookup.
    fn refresh_positions(&mut self, group: &[u8]) {
        let suffix_bytes = self.groups.suffix_bytes;
        let Some(known) = self.groups.known.get_mut(group) else {
            return;
        };
        for member in &mut known.rows {
            let key = row_key(group, suffix_bytes, member.suffix);
            let found = self.overlay.look_up_with_hint(member.position, &key).ok();
            *member = GroupRow::new(member.suffix, found.unwrap_or(usize::MAX));
        }
    }

    /// Loads a group into the overlay. Returns `false` if it has too many rows.
    fn load_group(&mut self, database: &dyn Database, group: &[u8], (from, end): Times) -> Result<bool> {
        let suffix_bytes = self.groups.suffix_bytes;
        let row_key = |suffix| row_key(group, suffix_bytes, suffix);
        let (lo, hi) = (row_key(from), row_key(end));
        if lo > hi {
            return Ok(true);
        }
        self.list_dirty_rows();
        let range = (Bound::Included(&lo[..]), Bound::Included(&hi[..]));
        let page = if self.groups.is_unstored(group) {
            Vec::new()
        } else {
            database.page_with_prefix(self.family, (group, suffix_bytes), range, MAX_ROWS)?
        };
        if page.len() >= MAX_ROWS {
            return Ok(false);
        }
        let known = self.groups.known.get_mut(group);
        let mut rows = known.map(|known| std::mem::take(&mut known.rows)).unwrap_or_default();
        self.groups.rows = self.groups.rows.saturating_sub(rows.len());
        // From `from` onwards, forget the rows that have left the overlay. The loop below adds those that still exist.
        rows.retain(|row| {
            row.suffix < from || self.slot(&row_key(row.suffix)).is_some_and(|slot| slot.value.is_some())
        });
        // The range may also contain rows of longer record keys that start with the same bytes. Skip them.
        for (key, row) in page.iter().filter(|(key, _)| key.len() == lo.len()) {
            let Some((_, suffix)) = split(key, suffix_bytes) else {
                continue;
            };
            let position = match self.overlay.look_up(key) {
                Ok(position) if self.overlay.slot(position).is_none_or(|(_, slot)| slot.value.is_none()) => continue,
                Ok(position) => position,
                Err(hash) => {
                    let (value, timestamp) = self.value_and_timestamp(row);
                    self.insert_clean((key, hash), Some((value, timestamp)), false)
                }
            };
            if let Err(at) = search_suffix(&rows, &suffix, GroupRow::suffix) {
                rows.insert(at, GroupRow::new(suffix, position));
            }
        }
        self.groups.rows += rows.len();
        let loaded_group = Group { from, rows, used: true };
        self.groups.known.put(group, loaded_group);
        Ok(true)
    }

    /// Starts to list the uncommitted rows in their groups, on the first read of any group.
    fn list_dirty_rows(&mut self) {
        if self.groups.lists_dirty_rows {
            return;
        }
        self.groups.lists_dirty_rows = true;
        for position in &self.dirty {
            if let Some((key, slot)) = self.overlay.slot(*position)
                && slot.is_dirty()
                && slot.value.is_some()
            {
                self.groups.record_change(key, Some(*position));
            }
        }
    }
}

fn row_key(group: &[u8], suffix_bytes: usize, suffix: Suffix) -> Vec<u8> {
    [group, suffix.bytes().get(..suffix_bytes).unwrap_or_default()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(time: u64) -> Vec<u8> {
        [&b"group"[..], &time.to_be_bytes(), &[0; 4]].concat()
    }

    fn suffix(time: u64) -> Suffix {
        Suffix::from_time(time.cast_signed())
    }

    fn times(groups: &mut Groups, from: u64, to: u64) -> Option<Vec<u64>> {
        let found = groups.find(b"group", &(suffix(from), suffix(to)))?;
        Some(found.iter().map(|row| row.suffix.time()).collect())
    }

    #[test]
    fn group_is_complete_after_last_evicted_row() {
        let mut groups = Groups::new(12);
        groups.record_change(&row(1), Some(1));
        assert_eq!(groups.bytes(), 0, "no group has been read");
        groups.lists_dirty_rows = true;
        groups.record_change(&row(2), Some(2));
        assert_eq!(times(&mut groups, 0, 9), None, "never read");
        let (from, used) = (suffix(0), true);
        let rows = SmallVec::new();
        groups.known.put(b"group", Group { from, rows, used });
        groups.rows = 0;
        for time in [3, 1, 5, 4, 4] {
            groups.record_change(&row(time), Some(7));
        }
        groups.record_change(&row(4), None);
        assert_eq!(times(&mut groups, 2, 5), Some(vec![3, 5]));
        groups.record_eviction(&row(3));
        groups.sweep(b"");
        assert_eq!(
            (times(&mut groups, 3, 9), times(&mut groups, 4, 9)),
            (None, Some(vec![5]))
        );
        groups.record_change(&row(2), Some(2));
        assert_eq!(groups.rows, 2, "a dirty row is always listed");
        groups.sweep(b"");
        groups.sweep(b"");
        assert_eq!(times(&mut groups, 4, 9), None, "not read recently");
        assert_eq!(groups.bytes(), 0);
    }
}
