//! The live state of one task, on its stream thread. The *overlay* holds the writes since the last commit. The *row
//! cache* keeps committed rows in memory, and is separate from the record cache. A *note* is a named metadata entry
//! that is committed with the overlay (`notes.rs`).
use std::cell::Cell;
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

use crate::database::{Checkpoint, MakeReader};
use crate::rows::held::HeldRows;
use crate::rows::segments::Segments;
use crate::stores::core::Core;
use crate::stores::rewind::rewind;
use crate::stores::time_index::{NOT_STORED, TimeIndex};
use crate::task::committed::SharedDatabase;
use crate::task::global::GlobalReader;
use crate::task::indexing::{index_checkpoint, index_pairs};
use crate::task::notes::PendingNotes;
use crate::{
    ChangeLogger, CommittedView, KeyValueStore, RecordBuffer, Result, SessionStore, StateError, StoreIndex, StoreKind,
    SuppressBuffer, TaskDatabase, VersionedStore, WindowStore,
};

const DEFAULT_ROW_CACHE_BYTES: usize = 2 << 20;
/// The minimum row cache size of a store, which is enough for its hot keys.
const MIN_ROW_CACHE_BYTES: usize = 64 << 10;

/// A time index is read in order, so it needs only 1/8 of the row cache size of a store.
const INDEX_CACHE_DIVISOR: usize = 8;
/// The default memory budget for an instance's persistent stores.
pub const STATE_MEMORY_BYTES: usize = 64 << 20;

/// Returns the row cache size of one store: an equal part, but at least `cache_share`, the store's record cache size.
fn row_cache_share(row_cache_bytes: usize, cache_share: usize, stores: usize) -> usize {
    (row_cache_bytes / stores.max(1))
        .max(cache_share)
        .max(MIN_ROW_CACHE_BYTES)
}

pub(crate) enum Handle {
    KeyValue(Rc<KeyValueStore>),
    Window(Rc<WindowStore>),
    Session(Rc<SessionStore>),
    Versioned(Rc<VersionedStore>),
    Suppress(Rc<SuppressBuffer>),
    Records(Rc<RecordBuffer>),
}

impl Handle {
    pub(crate) fn of(core: Rc<Core>) -> Self {
        match (&core.spec.kind, Segments::of(&core.spec.kind)) {
            (StoreKind::Window { .. }, Some(segments)) => Self::Window(Rc::new(WindowStore::new(core, segments))),
            (StoreKind::Session { .. }, Some(segments)) => Self::Session(Rc::new(SessionStore::new(core, segments))),
            (StoreKind::Versioned { .. }, _) => Self::Versioned(Rc::new(VersionedStore::new(core))),
            (StoreKind::Suppress, _) => Self::Suppress(Rc::new(SuppressBuffer::new(core))),
            (StoreKind::RecordBuffer, _) => Self::Records(Rc::new(RecordBuffer::new(core))),
            _ => Self::KeyValue(Rc::new(KeyValueStore::new(core))),
        }
    }
}

struct StoreCheckpoint {
    in_memory: bool,
    checkpoint: Checkpoint,
}

struct Inner {
    database: Rc<SharedDatabase>,
    cores: Vec<Rc<Core>>,
    handles: HashMap<Arc<str>, Handle>,
    /// The global stores, which this task never commits.
    globals: Option<Rc<SharedDatabase>>,
    global_cores: Vec<Rc<Core>>,
    notes: PendingNotes,
    /// The last stored time at which the state was up to date with its changelogs. See `age.rs`.
    last_complete_time: Cell<Option<i64>>,
}

