//! The RocksDB backend: one database per task, with a column family for each store and one for the checkpoints.
//!
//! Every batch goes through the write-ahead log, without `fsync`. The page cache survives `kill -9`, so a restarted
//! instance restores only the transaction that was in flight. Without the log, a crash would lose the memtables. A 16
//! MiB memtable with 80-byte rows holds the last 200,000 updates. Checkpoints (changelog offsets) are written in the
//! same batch as the rows, so rows and offsets agree after a power failure too.
mod backlog;
mod blocks;
#[cfg(test)]
mod blocks_tests;
mod budget;
mod heads;
mod manifest;
#[cfg(test)]
mod manifest_tests;
mod open_files;
pub(crate) mod statics;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod wal_tests;
mod write_memory;

use std::collections::BTreeSet;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rocksdb::{
    ColumnFamily, ColumnFamilyDescriptor, DB, ErrorKind, IngestExternalFileOptions, IteratorMode, Options, PerfContext,
    PerfMetric, ReadOptions, SstFileWriter, WriteBatch,
};

use self::blocks::IndexShare;
pub(crate) use self::budget::Budget;
use self::write_memory::{AddedBytes, MemtableAccount};
use super::{BatchWriter, Checkpoint, Database, KeyRange, MakeReader, RawRow, SortedRows, is_valid_range, write_rows};
use crate::database::layout::{Layout, LayoutChange};
use crate::{Result, StateError, StoreSpec};

const CHECKPOINT_FAMILY: &str = "millstream-marks";
/// The key prefix of store layouts in the checkpoint family. No store name collides with it: names have no zero byte.
const LAYOUT_PREFIX: &[u8] = b"\0layout ";
/// The key prefix of metadata entries in the checkpoint family.
const NOTE_PREFIX: &[u8] = b"\0note ";
const CHECKPOINT_BYTES: usize = 17;
/// The smallest load that is ingested as a file. Smaller ones are written as a normal batch.
const MIN_INGEST_BYTES: usize = 1 << 20;
/// The size limit of a bulk load. Larger loads are no faster.
const MAX_LOAD_BYTES: usize = 128 << 20;

pub(crate) struct RocksDatabase {
    /// Shared with the readers.
    database: Arc<DB>,
    path: PathBuf,
    families: Vec<String>,
    checkpoints: Vec<Checkpoint>,
    family_options: Vec<Options>,
    /// Tracks the memory of this database's memtables. `None` in a read-only handle.
    account: Option<Arc<MemtableAccount>>,
    indexes: IndexShare,
    checksum: manifest::Checksum,
    poisoned: bool,
    /// The size of the last write. Growing to it would copy the rows several times.
    last_batch_bytes: usize,
}

impl RocksDatabase {
    pub(crate) fn open(path: &Path, specs: &[StoreSpec], budget: &Budget) -> Result<Self> {
        manifest::verify(path)?;
        let options = budget.database_options();
        let families: Vec<String> = specs.iter().map(|spec| format!("store-{}", spec.name)).collect();
        // RocksDB requires opening every existing family, including those of stores removed from the topology. They are
        // kept until the task is wiped, so that a rolled-back deployment restores only what it missed.
        let existing = if path.join("CURRENT").exists() {
            DB::list_cf(&options, path).map_err(|error| open_error(path, &error))?
        } else {
            Vec::new()
        };
        let mut names: BTreeSet<&str> = families.iter().map(String::as_str).collect();
        names.extend(existing.iter().map(String::as_str));
        names.extend([CHECKPOINT_FAMILY, "default"]);
        let written_families = families
            .iter()
            .map(String::as_str)
            .chain([CHECKPOINT_FAMILY])
            .map(str::to_owned);
        let indexes = budget.index_share(specs);
        let (account, family_options) = budget.register_stores(written_families.collect(), specs, indexes.layout);
        let descriptors = names.iter().map(|name| {
            let family = families.iter().position(|family| family == name);
            let options = family.and_then(|family| family_options.get(family)).cloned();
            ColumnFamilyDescriptor::new(*name, options.unwrap_or_else(|| budget.family_options(false)))
        });
        let database =
            DB::open_cf_descriptors(&options, path, descriptors).map_err(|error| open_error(path, &error))?;
        let mut opened = Self {
            database: Arc::new(database),
            path: path.to_owned(),
            checkpoints: vec![Checkpoint::default(); families.len()],
            families,
            family_options,
            account: Some(account),
            indexes,
            checksum: manifest::Checksum::default(),
            poisoned: false,
            last_batch_bytes: 0,
        };
        opened.checksum.save(path)?;
        for (family, spec) in specs.iter().enumerate() {
            let checkpoint = opened.read_checkpoint(family)?;
            if let Some(known) = opened.checkpoints.get_mut(family) {
                *known = checkpoint;
            }
            opened.check_layout(family, spec)?;
        }
        opened.measure_indexes();
        opened.choose_file_layout();
        opened.allow_flushes();
        Ok(opened)
    }

