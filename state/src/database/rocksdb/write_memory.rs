//! Limits the total size of all memtables in the process, and chooses the memtable to flush when the limit is exceeded.
//!
//! It flushes the memtable with the largest product of size and age. The simpler choices are worse: RocksDB's
//! `WriteBufferManager` flushes the memtable of the current writer, and a choice by size alone never selects an idle
//! task. In both cases, idle tasks would keep their memory and busy tasks would write tiny files. The size of a
//! memtable is the bytes written to it, not the bytes reserved, so nearly empty memtables cost little.
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use rocksdb::{DB, FlushOptions};

use super::backlog::{self, PAUSE_AT_MEMTABLES};

const ROW_OVERHEAD: usize = 32;

pub(super) struct WriteMemory {
    limit: usize,
    /// The size limit of one memtable. Larger ones are slower.
    memtable_limit: usize,
    used: AtomicUsize,
    /// The total bytes ever written. The age of a memtable is the growth of this counter since its first write.
    written: AtomicU64,
    /// The budget left for memtable Bloom filters, which are allocated in full when a memtable is created.
    filters_left: AtomicUsize,
    databases: Mutex<Vec<Weak<MemtableAccount>>>,
}

pub(super) struct MemtableAccount {
    memory: Arc<WriteMemory>,
    families: Vec<Family>,
    filter_bytes: usize,
    /// Whether a memtable was flushed since `is_behind` last returned false. Only a flush can create a backlog.
    has_flushed: AtomicBool,
    /// The database, for other threads to flush. `None` while its column families are being changed.
    database: Mutex<Option<Weak<DB>>>,
}

struct Family {
    name: String,
    bytes: AtomicUsize,
    /// The value of `WriteMemory::written` before the first write to the current memtable.
    since: AtomicU64,
}

impl Family {
    /// Returns the size of the memtable multiplied by its age. The memtable with the highest cost is flushed first.
    fn cost(&self, now: u64) -> u128 {
        self.bytes.load(Relaxed) as u128 * u128::from(now.saturating_sub(self.since.load(Relaxed)))
    }
}

/// The bytes that a batch adds to each family.
#[derive(Default)]
pub(super) struct AddedBytes(Vec<usize>);

