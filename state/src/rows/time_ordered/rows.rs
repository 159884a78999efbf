//! A sorted map for rows that are mostly inserted with the highest key and removed from the lowest key. Rows that
//! arrive in key order are kept in a queue. Rows that arrive out of order are kept in a `BTreeMap`.
use std::cmp::Ordering;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

use super::Row;
use super::place::SortKey;
use crate::database::{KeyRange, directed};
use crate::format::keys::leading_bytes;

/// The location of a row, valid until the next removal.
#[derive(Clone, Copy)]
pub(super) enum RowLocation {
    InOrder(usize),
    OutOfOrder,
}

#[derive(Default)]
pub(super) struct Rows {
    /// `None` marks a removed row.
    in_order: VecDeque<(SortKey, Option<Row>)>,
    /// The number of `None` entries in `in_order`. The first entry of `in_order` is never `None`.
    removed: usize,
    /// The greatest length of `in_order` since the last call of `shrink`.
    peak_len: usize,
    out_of_order: BTreeMap<SortKey, Row>,
}

impl Rows {
    pub(super) fn find(&self, key: &[u8]) -> Option<RowLocation> {
        if let Some(position) = self.find_in_order(key) {
            return Some(RowLocation::InOrder(position));
        }
        let is_out_of_order = !self.out_of_order.is_empty() && self.out_of_order.contains_key(&SortKey::of(key));
        is_out_of_order.then_some(RowLocation::OutOfOrder)
    }

    fn find_in_order(&self, key: &[u8]) -> Option<usize> {
        let start = leading_bytes(key);
        let (first, _) = self.in_order.front()?;
        let (last, _) = self.in_order.back()?;
        let position = match (first.compare(start, key), last.compare(start, key)) {
            (Ordering::Greater, _) | (_, Ordering::Less) => return None,
            (Ordering::Equal, _) => 0,
            (_, Ordering::Equal) => self.in_order.len() - 1,
            _ => {
                let search = |(sort_key, _): &(SortKey, _)| sort_key.compare(start, key);
                self.in_order.binary_search_by(search).ok()?
            }
        };
        let (_, row) = self.in_order.get(position)?;
        row.is_some().then_some(position)
    }

    pub(super) fn get(&self, at: RowLocation, key: &[u8]) -> Option<&Row> {
        match at {
            RowLocation::InOrder(position) => self.in_order.get(position)?.1.as_ref(),
            RowLocation::OutOfOrder => self.out_of_order.get(&SortKey::of(key)),
        }
    }

    pub(super) fn get_mut(&mut self, at: RowLocation, key: &[u8]) -> Option<&mut Row> {
        match at {
            RowLocation::InOrder(position) => self.in_order.get_mut(position)?.1.as_mut(),
            RowLocation::OutOfOrder => self.out_of_order.get_mut(&SortKey::of(key)),
        }
    }

    pub(super) fn insert(&mut self, sort_key: SortKey, row: Row) {
        match self.in_order.back() {
            Some((last, _)) if *last >= sort_key => {
                self.out_of_order.insert(sort_key, row);
            }
            _ => {
                self.in_order.push_back((sort_key, Some(row)));
                self.peak_len = self.peak_len.max(self.in_order.len());
            }
        }
    }

    pub(super) fn remove(&mut self, at: RowLocation, key: &[u8]) {
        match at {
            RowLocation::OutOfOrder => {
                self.out_of_order.remove(&SortKey::of(key));
            }
            RowLocation::InOrder(position) => {
                if let Some((_, row)) = self.in_order.get_mut(position)
                    && row.take().is_some()
                {
                    self.removed += 1;
                }
                self.compact();
            }
        }
    }

    /// Drops removed entries from `in_order`, so that its first entry is a row and at most half its entries are `None`.
    fn compact(&mut self) {
        while let Some((_, None)) = self.in_order.front() {
            self.in_order.pop_front();
            self.removed -= 1;
        }
        if self.removed > self.in_order.len() / 2 {
            self.in_order.retain(|(_, row)| row.is_some());
            self.removed = 0;
        }
    }

    pub(super) fn pop_first(&mut self) -> Option<(SortKey, Row)> {
        let out_of_order = self.out_of_order.first_key_value();
        let is_out_of_order = match (out_of_order, self.in_order.front()) {
            (Some((out_of_order, _)), Some((first, _))) => out_of_order < first,
            (out_of_order, _) => out_of_order.is_some(),
        };
        if is_out_of_order {
            return self.out_of_order.pop_first();
        }
        let (sort_key, row) = self.in_order.pop_front()?;
        self.compact();
        Some((sort_key, row?))
    }

