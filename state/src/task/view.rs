//! Read access to a task's committed rows from other threads.
//!
//! A reader borrows the databases for only one lookup or one page, so a slow reader never blocks closing the task or
//! wiping a store.
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use crate::database::{BatchWriter, Checkpoint, Database, KeyRange, RawRow};
use crate::stores::core::Core;
use crate::task::committed::SharedDatabase;
use crate::task::live::Handle;
use crate::{
    KeyValueStore, NoChangelog, Result, SessionStore, StateError, StoreIndex, StoreKind, StoreSpec, TaskDatabase,
    VersionedStore, WindowStore, format::is_append_only,
};

/// Read handles to the persistent and the in-memory database.
pub(crate) type Readers = [Box<dyn Database + Sync>; 2];

/// The databases that are shared with readers. `readers` is `None` during a wipe and after the task has closed.
#[derive(Default)]
struct SharedReaders {
    readers: RwLock<Option<Readers>>,
    wipes: AtomicU64,
}

/// The handle that the `TaskDatabase` holds. Dropping it waits for reads in progress, and then locks readers out.
pub(crate) struct ViewOwner(Arc<SharedReaders>);

impl ViewOwner {
    /// Locks readers out before a store is emptied.
    pub(crate) fn begin_wipe(&self) {
        self.0.wipes.fetch_add(1, Ordering::SeqCst);
        self.set(None);
    }

    pub(crate) fn set(&self, readers: Option<Readers>) {
        *self.0.readers.write().unwrap_or_else(PoisonError::into_inner) = readers;
    }
}

impl Drop for ViewOwner {
    fn drop(&mut self) {
        self.set(None);
    }
}

/// Reads a task's committed state from any thread. Cheap to clone. After the task closes, reads fail with
/// [`StateError::Closed`].
///
/// ```
/// use millstream_state::{
///     StateEngine, StoreBackend, StoreKind, StoreSpec,
///     internal::{ChangelogRecord, CommittedStore, LoggedHeaders, StoreIndex},
/// };
///
/// let counts = StoreSpec {
///     name: "counts".into(),
///     kind: StoreKind::KeyValue { timestamped: false },
///     backend: StoreBackend::InMemory,
///     caching: false,
///     logging: true,
///     logged_headers: LoggedHeaders::Never,
/// };
/// let mut database = StateEngine::in_memory().open_task("0_0", &[counts])?;
/// let view = database.view().unwrap();
/// let record = ChangelogRecord { key: b"a", value: Some(b"7"), timestamp: 0, offset: 0, headers: None };
/// database.restore(StoreIndex(0), &[record], 1)?;
/// std::thread::spawn(move || {
///     let Some(CommittedStore::KeyValue(store)) = view.store("counts") else { panic!("no such store") };
///     let mut value = Vec::new();
///     store.get(b"a", &mut value).unwrap();
///     assert_eq!(value, b"7");
/// })
/// .join()
/// .unwrap();
/// # Ok::<(), millstream_state::StateError>(())
/// ```
#[derive(Clone)]
pub struct CommittedView {
    specs: Arc<[StoreSpec]>,
    /// Per store: how many rows the database's row count misses, because several rows share one database row.
    uncounted_rows: Arc<[AtomicU64]>,
    shared: Arc<SharedReaders>,
}

impl std::fmt::Debug for CommittedView {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let stores = self.specs.iter().map(|spec| &spec.name);
        f.debug_set().entries(stores).finish()
    }
}

/// A read-only store of a [`CommittedView`], bound to the thread that opened it.
pub enum CommittedStore {
    /// Rows by key.
    KeyValue(Rc<KeyValueStore>),
    /// Rows by key and window.
    Window(Rc<WindowStore>),
    /// Rows by key and session.
    Session(Rc<SessionStore>),
    /// The history of each key.
    Versioned(Rc<VersionedStore>),
}
millstream_record::opaque_debug!(CommittedStore);

