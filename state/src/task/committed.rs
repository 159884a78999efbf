//! The committed state of one task. It is opened, restored and closed on other threads than the stream thread. A
//! *family* is the position of a store in `specs`, which selects the store's column family in the database.
use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::database::memory::SharedMemory;
use crate::database::staged::StagedCommit;
use crate::database::{BatchWriter, Checkpoint, Database, MakeReader, write_row};
use crate::format::is_append_only;
use crate::instance::engine::{StateEngine, TaskLock};
use crate::rows::append_only::{self, unpacked};
use crate::rows::held::HeldRows;
use crate::rows::row_headers::keep_headers;
use crate::rows::segments::Segments;
use crate::rows::table::Table;
use crate::stores::lru::Recency;
use crate::stores::rewind::is_marker;
use crate::stores::shared::{CommittedState, DatabaseCell};
use crate::stores::time_index::NOT_STORED;
use crate::stores::transfer::unstaged;
use crate::stores::versioned::{OLD_ROW, Retention, Rows, Version, rekey};
use crate::stores::{record_buffer, suppress};
use crate::task::indexing::{IndexWriter, index_pairs};
use crate::task::load::BulkLoad;
use crate::task::runs::Runs;
use crate::task::view::{Readers, ViewOwner};
use crate::{ChangelogRecord, Headers, Result, StateError, StoreIndex, StoreKind, StoreSpec};

/// The committed state of one task. It is `Send`, so that another thread than the stream thread can restore it.
pub struct TaskDatabase {
    /// Fields are dropped in order. This field is first, so that readers are locked out before the databases close.
    pub(crate) view_owner: Option<ViewOwner>,
    specs: Vec<StoreSpec>,
    persistent: StagedCommit,
    memory: StagedCommit,
    /// The eviction order of each store. Only LRU stores use it.
    recency: Vec<Recency>,
    /// Per store: the rows that [`restore_later`](Self::restore_later) has buffered.
    loads: Vec<Option<BulkLoad>>,
    /// Per store: how many rows the database's row count misses, because several rows share one database row.
    pub(crate) uncounted_rows: Arc<[AtomicU64]>,
    poisoned: bool,
    /// Whether `persistent` outlives this value. In an engine without a disk it does not.
    is_durable: bool,
    has_extended_retention: bool,
    directory: Option<PathBuf>,
    /// The modification time of the database's files before it was opened, in milliseconds since the epoch.
    last_written_ms: Option<i64>,
    /// The exclusive lock on the task. It is `None` for a read-only view.
    _lock: Option<TaskLock>,
}
millstream_record::opaque_debug!(TaskDatabase);

impl StateEngine {
    /// Opens the task's database with these stores.
    ///
    /// # Errors
    /// Returns [`StateError::Locked`] if the task is already open. Returns [`StateError::Damaged`] if its files are not
    /// readable. In that case, call [`wipe_task`](Self::wipe_task) to start with empty state.
    pub fn open_task(&self, task: &str, specs: &[StoreSpec]) -> Result<TaskDatabase> {
        let lock = self.lock(task, self.uses_disk(specs))?;
        let last_written_ms = self.last_written_ms(task);
        let on_disk = self.open_on_disk(task, specs)?;
        let is_durable = on_disk.is_some();
        let persistent = on_disk.unwrap_or_else(|| Box::new(SharedMemory::for_stores(specs)));
        let directory = self.task_dir(task).filter(|_| self.uses_disk(specs));
        directory.iter().for_each(|directory| Runs::remove_all(directory));
        let mut database =
            TaskDatabase::from_parts(specs, persistent, Box::new(SharedMemory::for_stores(specs)), Some(lock));
        database.directory = directory;
        database.is_durable = is_durable;
        database.last_written_ms = last_written_ms;
        for pair in index_pairs(specs) {
            database.index_writer(pair).repair()?;
        }
        Ok(database)
    }
}

impl TaskDatabase {
    /// Creates a task database from its persistent and in-memory parts. `lock` is `None` for a reader.
    pub(crate) fn from_parts(
        specs: &[StoreSpec],
        persistent: Box<dyn Database>,
        memory: Box<dyn Database>,
        lock: Option<TaskLock>,
    ) -> Self {
        Self {
            view_owner: None,
            memory: StagedCommit::new(memory),
            recency: specs.iter().map(|_| Recency::default()).collect(),
            loads: specs.iter().map(|_| None).collect(),
            uncounted_rows: specs.iter().map(|_| AtomicU64::new(0)).collect(),
            specs: specs.to_vec(),
            persistent: StagedCommit::new(persistent),
            poisoned: false,
            is_durable: false,
            has_extended_retention: false,
            directory: None,
            last_written_ms: None,
            _lock: lock,
        }
    }

