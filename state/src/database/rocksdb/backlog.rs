//! Detects a flush or compaction backlog, so that a task can pause before RocksDB blocks its writes.
//!
//! A write stall would block every task and commit of the thread, so RocksDB's stall limits are set far above the pause
//! limits here. Restoration has its own thread and does not check for a backlog; the stall limits throttle it.
use rocksdb::{DB, Options};

/// The number of level 0 files at which a task pauses. Each read may have to check all of them.
const PAUSE_AT_FILES: u64 = 36;
/// The number of memtables waiting to be flushed at which a task pauses.
pub(super) const PAUSE_AT_MEMTABLES: u64 = 2;

pub(super) fn postpone_stalls(options: &mut Options) {
    options.set_level_zero_slowdown_writes_trigger(56);
    options.set_level_zero_stop_writes_trigger(64);
    options.set_soft_pending_compaction_bytes_limit(0);
    options.set_hard_pending_compaction_bytes_limit(0);
    options.set_max_write_buffer_number(8);
}

/// Returns whether the writer of these families should pause.
pub(super) fn is_behind<'a>(database: &DB, mut families: impl Iterator<Item = &'a str>) -> bool {
    let is_behind = families.any(|family| {
        let files = property(database, family, "rocksdb.num-files-at-level0");
        files >= PAUSE_AT_FILES || waiting_memtables(database, family) >= PAUSE_AT_MEMTABLES
    });
    // After a background error, the backlog never clears. Do not pause then, so that the next write reports the error.
    is_behind && property(database, "default", "rocksdb.background-errors") == 0
}

pub(super) fn waiting_memtables(database: &DB, family: &str) -> u64 {
    property(database, family, "rocksdb.num-immutable-mem-table")
}

fn property(database: &DB, family: &str, name: &str) -> u64 {
    let value = |handle| database.property_int_value_cf(handle, name).ok()?;
    database.cf_handle(family).and_then(value).unwrap_or(0)
}
