//! Global stores. One thread loads them from their topics, and the tasks of all stream threads read them.
//!
//! All global stores share one database. The *position* (next offset to read) of each source partition is written in
//! the same batch as the rows. A commit makes its rows visible atomically, and then increments a version counter for
//! each changed store. Readers cache rows until that counter changes. So readers and the writer rarely block each
//! other: persistent stores need no lock, and in-memory stores are locked only while a batch is applied.
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use crate::database::MakeReader;
use crate::stores::core::Core;
use crate::stores::watch::{Published, PublishedStores, Watch};
use crate::task::committed::SharedDatabase;
use crate::{
    ChangeLogger, CommittedView, KeyValueStore, NoChangelog, RecordContext, Result, StateEngine, StateError,
    StoreBackend, StoreIndex, StoreKind, StoreSpec, TaskDatabase, TaskState,
};

const NAME: &str = crate::instance::directory::GLOBAL;
/// Two internal stores hold the positions: one for persistent and one for in-memory stores. Their names contain a
/// space, so they cannot collide with the name of a user's store.
const POSITIONS: [(&str, StoreBackend); 2] = [
    ("positions on disk", StoreBackend::Persistent),
    ("positions in memory", StoreBackend::InMemory),
];

/// Lets the tasks of other threads read the committed rows of the global stores.
#[derive(Clone)]
pub struct GlobalReader {
    specs: Arc<[StoreSpec]>,
    rows: [MakeReader; 2],
    shared: Arc<PublishedStores>,
}
millstream_record::opaque_debug!(GlobalReader);

impl GlobalReader {
    pub(crate) fn len(&self) -> usize {
        self.shared.stores.len()
    }

    /// Opens the database and stores for one task, without changelogs.
    pub(crate) fn open(
        &self,
        logger: &Rc<dyn ChangeLogger>,
        clean_budget_bytes: usize,
    ) -> (Rc<SharedDatabase>, Vec<Core>) {
        let [persistent, memory] = &self.rows;
        let database = TaskDatabase::from_parts(&self.specs, persistent(), memory(), None);
        let database = Rc::new(SharedDatabase::new(database));
        let stores = (0..).zip(self.specs.iter().take(self.len()));
        let cores = stores.map(|(index, spec)| {
            let (database, logger) = (Rc::clone(&database), Rc::clone(logger));
            let core = Core::new(spec.clone(), StoreIndex(index), database, logger, 0, clean_budget_bytes);
            core.watching(Watch::new(Arc::clone(&self.shared), index as usize))
        });
        let cores = cores.collect();
        (database, cores)
    }
}

/// The writer's side of the global stores.
pub struct GlobalState {
    engine: StateEngine,
    state: TaskState,
    specs: Arc<[StoreSpec]>,
    positions: [Rc<KeyValueStore>; 2],
    shared: Arc<PublishedStores>,
}
millstream_record::opaque_debug!(GlobalState);

impl GlobalState {
    /// Opens the database of these stores. A corrupt database is wiped, and then reloaded from the source topics.
    ///
    /// # Errors
    /// Fails if the database cannot be opened.
    pub fn open(engine: &StateEngine, stores: &[StoreSpec]) -> Result<Self> {
        let positions = POSITIONS.map(|(name, backend)| StoreSpec::unlogged(name, StoreKind::Raw, backend));
        let unlogged = stores.iter().map(|spec| StoreSpec {
            caching: false,
            logging: false,
            ..spec.clone()
        });
        let specs: Arc<[StoreSpec]> = unlogged.chain(positions).collect();
        let database = match engine.open_task(NAME, &specs) {
            // `Incompatible` means that a store changed its kind, for example to versioned. Its topic has all its rows.
            Err(error) if error.is_corruption() || matches!(error, StateError::Incompatible { .. }) => {
                tracing::warn!(%error, "reloading the global stores from their topics");
                engine.wipe_task(NAME)?;
                engine.open_task(NAME, &specs)?
            }
            opened => opened?,
        };
        // A global store needs no changelog, because it can be reloaded from its source topic.
        let state = TaskState::new(database, Rc::new(NoChangelog), 0);
        let store = |(name, _): (&str, _)| {
            let closed = || StateError::Database(format!("no store {name}"));
            state.key_value(name).ok_or_else(closed)
        };
        let [on_disk, in_memory] = POSITIONS;
        Ok(Self {
            engine: engine.clone(),
            positions: [store(on_disk)?, store(in_memory)?],
            state,
            specs,
            shared: Arc::new(PublishedStores {
                stores: stores.iter().map(|_| Published::new()).collect(),
                is_corrupt: AtomicBool::new(false),
            }),
        })
    }

