//! The memory, open files and disk space that the databases of a process share, and the resulting RocksDB options.
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use rocksdb::{DBCompactionStyle, DBCompressionType, Options, UniversalCompactOptions};

use super::blocks::{BlockCache, FileLayout, IndexShare};
use super::write_memory::{MemtableAccount, WriteMemory};
use super::{backlog, heads, open_files};
use crate::format::{is_append_only, suffix_bytes};
use crate::{StoreKind, StoreSpec, row_cache_bytes};

const MIB: usize = 1 << 20;
const MEMTABLE_BYTES: usize = 16 * MIB;
/// The arena block size, which is the minimum that a non-empty memtable allocates.
const ARENA_BYTES: usize = 64 << 10;
/// The size of a memtable divided by the size of its Bloom filter.
const FILTER_SIZE_DIVISOR: usize = 10;
/// Uses one insert hint for all rows of a memtable.
const INSERT_HINT_OPTION: &str = "memtable_insert_with_hint_prefix_extractor=rocksdb.FixedPrefix.0";
/// Disables preallocation, which reserves tens of megabytes on disk for each database's log and manifest.
const NO_PREALLOCATION: &str = "allow_fallocate=false";
/// Makes each write-ahead log describe its predecessor. Otherwise recovery would skip a lost log, and the checkpoints in
/// later logs would cover rows that are missing.
const VERIFY_WALS: &str = "track_and_verify_wals=true";
/// The disk space for all write-ahead logs, followed by the minimum and maximum for one database.
const WAL_BYTES: usize = 1024 * MIB;
const WAL_BYTES_PER_DATABASE: (usize, usize) = (MIB, 64 * MIB);
/// The number of level 0 files that triggers a compaction in a stream-stream join store. Its rows are short-lived: most
/// expire before a second compaction, and few are ever read.
const SHORT_LIVED_COMPACTION_TRIGGER: i32 = 8;
/// The compression of each level in such a store. Few of its rows live long enough for compression to pay off.
const SHORT_LIVED_COMPRESSION: [DBCompressionType; 3] =
    [DBCompressionType::None, DBCompressionType::None, DBCompressionType::Lz4];

/// The resources shared by all databases of the process.
pub(crate) struct Budget {
    cache: Arc<BlockCache>,
    write_memory: Arc<WriteMemory>,
    write_bytes: usize,
    open_files: usize,
    expected_databases: AtomicUsize,
}

impl Budget {
    /// Splits the memory left by the row caches evenly between write buffers and the block cache.
    pub(crate) fn new(memory_bytes: usize) -> Self {
        let memory_bytes = memory_bytes - row_cache_bytes(memory_bytes);
        let write_bytes = memory_bytes / 2;
        Self {
            cache: BlockCache::new(memory_bytes - write_bytes),
            write_memory: WriteMemory::new(write_bytes, memtable_limit(write_bytes)),
            write_bytes,
            open_files: open_files::raise_limit(),
            expected_databases: AtomicUsize::new(1),
        }
    }

    pub(crate) fn expect_databases(&self, count: usize) {
        self.expected_databases.store(count, Relaxed);
    }

    /// Counts the databases, including the one being opened.
    fn databases(&self) -> usize {
        self.expected_databases
            .load(Relaxed)
            .max(self.write_memory.databases() + 1)
    }

    pub(super) fn database_options(&self) -> Options {
        let mut options = options_from(&format!("{NO_PREALLOCATION};{VERIFY_WALS}"));
        let databases = self.databases();
        options.create_if_missing(true);
        options.create_missing_column_families(true);
        let (least, most) = WAL_BYTES_PER_DATABASE;
        options.set_max_total_wal_size((WAL_BYTES / databases).clamp(least, most) as u64);
        // One flush thread and two compaction threads, so that small compactions continue during a full one.
        options.set_max_background_jobs(3);
        // Syncing a large file at once, or deleting it on a stream thread, would delay commits by seconds.
        options.set_bytes_per_sync(MIB as u64);
        options.set_avoid_unnecessary_blocking_io(true);
        options.set_keep_log_file_num(2);
        options.set_max_open_files(open_files::limit_per_database(self.open_files, databases));
        options
    }