impl CommittedView {
    /// Returns whether the task has not closed yet.
    pub fn is_open(&self) -> bool {
        self.shared
            .readers
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .is_some()
    }

    /// Returns how often a store of the task has been wiped. A read during which this changes may have missed rows.
    pub fn wipes(&self) -> u64 {
        self.shared.wipes.load(Ordering::SeqCst)
    }

    /// Opens a store. Returns `None` if it does not exist or is private to an operator, like a join buffer.
    pub fn store(&self, name: &str) -> Option<CommittedStore> {
        let (index, spec) = self.find(name)?;
        if is_append_only(&spec.kind) || spec.kind == StoreKind::Raw {
            return None;
        }
        let [on_disk, in_memory] = [0, 1].map(|database_index| -> Box<dyn Database> {
            Box::new(BorrowedDatabase {
                shared: Arc::clone(&self.shared),
                database_index,
            })
        });
        let database = TaskDatabase::from_parts(&self.specs, on_disk, in_memory, None);
        let database = Rc::new(SharedDatabase::new(database));
        let core = Core::new(spec.clone(), index, database, Rc::new(NoChangelog), 0, 0).into_read_only();
        match Handle::of(Rc::new(core)) {
            Handle::KeyValue(store) => Some(CommittedStore::KeyValue(store)),
            Handle::Window(store) => Some(CommittedStore::Window(store)),
            Handle::Session(store) => Some(CommittedStore::Session(store)),
            Handle::Versioned(store) => Some(CommittedStore::Versioned(store)),
            Handle::Suppress(_) | Handle::Records(_) => None,
        }
    }

    fn find(&self, name: &str) -> Option<(StoreIndex, &StoreSpec)> {
        let mut specs = (0..).map(StoreIndex).zip(self.specs.iter());
        specs.find(|(_, spec)| *spec.name == *name)
    }

    /// Returns the names and sizes of all stores. For persistent stores, row and byte counts are estimates.
    ///
    /// # Errors
    /// Fails if the task has closed, or its databases cannot be read.
    pub fn sizes(&self) -> Result<Vec<StoreSize>> {
        let size = |(family, spec): (usize, &StoreSpec)| {
            let database_index = usize::from(!spec.is_on_disk());
            let (rows, disk_bytes) = self.shared.with(database_index, |database| {
                // RocksDB's estimate subtracts two rows for each deletion, so a store that deletes often seems to be
                // empty. If the estimate is small, count the rows instead.
                const MAX_COUNTED_ROWS: usize = 100;
                let mut rows = database.approximate_count(family)?;
                if spec.is_on_disk() && rows < MAX_COUNTED_ROWS as u64 {
                    let all = (std::ops::Bound::Unbounded, std::ops::Bound::Unbounded);
                    rows = database.page(family, all, false, MAX_COUNTED_ROWS)?.len() as u64;
                }
                Ok((rows, database.disk_bytes(family)?))
            })?;
            let store = Arc::clone(&spec.name);
            let uncounted = self.uncounted_rows.get(family);
            let rows = rows + uncounted.map_or(0, |rows| rows.load(Ordering::Relaxed));
            Ok(StoreSize {
                store,
                rows,
                disk_bytes,
            })
        };
        self.specs.iter().enumerate().map(size).collect()
    }
}

/// The size of a task's store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreSize {
    /// The name of the store.
    pub store: Arc<str>,
    /// The approximate row count.
    pub rows: u64,
    /// The size on disk; 0 for in-memory stores.
    pub disk_bytes: u64,
}

impl SharedReaders {
    fn with<T>(&self, database_index: usize, read: impl FnOnce(&dyn Database) -> Result<T>) -> Result<T> {
        let readers = self.readers.read().unwrap_or_else(PoisonError::into_inner);
        let database = readers.as_ref().and_then(|readers| readers.get(database_index));
        database.map_or(Err(StateError::Closed), |database| read(&**database))
    }
}

