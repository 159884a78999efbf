//! Tracks which dead letters of a partition have been replayed.
//!
//! A replay with a filter skips some letters, so a single offset cannot describe the progress. The committed offset
//! points to the first letter that has not been replayed. The offset metadata lists the replayed ranges after it, as
//! `gap+length`. For example, offset 100 with `r1:3+2,10+1` means that 103, 104 and 115 have been replayed too.
use std::fmt::Write as _;

/// Brokers accept 4,096 bytes of offset metadata.
const MAX_METADATA_BYTES: usize = 4_000;
const FORMAT_PREFIX: &str = "r1:";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Ledger {
    /// All lower offsets have been replayed.
    pub(super) next: i64,
    /// The replayed ranges after `next`, as start and end. Sorted and not adjacent.
    replayed_ranges: Vec<(i64, i64)>,
}

impl Ledger {
    /// Parses a committed offset and its metadata. Returns `None` if another program committed it.
    pub(super) fn parse(next: i64, metadata: &str) -> Option<Self> {
        let mut ledger = Self {
            next,
            replayed_ranges: Vec::new(),
        };
        if metadata.is_empty() {
            return Some(ledger);
        }
        let mut previous_end = next;
        for range in metadata.strip_prefix(FORMAT_PREFIX)?.split(',') {
            let (gap, length) = range.split_once('+')?;
            let (gap, length): (i64, i64) = (gap.parse().ok()?, length.parse().ok()?);
            let first = previous_end.checked_add(gap).filter(|_| gap > 0)?;
            previous_end = first.checked_add(length).filter(|_| length > 0)?;
            ledger.replayed_ranges.push((first, previous_end));
        }
        Some(ledger)
    }

    pub(super) fn metadata(&self) -> String {
        let mut text = String::new();
        let mut previous_end = self.next;
        for (first, end) in &self.replayed_ranges {
            let separator = if text.is_empty() { FORMAT_PREFIX } else { "," };
            let _ = write!(text, "{separator}{}+{}", first - previous_end, end - first);
            previous_end = *end;
        }
        text
    }

    pub(super) fn is_replayed(&self, offset: i64) -> bool {
        offset < self.next
            || self
                .replayed_ranges
                .iter()
                .any(|(first, end)| (*first..*end).contains(&offset))
    }

    /// Treats all offsets below `first` as replayed, for example because retention has deleted those letters.
    pub(super) fn mark_replayed_below(&mut self, first: i64) {
        self.add(self.next, first);
    }

    /// Returns a copy with this range added, or `None` if the metadata would be too large.
    pub(super) fn with_range(&self, first: i64, end: i64) -> Option<Self> {
        let mut extended = self.clone();
        extended.add(first, end);
        (extended.metadata().len() <= MAX_METADATA_BYTES).then_some(extended)
    }

    fn add(&mut self, first: i64, end: i64) {
        if first >= end {
            return;
        }
        self.replayed_ranges.push((first, end));
        self.replayed_ranges.sort_unstable();
        let mut merged: Vec<(i64, i64)> = Vec::with_capacity(self.replayed_ranges.len());
        for (first, end) in self.replayed_ranges.drain(..) {
            if first <= self.next {
                self.next = self.next.max(end);
                continue;
            }
            match merged.last_mut() {
                Some(last) if first <= last.1 => last.1 = last.1.max(end),
                _ => merged.push((first, end)),
            }
        }
        self.replayed_ranges = merged;
    }
}

#[cfg(test)]
mod tests {
    use super::Ledger;

    #[test]
    fn replayed_ranges_round_trip() {
        let mut ledger = Ledger::default();
        for offset in [4, 5, 9, 12] {
            ledger = ledger.with_range(offset, offset + 1).unwrap();
        }
        assert_eq!((ledger.next, &*ledger.metadata()), (0, "r1:4+2,3+1,2+1"));
        assert_eq!(Ledger::parse(0, &ledger.metadata()).as_ref(), Some(&ledger));
        let replayed: Vec<i64> = (0..14).filter(|offset| ledger.is_replayed(*offset)).collect();
        assert_eq!(replayed, [4, 5, 9, 12]);
        let all = ledger.with_range(0, 4).unwrap().with_range(6, 12).unwrap();
        assert_eq!((all.next, &*all.metadata()), (13, ""));
        ledger.mark_replayed_below(5);
        assert_eq!((ledger.next, &*ledger.metadata()), (6, "r1:3+1,2+1"));
    }

    #[test]
    fn oversized_metadata_is_rejected() {
        let mut ledger = Ledger::default();
        let mut offset = 1;
        while let Some(extended) = ledger.with_range(offset, offset + 1) {
            (ledger, offset) = (extended, offset + 2);
        }
        assert!(ledger.metadata().len() <= 4096 && offset > 1000, "{offset}");
        assert!(ledger.with_range(0, 1).is_some(), "filling a gap should free space");
    }

    #[test]
    fn foreign_metadata_is_not_parsed() {
        for text in [
            "x",
            "r1:",
            "r1:0+1",
            "r1:1+0",
            "r1:1",
            "r1:-1+2",
            "r1:9223372036854775807+1",
        ] {
            assert_eq!(Ledger::parse(5, text), None, "{text}");
        }
    }
}