    pub(super) fn index_share(&self, specs: &[StoreSpec]) -> IndexShare {
        let families = (0..specs.len()).filter(|n| is_read_by_key(&specs[*n].kind));
        IndexShare::new(&self.cache, families.collect())
    }

    /// Registers a database with the memtable budget. Returns its account and the options of each of its stores.
    pub(super) fn register_stores(
        &self,
        families: Vec<String>,
        specs: &[StoreSpec],
        layout: FileLayout,
    ) -> (Arc<MemtableAccount>, Vec<Options>) {
        // Size the Bloom filter for the memtable that a store gets when all stores are busy. If the memtable grows
        // larger, the filter only has more false positives.
        let usual_bytes =
            memtable_limit(self.write_bytes).min(self.write_bytes / (self.databases() * specs.len()).max(1));
        let filter_bytes = usual_bytes / FILTER_SIZE_DIVISOR;
        let account = self.write_memory.register(families, specs.len() * filter_bytes);
        let of_store = |spec: &StoreSpec| {
            let mut options = self.family_options(suffix_bytes(&spec.kind) > 0);
            if is_read_by_key(&spec.kind) {
                options.set_block_based_table_factory(&self.cache.table_options(layout));
            }
            if account.has_filters() {
                options.set_memtable_prefix_bloom_ratio(filter_bytes as f64 / self.write_buffer_bytes() as f64);
                options.set_memtable_whole_key_filtering(true);
            }
            if is_append_only(&spec.kind) {
                options.set_level_zero_file_num_compaction_trigger(SHORT_LIVED_COMPACTION_TRIGGER);
                options.set_compression_per_level(&SHORT_LIVED_COMPRESSION);
            } else if has_long_lived_rows(&spec.kind) {
                use_universal_compaction(&mut options);
            }
            options
        };
        let options = specs.iter().map(of_store).collect();
        (account, options)
    }

    /// Returns twice the memtable limit, so that RocksDB never starts a flush itself. `WriteMemory` would not learn of
    /// such a flush, and would keep counting the flushed bytes.
    fn write_buffer_bytes(&self) -> usize {
        2 * memtable_limit(self.write_bytes)
    }

    /// Returns the options of a column family. `heads` enables the prefix filters that speed up window and session
    /// reads.
    pub(super) fn family_options(&self, heads: bool) -> Options {
        // A commit's rows are sorted, so each insert can start from the position of the previous one.
        let mut options = options_from(INSERT_HINT_OPTION);
        options.set_block_based_table_factory(&self.cache.table_options(FileLayout::Partitioned));
        options.set_write_buffer_size(self.write_buffer_bytes());
        options.set_arena_block_size(ARENA_BYTES);
        backlog::postpone_stalls(&mut options);
        if heads {
            options.set_prefix_extractor(heads::extractor());
        }
        options
    }
}

fn memtable_limit(write_bytes: usize) -> usize {
    MEMTABLE_BYTES.min((write_bytes / 4).max(MIB))
}

/// Parses options that the `rocksdb` crate has no setter for.
fn options_from(text: &str) -> Options {
    let options = Options::default().get_options_from_string(text);
    debug_assert!(options.is_ok(), "RocksDB rejects {text}");
    options.unwrap_or_default()
}

fn is_read_by_key(kind: &StoreKind) -> bool {
    matches!(kind, StoreKind::KeyValue { .. })
}

/// Returns whether the rows of a store are long-lived, which suits universal compaction. The other stores are queues.
/// Their reads must skip tombstones, and leveled compaction removes tombstones sooner.
fn has_long_lived_rows(kind: &StoreKind) -> bool {
    matches!(
        kind,
        StoreKind::KeyValue { .. } | StoreKind::Window { .. } | StoreKind::Session { .. } | StoreKind::Versioned { .. }
    )
}

/// Merges files of similar size, and merges all files once the newer files are twice as large as the oldest. All stores
/// share the write buffers, so flushed files are small. Leveled compaction would rewrite a whole level for a few of
/// them.
fn use_universal_compaction(options: &mut Options) {
    let mut universal = UniversalCompactOptions::default();
    universal.set_size_ratio(50);
    universal.set_min_merge_width(6);
    universal.set_max_size_amplification_percent(200);
    options.set_compaction_style(DBCompactionStyle::Universal);
    options.set_universal_compaction_options(&universal);
    options.set_level_zero_file_num_compaction_trigger(10);
}
