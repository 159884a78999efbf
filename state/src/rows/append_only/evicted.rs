//! Tracks the keys of evicted rows with one Bloom filter per time span. Most records match few others or none, so most
//! lookups need no database read.
use super::at::At;

/// The filter size per key, which gives a false positive rate of about 1 %.
const BITS_PER_KEY: usize = 16;
const FIRST_WORDS: usize = 8;

/// A blocked Bloom filter: all bits of a key are in one word, so a lookup costs one cache miss per part.
struct Part {
    words: Vec<u64>,
    /// The remaining capacity in keys.
    room: usize,
}

impl Part {
    fn new(words: usize) -> Self {
        Self {
            words: vec![0; words],
            room: words * u64::BITS as usize / BITS_PER_KEY,
        }
    }

    fn word(&self, hash: u64) -> usize {
        // The upper half of a product of two 32-bit numbers, which is below the word count.
        usize::try_from(((hash >> 32) * self.words.len() as u64) >> 32).unwrap_or(0)
    }

    fn may_have(&self, hash: u64) -> bool {
        let bits = bits(hash);
        self.words.get(self.word(hash)).is_none_or(|word| word & bits == bits)
    }

    fn add(&mut self, hash: u64) {
        let at = self.word(hash);
        if let Some(word) = self.words.get_mut(at) {
            *word |= bits(hash);
        }
        self.room = self.room.saturating_sub(1);
    }
}

fn bits(hash: u64) -> u64 {
    (0..4).fold(0, |bits, n| bits | 1 << ((hash >> (6 * n)) & 63))
}

/// A growable filter over the key hashes of one span.
struct Filter {
    /// Each part is twice the size of the previous one.
    parts: Vec<Part>,
}

impl Filter {
    fn new(words: usize) -> Self {
        Self {
            parts: vec![Part::new(words)],
        }
    }

    fn may_have(&self, hash: u64) -> bool {
        self.parts.iter().any(|part| part.may_have(hash))
    }

    fn add(&mut self, hash: u64) {
        if self.may_have(hash) {
            return;
        }
        if let Some(last) = self.parts.last_mut().filter(|last| last.room > 0) {
            last.add(hash);
            return;
        }
        let words = self.parts.last().map_or(FIRST_WORDS, |last| last.words.len() * 2);
        let mut part = Part::new(words);
        part.add(hash);
        self.parts.push(part);
    }

    fn words(&self) -> usize {
        self.parts.iter().map(|part| part.words.len()).sum()
    }

    fn memory(&self) -> usize {
        self.words() * size_of::<u64>()
    }
}

/// A summary of the keys and times of the rows that are not in memory.
pub(super) struct EvictedRows {
    /// Up to this time, any key may have evicted rows.
    any_to: i64,
    /// The latest time of rows stored under their own keys. Later rows are only in the log.
    filed_to: i64,
    span_ms: u64,
    /// The filter of each time span, in time order.
    spans: Vec<(u64, Filter)>,
}

impl EvictedRows {
    /// Creates the filters for an empty database, with spans of `span_ms`.
    pub(super) fn new(span_ms: u64) -> Self {
        Self {
            any_to: -1,
            filed_to: -1,
            span_ms: span_ms.max(1),
            spans: Vec::new(),
        }
    }

    /// Records that the database may have rows of any key up to this time.
    pub(super) fn file_any(&mut self, to: i64) {
        self.any_to = self.any_to.max(to);
        self.file(to);
    }

    /// Records that rows up to this time are stored under their own keys.
    pub(super) fn file(&mut self, to: i64) {
        self.filed_to = self.filed_to.max(to);
    }

