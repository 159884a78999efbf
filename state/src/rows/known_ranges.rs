//! Key ranges that consist mostly of deleted rows, with the keys that are left in them.
//!
//! RocksDB keeps a tombstone for each deleted row until a compaction, and a scan steps over all in its range. A store that
//! is used as a queue, or a list that was cleared, would pay for its whole history with each scan. So a scan that steps
//! over many deleted rows makes its range *known*. Writes keep the keys of known ranges current, and later scans look those
//! keys up instead.
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use crate::database::{KeyRange, directed};
use crate::format::small_bytes::Key;

/// The known ranges take at most this fraction of the row cache's size.
const BUDGET_DIVISOR: usize = 8;
/// Stepping over this many tombstones costs about as much as the iterator that a scan needs after a known range.
const MIN_SKIPPED: u64 = 32;
/// A lookup costs about as much as a scan's step over one row and this many tombstones.
const SKIPPED_PER_ROW: u64 = 2;

/// The exclusive end of a range.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum End {
    Before(Key),
    Unbounded,
}

impl End {
    fn is_after(&self, key: &[u8]) -> bool {
        !matches!(self, Self::Before(end) if **end <= *key)
    }

    fn bound(&self) -> Bound<&[u8]> {
        match self {
            Self::Before(end) => Bound::Excluded(end),
            Self::Unbounded => Bound::Unbounded,
        }
    }
}

/// A half-open range of keys.
pub(super) struct Span {
    start: Key,
    end: End,
}

impl Span {
    pub(super) fn of((lo, hi): KeyRange<'_>) -> Self {
        let after = |key| Key::from_parts(key, &[0]);
        let start = match lo {
            Bound::Included(key) => key.into(),
            Bound::Excluded(key) => after(key),
            Bound::Unbounded => Key::from_parts(&[], &[]),
        };
        let end = match hi {
            Bound::Included(key) => End::Before(after(key)),
            Bound::Excluded(key) => End::Before(key.into()),
            Bound::Unbounded => End::Unbounded,
        };
        Self { start, end }
    }

    pub(super) fn range(&self) -> KeyRange<'_> {
        (Bound::Included(&self.start), self.end.bound())
    }

    pub(super) fn is_empty(&self) -> bool {
        !self.end.is_after(&self.start)
    }
}

struct Known {
    end: End,
    /// The deleted rows that scans had to step over, which is what forgetting the range would cost.
    skipped: u64,
}

#[derive(Default)]
pub(super) struct KnownRanges {
    /// Disjoint ranges by their start.
    ranges: BTreeMap<Key, Known>,
    /// The key of each row in those ranges. A key stays after its segment has expired, until a scan misses its row.
    keys: BTreeSet<Key>,
    bytes: usize,
}

fn key_bytes(key: &[u8]) -> usize {
    size_of::<Key>() * 3 / 2 + Key::heap_bytes(key.len())
}

fn range_bytes(start: &[u8]) -> usize {
    2 * key_bytes(start)
}