    /// Returns a read-only handle.
    fn reader(&self) -> Self {
        Self {
            database: Arc::clone(&self.database),
            path: self.path.clone(),
            checkpoints: Vec::new(),
            families: self.families.clone(),
            family_options: self.family_options.clone(),
            account: None,
            indexes: IndexShare::new(&self.indexes.cache, self.indexes.families.clone()),
            checksum: manifest::Checksum::default(),
            poisoned: false,
            last_batch_bytes: 0,
        }
    }

    fn measure_indexes(&mut self) {
        let families = self.indexes.families.iter().filter_map(|n| self.family(*n).ok());
        let bytes = families.filter_map(|family| blocks::whole_index_bytes(&self.database, family));
        self.indexes.resize(bytes.sum());
    }

    /// A failure only costs speed, and the next write tries again.
    fn choose_file_layout(&mut self) {
        let layout = self.indexes.cache.layout();
        if layout == self.indexes.layout {
            return;
        }
        for &n in &self.indexes.families {
            if let Ok(Err(error)) = self.family(n).map(|family| layout.apply(&self.database, family)) {
                return tracing::debug!(%error, "the layout of new RocksDB files was not changed");
            }
            self.family_options[n].set_block_based_table_factory(&self.indexes.cache.table_options(layout));
        }
        self.indexes.layout = layout;
    }

    /// Allows other threads to flush this database's memtables.
    fn allow_flushes(&self) {
        if let Some(account) = &self.account {
            account.allow_flushes(&self.database);
        }
    }

    /// Compares the store's layout with the layout on disk. If the rows would be misread, wipes them if the changelog
    /// can restore them, and fails otherwise.
    fn check_layout(&mut self, family: usize, spec: &StoreSpec) -> Result<()> {
        let wanted = Layout::of_store(spec);
        let row = [LAYOUT_PREFIX, spec.name.as_bytes()].concat();
        let found = self.database.get_pinned_cf(self.handle(CHECKPOINT_FAMILY)?, &row);
        let found = found
            .map_err(|error| self.error(&error))?
            .map(|bytes| Layout::read(&bytes));
        let change = found
            .as_ref()
            .map_or(LayoutChange::None, |found| wanted.differs_from(found, spec.logging));
        match change {
            LayoutChange::None => {}
            LayoutChange::Rows => {
                tracing::info!(
                    store = &*spec.name,
                    "the format of the rows has changed: the store is restored from its changelog"
                );
                self.wipe(family)?;
            }
            LayoutChange::Kind if self.is_empty(family)? => {}
            LayoutChange::Kind => {
                return Err(StateError::Incompatible {
                    path: self.path.clone(),
                    store: spec.name.to_string(),
                    found: found.map(|layout| layout.to_string()).unwrap_or_default(),
                    wanted: wanted.to_string(),
                });
            }
        }
        if found.as_ref() != Some(&wanted) {
            let written = self
                .database
                .put_cf(self.handle(CHECKPOINT_FAMILY)?, &row, wanted.to_string());
            written.map_err(|error| self.error(&error))?;
        }
        Ok(())
    }

    fn handle(&self, name: &str) -> Result<&ColumnFamily> {
        self.database
            .cf_handle(name)
            .ok_or_else(|| StateError::Database(format!("no column family {name}")))
    }

    fn family(&self, family: usize) -> Result<&ColumnFamily> {
        let name = self
            .families
            .get(family)
            .ok_or_else(|| StateError::Database(format!("no column family {family}")))?;
        self.handle(name)
    }

    fn read_checkpoint(&self, family: usize) -> Result<Checkpoint> {
        let name = self.families.get(family).map(String::as_str).unwrap_or_default();
        let bytes = self
            .database
            .get_pinned_cf(self.handle(CHECKPOINT_FAMILY)?, name)
            .map_err(|e| self.error(&e))?;
        bytes.map_or(Ok(Checkpoint::default()), |bytes| {
            decode_checkpoint(&bytes).ok_or_else(|| self.corruption("a checkpoint is malformed"))
        })
    }