    /// Returns `false` if no evicted row can match.
    pub(super) fn may_have(&self, hash: u64, (lo, hi): (At, At)) -> bool {
        if lo.millis() <= self.any_to {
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
    pub(super) fn may_be_filed(&self, lo: At) -> bool {
        lo.millis() <= self.filed_to
    }

    pub(super) fn add(&mut self, hash: u64, at: At) {
        let span = at.time() / self.span_ms;
        // Most rows arrive in time order.
        let place = match self.spans.last() {
            Some((last, _)) if *last == span => Ok(self.spans.len() - 1),
            Some((last, _)) if *last < span => Err(self.spans.len()),
            _ => self.spans.binary_search_by_key(&span, |(span, _)| *span),
        };
        let at = place.unwrap_or_else(|at| {
            self.begin(at, span);
            at
        });
        if let Some((_, filter)) = self.spans.get_mut(at) {
            filter.add(hash);
        }
    }

    /// Inserts a filter for a new span. It is sized like the previous one, which usually has about as many keys.
    fn begin(&mut self, at: usize, span: u64) {
        let before = at.checked_sub(1).and_then(|before| self.spans.get(before));
        let words = before.map_or(FIRST_WORDS, |(_, filter)| filter.words());
        self.spans.insert(at, (span, Filter::new(words)));
    }

    /// Drops the filters for earlier times, which are no longer queried.
    pub(super) fn forget_before(&mut self, time: i64) {
        let span = time.max(0).cast_unsigned() / self.span_ms;
        let gone = self.spans.partition_point(|(other, _)| *other < span);
        self.spans.drain(..gone);
    }

    /// Drops the oldest filters until the rest fit into `bytes`.
    pub(super) fn shrink(&mut self, bytes: usize) {
        let mut left = self.memory();
        let mut gone = 0;
        for (span, filter) in &self.spans {
            if left <= bytes {
                break;
            }
            left -= filter.memory();
            gone += 1;
            let last = (span + 1).saturating_mul(self.span_ms).saturating_sub(1);
            self.any_to = self.any_to.max(At::last_of(last).millis());
        }
        self.spans.drain(..gone);
    }

    /// Returns the memory usage in bytes.
    pub(super) fn memory(&self) -> usize {
        self.spans.iter().map(|(_, filter)| filter.memory()).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(n: u64) -> u64 {
        n.wrapping_mul(0x9E37_79B9_7F4A_7C15).rotate_left(26)
    }

    fn may_have(left: &EvictedRows, n: u64, from: u64, to: u64) -> bool {
        left.may_have(hash(n), (At::new(from, 0), At::last_of(to)))
    }

    #[test]
    fn added_keys_are_found_with_few_false_positives() {
        let mut left = EvictedRows::new(1_000);
        assert!(!may_have(&left, 1, 0, u64::MAX));
        (0..100_000).for_each(|n| left.add(hash(n), At::new(n % 4_000, 0)));
        assert!((0..100_000).all(|n| may_have(&left, n, n % 4_000, n % 4_000)));
        let wrong = |from: u64, (lo, hi): (u64, u64)| {
            let others = from..from + 100_000;
            others.filter(|n| may_have(&left, *n, lo, hi)).count()
        };
        assert!(wrong(100_000, (0, 999)) < 5_000);
        assert!(wrong(100_000, (0, 3_999)) < 15_000);
        assert!(left.memory() < 100_000 * 8, "{}", left.memory());
    }

    #[test]
    fn keys_are_filtered_by_time_until_filters_are_dropped() {
        let mut left = EvictedRows::new(10);
        for (n, time) in [(1, 55), (2, 5), (3, 95), (1, 5)] {
            left.add(hash(n), At::new(time, 0));
        }
        let found = |left: &EvictedRows, n, from, to| may_have(left, n, from, to);
        assert!(found(&left, 1, 50, 59) && found(&left, 1, 0, 9) && found(&left, 1, 0, 100));
        assert!(found(&left, 2, 9, 20) && found(&left, 3, 60, 90));
        assert!(!found(&left, 1, 10, 49) && !found(&left, 2, 10, 100) && !found(&left, 3, 0, 89));
        left.shrink(left.memory() - 1);
        assert!(found(&left, 4, 9, 9), "unknown rows must be looked up");
        assert!(!found(&left, 4, 10, 99) && found(&left, 1, 50, 59));
        left.forget_before(60);
        assert!(!found(&left, 1, 50, 59) && found(&left, 3, 90, 99));
        left.shrink(0);
        assert_eq!(
            (left.memory(), found(&left, 4, 99, 99), found(&left, 4, 100, 100)),
            (0, true, false)
        );
    }

    #[test]
    fn filed_rows_have_an_upper_time_bound() {
        let mut left = EvictedRows::new(10);
        assert!(!left.may_be_filed(At::new(0, 0)));
        left.file(7);
        assert!(left.may_be_filed(At::new(7, 0)) && !left.may_be_filed(At::new(8, 0)));
        assert!(!may_have(&left, 1, 0, 9));
        left.file_any(8);
        assert!(may_have(&left, 1, 8, 8) && !may_have(&left, 1, 9, 9));
    }
}