impl KnownRanges {
    /// Whether to keep the range of a page that has `rows` rows and took `skipped` steps over deleted ones.
    pub(super) fn is_worth_keeping(skipped: u64, rows: usize) -> bool {
        skipped >= MIN_SKIPPED + SKIPPED_PER_ROW * rows as u64
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    /// Returns the last range that starts within this bound.
    fn last_until(&self, bound: Bound<&[u8]>) -> Option<(&Key, &Known)> {
        self.ranges.range::<[u8], _>((Bound::Unbounded, bound)).next_back()
    }

    fn containing(&self, key: &[u8]) -> Option<&Known> {
        let (_, known) = self.last_until(Bound::Included(key))?;
        known.end.is_after(key).then_some(known)
    }

    pub(super) fn overlaps(&self, span: &Span) -> bool {
        let last = self.last_until(span.end.bound());
        last.is_some_and(|(_, known)| known.end.is_after(&span.start))
    }

    /// Removes the first part of a span in scan direction that is either all known or all unknown. Returns the part, and
    /// whether it is known. The span must not be empty.
    pub(super) fn split_off_first(&self, span: &mut Span, reverse: bool) -> (Span, bool) {
        let (border, is_known) = if reverse {
            match self.last_until(span.end.bound()) {
                Some((start, known)) if known.end >= span.end => (End::Before(start.clone()), true),
                Some((_, known)) => (known.end.clone(), false),
                None => (End::Before(span.start.clone()), false),
            }
        } else if let Some(known) = self.containing(&span.start) {
            (known.end.clone(), true)
        } else {
            let next = self.ranges.range::<[u8], _>(span.range()).next();
            let border = next.map_or(End::Unbounded, |(start, _)| End::Before(start.clone()));
            (border, false)
        };
        let mut part = Span {
            start: span.start.clone(),
            end: span.end.clone(),
        };
        match border {
            End::Before(border) if span.start < border && span.end.is_after(&border) => {
                let (lower, upper) = if reverse { (span, &mut part) } else { (&mut part, span) };
                (lower.end, upper.start) = (End::Before(border.clone()), border);
            }
            _ => span.end = End::Before(span.start.clone()),
        }
        (part, is_known)
    }

    /// Returns the keys of a known span in scan direction.
    pub(super) fn keys(&self, span: &Span, reverse: bool) -> impl Iterator<Item = &Key> {
        directed(self.keys.range::<[u8], _>(span.range()), reverse)
    }

    /// Adds a span that overlaps no known range, with all its keys.
    pub(super) fn add<'k>(
        &mut self,
        Span { mut start, end }: Span,
        keys: impl Iterator<Item = &'k [u8]>,
        skipped: u64,
        row_cache_bytes: usize,
    ) {
        let mut known = Known { end, skipped };
        if let End::Before(end) = known.end.clone()
            && let Some(next) = self.remove_range(&end)
        {
            (known.end, known.skipped) = (next.end, known.skipped + next.skipped);
        }
        let previous = self.last_until(Bound::Excluded(&start));
        if let Some((earlier, _)) = previous.filter(|(_, previous)| previous.end.bound() == Bound::Excluded(&*start)) {
            start = earlier.clone();
            known.skipped += self.remove_range(&start).map_or(0, |previous| previous.skipped);
        }
        self.bytes += range_bytes(&start);
        self.ranges.insert(start, known);
        keys.for_each(|key| self.insert_key(key));
        self.shrink(row_cache_bytes);
    }

    fn remove_range(&mut self, start: &[u8]) -> Option<Known> {
        let known = self.ranges.remove(start)?;
        self.bytes -= range_bytes(start);
        Some(known)
    }

    fn insert_key(&mut self, key: &[u8]) {
        self.bytes += key_bytes(key) * usize::from(self.keys.insert(key.into()));
    }

    /// Records that a row was written or deleted.
    #[inline(never)]
    pub(super) fn record_write(&mut self, key: &[u8], present: bool, row_cache_bytes: usize) {
        if !present {
            self.bytes -= key_bytes(key) * usize::from(self.keys.remove(key));
        } else if self.containing(key).is_some() {
            self.insert_key(key);
            self.shrink(row_cache_bytes);
        }
    }

    /// If the budget is exceeded, keeps the ranges that save the most steps per byte, within half of the budget.
    fn shrink(&mut self, row_cache_bytes: usize) {
        let budget = row_cache_bytes / BUDGET_DIVISOR;
        if self.bytes <= budget {
            return;
        }
        let Self { ranges, keys, .. } = std::mem::take(self);
        let keys_of =
            |start: &Key, known: &Known| keys.range::<[u8], _>((Bound::Included(&**start), known.end.bound()));
        let mut ranges = Vec::from_iter(ranges.into_iter().map(|(start, known)| {
            let bytes: usize = keys_of(&start, &known).map(|key| key_bytes(key)).sum();
            (bytes + range_bytes(&start), start, known)
        }));
        ranges.sort_by_key(|(bytes, _, known)| Reverse((u128::from(known.skipped) << 32) / *bytes as u128));
        for (bytes, start, known) in ranges {
            if self.bytes + bytes <= budget / 2 {
                self.bytes += bytes;
                self.keys.extend(keys_of(&start, &known).cloned());
                self.ranges.insert(start, known);
            }
        }
    }

    #[cfg(test)]
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}
