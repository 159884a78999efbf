//! Tracks the keys of the rows that were evicted from memory, with one Bloom filter per fixed-length time *span*. In a
//! stream-stream join, most records match few or no other records, so the filters avoid most database reads.
use super::time_and_sequence::TimeAndSequence;

/// The filter size per key, which gives a false positive rate of about 1 %.
const BITS_PER_KEY: usize = 16;
const INITIAL_WORDS: usize = 8;

/// A blocked Bloom filter of fixed size. All bits of a key are in one word, so a lookup costs one CPU cache miss.
struct FilterPart {
    words: Vec<u64>,
    /// The number of keys that can still be added before this part is full.
    remaining_keys: usize,
}

impl FilterPart {
    fn new(words: usize) -> Self {
        Self {
            words: vec![0; words],
            remaining_keys: words * u64::BITS as usize / BITS_PER_KEY,
        }
    }

    fn word(&self, hash: u64) -> usize {
        // Maps the top 32 bits of the hash to an index in `0..words.len()`, without a division.
        usize::try_from(((hash >> 32) * self.words.len() as u64) >> 32).unwrap_or(0)
    }

    fn may_have(&self, hash: u64) -> bool {
        let bits = bits(hash);
        self.words.get(self.word(hash)).is_none_or(|word| word & bits == bits)
    }

    fn add(&mut self, hash: u64) {
        let index = self.word(hash);
        if let Some(word) = self.words.get_mut(index) {
            *word |= bits(hash);
        }
        self.remaining_keys = self.remaining_keys.saturating_sub(1);
    }
}

/// Returns the bits that a key sets in its word. Each of the four lowest 6-bit groups of the hash selects one bit.
fn bits(hash: u64) -> u64 {
    (0..4).fold(0, |bits, n| bits | 1 << ((hash >> (6 * n)) & 63))
}

/// A growable Bloom filter over the key hashes of one time span. It adds a part whenever the last part is full.
struct Filter {
    /// Each part is twice the size of the previous one.
    parts: Vec<FilterPart>,
}

impl Filter {
    fn new(words: usize) -> Self {
        Self {
            parts: vec![FilterPart::new(words)],
        }
    }

    fn may_have(&self, hash: u64) -> bool {
        self.parts.iter().any(|part| part.may_have(hash))
    }

    fn add(&mut self, hash: u64) {
        if self.may_have(hash) {
            return;
        }
        if let Some(last) = self.parts.last_mut().filter(|last| last.remaining_keys > 0) {
            last.add(hash);
            return;
        }
        let words = self.parts.last().map_or(INITIAL_WORDS, |last| last.words.len() * 2);
        let mut part = FilterPart::new(words);
        part.add(hash);
        self.parts.push(part);
    }

    fn words(&self) -> usize {
        self.parts.iter().map(|part| part.words.len()).sum()
    }

    fn memory_bytes(&self) -> usize {
        self.words() * size_of::<u64>()
    }
}

/// A summary of the keys and times of the rows that are not in memory.
pub(super) struct EvictedRows {
    /// The filters are incomplete up to this time, so a lookup must assume that any key has evicted rows there.
    any_key_until_ms: i64,
    /// The latest time of a row that is stored under its own key. Later evicted rows are only in the log (`log.rs`).
    stored_until_ms: i64,
    span_ms: u64,
    /// The span number (`time / span_ms`) and the filter of each time span, in time order.
    spans: Vec<(u64, Filter)>,
}

impl EvictedRows {
    /// Creates the filters for an empty database, with spans of `span_ms`.
    pub(super) fn new(span_ms: u64) -> Self {
        Self {
            any_key_until_ms: -1,
            stored_until_ms: -1,
            span_ms: span_ms.max(1),
            spans: Vec::new(),
        }
    }

    /// Records that the database may have rows of any key up to this time.
    pub(super) fn assume_any_key_stored_until(&mut self, to: i64) {
        self.any_key_until_ms = self.any_key_until_ms.max(to);
        self.mark_stored_until(to);
    }

    /// Records that rows up to this time are stored under their own keys.
    pub(super) fn mark_stored_until(&mut self, to: i64) {
        self.stored_until_ms = self.stored_until_ms.max(to);
    }

    /// Returns `false` if the key with this hash certainly has no evicted row in `lo..=hi`.
    pub(super) fn may_have(&self, hash: u64, (lo, hi): (TimeAndSequence, TimeAndSequence)) -> bool {
        if lo.time_ms() <= self.any_key_until_ms {
            return true;
        }
        if self.spans.is_empty() {
            return false;
        }
        let (first, last) = (lo.time() / self.span_ms, hi.time() / self.span_ms);
        let from = self.spans.partition_point(|(span, _)| *span < first);
        let mut spans = self.spans.iter().skip(from).take_while(|(span, _)| *span <= last);
        spans.any(|(_, filter)| filter.may_have(hash))
    }

    /// Returns whether rows from `lo` onwards may be stored under their own keys.
    pub(super) fn may_be_stored_by_key(&self, lo: TimeAndSequence) -> bool {
        lo.time_ms() <= self.stored_until_ms
    }

