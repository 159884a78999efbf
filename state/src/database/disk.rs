//! An in-memory model of RocksDB's durability: an applied batch survives a process crash, but only a flushed one is
//! guaranteed to survive a power failure. A *family* holds the rows of one store, like a RocksDB column family.
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::layout::{Layout, LayoutChange};
use super::memory::{Changes, MemoryDatabase};
use super::{BatchWriter, Checkpoint, Database, KeyRange, MakeReader, RawRow};
use crate::{Result, StateError, StoreSpec};

/// An in-memory state directory that outlives the engines opened on it, for crash simulations.
///
/// ```
/// use millstream_state::{MemoryDisk, StateEngine};
///
/// let disk = MemoryDisk::new("instance-1");
/// let engine = StateEngine::on_memory_disk(&disk);
/// assert_eq!(engine.process_id(), "instance-1");
/// ```
#[derive(Clone)]
pub struct MemoryDisk {
    process_id: Arc<str>,
    inner: Arc<Mutex<Inner>>,
}
millstream_record::opaque_debug!(MemoryDisk);

#[derive(Default)]
struct Inner {
    tasks: BTreeMap<String, Files>,
    writes_to_fail: u32,
    /// How many more calls of `is_behind` report a compaction backlog.
    backlog_checks_left: u32,
}

/// A snapshot of a simulated disk.
pub struct DiskCopy(BTreeMap<String, Files>);
millstream_record::opaque_debug!(DiskCopy);

#[derive(Clone)]
struct Files {
    /// Whether the files are corrupt, so that every access fails.
    corrupt: bool,
    /// The name of the store in each family.
    stores: Vec<Arc<str>>,
    layouts: Vec<Layout>,
    rows: MemoryDatabase,
    flushed: MemoryDatabase,
    /// Batches since the last flush, in order.
    log: Vec<Changes>,
}

impl MemoryDisk {
    /// Creates an empty disk for the instance with this process ID.
    pub fn new(process_id: impl Into<Arc<str>>) -> Self {
        Self {
            process_id: process_id.into(),
            inner: Arc::default(),
        }
    }