    /// Returns the task's directory, if its rows are on disk.
    pub fn directory(&self) -> Option<&Path> {
        self.directory.as_deref()
    }

    pub(crate) fn last_written_ms(&self) -> Option<i64> {
        self.last_written_ms
    }

    pub(crate) fn persistent(&self) -> &dyn Database {
        &*self.persistent.base
    }

    pub(crate) fn persistent_mut(&mut self) -> &mut dyn Database {
        &mut *self.persistent.base
    }

    /// Returns the specifications of the stores that the database was opened with.
    pub fn specs(&self) -> &[StoreSpec] {
        &self.specs
    }

    /// Raises the retention of a window or session store until the database is closed. Returns the store's index.
    pub fn extend_retention(&mut self, store: &str, to_ms: i64) -> Option<StoreIndex> {
        let (index, spec) = (0..).zip(&mut self.specs).find(|(_, spec)| *spec.name == *store)?;
        if let StoreKind::Window { retention_ms, .. } | StoreKind::Session { retention_ms, .. } = &mut spec.kind {
            *retention_ms = to_ms.max(*retention_ms);
            self.has_extended_retention = true;
        }
        Some(StoreIndex(index))
    }

    /// Returns whether the database can serve the task again, in any role, without being closed and opened.
    pub fn is_reusable(&self) -> bool {
        !self.poisoned && !self.has_extended_retention
    }

    /// Returns whether a store keeps its rows when the database is closed.
    pub fn is_durable(&self, store: StoreIndex) -> bool {
        self.is_durable && !self.is_in_memory(store)
    }

    pub(crate) fn is_in_memory(&self, store: StoreIndex) -> bool {
        self.specs.get(store.0 as usize).is_some_and(|spec| !spec.is_on_disk())
    }

    pub(crate) fn database_of(&self, store: StoreIndex) -> &dyn Database {
        if self.is_in_memory(store) {
            self.memory.readable()
        } else {
            self.persistent.readable()
        }
    }

    fn database_of_mut(&mut self, store: StoreIndex) -> &mut dyn Database {
        if self.is_in_memory(store) {
            &mut *self.memory.base
        } else {
            &mut *self.persistent.base
        }
    }

    /// Returns the positions `(store, index)` of the indexes in which `family` is either the store or the index.
    fn index_pairs_of(&self, family: usize) -> Vec<(usize, usize)> {
        let mut pairs = index_pairs(&self.specs);
        pairs.retain(|(store, index)| *store == family || *index == family);
        pairs
    }