    /// Writes sorted rows to an SST file and ingests it into the family.
    fn ingest_sst_file(&self, family: usize, rows: SortedRows<'_>) -> Result<()> {
        let Some(options) = self.family_options.get(family) else {
            return Ok(());
        };
        let path = self.path.join(format!("restored-{family}.sst"));
        let (mut file, failed) = (SstFileWriter::create(options), |error| self.error(&error));
        file.open(&path).map_err(failed)?;
        rows(&mut |key, value| match value {
            Some(value) => file.put(key, value).map_err(failed),
            None => file.delete(key).map_err(failed),
        })?;
        file.finish().map_err(failed)?;
        let mut ingest_options = IngestExternalFileOptions::default();
        ingest_options.set_move_files(true);
        let added = self
            .database
            .ingest_external_file_cf_opts(self.family(family)?, &ingest_options, vec![&path]);
        added.map_err(|error| self.error(&error))
    }

    fn property(&self, family: usize, name: &str) -> Result<u64> {
        let value = self.database.property_int_value_cf(self.family(family)?, name);
        Ok(value.map_err(|error| self.error(&error))?.unwrap_or(0))
    }

    fn is_empty(&self, family: usize) -> Result<bool> {
        Ok(self
            .page(family, (Bound::Unbounded, Bound::Unbounded), false, 1)?
            .is_empty())
    }

    fn corruption(&self, message: &str) -> StateError {
        StateError::Damaged {
            path: self.path.clone(),
            message: message.to_owned(),
        }
    }

    fn error(&self, error: &rocksdb::Error) -> StateError {
        match error.kind() {
            ErrorKind::Corruption => self.corruption(error.as_ref()),
            _ => StateError::Database(error.to_string()),
        }
    }
}

impl Drop for RocksDatabase {
    /// Waits for flushes by other threads, which could otherwise still be writing when the directory is reopened.
    fn drop(&mut self) {
        if let Some(account) = &self.account {
            account.forbid_flushes();
            self.checksum.refresh(&self.path);
        }
    }
}

fn open_error(path: &Path, error: &rocksdb::Error) -> StateError {
    super::failure::classify_open_error(path, error.kind() == ErrorKind::IOError, error.as_ref())
}

/// Encodes one byte that says whether there is an offset, then the offset, then the highest timestamp.
fn encode_checkpoint(checkpoint: Checkpoint) -> [u8; CHECKPOINT_BYTES] {
    let mut bytes = [0; CHECKPOINT_BYTES];
    bytes[0] = u8::from(checkpoint.offset.is_some());
    bytes[1..9].copy_from_slice(&checkpoint.offset.unwrap_or(0).to_be_bytes());
    bytes[9..].copy_from_slice(&checkpoint.max_timestamp_ms.to_be_bytes());
    bytes
}

fn decode_checkpoint(bytes: &[u8]) -> Option<Checkpoint> {
    let (has_offset, rest) = bytes.split_first()?;
    let (offset, rest) = rest.split_first_chunk::<8>()?;
    let max_timestamp_ms = i64::from_be_bytes(rest.try_into().ok()?);
    Some(Checkpoint {
        offset: (*has_offset == 1).then(|| i64::from_be_bytes(*offset)),
        max_timestamp_ms,
    })
}

struct Batch<'a> {
    database: &'a RocksDatabase,
    batch: WriteBatch,
    checkpoints: Vec<(usize, Checkpoint)>,
    notes: Vec<(Vec<u8>, Vec<u8>)>,
    added: AddedBytes,
    value: Vec<u8>,
    /// The family of the previous row, which the next row usually shares.
    handle: Option<(usize, &'a ColumnFamily)>,
    /// Set if a family does not exist. The batch must then not be written.
    failed: Option<StateError>,
}

impl<'a> Batch<'a> {
    fn with_family(&mut self, family: usize, write: impl FnOnce(&mut WriteBatch, &ColumnFamily)) {
        if let Some((_, handle)) = self.handle.filter(|(last, _)| *last == family) {
            return write(&mut self.batch, handle);
        }
        match self.database.family(family) {
            Ok(handle) => {
                self.handle = Some((family, handle));
                write(&mut self.batch, handle);
            }
            Err(error) => self.failed = Some(error),
        }
    }
}