    pub(crate) fn process_id(&self) -> &str {
        &self.process_id
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Simulates a power failure and returns the number of lost batches. For each task, `keep` receives the number of
    /// unflushed batches and returns how many of the oldest survive. No engine may be open.
    pub fn cut_power(&self, mut keep: impl FnMut(usize) -> usize) -> usize {
        let mut lost = 0;
        for files in self.lock().tasks.values_mut() {
            let kept = keep(files.log.len()).min(files.log.len());
            lost += files.log.len() - kept;
            files.log.truncate(kept);
            files.rows = files.flushed.clone();
            for batch in &files.log {
                files.rows.replay(batch.clone());
            }
        }
        lost
    }

    /// Simulates a background flush and returns the number of flushed batches. For each task, `how_many` receives the
    /// number of unflushed batches and returns how many of the oldest become durable. Engines may be open.
    pub fn flush_in_background(&self, mut how_many: impl FnMut(usize) -> usize) -> usize {
        let mut all = 0;
        for files in self.lock().tasks.values_mut() {
            let flushed = how_many(files.log.len()).min(files.log.len());
            for batch in files.log.drain(..flushed) {
                files.flushed.replay(batch);
            }
            all += flushed;
        }
        all
    }

    /// Corrupts one task's files, or returns `false` if there is no task. `which` receives the number of tasks and
    /// returns the index of the task to corrupt. Open engines fail on their next access.
    pub fn corrupt_task(&self, which: impl FnOnce(usize) -> usize) -> bool {
        let mut inner = self.lock();
        let nth = which(inner.tasks.len());
        let files = inner.tasks.values_mut().nth(nth);
        files.map(|files| files.corrupt = true).is_some()
    }

    /// Takes a snapshot of what would survive a process kill.
    pub fn copy(&self) -> DiskCopy {
        DiskCopy(self.lock().tasks.clone())
    }

    /// Reverts the disk to a snapshot. No engine may be open.
    pub fn put_back(&self, copy: DiskCopy) {
        self.lock().tasks = copy.0;
    }

    /// Deletes the directory. No engine may be open.
    pub fn erase(&self) {
        self.lock().tasks.clear();
    }

    /// Fails the next `count` batches, of any task.
    pub fn fail_writes(&self, count: u32) {
        self.lock().writes_to_fail = count;
    }

    /// Makes the next `checks` backlog checks report a compaction backlog, except for tasks whose name ends in `1`.
    pub fn fall_behind(&self, checks: u32) {
        self.lock().backlog_checks_left = checks;
    }

    /// Returns the tasks that have a directory.
    pub fn tasks(&self) -> Vec<String> {
        self.lock().tasks.keys().cloned().collect()
    }

    pub(crate) fn wipe(&self, task: &str) {
        self.lock().tasks.remove(task);
    }

    /// Unlike RocksDB, this model identifies families by position, so it empties a task whose stores have changed.
    pub(crate) fn open_stores(&self, task: &str, specs: &[StoreSpec]) -> Result<DiskDatabase> {
        let stores: Vec<Arc<str>> = specs.iter().map(|spec| spec.name.clone()).collect();
        self.lock()
            .tasks
            .retain(|name, files| name != task || files.stores.starts_with(&stores));
        let mut database = self.open(task, stores.len())?;
        if let Some(files) = self.lock().tasks.get_mut(task).filter(|files| files.stores.is_empty()) {
            files.stores = stores;
        }
        let wanted = Vec::from_iter(specs.iter().map(Layout::of_store));
        let found = database.with_files(|files| Ok(files.layouts.clone()))?;
        for (family, (wanted, found)) in wanted.iter().zip(&found).enumerate() {
            if wanted.differs_from(found, true) != LayoutChange::None {
                database.wipe(family)?;
            }
        }
        let unopened = found.into_iter().skip(wanted.len());
        database.with_files(|files| {
            files.layouts = wanted.into_iter().chain(unopened).collect();
            Ok(())
        })?;
        Ok(database)
    }

    fn open(&self, task: &str, families: usize) -> Result<DiskDatabase> {
        let mut inner = self.lock();
        let files = inner.tasks.entry(task.to_owned()).or_insert_with(|| Files {
            corrupt: false,
            stores: Vec::new(),
            layouts: Vec::new(),
            rows: MemoryDatabase::new(families),
            flushed: MemoryDatabase::new(families),
            log: Vec::new(),
        });
        if files.corrupt {
            return Err(corruption_error(task));
        }
        drop(inner);
        Ok(DiskDatabase {
            disk: self.clone(),
            task: task.to_owned(),
        })
    }
}

fn corruption_error(task: &str) -> StateError {
    StateError::Damaged {
        path: task.into(),
        message: "injected: the files cannot be read".into(),
    }
}

/// The rows of one task on a [`MemoryDisk`].
#[derive(Clone)]
pub(crate) struct DiskDatabase {
    disk: MemoryDisk,
    task: String,
}

impl DiskDatabase {
    fn with_files<T>(&self, f: impl FnOnce(&mut Files) -> Result<T>) -> Result<T> {
        match self.disk.lock().tasks.get_mut(&self.task) {
            Some(files) if files.corrupt => Err(corruption_error(&self.task)),
            Some(files) => f(files),
            None => Err(StateError::Database("the directory is gone".into())),
        }
    }
}

impl Database for DiskDatabase {
    fn get(&self, family: usize, key: &[u8], out: &mut Vec<u8>) -> Result<bool> {
        self.with_files(|files| files.rows.get(family, key, out))
    }

    fn page(&self, family: usize, range: KeyRange<'_>, reverse: bool, max_rows: usize) -> Result<Vec<RawRow>> {
        self.with_files(|files| files.rows.page(family, range, reverse, max_rows))
    }

    fn approximate_count(&self, family: usize) -> Result<u64> {
        self.with_files(|files| files.rows.approximate_count(family))
    }

    fn is_behind(&self) -> bool {
        let mut inner = self.disk.lock();
        let checks_left = inner.backlog_checks_left;
        inner.backlog_checks_left = checks_left.saturating_sub(1);
        // Only some tasks report the backlog, so that the others continue while these are paused.
        checks_left > 0 && !self.task.ends_with('1')
    }

    fn checkpoint(&self, family: usize) -> Checkpoint {
        // The real database reads its checkpoints when it is opened, so return them even if the files are now corrupt.
        let inner = self.disk.lock();
        let files = inner.tasks.get(&self.task);
        files.map_or(Checkpoint::default(), |files| files.rows.checkpoint(family))
    }

    fn note(&self, name: &str) -> Result<Option<Vec<u8>>> {
        self.with_files(|files| files.rows.note(name))
    }

    fn apply(&mut self, fill: &mut dyn FnMut(&mut dyn BatchWriter) -> Result<()>) -> Result<()> {
        let mut changes = Changes::default();
        fill(&mut changes)?;
        let mut inner = self.disk.lock();
        if inner.writes_to_fail > 0 {
            inner.writes_to_fail -= 1;
            return Err(StateError::Database("injected: the write failed".into()));
        }
        drop(inner);
        self.with_files(|files| {
            files.log.push(changes.clone());
            files.rows.replay(changes);
            Ok(())
        })
    }