/// The persistent database (`database_index` is 0) or the in-memory database (1). Each read takes the lock separately.
struct BorrowedDatabase {
    shared: Arc<SharedReaders>,
    database_index: usize,
}

impl BorrowedDatabase {
    fn with<T>(&self, read: impl FnOnce(&dyn Database) -> Result<T>) -> Result<T> {
        self.shared.with(self.database_index, read)
    }
}

fn read_only_error<T>() -> Result<T> {
    Err(StateError::Database("a view of committed rows is read-only".into()))
}

impl Database for BorrowedDatabase {
    fn get(&self, family: usize, key: &[u8], out: &mut Vec<u8>) -> Result<bool> {
        self.with(|database| database.get(family, key, out))
    }

    fn page(&self, family: usize, range: KeyRange<'_>, reverse: bool, max_rows: usize) -> Result<Vec<RawRow>> {
        self.with(|database| database.page(family, range, reverse, max_rows))
    }

    fn page_with_prefix(
        &self,
        family: usize,
        group: (&[u8], usize),
        range: KeyRange<'_>,
        max_rows: usize,
    ) -> Result<Vec<RawRow>> {
        self.with(|database| database.page_with_prefix(family, group, range, max_rows))
    }

    fn approximate_count(&self, family: usize) -> Result<u64> {
        self.with(|database| database.approximate_count(family))
    }

    fn checkpoint(&self, family: usize) -> Checkpoint {
        self.with(|database| Ok(database.checkpoint(family)))
            .unwrap_or_default()
    }

    fn apply(&mut self, _: &mut dyn FnMut(&mut dyn BatchWriter) -> Result<()>) -> Result<()> {
        read_only_error()
    }

    fn wipe(&mut self, _: usize) -> Result<()> {
        read_only_error()
    }

    fn flush(&mut self) -> Result<()> {
        Ok(())
    }
}