impl BatchWriter for Batch<'_> {
    fn put(&mut self, family: usize, key: &[u8], prefix: &[u8], value: &[u8]) {
        self.added.add_row(family, key.len() + prefix.len() + value.len());
        if prefix.is_empty() {
            self.with_family(family, |batch, handle| batch.put_cf(handle, key, value));
            return;
        }
        let mut row = std::mem::take(&mut self.value);
        row.clear();
        row.extend_from_slice(prefix);
        row.extend_from_slice(value);
        self.with_family(family, |batch, handle| batch.put_cf(handle, key, &row));
        self.value = row;
    }

    fn delete(&mut self, family: usize, key: &[u8]) {
        self.added.add_row(family, key.len());
        self.with_family(family, |batch, handle| batch.delete_cf(handle, key));
    }

    fn delete_below(&mut self, family: usize, end: &[u8]) {
        self.with_family(family, |batch, handle| batch.delete_range_cf(handle, &[][..], end));
    }

    fn set_checkpoint(&mut self, family: usize, checkpoint: Checkpoint) {
        self.checkpoints.push((family, checkpoint));
    }

    fn note(&mut self, name: &str, value: &[u8]) {
        self.notes
            .push(([NOTE_PREFIX, name.as_bytes()].concat(), value.to_vec()));
    }

    fn prefers_sorted_rows(&self) -> bool {
        true
    }
}

impl Database for RocksDatabase {
    fn get(&self, family: usize, key: &[u8], out: &mut Vec<u8>) -> Result<bool> {
        out.clear();
        let value = self
            .database
            .get_pinned_cf_opt(self.family(family)?, key, self.indexes.lookup_options(family))
            .map_err(|error| self.error(&error))?;
        if let Some(value) = &value {
            out.extend_from_slice(value);
        }
        Ok(value.is_some())
    }

    fn get_many(&self, family: usize, keys: &[&[u8]], found: &mut dyn FnMut(usize, Option<&[u8]>)) {
        let options = self.indexes.lookup_options(family);
        let Ok(family) = self.family(family) else { return };
        for (index, value) in self
            .database
            .batched_multi_get_cf_opt(family, keys, false, options)
            .iter()
            .enumerate()
        {
            if let Ok(value) = value {
                found(index, value.as_deref());
            }
        }
    }

    fn reads_batches(&self) -> bool {
        true
    }

    fn page(&self, family: usize, range: KeyRange<'_>, reverse: bool, max_rows: usize) -> Result<Vec<RawRow>> {
        if !is_valid_range(range) {
            return Ok(Vec::new());
        }
        let mut options = ReadOptions::default();
        options.set_total_order_seek(reverse || !heads::is_shared(range));
        match range.0 {
            Bound::Included(lo) => options.set_iterate_lower_bound(lo),
            // The smallest key after `lo`.
            Bound::Excluded(lo) => options.set_iterate_lower_bound([lo, &[0]].concat()),
            Bound::Unbounded => {}
        }
        match range.1 {
            Bound::Included(hi) => options.set_iterate_upper_bound([hi, &[0]].concat()),
            Bound::Excluded(hi) => options.set_iterate_upper_bound(hi),
            Bound::Unbounded => {}
        }
        let mode = if reverse {
            IteratorMode::End
        } else {
            IteratorMode::Start
        };
        let rows = self.database.iterator_cf_opt(self.family(family)?, options, mode);
        rows.take(max_rows)
            .map(|row| row.map_err(|error| self.error(&error)))
            .collect()
    }

    fn skipped_tombstones(&self) -> u64 {
        PerfContext::default().metric(PerfMetric::InternalDeleteSkippedCount)
    }

    fn approximate_count(&self, family: usize) -> Result<u64> {
        self.property(family, "rocksdb.estimate-num-keys")
    }

    fn disk_bytes(&self, family: usize) -> Result<u64> {
        self.property(family, "rocksdb.live-sst-files-size")
    }

    fn is_behind(&self) -> bool {
        let account = self.account.as_ref();
        account.is_some_and(|account| account.is_behind(&self.database))
    }

    fn checkpoint(&self, family: usize) -> Checkpoint {
        // Readers do not cache checkpoints.
        let known = self.checkpoints.get(family).copied();
        known.unwrap_or_else(|| self.read_checkpoint(family).unwrap_or_default())
    }

    fn note(&self, name: &str) -> Result<Option<Vec<u8>>> {
        let key = [NOTE_PREFIX, name.as_bytes()].concat();
        let value = self.database.get_cf(self.handle(CHECKPOINT_FAMILY)?, key);
        value.map_err(|error| self.error(&error))
    }