    pub(super) fn add(&mut self, hash: u64, suffix: TimeAndSequence) {
        let span = suffix.time() / self.span_ms;
        // Most rows arrive in time order.
        let search_result = match self.spans.last() {
            Some((last, _)) if *last == span => Ok(self.spans.len() - 1),
            Some((last, _)) if *last < span => Err(self.spans.len()),
            _ => self.spans.binary_search_by_key(&span, |(span, _)| *span),
        };
        let index = search_result.unwrap_or_else(|index| {
            self.insert_filter(index, span);
            index
        });
        if let Some((_, filter)) = self.spans.get_mut(index) {
            filter.add(hash);
        }
    }

    /// Inserts a filter for a new span. It has the size of the previous span's filter, because consecutive spans
    /// usually have about as many keys.
    fn insert_filter(&mut self, index: usize, span: u64) {
        let before = index.checked_sub(1).and_then(|before| self.spans.get(before));
        let words = before.map_or(INITIAL_WORDS, |(_, filter)| filter.words());
        self.spans.insert(index, (span, Filter::new(words)));
    }

    /// Drops the filters of the spans that end before `time`. Those spans are no longer queried.
    pub(super) fn drop_filters_before(&mut self, time: i64) {
        let span = time.max(0).cast_unsigned() / self.span_ms;
        let dropped_filters = self.spans.partition_point(|(other, _)| *other < span);
        self.spans.drain(..dropped_filters);
    }

    /// Drops the oldest filters until the rest fit into `bytes`. A lookup in a dropped span then matches every key.
    pub(super) fn shrink(&mut self, bytes: usize) {
        let mut remaining_bytes = self.memory_bytes();
        let mut dropped_filters = 0;
        for (span, filter) in &self.spans {
            if remaining_bytes <= bytes {
                break;
            }
            remaining_bytes -= filter.memory_bytes();
            dropped_filters += 1;
            let last = (span + 1).saturating_mul(self.span_ms).saturating_sub(1);
            self.any_key_until_ms = self.any_key_until_ms.max(TimeAndSequence::last_at_time(last).time_ms());
        }
        self.spans.drain(..dropped_filters);
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.spans.iter().map(|(_, filter)| filter.memory_bytes()).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(n: u64) -> u64 {
        n.wrapping_mul(0x9E37_79B9_7F4A_7C15).rotate_left(26)
    }

    fn may_have(evicted: &EvictedRows, n: u64, from: u64, to: u64) -> bool {
        evicted.may_have(
            hash(n),
            (TimeAndSequence::new(from, 0), TimeAndSequence::last_at_time(to)),
        )
    }

    #[test]
    fn added_keys_are_found_with_few_false_positives() {
        let mut evicted = EvictedRows::new(1_000);
        assert!(!may_have(&evicted, 1, 0, u64::MAX));
        (0..100_000).for_each(|n| evicted.add(hash(n), TimeAndSequence::new(n % 4_000, 0)));
        assert!((0..100_000).all(|n| may_have(&evicted, n, n % 4_000, n % 4_000)));
        let count_false_positives = |from: u64, (lo, hi): (u64, u64)| {
            let others = from..from + 100_000;
            others.filter(|n| may_have(&evicted, *n, lo, hi)).count()
        };
        assert!(count_false_positives(100_000, (0, 999)) < 5_000);
        assert!(count_false_positives(100_000, (0, 3_999)) < 15_000);
        assert!(evicted.memory_bytes() < 100_000 * 8, "{}", evicted.memory_bytes());
    }

    #[test]
    fn keys_are_filtered_by_time_until_filters_are_dropped() {
        let mut evicted = EvictedRows::new(10);
        for (n, time) in [(1, 55), (2, 5), (3, 95), (1, 5)] {
            evicted.add(hash(n), TimeAndSequence::new(time, 0));
        }
        let found = |evicted: &EvictedRows, n, from, to| may_have(evicted, n, from, to);
        assert!(found(&evicted, 1, 50, 59) && found(&evicted, 1, 0, 9) && found(&evicted, 1, 0, 100));
        assert!(found(&evicted, 2, 9, 20) && found(&evicted, 3, 60, 90));
        assert!(!found(&evicted, 1, 10, 49) && !found(&evicted, 2, 10, 100) && !found(&evicted, 3, 0, 89));
        evicted.shrink(evicted.memory_bytes() - 1);
        assert!(found(&evicted, 4, 9, 9), "unknown rows must be looked up");
        assert!(!found(&evicted, 4, 10, 99) && found(&evicted, 1, 50, 59));
        evicted.drop_filters_before(60);
        assert!(!found(&evicted, 1, 50, 59) && found(&evicted, 3, 90, 99));
        evicted.shrink(0);
        assert_eq!(
            (
                evicted.memory_bytes(),
                found(&evicted, 4, 99, 99),
                found(&evicted, 4, 100, 100)
            ),
            (0, true, false)
        );
    }

    #[test]
    fn rows_stored_by_key_have_an_upper_time_bound() {
        let mut evicted = EvictedRows::new(10);
        assert!(!evicted.may_be_stored_by_key(TimeAndSequence::new(0, 0)));
        evicted.mark_stored_until(7);
        assert!(
            evicted.may_be_stored_by_key(TimeAndSequence::new(7, 0))
                && !evicted.may_be_stored_by_key(TimeAndSequence::new(8, 0))
        );
        assert!(!may_have(&evicted, 1, 0, 9));
        evicted.assume_any_key_stored_until(8);
        assert!(may_have(&evicted, 1, 8, 8) && !may_have(&evicted, 1, 9, 9));
    }
}
