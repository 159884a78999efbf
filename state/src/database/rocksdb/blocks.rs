//! The block cache, and the layout of new SST files. Each file describes its own layout, so a store can have both.
//!
//! A lookup is fastest in small blocks, under one index and one filter for each file. But once those no longer fit into the
//! cache, it reads megabytes. Key-value stores therefore use that layout only while the indexes of all of them fit.
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use rocksdb::{BlockBasedIndexType, BlockBasedOptions, Cache, ColumnFamily, DB, ReadOptions};

const BLOCK_BYTES: usize = 4096;
const SMALL_BLOCK_BYTES: usize = 1024;
const FILTER_BITS_PER_ROW: usize = 10;
/// Of this many lookups, one fills a full cache. If none did, an evicted index would be read again for each lookup.
const LOOKUPS_PER_FILL: usize = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FileLayout {
    Whole,
    /// A read loads one block of the index and one of the filter.
    Partitioned,
}

impl FileLayout {
    /// Changes the layout of an open family.
    pub(super) fn apply(self, database: &DB, family: &ColumnFamily) -> Result<(), rocksdb::Error> {
        let options = match self {
            Self::Whole => {
                format!("{{index_type=kBinarySearch;partition_filters=false;block_size={SMALL_BLOCK_BYTES}}}")
            }
            Self::Partitioned => {
                format!("{{index_type=kTwoLevelIndexSearch;partition_filters=true;block_size={BLOCK_BYTES}}}")
            }
        };
        database.set_options_cf(family, &[("block_based_table_factory", &options)])
    }
}

pub(super) struct BlockCache {
    cache: Cache,
    capacity: usize,
    /// The size that the indexes and filters of all key-value stores would have if they were whole.
    index_bytes: AtomicUsize,
    has_room_for_indexes: AtomicBool,
    /// The options of a lookup that does not fill the cache, and of one that does.
    lookup_options: [ReadOptions; 2],
}

impl BlockCache {
    pub(super) fn new(capacity: usize) -> Arc<Self> {
        Arc::new(Self {
            // Unlike an LRU cache, a HyperClockCache is not split into shards that may be too small for a filter block.
            cache: Cache::new_hyper_clock_cache(capacity, 0),
            capacity,
            index_bytes: AtomicUsize::new(0),
            has_room_for_indexes: AtomicBool::new(true),
            lookup_options: [false, true].map(|fills| {
                let mut options = ReadOptions::default();
                options.fill_cache(fills);
                options
            }),
        })
    }

    /// Returns the layout for the new files of key-value stores.
    pub(super) fn layout(&self) -> FileLayout {
        match self.has_room_for_indexes.load(Relaxed) {
            true => FileLayout::Whole,
            false => FileLayout::Partitioned,
        }
    }

    pub(super) fn table_options(&self, layout: FileLayout) -> BlockBasedOptions {
        let mut blocks = BlockBasedOptions::default();
        blocks.set_block_cache(&self.cache);
        blocks.set_bloom_filter(FILTER_BITS_PER_ROW as f64, false);
        // Filters and indexes count against the budget too.
        blocks.set_cache_index_and_filter_blocks(true);
        blocks.set_cache_index_and_filter_blocks_with_high_priority(true);
        blocks.set_metadata_block_size(BLOCK_BYTES);
        blocks.set_pin_top_level_index_and_filter(true);
        // A flushed file is small, and most lookups check it.
        blocks.set_pin_l0_filter_and_index_blocks_in_cache(true);
        match layout {
            FileLayout::Whole => blocks.set_block_size(SMALL_BLOCK_BYTES),
            FileLayout::Partitioned => {
                blocks.set_block_size(BLOCK_BYTES);
                blocks.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
                blocks.set_partition_filters(true);
            }
        }
        blocks
    }
}

/// The part of the block cache that the key-value stores of one database need for their indexes.
pub(super) struct IndexShare {
    pub(super) cache: Arc<BlockCache>,
    /// The families of those stores.
    pub(super) families: Vec<usize>,
    /// The layout in their options.
    pub(super) layout: FileLayout,
    bytes: usize,
    lookups: AtomicUsize,
}

impl IndexShare {
    pub(super) fn new(cache: &Arc<BlockCache>, families: Vec<usize>) -> Self {
        Self {
            cache: Arc::clone(cache),
            families,
            layout: cache.layout(),
            bytes: 0,
            lookups: AtomicUsize::new(0),
        }
    }

    pub(super) fn resize(&mut self, bytes: usize) {
        let (cache, old) = (&self.cache, std::mem::replace(&mut self.bytes, bytes));
        cache.index_bytes.fetch_add(bytes, Relaxed);
        let all = cache.index_bytes.fetch_sub(old, Relaxed) - old;
        // A compaction shrinks the sum for a while, which must not change the layout each time.
        let limit = match cache.layout() {
            FileLayout::Whole => cache.capacity / 2,
            FileLayout::Partitioned => cache.capacity / 4,
        };
        cache.has_room_for_indexes.store(all <= limit, Relaxed);
    }

    /// Evicting a block for one row costs more than it saves, because hot rows are in the row cache.
    pub(super) fn lookup_options(&self, family: usize) -> &ReadOptions {
        let cache = &self.cache;
        let fills = cache.layout() == FileLayout::Partitioned
            || !self.families.contains(&family)
            || self.lookups.fetch_add(1, Relaxed).is_multiple_of(LOOKUPS_PER_FILL)
            || cache.cache.get_usage() < cache.capacity / 8 * 7;
        &cache.lookup_options[usize::from(fills)]
    }
}

impl Drop for IndexShare {
    fn drop(&mut self) {
        self.resize(0);
    }
}

/// Estimates the size of a family's indexes and filters if all were whole. An index has one key for each block.
pub(super) fn whole_index_bytes(database: &DB, family: &ColumnFamily) -> Option<usize> {
    let [rows, keys, values] = table_properties(database, family, ["# entries", "raw key size", "raw value size"])?;
    let blocks = rows.min((keys + values) / SMALL_BLOCK_BYTES);
    Some(rows * FILTER_BITS_PER_ROW / 8 + blocks * (keys / rows.max(1)))
}

/// Returns the sums of these properties over all files of a family.
pub(super) fn table_properties<const N: usize>(
    database: &DB,
    family: &ColumnFamily,
    names: [&str; N],
) -> Option<[usize; N]> {
    let all = (database.property_value_cf(family, "rocksdb.aggregated-table-properties")).ok()??;
    let value = |name| (all.split("; ")).find_map(|entry| entry.strip_prefix(name)?.strip_prefix('=')?.parse().ok());
    Some(names.map(|name| value(name).unwrap_or(0)))
}