    pub(super) fn retain(&mut self, mut keep: impl FnMut(&SortKey, &mut Row) -> bool) {
        self.in_order
            .retain_mut(|(sort_key, row)| row.as_mut().is_some_and(|row| keep(sort_key, row)));
        self.removed = 0;
        self.out_of_order.retain(|sort_key, row| keep(sort_key, row));
    }

    /// Shrinks the queue if its peak length since the last call was less than a quarter of its capacity.
    pub(super) fn shrink(&mut self) {
        if self.peak_len < self.in_order.capacity() / 4 {
            self.in_order.shrink_to(self.peak_len);
        }
        self.peak_len = self.in_order.len();
    }

    /// Iterates over the rows in a key range, in order or in reverse. The start of the range must not be after its end.
    pub(super) fn range<'m>(
        &'m self,
        range: KeyRange<'_>,
        reverse: bool,
    ) -> impl Iterator<Item = (&'m SortKey, &'m Row)> + use<'m> {
        let index_of_bound = |bound: Bound<&[u8]>, included: bool, unbounded_index: usize| match bound {
            Bound::Unbounded => unbounded_index,
            Bound::Included(key) => self.count_before(key, !included),
            Bound::Excluded(key) => self.count_before(key, included),
        };
        let (first, end) = (
            index_of_bound(range.0, true, 0),
            index_of_bound(range.1, false, self.in_order.len()),
        );
        let rows = self.in_order.range(first..end.max(first));
        let in_order = rows.filter_map(|(sort_key, row)| Some((sort_key, row.as_ref()?)));
        let out_of_order = self
            .out_of_order
            .range((range.0.map(SortKey::of), range.1.map(SortKey::of)));
        let mut in_order = directed(in_order, reverse).peekable();
        let mut out_of_order = directed(out_of_order, reverse).peekable();
        std::iter::from_fn(move || {
            let take_out_of_order = match (out_of_order.peek(), in_order.peek()) {
                (None, _) => false,
                (Some(_), None) => true,
                (Some((out_of_order, _)), Some((sort_key, _))) => (out_of_order < sort_key) != reverse,
            };
            if take_out_of_order {
                out_of_order.next()
            } else {
                in_order.next()
            }
        })
    }

    /// Counts the entries of `in_order` whose key is less than `key`. With `or_equal`, an equal key also counts.
    fn count_before(&self, key: &[u8], or_equal: bool) -> usize {
        let start = leading_bytes(key);
        let is_before = |(sort_key, _): &(SortKey, _)| match sort_key.compare(start, key) {
            Ordering::Less => true,
            Ordering::Equal => or_equal,
            Ordering::Greater => false,
        };
        self.in_order.partition_point(is_before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row() -> Row {
        Row {
            value: None,
            dirty: false,
            stored: false,
        }
    }

    fn key(n: u32) -> [u8; 4] {
        n.to_be_bytes()
    }

    fn thousand_rows() -> Rows {
        let mut rows = Rows::default();
        (0..1_000).for_each(|n| rows.insert(SortKey::of(&key(n)), row()));
        rows
    }

    #[test]
    fn memory_is_released_after_low_usage_between_commits() {
        let mut rows = thousand_rows();
        for n in 0..1_000 {
            let at = rows.find(&key(n)).unwrap();
            rows.remove(at, &key(n));
        }
        rows.shrink();
        assert!(rows.in_order.capacity() >= 1_000, "as many may come again");
        rows.insert(SortKey::of(&key(1)), row());
        rows.shrink();
        rows.shrink();
        assert!(rows.in_order.capacity() < 250);
        assert!(rows.find(&key(1)).is_some());
    }

    #[test]
    fn removed_entries_never_outnumber_live_ones() {
        let mut rows = thousand_rows();
        // Remove all rows but the first.
        for n in 1..1_000 {
            let at = rows.find(&key(n)).unwrap();
            rows.remove(at, &key(n));
            assert!(rows.in_order.len() <= 2 * (1_000 - n as usize), "{n}");
        }
        assert_eq!(rows.range((Bound::Unbounded, Bound::Unbounded), false).count(), 1);
    }
}
