//! Chooses the size of the rounds. A *round* is a run of input rows that is processed completely before the next one
//! starts.
//!
//! At first, rounds are short and stay in memory, and the row cache is divided among all tasks. If the working set
//! outgrows the cache, nearly every read goes to RocksDB. The replay then switches to long rounds, which are buffered
//! on disk. In a long round, each task in turn borrows the whole cache of its thread. A task thus reads and writes each
//! store row once per round, instead of once per record.

/// The size of a round, or the size limit at which a round ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RoundSize {
    pub(super) rows: usize,
    pub(super) bytes: usize,
}

const SHORT_ROUND: RoundSize = RoundSize {
    rows: 32_768,
    bytes: 2 << 20,
};
/// A read from RocksDB costs about as much as buffering this many input rows on disk.
const ROWS_PER_READ: u64 = 4;

impl RoundSize {
    pub(super) fn reaches(self, limit: Self) -> bool {
        self.rows >= limit.rows || self.bytes >= limit.bytes
    }
}

pub(super) struct Paging {
    memory_bytes: usize,
    limit: RoundSize,
    /// The number of database reads so far.
    reads: u64,
    /// The recent database reads in excess of the allowance, which is one read per `ROWS_PER_READ` input rows.
    excess_reads: u64,
}

impl Paging {
    pub(super) fn new(memory_bytes: usize) -> Self {
        Self {
            memory_bytes,
            limit: SHORT_ROUND,
            reads: 0,
            excess_reads: 0,
        }
    }

    pub(super) fn limit(&self) -> RoundSize {
        self.limit
    }

    /// Returns whether a round is processed as a long round. Returns false for a round that ended before it reached
    /// `SHORT_ROUND`, because so few rows do not justify emptying the row caches.
    pub(super) fn is_long(&self, round: RoundSize) -> bool {
        self.limit != SHORT_ROUND && round.reaches(SHORT_ROUND)
    }

    /// Switches to long rounds after sustained database reads. `reads` is the number of rows that all tasks have read
    /// back from their databases since the start.
    pub(super) fn after_round(&mut self, round: RoundSize, reads: u64) {
        let added = reads - std::mem::replace(&mut self.reads, reads);
        self.excess_reads = (self.excess_reads + added).saturating_sub(round.rows as u64 / ROWS_PER_READ);
        // The threshold is about the number of rows that fill the row cache, so a short burst does not count.
        if self.limit == SHORT_ROUND && self.excess_reads > (self.memory_bytes >> 10) as u64 {
            tracing::info!("the state exceeds the row cache, so the replay buffers long rounds on disk");
            // A round keeps 8 bytes per row in memory.
            self.limit = RoundSize {
                rows: (self.memory_bytes / 64 - 1).max(2 * SHORT_ROUND.rows),
                bytes: self.memory_bytes.saturating_mul(2).max(2 * SHORT_ROUND.bytes),
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_rounds_start_only_after_sustained_database_reads() {
        let (mut paging, mut reads) = (Paging::new(256 << 20), 0);
        let mut is_long_after = |rounds, each| {
            for _ in 0..rounds {
                reads += each;
                paging.after_round(SHORT_ROUND, reads);
            }
            paging.is_long(SHORT_ROUND)
        };
        assert!(!is_long_after(1, 200_000) && !is_long_after(10_000, 5_000));
        assert!(is_long_after(20, 30_000) && is_long_after(100, 0));
        assert!(!paging.is_long(RoundSize { rows: 10, bytes: 1_000 }));
    }
}