    /// The stores, for the operators that fill them.
    pub fn state(&self) -> &TaskState {
        &self.state
    }

    fn positions(&self, store: StoreIndex) -> &Rc<KeyValueStore> {
        let [on_disk, in_memory] = &self.positions;
        let spec = self.specs.get(store.0 as usize);
        if spec.is_some_and(|spec| !spec.is_on_disk()) {
            in_memory
        } else {
            on_disk
        }
    }

    /// Returns the offset of the partition's next record to apply to the store, if known.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn position(&self, store: StoreIndex, topic: &str, partition: i32) -> Result<Option<i64>> {
        let mut value = Vec::new();
        let found = self.positions(store).get(&position_key(topic, partition), &mut value)?;
        Ok(found.and(value.try_into().ok().map(i64::from_be_bytes)))
    }

    /// Returns when the stores were last up to date with their topics, in milliseconds since the epoch, if known.
    pub fn whole_at_ms(&self) -> Option<i64> {
        self.state.last_complete_time().get()
    }

    /// Sets a partition's position as part of the next commit.
    ///
    /// # Errors
    /// No failure is currently known.
    pub fn set_position(&self, store: StoreIndex, topic: &str, partition: i32, offset: i64) -> Result<()> {
        let key = position_key(topic, partition);
        self.positions(store)
            .put(&key, Some(&offset.to_be_bytes()), -1, &no_record())
    }

    /// Clears a store and all positions of its topic. Allowed only before a reader is created.
    ///
    /// # Errors
    /// Fails on a database error.
    pub fn reset(&self, store: StoreIndex, topic: &str) -> Result<()> {
        let positions = self.positions(store);
        let of_topic: Vec<_> = positions.prefix(&position_prefix(topic)).collect::<Result<_>>()?;
        for row in of_topic {
            positions.put(&row.key, None, -1, &no_record())?;
        }
        // Delete and sync the positions before the rows. A crash in between leaves rows without positions, and those
        // rows are cleared again. The other order could leave positions without rows, which would never be reloaded.
        self.state.commit(&[])?;
        self.state.flush()?;
        self.state.wipe(store)
    }

    /// Writes the uncommitted rows and positions in one batch, which makes them visible to readers.
    ///
    /// # Errors
    /// Fails on a database error, after which all writes are rejected.
    pub fn commit(&self) -> Result<()> {
        let dirty = self.state.dirty_stores();
        self.state.commit(&[])?;
        for (store, max_timestamp_ms) in dirty {
            if let Some(published) = self.shared.stores.get(store.0 as usize) {
                published.max_timestamp_ms.store(max_timestamp_ms, Ordering::Relaxed);
                published.version.fetch_add(1, Ordering::Release);
            }
        }
        Ok(())
    }

    /// Creates a reader for other threads. After this, no store can be reset.
    ///
    /// # Errors
    /// Fails if the state has been closed.
    pub fn reader(&self) -> Result<GlobalReader> {
        Ok(GlobalReader {
            specs: Arc::clone(&self.specs),
            rows: self.state.share()?,
            shared: Arc::clone(&self.shared),
        })
    }

    /// Returns a view for queries from any thread.
    ///
    /// # Errors
    /// Fails if the state has been closed.
    pub fn view(&self) -> Result<Option<CommittedView>> {
        self.state.view()
    }

    /// Discards uncommitted writes and makes the committed state durable. Drop the operators before calling this. If
    /// `is_corrupt` is set or a reader has found corruption, the state is deleted, so that the next start reloads it.
    ///
    /// # Errors
    /// Fails on a database error.
    pub fn close(self, is_corrupt: bool) -> Result<()> {
        let Self {
            engine, state, shared, ..
        } = self;
        let closed = state.into_database().map_or(Ok(()), TaskDatabase::close);
        if is_corrupt || shared.is_corrupt.load(Ordering::Relaxed) {
            return engine.wipe_task(NAME);
        }
        closed
    }
}

impl Published {
    fn new() -> Self {
        Self {
            version: AtomicU64::new(0),
            max_timestamp_ms: AtomicI64::new(-1),
        }
    }
}

/// Returns the key prefix of a topic's positions. It is unambiguous, because topic names contain no zero byte.
fn position_prefix(topic: &str) -> Vec<u8> {
    [topic.as_bytes(), &[0]].concat()
}

fn position_key(topic: &str, partition: i32) -> Vec<u8> {
    [&position_prefix(topic)[..], &partition.to_be_bytes()].concat()
}

fn no_record() -> RecordContext {
    RecordContext::new("".into(), -1, -1, -1)
}