/// A task's memory budgets and its access to global stores.
#[derive(Clone, Copy, Default)]
pub struct TaskOptions<'a> {
    /// The size of this task's record cache. 0 disables caching for every store.
    pub cache_bytes: usize,
    /// Memory for committed rows of this task, so that they need not be read from the database again. See
    /// [`row_cache_bytes`](crate::row_cache_bytes).
    pub row_cache_bytes: usize,
    /// The global stores, which the task reads by name.
    pub globals: Option<&'a GlobalReader>,
}
millstream_record::opaque_debug!(TaskOptions<'a>);

/// The live state of one task: database and overlay. Clones share it.
#[derive(Clone)]
pub struct TaskState {
    inner: Rc<Inner>,
}
millstream_record::opaque_debug!(TaskState);

impl TaskState {
    /// Creates the live state. `cache_bytes` is the size of the task's record cache; 0 disables caching for every
    /// store.
    pub fn new(database: TaskDatabase, logger: Rc<dyn ChangeLogger>, cache_bytes: usize) -> Self {
        let stores = database.specs().len();
        let options = TaskOptions {
            cache_bytes,
            row_cache_bytes: DEFAULT_ROW_CACHE_BYTES * stores,
            globals: None,
        };
        Self::with(database, logger, options)
    }

    /// Like [`new`](Self::new), with more options.
    pub fn with(database: TaskDatabase, logger: Rc<dyn ChangeLogger>, options: TaskOptions<'_>) -> Self {
        let specs = database.specs().to_vec();
        let last_complete_time = Cell::new(database.whole_at_ms().unwrap_or_default());
        let pairs = index_pairs(&specs).into_iter();
        let (by_score, by_time): (Vec<_>, Vec<_>) = pairs.partition(|(_, index)| specs[*index].is_score_index());
        let local_stores = specs.len() - by_time.len();
        let stores = (local_stores + options.globals.map_or(0, GlobalReader::len)).max(1);
        let database = Rc::new(SharedDatabase::new(database));
        let share = options.cache_bytes / local_stores.max(1);
        let clean_budget = row_cache_share(options.row_cache_bytes, share, stores);
        let mut cores = Vec::with_capacity(specs.len());
        let mut handles = HashMap::new();
        for (index, spec) in (0..).zip(specs) {
            let name = Arc::clone(&spec.name);
            let core = Core::new(
                spec,
                StoreIndex(index),
                database.clone(),
                Rc::clone(&logger),
                share,
                clean_budget,
            );
            let core = Rc::new(core);
            cores.push(Rc::clone(&core));
            handles.insert(name, Handle::of(core));
        }
        for (store, index) in by_score {
            cores[store].by_score.get_or_init(|| Rc::clone(&cores[index]));
        }
        for (store, index) in by_time {
            cores[index].share_memory(0, clean_budget / INDEX_CACHE_DIVISOR);
            cores[store]
                .by_time
                .get_or_init(|| Box::new(TimeIndex::new(Rc::clone(&cores[index]))));
        }
        let mut global_cores = Vec::new();
        let globals = options.globals.map(|reader| {
            let (database, cores) = reader.open(&logger, clean_budget);
            for core in cores {
                let core = Rc::new(core);
                handles.insert(Arc::clone(&core.spec.name), Handle::of(Rc::clone(&core)));
                global_cores.push(core);
            }
            database
        });
        Self {
            inner: Rc::new(Inner {
                database,
                cores,
                handles,
                globals,
                global_cores,
                notes: PendingNotes::default(),
                last_complete_time,
            }),
        }
    }

    pub(crate) fn core(&self, store: StoreIndex) -> Option<&Rc<Core>> {
        self.inner.cores.get(store.0 as usize)
    }

    pub(crate) fn pending_notes(&self) -> &PendingNotes {
        &self.inner.notes
    }

    pub(crate) fn last_complete_time(&self) -> &Cell<Option<i64>> {
        &self.inner.last_complete_time
    }

    /// Returns the index and the maximum timestamp of each store that has uncommitted rows.
    pub(crate) fn dirty_stores(&self) -> Vec<(StoreIndex, i64)> {
        let dirty = self.inner.cores.iter().filter(|core| core.is_dirty());
        dirty.map(|core| (core.index, core.max_timestamp_ms())).collect()
    }

    /// Returns reader factories for the persistent and the in-memory database.
    pub(crate) fn share(&self) -> Result<[MakeReader; 2]> {
        self.inner.database.with_mut(|database| {
            database
                .share()
                .ok_or_else(|| StateError::Database("its rows cannot be shared".into()))
        })
    }

    /// Returns a view for queries from any thread.
    pub(crate) fn view(&self) -> Result<Option<CommittedView>> {
        self.inner.database.with_mut(|database| Ok(database.view()))
    }

    /// Clears a store and its checkpoint.
    pub(crate) fn wipe(&self, store: StoreIndex) -> Result<()> {
        self.inner.database.with_mut(|database| database.wipe(store))?;
        if let Some(core) = self.core(store) {
            core.discard();
        }
        Ok(())
    }

    /// Changes the task's record cache and row cache budgets. Called when the number of tasks on its thread changes.
    pub fn share_memory(&self, cache_bytes: usize, row_cache_bytes: usize) {
        let indexes = || self.inner.cores.iter().filter_map(|core| core.by_time.get());
        let local_stores = (self.inner.cores.len() - indexes().count()).max(1);
        let share = cache_bytes / local_stores;
        let clean_budget = row_cache_share(row_cache_bytes, share, local_stores + self.inner.global_cores.len());
        for core in self.inner.cores.iter().chain(&self.inner.global_cores) {
            core.share_memory(share, clean_budget);
        }
        indexes().for_each(|index| index.core.share_memory(0, clean_budget / INDEX_CACHE_DIVISOR));
    }

    /// Enlarges the row caches of the non-global stores until [`return_row_cache`](Self::return_row_cache) is called.
    pub fn lend_row_cache(&self, bytes: usize) {
        let cores = &self.inner.cores;
        let local_stores = cores.iter().filter(|core| core.by_time.get().is_none()).count();
        for core in cores {
            let share = core.clean_budget_bytes().max(bytes / local_stores.max(1));
            core.table.borrow_mut().set_clean_budget(share);
        }
    }

    /// Restores the normal row cache budgets, and frees the cached rows of each store that has no uncommitted writes.
    pub fn return_row_cache(&self) {
        for core in &self.inner.cores {
            let mut table = core.table.borrow_mut();
            table.set_clean_budget(core.clean_budget_bytes());
            if !table.is_dirty() && table.pending_count() == 0 {
                table.reset();
            }
        }
    }

    /// Returns the number of rows that were read by key from disk, because the row cache did not have them.
    pub fn reloaded_rows(&self) -> u64 {
        let cores = self.inner.cores.iter().filter(|core| core.spec.is_on_disk());
        cores.map(|core| core.table.borrow().reloaded_rows).sum()
    }

    /// A key-value store (plain, timestamped, LRU or raw).
    pub fn key_value(&self, name: &str) -> Option<Rc<KeyValueStore>> {
        match self.inner.handles.get(name) {
            Some(Handle::KeyValue(store)) => Some(Rc::clone(store)),
            _ => None,
        }
    }

    /// Starts a pass over the keys of a store, to change their encoding.
    pub fn rekeying(&self, name: &str) -> Option<crate::Rekeying> {
        let core = self.inner.cores.iter().find(|core| *core.spec.name == *name)?;
        Some(crate::Rekeying::new(core.clone()))
    }

    /// Returns a note as of the last commit.
    pub fn committed_note(&self, name: &str) -> Result<Option<Vec<u8>>> {
        self.inner.database.with_mut(|database| database.note(name))
    }

    /// A window store.
    pub fn window(&self, name: &str) -> Option<Rc<WindowStore>> {
        match self.inner.handles.get(name) {
            Some(Handle::Window(store)) => Some(Rc::clone(store)),
            _ => None,
        }
    }

    /// A session store.
    pub fn session(&self, name: &str) -> Option<Rc<SessionStore>> {
        match self.inner.handles.get(name) {
            Some(Handle::Session(store)) => Some(Rc::clone(store)),
            _ => None,
        }
    }

    /// A versioned store.
    pub fn versioned(&self, name: &str) -> Option<Rc<VersionedStore>> {
        match self.inner.handles.get(name) {
            Some(Handle::Versioned(store)) => Some(Rc::clone(store)),
            _ => None,
        }
    }

    /// The buffer of a suppressed table.
    pub fn suppress(&self, name: &str) -> Option<Rc<SuppressBuffer>> {
        match self.inner.handles.get(name) {
            Some(Handle::Suppress(store)) => Some(Rc::clone(store)),
            _ => None,
        }
    }

    /// Returns the record buffer of a stream-table join.
    pub fn record_buffer(&self, name: &str) -> Option<Rc<RecordBuffer>> {
        match self.inner.handles.get(name) {
            Some(Handle::Records(store)) => Some(Rc::clone(store)),
            _ => None,
        }
    }

    /// Writes the overlay to the database, with the next changelog offset of each store. Flush the record caches first.
    ///
    /// # Errors
    /// Fails on a database error, after which all writes are rejected.
    pub fn commit(&self, offsets: &[(StoreIndex, i64)]) -> Result<()> {
        self.write(offsets, true)?;
        self.inner.cores.iter().for_each(|core| core.committed());
        self.inner.cores.iter().for_each(|core| core.confirm_commit());
        Ok(())
    }

    /// Sets aside (*stages*) the overlay for a commit that is in flight. Later writes are not part of that commit. The
    /// task's stores can read the staged rows, but interactive queries cannot. The caller must later call either
    /// [`commit_staged`](Self::commit_staged) or [`discard`](Self::discard).
    ///
    /// # Errors
    /// Fails on a database error.
    pub fn stage(&self) -> Result<()> {
        let Inner {
            cores, notes, database, ..
        } = &*self.inner;
        let checkpoints = self.checkpoints(&[])?;
        database.with_mut(|database| {
            database.stage(&|in_memory, batch| {
                let stores = cores.iter().zip(&checkpoints);
                for (core, of_store) in stores.filter(|(_, of_store)| of_store.in_memory == in_memory) {
                    core.write(batch);
                    let mut checkpoint = of_store.checkpoint;
                    checkpoint.max_timestamp_ms = core.max_timestamp_ms();
                    batch.set_checkpoint(core.index.0 as usize, checkpoint);
                }
                if !in_memory {
                    notes.write(batch);
                }
            })
        })?;
        notes.clear();
        cores.iter().for_each(|core| core.committed());
        Ok(())
    }

    /// Like [`commit`](Self::commit), but commits only the staged writes, if any. Later writes stay uncommitted.
    ///
    /// # Errors
    /// Same as `commit`.
    pub fn commit_staged(&self, offsets: &[(StoreIndex, i64)]) -> Result<()> {
        self.write(offsets, false)?;
        self.inner.cores.iter().for_each(|core| core.confirm_commit());
        Ok(())
    }

    /// Returns each store's last checkpoint, advanced to `offsets`. Call this before borrowing the database.
    fn checkpoints(&self, offsets: &[(StoreIndex, i64)]) -> Result<Vec<StoreCheckpoint>> {
        self.inner.database.with_mut(|database| {
            let of_store = |core: &Rc<Core>| {
                let mut checkpoint = database.database_of(core.index).checkpoint(core.index.0 as usize);
                let known = offsets.iter().find(|(index, _)| *index == core.index);
                checkpoint.offset = known.map(|(_, offset)| *offset).or(checkpoint.offset);
                let in_memory = database.is_in_memory(core.index);
                StoreCheckpoint { in_memory, checkpoint }
            };
            Ok(self.inner.cores.iter().map(of_store).collect())
        })
    }

    /// Writes the staged rows, the checkpoints and the notes in one batch. `with_overlay` adds the overlay.
    fn write(&self, offsets: &[(StoreIndex, i64)], with_overlay: bool) -> Result<()> {
        let cores = &self.inner.cores;
        let mut checkpoints = self.checkpoints(offsets)?;
        for (core, of_store) in cores.iter().zip(&mut checkpoints).filter(|_| with_overlay) {
            of_store.checkpoint.max_timestamp_ms = core.max_timestamp_ms();
        }
        for (store, core) in cores.iter().enumerate() {
            if let Some(index) = core.by_score.get() {
                checkpoints[index.index.0 as usize].checkpoint = index_checkpoint(checkpoints[store].checkpoint.offset);
            }
            if let Some(index) = core.by_time.get() {
                checkpoints[index.core.index.0 as usize].checkpoint = match index.is_stored(with_overlay) {
                    true => index_checkpoint(checkpoints[store].checkpoint.offset),
                    false => NOT_STORED,
                };
            }
        }
        self.inner.database.with_mut(|database| {
            database.apply(&mut |in_memory, batch| {
                let stores = cores.iter().zip(&checkpoints);
                for (core, of_store) in stores.filter(|(_, of_store)| of_store.in_memory == in_memory) {
                    if with_overlay {
                        core.write(batch);
                    }
                    batch.set_checkpoint(core.index.0 as usize, of_store.checkpoint);
                }
                if !in_memory {
                    self.inner.notes.write(batch);
                }
                Ok(())
            })
        })?;
        self.inner.notes.clear();
        Ok(())
    }

    /// In each window or session store whose maximum timestamp is after `limit`, deletes the rows after `limit` and
    /// lowers the maximum timestamp towards `to`. Call this only before the first write.
    ///
    /// # Errors
    /// Propagates errors from the database and the changelog.
    pub fn rewind(&self, limit: i64, to: i64) -> Result<()> {
        self.inner.cores.iter().try_for_each(|core| rewind(core, limit, to))
    }

    /// Discards all uncommitted writes.
    pub fn discard(&self) {
        if let Some(database) = self.inner.database.inner.borrow_mut().as_mut() {
            database.discard_staged();
            database.store_indexes();
        }
        self.inner.cores.iter().for_each(|core| core.discard());
        self.inner.notes.clear();
    }

    /// Returns whether the task should pause until the database's memtable flushes and compactions have caught up.
    pub fn is_behind(&self) -> bool {
        let database = self.inner.database.inner.borrow();
        database.as_ref().is_some_and(TaskDatabase::is_behind)
    }

    /// Returns the size of the uncommitted writes, including overhead.
    pub fn uncommitted_bytes(&self) -> usize {
        let overlay: usize = self.inner.cores.iter().map(|core| core.uncommitted_bytes()).sum();
        let database = self.inner.database.inner.borrow();
        overlay + database.as_ref().map_or(0, TaskDatabase::staged_bytes)
    }

    /// Returns whether a record cache is over its budget. If so, the caller should flush the caches soon.
    pub fn cache_is_full(&self) -> bool {
        self.inner.cores.iter().any(|core| core.cache_is_full())
    }

    /// Returns the number of updates in the record cache of a store, or that its operator has yet to write.
    pub fn cached_updates(&self, store: StoreIndex) -> usize {
        let table = self.core(store).map(|core| core.table.borrow());
        table.map_or(0, |table| table.pending_count() + table.decoded.unwritten_rows)
    }

    /// Returns the budget of a store's record cache.
    pub fn cache_bytes(&self, store: StoreIndex) -> usize {
        self.core(store).map_or(0, |core| core.cache_bytes())
    }

    /// Limits the next flush of a store's record cache to the `updates` rows that were updated least recently.
    pub fn limit_next_flush(&self, store: StoreIndex, updates: usize) {
        if let Some(core) = self.core(store) {
            core.flush_limit.set(Some(updates));
        }
    }

    /// Makes everything committed durable.
    ///
    /// # Errors
    /// Fails on a database error.
    pub fn flush(&self) -> Result<()> {
        self.inner.database.with_mut(TaskDatabase::flush)
    }

    /// Returns the database and discards uncommitted writes. Remaining store handles fail with
    /// [`StateError::Closed`](crate::StateError::Closed).
    pub fn into_database(self) -> Option<TaskDatabase> {
        self.discard();
        if let Some(globals) = &self.inner.globals {
            globals.take();
        }
        // If an index could not be written, drop the database. Reopening the task rebuilds the index.
        let database = self.inner.database.take();
        database.filter(|database| database.missing_indexes().is_empty())
    }
}
