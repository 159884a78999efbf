//! The block cache that all databases share, and the choice of the reads that add their blocks to it.
//!
//! A lookup in a large table needs one row of its block, and the row cache keeps that row. Caching the block too costs
//! an eviction, often of a filter or an index. So once the cache is full, only a sample of the batched lookups adds
//! blocks. A block that is read often is soon in that sample.
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use rocksdb::Cache;

/// One of this many batches adds its blocks to a full cache. It is prime, so that no task has the same turn each time.
const SAMPLE_INTERVAL: usize = 13;

pub(super) struct BlockCache {
    pub(super) blocks: Cache,
    capacity: usize,
    batches: AtomicUsize,
}

impl BlockCache {
    pub(super) fn new(capacity: usize) -> Self {
        Self {
            // Unlike an LRU cache, a HyperClockCache is not split into shards that may be too small for a filter block.
            blocks: Cache::new_hyper_clock_cache(capacity, 0),
            capacity,
            batches: AtomicUsize::new(0),
        }
    }

    /// Returns whether the next batch of lookups adds its blocks.
    pub(super) fn admits_batch(&self) -> bool {
        self.blocks.get_usage() < self.capacity / 8 * 7
            || self.batches.fetch_add(1, Relaxed).is_multiple_of(SAMPLE_INTERVAL)
    }
}