    fn index_writer(&mut self, pair: (usize, usize)) -> IndexWriter<'_> {
        let spec = &self.specs[pair.0];
        let database = if spec.is_on_disk() {
            &mut *self.persistent.base
        } else {
            &mut *self.memory.base
        };
        IndexWriter::new(database, &self.specs, pair)
    }

    /// Returns the store's checkpointed changelog offset (next to read), or `None` to restore from the beginning.
    pub fn offset(&self, store: StoreIndex) -> Option<i64> {
        let buffered = self.loads.get(store.0 as usize).and_then(Option::as_ref);
        let checkpoint = buffered.map_or_else(
            || self.database_of(store).checkpoint(store.0 as usize),
            |load| load.checkpoint,
        );
        checkpoint.offset
    }

    /// Returns a store's committed rows in key order, regardless of their layout, for comparing databases.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    #[expect(clippy::type_complexity, reason = "pairs of bytes")]
    pub fn rows(&self, store: StoreIndex) -> Result<Vec<(Box<[u8]>, Box<[u8]>)>> {
        let everything = (std::ops::Bound::Unbounded, std::ops::Bound::Unbounded);
        let rows = self
            .database_of(store)
            .page(store.0 as usize, everything, false, usize::MAX)?;
        match self.specs.get(store.0 as usize) {
            Some(spec) => unpacked(spec, rows),
            None => Ok(rows),
        }
    }

    /// Returns whether the rows of a store keep the headers of changelog records.
    pub fn keeps_headers(&self, store: StoreIndex) -> bool {
        self.specs.get(store.0 as usize).is_some_and(StoreSpec::keeps_headers)
    }

    /// Applies changelog records and `next_offset` in one atomic batch.
    ///
    /// # Errors
    /// Fails if the write fails or a key is too short for its store.
    pub fn restore(&mut self, store: StoreIndex, records: &[ChangelogRecord<'_>], next_offset: i64) -> Result<()> {
        // A marker (`stores/rewind.rs`) lowers the maximum timestamp. Restore the records before it separately, so that
        // the rows that had expired by then are deleted, as they were in the store that wrote the changelog.
        if let Some(at) = records.iter().rposition(is_marker).filter(|at| *at > 0) {
            self.restore(store, &records[..at], records[at].offset)?;
            return self.restore(store, &records[at..], next_offset);
        }
        self.write_load(store, true)?;
        if let Some(restored) = self.restore_dependent_records(store, records, next_offset) {
            return restored;
        }
        let family = store.0 as usize;
        let Some(spec) = self.specs.get(family).cloned() else {
            return Ok(());
        };
        for pair in self.index_pairs_of(family) {
            let mut rows = BulkLoad::default();
            for_each_row(&spec, records, &mut 0, &mut |key, prefix, value| {
                rows.push(key, prefix, value)
            })?;
            self.index_writer(pair)
                .index_restored_rows(&rows.newest(), Some(next_offset))?;
        }
        let database = self.database_of_mut(store);
        let before = database.checkpoint(family).max_timestamp_ms;
        let mut max_timestamp_ms = before;
        database.apply(&mut |batch| {
            for_each_row(&spec, records, &mut max_timestamp_ms, &mut |key, prefix, value| {
                write_row(batch, family, key, prefix, value);
            })?;
            if let Some(end) = newly_expired(&spec, before, max_timestamp_ms) {
                batch.delete_below(family, &end);
            }
            batch.set_checkpoint(family, Checkpoint::at(next_offset, max_timestamp_ms));
            Ok(())
        })
    }

    /// Restores a store in which a record's effect depends on existing rows. Returns `None` for other kinds of store.
    fn restore_dependent_records(
        &mut self,
        store: StoreIndex,
        records: &[ChangelogRecord<'_>],
        next_offset: i64,
    ) -> Option<Result<()>> {
        let family = store.0 as usize;
        let spec = self.specs.get(family)?.clone();
        Some(match spec.kind {
            StoreKind::Versioned { .. } => {
                restore_versions(self.database_of_mut(store), family, &spec, records, next_offset)
            }
            StoreKind::Suppress => suppress::restore(self.database_of_mut(store), family, &spec, records, next_offset),
            StoreKind::Lru { max_entries, .. } => self.restore_lru(family, &spec, max_entries, records, next_offset),
            _ => return None,
        })
    }

    /// Like [`restore`](Self::restore), but may buffer rows to write larger batches. Buffered rows are not readable
    /// until [`settle`](Self::settle) is called. A crash before that discards them, together with their offset.
    ///
    /// # Errors
    /// Same as `restore`.
    pub fn restore_later(
        &mut self,
        store: StoreIndex,
        records: &[ChangelogRecord<'_>],
        next_offset: i64,
    ) -> Result<()> {
        if let Some(restored) = self.restore_dependent_records(store, records, next_offset) {
            return restored;
        }
        if self.is_in_memory(store) || records.iter().any(is_marker) {
            return self.restore(store, records, next_offset);
        }
        let family = store.0 as usize;
        let (Some(spec), Some(buffered)) = (self.specs.get(family), self.loads.get_mut(family)) else {
            return Ok(());
        };
        let load = buffered.get_or_insert_with(|| BulkLoad::new(self.persistent.checkpoint(family)));
        let mut max_timestamp_ms = load.checkpoint.max_timestamp_ms;
        for_each_row(spec, records, &mut max_timestamp_ms, &mut |key, prefix, value| {
            load.push(key, prefix, value);
        })?;
        load.checkpoint = Checkpoint::at(next_offset, max_timestamp_ms);
        if load.bytes() >= self.persistent.base.load_bytes() {
            self.write_load(store, false)?;
        }
        Ok(())
    }

    /// Writes the rows that [`restore_later`](Self::restore_later) has buffered.
    ///
    /// # Errors
    /// Fails on a database error. The offsets then match the rows that were written.
    pub fn settle(&mut self) -> Result<()> {
        let mut stores = (0..).map(StoreIndex).take(self.loads.len());
        stores.try_for_each(|store| self.write_load(store, true))
    }

    /// Writes the restored rows that are buffered for a store. If `all` is `false`, the aim is only to free memory. The
    /// rows may then be deduplicated in memory or moved to a scratch file, instead of being written to the database.
    fn write_load(&mut self, store: StoreIndex, all: bool) -> Result<()> {
        let family = store.0 as usize;
        let Some(mut load) = self.loads.get_mut(family).and_then(Option::take) else {
            return Ok(());
        };
        let (mut spilled_runs, newest) = (load.spilled_runs.take(), load.newest());
        if !all && newest.is_mostly_replaced() {
            self.loads[family].insert(newest.compact()).spilled_runs = spilled_runs;
            return Ok(());
        }
        let pairs = self.index_pairs_of(family);
        // Updating an index reads the replaced rows from the database, so an indexed store uses no scratch file.
        if pairs.is_empty() && !all && spilled_runs.is_none() {
            spilled_runs = self.directory().map(|path| Runs::new(path, family));
        }
        for pair in pairs {
            self.index_writer(pair)
                .index_restored_rows(&newest, load.checkpoint.offset)?;
        }
        let (before, database) = (
            self.persistent.checkpoint(family).max_timestamp_ms,
            &mut self.persistent.base,
        );
        if let Some(mut runs) = spilled_runs {
            runs.add(&newest)?;
            if !all && !runs.is_full() {
                self.loads[family].insert(BulkLoad::new(load.checkpoint)).spilled_runs = Some(runs);
                return Ok(());
            }
            database.load(
                family,
                &mut |sink| runs.merge(sink),
                runs.bytes() as usize,
                load.checkpoint,
            )?;
        } else {
            database.load(family, &mut |sink| newest.write_to(sink), load.bytes(), load.checkpoint)?;
        }
        let spec = self.specs.get(family);
        let Some(end) = spec.and_then(|spec| newly_expired(spec, before, load.checkpoint.max_timestamp_ms)) else {
            return Ok(());
        };
        self.persistent.apply(&mut |batch| {
            batch.delete_below(family, &end);
            Ok(())
        })
    }

    /// Restores an LRU store and its eviction order. The changelog may have more than `max_entries` rows, because the
    /// store of a table logs no tombstone when it evicts a row. So restoration evicts rows too.
    fn restore_lru(
        &mut self,
        family: usize,
        spec: &StoreSpec,
        max_entries: usize,
        records: &[ChangelogRecord<'_>],
        next_offset: i64,
    ) -> Result<()> {
        let Some(recency) = self.recency.get_mut(family) else {
            return Ok(());
        };
        let max_timestamp_ms = self.memory.checkpoint(family).max_timestamp_ms;
        self.memory.apply(&mut |batch| {
            for record in records {
                convert_to_row(spec, record.key, record, &mut |key, prefix, value| {
                    write_row(batch, family, key, prefix, value);
                });
                if record.value.is_none() {
                    recency.remove(record.key);
                    continue;
                }
                // A row that moves here from another partition (`stores/transfer.rs`) can arrive before the tombstones
                // of the rows that move away. The store is then over capacity only briefly, so nothing must be evicted.
                if unstaged(record.key).is_some() {
                    continue;
                }
                recency.touch(record.key);
                if let Some(eldest) = recency.evict_beyond(max_entries) {
                    batch.delete(family, &eldest);
                }
            }
            batch.set_checkpoint(family, Checkpoint::at(next_offset, max_timestamp_ms));
            Ok(())
        })?;
        recency.committed();
        Ok(())
    }

    pub(crate) fn recency(&mut self, store: StoreIndex) -> Option<&mut Recency> {
        self.recency.get_mut(store.0 as usize)
    }

    /// Clears one store and its checkpoint.
    ///
    /// # Errors
    /// Fails on a database error.
    pub fn wipe(&mut self, store: StoreIndex) -> Result<()> {
        self.forget_clocks(store)?;
        if let Some(recency) = self.recency(store) {
            *recency = Recency::default();
        }
        if let Some(buffered) = self.loads.get_mut(store.0 as usize) {
            *buffered = None;
        }
        if let Some(uncounted_rows) = self.uncounted_rows.get(store.0 as usize) {
            uncounted_rows.store(0, Ordering::Relaxed);
        }
        // Readers must be locked out before rows are cleared.
        let view_owner = self.view_owner.take();
        if let Some(view_owner) = &view_owner {
            view_owner.begin_wipe();
        }
        let mut wiped = self.database_of_mut(store).wipe(store.0 as usize);
        for pair in self.index_pairs_of(store.0 as usize) {
            wiped = wiped.and_then(|()| self.index_writer(pair).repair());
        }
        if let Some(view_owner) = &view_owner {
            view_owner.set(self.readers());
        }
        self.view_owner = view_owner;
        wiped
    }

    /// Makes everything durable.
    ///
    /// # Errors
    /// Fails on a database error.
    pub fn flush(&mut self) -> Result<()> {
        self.settle()?;
        self.persistent.flush()
    }

    /// Makes everything durable and releases the directory.
    ///
    /// # Errors
    /// Fails on a database error.
    pub fn close(mut self) -> Result<()> {
        self.flush()
    }

    /// Returns reader factories for the persistent and the in-memory database.
    pub(crate) fn share(&self) -> Option<[MakeReader; 2]> {
        Some([self.persistent.base.share()?, self.memory.base.share()?])
    }

    pub(crate) fn readers(&self) -> Option<Readers> {
        Some(self.share()?.map(|reader| reader()))
    }

    /// Writes one batch for the persistent stores, and then one for the in-memory stores, which cannot fail. `fill`
    /// fills each batch. Its first argument is `true` for the in-memory batch.
    pub(crate) fn apply(&mut self, fill: &mut dyn FnMut(bool, &mut dyn BatchWriter) -> Result<()>) -> Result<()> {
        if self.poisoned {
            return Err(StateError::Poisoned);
        }
        self.settle()?;
        self.poisoned = true;
        self.persistent.apply(&mut |batch| fill(false, batch))?;
        self.memory.apply(&mut |batch| fill(true, batch))?;
        self.poisoned = false;
        Ok(())
    }

    /// Like [`apply`](Self::apply), but only this task can read the writes until the next `apply` commits them.
    pub(crate) fn stage(&mut self, fill: &dyn Fn(bool, &mut dyn BatchWriter)) -> Result<()> {
        self.settle()?;
        self.persistent.stage(|batch| fill(false, batch));
        self.memory.stage(|batch| fill(true, batch));
        Ok(())
    }

    pub(crate) fn discard_staged(&mut self) {
        self.persistent.discard();
        self.memory.discard();
    }

    /// Rebuilds the time indexes that the running task kept in memory. If that fails, later writes and uses of these
    /// indexes return errors.
    pub(crate) fn store_indexes(&mut self) {
        for pair in self.missing_indexes() {
            if let Err(error) = self.index_writer(pair).repair() {
                tracing::warn!(store = %self.specs[pair.1].name, %error, "cannot write the index; it is rebuilt when the task opens");
                self.poisoned = true;
            }
        }
    }

    pub(crate) fn missing_indexes(&self) -> Vec<(usize, usize)> {
        let mut pairs = index_pairs(&self.specs);
        pairs.retain(|(_, index)| self.database_of(StoreIndex(*index as u32)).checkpoint(*index) == NOT_STORED);
        pairs
    }

    pub(crate) fn is_behind(&self) -> bool {
        self.persistent.base.is_behind()
    }

    pub(crate) fn staged_bytes(&self) -> usize {
        self.persistent.bytes() + self.memory.bytes()
    }
}

/// Restores a versioned store by replaying its records as puts, in changelog order.
fn restore_versions(
    database: &mut dyn Database,
    family: usize,
    spec: &StoreSpec,
    records: &[ChangelogRecord<'_>],
    next_offset: i64,
) -> Result<()> {
    let retention = Retention::of(&spec.kind);
    let mut max_timestamp_ms = database.checkpoint(family).max_timestamp_ms;
    let known = retention.expired_below(max_timestamp_ms);
    let mut table = Table::new(family, false, 0, usize::MAX);
    let mut row = Vec::new();
    for record in records {
        max_timestamp_ms = max_timestamp_ms.max(record.timestamp);
        let mut rows = Rows {
            store: &spec.name,
            database: &*database,
            table: &mut table,
            retention,
        };
        let (from, value) = (record.timestamp, record.value);
        if record.headers.is_some_and(|headers| headers.last(OLD_ROW).is_some()) {
            rows.put_old(record.key, Version { from, value }, max_timestamp_ms);
        } else if rekey::filter_restored_record(record, retention.history_start(max_timestamp_ms), rows.table) {
            rows.put(record.key, value, from, &mut row)?;
        }
    }
    let end = retention.expired_below(max_timestamp_ms);
    database.apply(&mut |batch| {
        if end > known {
            batch.delete_below(family, &end);
        }
        table.write(batch, Some(&end));
        batch.set_checkpoint(family, Checkpoint::at(next_offset, max_timestamp_ms));
        Ok(())
    })
}

/// If segments have expired while the maximum timestamp advanced from `before`, returns the key below which rows must
/// be deleted. Restoration must delete them, because a standby replica may do nothing but restore for months.
fn newly_expired(spec: &StoreSpec, before: i64, max_timestamp_ms: i64) -> Option<[u8; 8]> {
    let segments = Segments::of(&spec.kind)?;
    let first = segments.first_live_segment(max_timestamp_ms);
    (first > segments.first_live_segment(before)).then(|| first.to_be_bytes())
}

/// Receives a row's key, the bytes to put before its value (a timestamp or nothing), and its value or `None` to delete.
type RowVisitor<'a> = &'a mut dyn FnMut(&[u8], &[u8], Option<&[u8]>);

/// Converts changelog records to rows and passes them to `f`. If the keys contain a time, advances `max_timestamp_ms`.
fn for_each_row(
    spec: &StoreSpec,
    records: &[ChangelogRecord<'_>],
    max_timestamp_ms: &mut i64,
    f: RowVisitor<'_>,
) -> Result<()> {
    let segments = Segments::of(&spec.kind);
    let malformed = || StateError::malformed_row(&spec.name);
    let may_be_chunk = is_append_only(&spec.kind);
    for record in records {
        match &segments {
            Some(segments) => {
                let time = segments.time_of(record.key).ok_or_else(malformed)?;
                if is_marker(record) {
                    *max_timestamp_ms = time;
                    continue;
                }
                if may_be_chunk && !append_only::is_valid_row_key(record.key) {
                    return Err(malformed());
                }
                *max_timestamp_ms = (*max_timestamp_ms).max(time);
                convert_to_row(spec, &segments.row_key(record.key, time), record, f);
            }
            None => {
                if spec.kind == StoreKind::RecordBuffer {
                    let time = record_buffer::time_of(record.key).ok_or_else(malformed)?;
                    *max_timestamp_ms = (*max_timestamp_ms).max(time);
                }
                convert_to_row(spec, record.key, record, f);
            }
        }
    }
    Ok(())
}

fn convert_to_row(spec: &StoreSpec, key: &[u8], record: &ChangelogRecord<'_>, f: RowVisitor<'_>) {
    let kept = record.value.filter(|_| spec.keeps_headers()).map(|value| {
        let mut row = value.to_vec();
        keep_headers(record.headers.unwrap_or(&Headers::new()), &mut row);
        row
    });
    let time = record.timestamp.to_be_bytes();
    let prefix = if spec.kind.is_timestamped() { &time[..] } else { &[] };
    f(key, prefix, kept.as_deref().or(record.value));
}

/// The database that a task's stores share. The `Option` becomes `None` when the task closes.
pub(crate) type SharedDatabase = DatabaseCell<Option<TaskDatabase>>;

impl SharedDatabase {
    pub(crate) fn new(database: TaskDatabase) -> Self {
        let (open, inner) = (true.into(), RefCell::new(Some(database)));
        Self { open, inner }
    }

    pub(crate) fn with_mut<R>(&self, f: impl FnOnce(&mut TaskDatabase) -> Result<R>) -> Result<R> {
        f(self.inner.borrow_mut().as_mut().ok_or(StateError::Closed)?)
    }

    pub(crate) fn take(&self) -> Option<TaskDatabase> {
        self.open.set(false);
        self.inner.borrow_mut().take()
    }
}

impl CommittedState for Option<TaskDatabase> {
    fn database(&self, store: StoreIndex) -> Option<&dyn Database> {
        Some(self.as_ref()?.database_of(store))
    }
    fn database_mut(&mut self, store: StoreIndex) -> Option<&mut dyn Database> {
        Some(self.as_mut()?.database_of_mut(store))
    }
    fn recency(&mut self, store: StoreIndex) -> Option<&mut Recency> {
        self.as_mut()?.recency(store)
    }
    fn uncounted_rows(&self, store: StoreIndex) -> Option<&AtomicU64> {
        self.as_ref()?.uncounted_rows.get(store.0 as usize)
    }
}
