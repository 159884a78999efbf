//! Chooses how eagerly the files of a store are merged. A lookup checks each *sorted run* until it finds its row, so
//! fewer runs make reads cheaper and writes more expensive.
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use rocksdb::{ColumnFamily, DB, DBCompactionStyle, Options, UniversalCompactOptions};

use crate::StoreKind;
use crate::format::is_append_only;

/// The number of runs that triggers a compaction, and the fewest that it merges.
const FOR_WRITES: (i32, i32) = (10, 6);
const FOR_READS: (i32, i32) = (3, 2);
/// The number of reads and writes after which the choice is reviewed.
const PERIOD: usize = 20_000;
/// The reads per write above which a store is compacted for reads, and below which that ends.
const READS_PER_WRITE: (usize, usize) = (32, 8);

/// Returns whether the rows of a store are long-lived, which suits universal compaction. The other stores are queues.
/// Their reads must skip tombstones, and leveled compaction removes tombstones sooner.
pub(super) fn has_long_lived_rows(kind: &StoreKind) -> bool {
    !is_append_only(kind)
        && matches!(
            kind,
            StoreKind::KeyValue { .. }
                | StoreKind::Window { .. }
                | StoreKind::Session { .. }
                | StoreKind::Versioned { .. }
        )
}

/// Merges files of similar size, and merges all files once the newer files are twice as large as the oldest. All stores
/// share the write buffers, so flushed files are small. Leveled compaction would rewrite a whole level for a few of
/// them.
pub(super) fn use_universal_compaction(options: &mut Options) {
    let (mut universal, (trigger, width)) = (UniversalCompactOptions::default(), FOR_WRITES);
    universal.set_size_ratio(50);
    universal.set_min_merge_width(width);
    universal.set_max_size_amplification_percent(200);
    options.set_compaction_style(DBCompactionStyle::Universal);
    options.set_universal_compaction_options(&universal);
    options.set_level_zero_file_num_compaction_trigger(trigger);
}

/// The recent lookups and writes of a store with universal compaction. RocksDB's own trigger for reads ignores the
/// writes, and could merge each flushed file of an aggregation with a far larger run.
#[derive(Default)]
pub(super) struct Traffic {
    reads: AtomicUsize,
    writes: usize,
    is_read_mostly: bool,
}

impl Traffic {
    pub(super) fn add_reads(&self, rows: usize) {
        self.reads.fetch_add(rows, Relaxed);
    }

    /// Counts the rows of a commit. Returns whether the store's options must be [changed](Self::configure).
    pub(super) fn add_writes(&mut self, rows: usize) -> bool {
        self.writes += rows;
        let (reads, was_read_mostly) = (*self.reads.get_mut(), self.is_read_mostly);
        if reads + self.writes >= PERIOD {
            let (start, end) = READS_PER_WRITE;
            *self = Self {
                is_read_mostly: reads > self.writes * if was_read_mostly { end } else { start },
                ..Self::default()
            };
        }
        self.is_read_mostly != was_read_mostly
    }

    pub(super) fn configure(&self, database: &DB, family: &ColumnFamily) {
        let (trigger, width) = if self.is_read_mostly { FOR_READS } else { FOR_WRITES };
        let options = [
            ("level0_file_num_compaction_trigger", &*trigger.to_string()),
            ("compaction_options_universal", &*format!("{{min_merge_width={width}}}")),
        ];
        // The rows are right with either setting, so the commit must not fail.
        if let Err(error) = database.set_options_cf(family, &options) {
            tracing::warn!(%error, "the compaction of a store could not be adjusted; check the state directory's disk");
        }
    }
}