    fn wipe(&mut self, family: usize) -> Result<()> {
        self.with_files(|files| {
            files.rows.wipe(family)?;
            // Clearing a family is immediately durable, like dropping a column family.
            files.flushed = files.rows.clone();
            files.log.clear();
            Ok(())
        })
    }

    fn flush(&mut self) -> Result<()> {
        self.with_files(|files| {
            files.flushed = files.rows.clone();
            files.log.clear();
            Ok(())
        })
    }

    fn share(&self) -> Option<MakeReader> {
        let shared = self.clone();
        Some(Arc::new(move || Box::new(shared.clone())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(database: &mut DiskDatabase, key: &[u8], offset: i64) {
        database
            .apply(&mut |batch| {
                batch.put(0, key, &[], b"v");
                batch.set_checkpoint(0, Checkpoint::at(offset, 0));
                Ok(())
            })
            .unwrap();
    }

    fn has_key(database: &DiskDatabase, key: &[u8]) -> bool {
        database.get(0, key, &mut Vec::new()).unwrap()
    }

    #[test]
    fn kill_keeps_all_batches_and_power_failure_loses_unflushed_ones() {
        let disk = MemoryDisk::new("p");
        let mut database = disk.open("0_0", 1).unwrap();
        put(&mut database, b"a", 1);
        database.flush().unwrap();
        put(&mut database, b"b", 2);
        put(&mut database, b"c", 3);
        drop(database);
        let after_kill = disk.open("0_0", 1).unwrap();
        assert!([b"a", b"b", b"c"].iter().all(|key| has_key(&after_kill, *key)));
        assert_eq!(disk.cut_power(|unflushed| unflushed - 1), 1);
        let after_power_failure = disk.open("0_0", 1).unwrap();
        assert_eq!(
            [b"a", b"b", b"c"].map(|key| has_key(&after_power_failure, key)),
            [true, true, false]
        );
        assert_eq!(
            after_power_failure.checkpoint(0).offset,
            Some(2),
            "the checkpoint matches the rows"
        );
    }

    #[test]
    fn a_failed_write_changes_nothing() {
        let disk = MemoryDisk::new("p");
        let mut database = disk.open("0_0", 1).unwrap();
        disk.fail_writes(1);
        let failed = database.apply(&mut |batch| {
            batch.put(0, b"a", &[], b"v");
            Ok(())
        });
        assert!(failed.is_err());
        assert!(!has_key(&database, b"a"));
        put(&mut database, b"a", 1);
        assert!(has_key(&database, b"a"));
    }

    #[test]
    fn background_flush_survives_power_failure() {
        let disk = MemoryDisk::new("p");
        let mut database = disk.open("0_0", 1).unwrap();
        put(&mut database, b"a", 1);
        put(&mut database, b"b", 2);
        assert_eq!(disk.flush_in_background(|_| 1), 1);
        put(&mut database, b"c", 3);
        assert_eq!(disk.cut_power(|_| 0), 2);
        let after = disk.open("0_0", 1).unwrap();
        assert_eq!([b"a", b"b", b"c"].map(|key| has_key(&after, key)), [true, false, false]);
        assert_eq!(after.checkpoint(0).offset, Some(1), "the checkpoint matches the rows");
    }

    #[test]
    fn corrupt_files_fail_every_access_until_wiped() {
        let disk = MemoryDisk::new("p");
        let mut database = disk.open("0_0", 1).unwrap();
        assert!(disk.corrupt_task(|tasks| tasks - 1));
        let corrupt = |outcome: Result<bool>| outcome.is_err_and(|e| e.is_corruption());
        assert!(corrupt(database.get(0, b"a", &mut Vec::new())));
        assert!(corrupt(database.apply(&mut |_| Ok(())).map(|()| true)));
        assert!(corrupt(disk.open("0_0", 1).map(|_| true)));
        disk.wipe("0_0");
        assert!(disk.open("0_0", 1).is_ok());
        assert!(!MemoryDisk::new("q").corrupt_task(|_| 0), "no task to corrupt");
    }

    #[test]
    fn snapshot_restores_earlier_rows() {
        let disk = MemoryDisk::new("p");
        let mut database = disk.open("0_0", 1).unwrap();
        put(&mut database, b"a", 1);
        let copy = disk.copy();
        put(&mut database, b"b", 2);
        disk.put_back(copy);
        let old = disk.open("0_0", 1).unwrap();
        assert_eq!([b"a", b"b"].map(|key| has_key(&old, key)), [true, false]);
    }
}