impl AddedBytes {
    pub(super) fn add_row(&mut self, family: usize, bytes: usize) {
        if let Some(added) = self.0.get_mut(family) {
            *added += bytes + ROW_OVERHEAD;
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl WriteMemory {
    /// Reserves a quarter of `bytes` for filters, and another quarter for flushes in progress.
    pub(super) fn new(bytes: usize, memtable_limit: usize) -> Arc<Self> {
        Arc::new(Self {
            limit: bytes / 2,
            memtable_limit,
            used: AtomicUsize::new(0),
            written: AtomicU64::new(0),
            filters_left: AtomicUsize::new(bytes / 4),
            databases: Mutex::default(),
        })
    }

    /// Registers a database. It gets memtable Bloom filters only if `filter_bytes` fit into the filter budget.
    pub(super) fn register(self: &Arc<Self>, families: Vec<String>, filter_bytes: usize) -> Arc<MemtableAccount> {
        let take = |left: usize| left.checked_sub(filter_bytes);
        let has_filter_budget = self.filters_left.try_update(Relaxed, Relaxed, take).is_ok();
        let families = families.into_iter().map(|name| Family {
            name,
            bytes: AtomicUsize::new(0),
            since: AtomicU64::new(0),
        });
        let account = Arc::new(MemtableAccount {
            memory: Arc::clone(self),
            families: families.collect(),
            filter_bytes: if has_filter_budget { filter_bytes } else { 0 },
            has_flushed: AtomicBool::new(true),
            database: Mutex::default(),
        });
        let mut databases = lock(&self.databases);
        databases.retain(|known| known.strong_count() > 0);
        databases.push(Arc::downgrade(&account));
        account
    }

    pub(super) fn databases(&self) -> usize {
        lock(&self.databases)
            .iter()
            .filter(|known| known.strong_count() > 0)
            .count()
    }

    /// Flushes memtables until usage is below the limit. Returns immediately if another thread is doing so.
    fn flush_to_limit(&self) {
        let Ok(databases) = self.databases.try_lock() else {
            return;
        };
        let mut candidates: Vec<Arc<MemtableAccount>> = databases.iter().filter_map(Weak::upgrade).collect();
        let now = self.written.load(Relaxed);
        candidates.sort_by_cached_key(|account| account.costliest(now).map(|family| family.cost(now)));
        while self.used.load(Relaxed) > self.limit
            && let Some(fullest) = candidates.pop()
        {
            if let Some(family) = fullest.costliest(now) {
                fullest.flush(family);
            }
        }
    }
}

impl MemtableAccount {
    /// Whether the memtables of this database have filters.
    pub(super) fn has_filters(&self) -> bool {
        self.filter_bytes > 0
    }

    /// Returns the memtable limit divided by the number of databases.
    pub(super) fn memtable_share(&self) -> usize {
        self.memory.limit / lock(&self.memory.databases).len().max(1)
    }

    /// Allows other threads to flush the database, once all its families exist.
    pub(super) fn allow_flushes(&self, database: &Arc<DB>) {
        *lock(&self.database) = Some(Arc::downgrade(database));
    }

    /// Stops other threads from flushing the database. No other thread is flushing it after this returns.
    pub(super) fn forbid_flushes(&self) {
        *lock(&self.database) = None;
    }

    pub(super) fn new_counters(&self) -> AddedBytes {
        AddedBytes(vec![0; self.families.len()])
    }

    /// Accounts for a written batch.
    pub(super) fn add(&self, added: &AddedBytes) {
        // Update `used` first. A concurrent flush subtracts the family's bytes from `used`, which must not underflow.
        let all: usize = added.0.iter().sum();
        let used = self.memory.used.fetch_add(all, Relaxed) + all;
        let now = self.memory.written.fetch_add(all as u64, Relaxed);
        for (family, bytes) in self.families.iter().zip(&added.0) {
            let held = family.bytes.fetch_add(*bytes, Relaxed);
            if held == 0 {
                family.since.store(now, Relaxed);
            }
            if held + bytes > self.memory.memtable_limit {
                self.flush(family);
            }
        }
        if used > self.memory.limit {
            self.memory.flush_to_limit();
        }
    }

    /// Returns whether the writer should pause. Queries RocksDB only after a flush.
    pub(super) fn is_behind(&self, database: &DB) -> bool {
        let names = self.families.iter().map(|family| family.name.as_str());
        // This is called very often, so try an atomic load first, which is cheaper than a swap.
        let has_flushed = self.has_flushed.load(Relaxed) && self.has_flushed.swap(false, Relaxed);
        let is_behind = has_flushed && backlog::is_behind(database, names);
        if is_behind {
            self.has_flushed.store(true, Relaxed);
        }
        is_behind
    }

    fn costliest(&self, now: u64) -> Option<&Family> {
        self.families.iter().max_by_key(|family| family.cost(now))
    }

    /// Starts a background flush. It blocks only if the writer has ignored [`is_behind`](Self::is_behind).
    fn flush(&self, family: &Family) {
        let guard = lock(&self.database);
        let Some(database) = guard.as_ref().and_then(Weak::upgrade) else {
            return;
        };
        let Some(handle) = database.cf_handle(&family.name) else {
            return;
        };
        let mut options = FlushOptions::default();
        options.set_wait(backlog::waiting_memtables(&database, &family.name) > PAUSE_AT_MEMTABLES);
        let flushed = database.flush_cf_opt(handle, &options);
        self.release_bytes(family);
        self.has_flushed.store(true, Relaxed);
        // Only log the error. The next write of the task that owns the database fails too, and the task handles that.
        if let Err(error) = flushed {
            tracing::debug!(%error, "a memtable could not be written to the disk");
        }
    }

    fn release_bytes(&self, family: &Family) {
        let bytes = family.bytes.swap(0, Relaxed);
        self.memory.used.fetch_sub(bytes, Relaxed);
    }
}

impl Drop for MemtableAccount {
    fn drop(&mut self) {
        self.families.iter().for_each(|family| self.release_bytes(family));
        self.memory.filters_left.fetch_add(self.filter_bytes, Relaxed);
    }
}