impl TaskDatabase {
    /// Lets other threads read what is committed here, until this database is closed.
    pub fn view(&mut self) -> Option<CommittedView> {
        let view_owner = match self.view_owner.take() {
            Some(view_owner) => view_owner,
            None => {
                let view_owner = ViewOwner(Arc::default());
                view_owner.set(Some(self.readers()?));
                view_owner
            }
        };
        let shared = Arc::clone(&view_owner.0);
        self.view_owner = Some(view_owner);
        Some(CommittedView {
            specs: self.specs().into(),
            uncounted_rows: Arc::clone(&self.uncounted_rows),
            shared,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ChangelogRecord, MemoryDisk, RecordContext, StateEngine, StoreBackend, TaskState};

    const KEY_VALUE: StoreKind = StoreKind::KeyValue { timestamped: false };

    fn context() -> RecordContext {
        RecordContext::new("t".into(), 0, 0, 0)
    }

    fn value_of(view: &CommittedView, store: &str, key: &[u8]) -> Result<Option<Vec<u8>>> {
        let Some(CommittedStore::KeyValue(store)) = view.store(store) else {
            panic!("no store {store}")
        };
        let mut value = Vec::new();
        Ok(store.get(key, &mut value)?.map(|_| value))
    }

    /// An in-memory engine and one on a simulated disk.
    fn engines() -> [StateEngine; 2] {
        [
            StateEngine::in_memory(),
            StateEngine::on_memory_disk(&MemoryDisk::new("p")),
        ]
    }

    #[test]
    fn readers_see_only_committed_rows_until_close() {
        for engine in engines() {
            for backend in [StoreBackend::Persistent, StoreBackend::InMemory] {
                let specs = [StoreSpec::unlogged("s", KEY_VALUE, backend)];
                let mut database = engine.open_task("0_0", &specs).unwrap();
                let view = database.view().unwrap();
                let state = TaskState::new(database, Rc::new(NoChangelog), 0);
                let store = state.key_value("s").unwrap();
                store.put(b"a", Some(b"1"), 0, &context()).unwrap();
                assert_eq!(value_of(&view, "s", b"a").unwrap(), None, "not committed yet");
                state.commit(&[]).unwrap();
                assert_eq!(value_of(&view, "s", b"a").unwrap().as_deref(), Some(&b"1"[..]));
                store.put(b"a", Some(b"2"), 0, &context()).unwrap();
                state.discard();
                assert_eq!(value_of(&view, "s", b"a").unwrap().as_deref(), Some(&b"1"[..]));
                assert_eq!(view.sizes().unwrap()[0].rows, 1);
                drop((store, state));
                assert!(!view.is_open());
                assert!(matches!(value_of(&view, "s", b"a"), Err(StateError::Closed)));
                engine.wipe_task("0_0").unwrap();
            }
        }
    }

    #[test]
    fn scan_continues_across_writes_and_ends_on_close() {
        let specs = [StoreSpec::unlogged("s", KEY_VALUE, StoreBackend::InMemory)];
        let mut database = StateEngine::in_memory().open_task("0_0", &specs).unwrap();
        let keys: Vec<[u8; 2]> = (0..2_000_u16).map(u16::to_be_bytes).collect();
        let record = |key| ChangelogRecord {
            key,
            value: Some(b"v"),
            timestamp: 0,
            offset: 0,
            headers: None,
        };
        let records: Vec<ChangelogRecord<'_>> = keys.iter().map(|key| record(&key[..])).collect();
        database.restore(StoreIndex(0), &records, 1).unwrap();
        let view = database.view().unwrap();
        let Some(CommittedStore::KeyValue(store)) = view.store("s") else {
            panic!("no store")
        };
        let mut rows = store.range(None, None, false);
        assert!(rows.next().unwrap().is_ok());
        database.wipe(StoreIndex(0)).unwrap();
        database.restore(StoreIndex(0), &records[1_999..], 2).unwrap();
        assert!(rows.all(|row| row.is_ok()), "the remaining rows");
        let mut rows = store.range(None, None, false);
        assert_eq!(rows.next().unwrap().unwrap().key[..], keys[1_999]);
        drop(database);
        assert!(store.range(None, None, false).next().unwrap().is_err());
    }

    #[test]
    fn view_hides_expired_windows_and_operator_buffers() {
        let window = |retain_duplicates| StoreKind::Window {
            timestamped: false,
            window_size_ms: 10,
            retention_ms: 100,
            segment_interval_ms: 1_000,
            retain_duplicates,
        };
        for engine in engines() {
            let specs = [
                StoreSpec::unlogged("w", window(false), StoreBackend::Persistent),
                StoreSpec::unlogged("join", window(true), StoreBackend::Persistent),
                StoreSpec::unlogged("raw", StoreKind::Raw, StoreBackend::Persistent),
            ];
            let mut database = engine.open_task("0_0", &specs).unwrap();
            let view = database.view().unwrap();
            let state = TaskState::new(database, Rc::new(NoChangelog), 0);
            let windows = state.window("w").unwrap();
            for start in [0, 50, 120] {
                windows.put(b"a", Some(b"v"), start, 0, &context()).unwrap();
            }
            state.commit(&[]).unwrap();
            let Some(CommittedStore::Window(read_only)) = view.store("w") else {
                panic!("no store")
            };
            let starts: Vec<i64> = read_only
                .fetch(b"a", 0, 1_000, false)
                .map(|row| row.unwrap().start)
                .collect();
            assert_eq!(starts, [50, 120]);
            assert!(read_only.put(b"a", Some(b"v"), 120, 0, &context()).is_err());
            assert!(["join", "raw", "none"].iter().all(|name| view.store(name).is_none()));
            let join = state.window("join").unwrap();
            for start in 120..130 {
                join.put(b"a", Some(b"v"), start, 0, &context()).unwrap();
            }
            state.commit(&[]).unwrap();
            let sizes = view.sizes().unwrap();
            assert_eq!(
                (&*sizes[1].store, sizes[1].rows),
                ("join", 10),
                "counts rows, not their storage"
            );
        }
    }
}