    fn apply(&mut self, fill: &mut dyn FnMut(&mut dyn BatchWriter) -> Result<()>) -> Result<()> {
        if self.poisoned {
            return Err(StateError::Poisoned);
        }
        let mut batch = Batch {
            database: self,
            batch: WriteBatch::with_capacity_bytes(self.last_batch_bytes + self.last_batch_bytes / 8),
            checkpoints: Vec::new(),
            notes: Vec::new(),
            added: self
                .account
                .as_ref()
                .map(|account| account.new_counters())
                .unwrap_or_default(),
            value: Vec::new(),
            handle: None,
            failed: None,
        };
        fill(&mut batch)?;
        if let Some(error) = batch.failed {
            return Err(error);
        }
        let (mut rows, checkpoints, notes, mut added) = (batch.batch, batch.checkpoints, batch.notes, batch.added);
        let handle = self.handle(CHECKPOINT_FAMILY)?;
        for (family, checkpoint) in &checkpoints {
            if let Some(name) = self.families.get(*family) {
                added.add_row(self.families.len(), name.len() + CHECKPOINT_BYTES);
                rows.put_cf(handle, name, encode_checkpoint(*checkpoint));
            }
        }
        for (name, value) in notes {
            added.add_row(self.families.len(), name.len() + value.len());
            rows.put_cf(handle, name, value);
        }
        self.last_batch_bytes = rows.size_in_bytes();
        if let Err(error) = self.database.write(rows) {
            // Part of the batch may be in the log. Only reopening the database resolves that.
            self.poisoned = true;
            return Err(self.error(&error));
        }
        for (family, checkpoint) in checkpoints {
            if let Some(known) = self.checkpoints.get_mut(family) {
                *known = checkpoint;
            }
        }
        if let Some(account) = &self.account {
            account.add(&added);
        }
        if self.checksum.refresh(&self.path) {
            self.measure_indexes();
        }
        self.choose_file_layout();
        Ok(())
    }

    /// Ingests large loads as an SST file, bypassing the memtable and the write-ahead log. Files that cover different
    /// time ranges need no early compaction.
    fn load(&mut self, family: usize, rows: SortedRows<'_>, bytes: usize, checkpoint: Checkpoint) -> Result<()> {
        let is_file = bytes >= MIN_INGEST_BYTES;
        if is_file {
            self.ingest_sst_file(family, rows)?;
            self.checksum.save(&self.path)?;
            self.measure_indexes();
        }
        self.apply(&mut |batch| {
            if !is_file {
                write_rows(batch, family, rows)?;
            }
            batch.set_checkpoint(family, checkpoint);
            Ok(())
        })
    }

    /// A bulk load bypasses the memtables, so it may use the memory that is budgeted for this database's memtables.
    fn load_bytes(&self) -> usize {
        let memory = self.account.as_ref().map_or(0, |account| account.memtable_share());
        (memory / self.families.len().max(1)).min(MAX_LOAD_BYTES)
    }

    fn wipe(&mut self, family: usize) -> Result<()> {
        let (Some(name), Some(options)) = (self.families.get(family).cloned(), self.family_options.get(family)) else {
            return Ok(());
        };
        if self.checkpoints.get(family) == Some(&Checkpoint::default()) && self.is_empty(family)? {
            return Ok(());
        }
        // IMPORTANT: delete the checkpoint and sync the log before dropping the family. A crash in between then leaves
        // rows without a checkpoint, which restoration wipes again, and never a checkpoint without its rows. The sync
        // is needed because the drop is durable immediately, while a power failure can undo an unsynced deletion.
        self.database
            .delete_cf(self.handle(CHECKPOINT_FAMILY)?, &name)
            .and_then(|()| self.database.flush_wal(true))
            .map_err(|error| self.error(&error))?;
        if let Some(checkpoint) = self.checkpoints.get_mut(family) {
            *checkpoint = Checkpoint::default();
        }
        if let Some(account) = &self.account {
            account.forbid_flushes();
        }
        let Some(database) = Arc::get_mut(&mut self.database) else {
            self.allow_flushes();
            return Err(StateError::Database(format!(
                "{name} cannot be emptied while it is read"
            )));
        };
        let recreated = database
            .drop_cf(&name)
            .and_then(|()| database.create_cf(&name, options));
        self.allow_flushes();
        recreated.map_err(|error| self.error(&error))?;
        self.checksum.save(&self.path)
    }

    fn flush(&mut self) -> Result<()> {
        if self.poisoned {
            return Err(StateError::Poisoned);
        }
        // Syncing the write-ahead log makes all writes durable. Flushing the memtables would only create small files.
        self.database.flush_wal(true).map_err(|error| {
            self.poisoned = true;
            self.error(&error)
        })
    }

    fn share(&self) -> Option<MakeReader> {
        let shared = self.reader();
        Some(Arc::new(move || Box::new(shared.reader())))
    }
}
