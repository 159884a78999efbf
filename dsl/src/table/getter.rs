//! Value getters, which look up the rows of a table whether or not it is materialized.
use std::{cell::RefCell, rc::Rc, sync::Arc};

use millstream_state::{
    StateError,
    internal::{KeyValueStore, RecordBuffer, SessionStore, SuppressBuffer, TaskState, WindowStore},
};

use crate::{
    engine::{NodeScope, ProcessError, ProcessErrorKind, TaskContext, Upcoming},
    serde::SharedSerde,
    window::{Window, Windowed},
};

use super::{encode, faults, output::Scratch, store::TableStore};

/// A row of a table, with its timestamp.
pub(crate) type RowOf<V> = Option<(V, i64)>;

/// The timestamp of a row that was read into a buffer.
type TimestampResult = Result<Option<i64>, Box<ProcessError>>;

/// Reads the current value of a key.
pub(crate) trait ValueGetter<K, V> {
    /// Returns the row for `key`. `key_bytes` is the serialized key, if the caller has it.
    fn get(&self, cx: &TaskContext, key: &K, key_bytes: Option<&[u8]>) -> Result<RowOf<V>, Box<ProcessError>>;
    /// Reads the value of a key as of a time. An unversioned table returns its current value.
    fn get_as_of(
        &self,
        cx: &TaskContext,
        key: &K,
        key_bytes: Option<&[u8]>,
        _timestamp: i64,
    ) -> Result<RowOf<V>, Box<ProcessError>> {
        self.get(cx, key, key_bytes)
    }
    /// Replaces `out` with the JSON of a row and returns its timestamp. Returns `None` if the table does not store
    /// JSON.
    fn get_json(&self, _key: &K, _key_bytes: Option<&[u8]>, _out: &mut Vec<u8>) -> Option<TimestampResult> {
        None
    }
    /// Announces the keys of the next reads for prefetching. Returns `false` if this getter does not prefetch.
    fn expect(&self, _next: &[Upcoming<'_>]) -> bool {
        false
    }
}

/// Returns a getter that passes each row of `parent` through `derive`, even if the row is missing.
pub(crate) fn derived<K: 'static, V: 'static, V2>(
    parent: Rc<dyn ValueGetter<K, V>>,
    derive: impl Fn(&TaskContext, &K, RowOf<V>) -> Result<RowOf<V2>, Box<ProcessError>> + 'static,
) -> Rc<dyn ValueGetter<K, V2>> {
    Rc::new(DerivedGetter { parent, derive })
}

struct DerivedGetter<K, V, F> {
    parent: Rc<dyn ValueGetter<K, V>>,
    derive: F,
}
impl<K, V, V2, F> ValueGetter<K, V2> for DerivedGetter<K, V, F>
where
    F: Fn(&TaskContext, &K, RowOf<V>) -> Result<RowOf<V2>, Box<ProcessError>>,
{
    fn get(&self, cx: &TaskContext, key: &K, key_bytes: Option<&[u8]>) -> Result<RowOf<V2>, Box<ProcessError>> {
        let row = self.parent.get(cx, key, key_bytes)?;
        (self.derive)(cx, key, row).or_else(|error| cx.stored_row_failed(error))
    }
    fn get_as_of(
        &self,
        cx: &TaskContext,
        key: &K,
        key_bytes: Option<&[u8]>,
        timestamp: i64,
    ) -> Result<RowOf<V2>, Box<ProcessError>> {
        let row = self.parent.get_as_of(cx, key, key_bytes, timestamp)?;
        (self.derive)(cx, key, row)
    }
}

pub(crate) type GetterFactory<K, V> =
    Arc<dyn Fn(&mut NodeScope<'_>) -> Result<Rc<dyn ValueGetter<K, V>>, Box<ProcessError>> + Send + Sync>;

/// A table's getter, and the stores that a reading operator must be connected to.
pub(crate) struct View<K, V> {
    pub(crate) factory: GetterFactory<K, V>,
    pub(crate) stores: Vec<Arc<str>>,
}
impl<K, V> Clone for View<K, V> {
    fn clone(&self) -> Self {
        Self {
            factory: self.factory.clone(),
            stores: self.stores.clone(),
        }
    }
}

pub(crate) fn key_value(scope: &NodeScope<'_>, store: &Arc<str>) -> Result<Rc<KeyValueStore>, Box<ProcessError>> {
    find_task_store(scope, store, TaskState::key_value)
}
pub(crate) fn table_store(scope: &NodeScope<'_>, store: &Arc<str>) -> Result<TableStore, Box<ProcessError>> {
    match scope.context().state().versioned(store) {
        Some(store) => Ok(TableStore::Versioned(store)),
        None => key_value(scope, store).map(TableStore::Plain),
    }
}
pub(crate) fn window(scope: &NodeScope<'_>, store: &Arc<str>) -> Result<Rc<WindowStore>, Box<ProcessError>> {
    find_task_store(scope, store, TaskState::window)
}
pub(crate) fn session(scope: &NodeScope<'_>, store: &Arc<str>) -> Result<Rc<SessionStore>, Box<ProcessError>> {
    find_task_store(scope, store, TaskState::session)
}
/// The buffer of a suppressed table of the task.
pub(crate) fn suppress(scope: &NodeScope<'_>, store: &Arc<str>) -> Result<Rc<SuppressBuffer>, Box<ProcessError>> {
    find_task_store(scope, store, TaskState::suppress)
}
/// Returns the record buffer of a stream-table join.
pub(crate) fn record_buffer(scope: &NodeScope<'_>, store: &Arc<str>) -> Result<Rc<RecordBuffer>, Box<ProcessError>> {
    find_task_store(scope, store, TaskState::record_buffer)
}
fn find_task_store<S>(
    scope: &NodeScope<'_>,
    store: &Arc<str>,
    find: impl FnOnce(&TaskState, &str) -> Option<S>,
) -> Result<S, Box<ProcessError>> {
    find(scope.context().state(), store).ok_or_else(|| {
        ProcessError::new(
            ProcessErrorKind::StoreNotConnected,
            scope.name(),
            format!("the task has no such store {store}"),
        )
    })
}

/// Reads a store whose keys are serialized from `K`.
struct Getter<S, K, V> {
    node: Arc<str>,
    store: S,
    store_name: Arc<str>,
    key: SharedSerde<K>,
    value: SharedSerde<V>,
    reuse_key_bytes: bool,
    buffers: RefCell<Scratch>,
}
impl<S, K, V> Getter<S, K, V> {
    fn find(
        &self,
        (key, key_bytes): (&K, Option<&[u8]>),
        key_buffer: &mut Vec<u8>,
        find: impl FnOnce(&[u8]) -> Result<Option<i64>, StateError>,
    ) -> TimestampResult {
        let reusable = key_bytes.filter(|_| self.reuse_key_bytes);
        let bytes = encode::key(&self.node, &self.key, key, reusable, key_buffer)?;
        find(bytes).map_err(|e| faults::store(&self.node, e))
    }

    fn read(
        &self,
        key: &K,
        key_bytes: Option<&[u8]>,
        find: impl FnOnce(&[u8], &mut Vec<u8>) -> Result<Option<i64>, StateError>,
    ) -> Result<RowOf<V>, Box<ProcessError>> {
        let buffers = &mut *self.buffers.borrow_mut();
        let found = self.find((key, key_bytes), &mut buffers.key, |key| find(key, &mut buffers.value))?;
        let row = found.map(|timestamp| Ok((self.value.deserialize(&buffers.value)?, timestamp)));
        row.transpose()
            .map_err(|e| faults::row::<V>(&self.node, &self.store_name, e))
    }
}
impl<K, V> ValueGetter<K, V> for Getter<TableStore, K, V> {
    fn get(&self, _cx: &TaskContext, key: &K, key_bytes: Option<&[u8]>) -> Result<RowOf<V>, Box<ProcessError>> {
        self.read(key, key_bytes, |key, buffer| self.store.get(key, buffer))
    }
    fn get_as_of(
        &self,
        cx: &TaskContext,
        key: &K,
        key_bytes: Option<&[u8]>,
        timestamp: i64,
    ) -> Result<RowOf<V>, Box<ProcessError>> {
        self.read(key, key_bytes, |key, buffer| {
            let found = self.store.get_as_of(key, timestamp, buffer);
            if let (TableStore::Versioned(store), Ok(None)) = (&self.store, &found)
                && store.has_expired(timestamp)
            {
                cx.count_expired_lookup(&self.store_name);
            }
            found
        })
    }
    fn get_json(&self, key: &K, key_bytes: Option<&[u8]>, out: &mut Vec<u8>) -> Option<TimestampResult> {
        let key_buffer = &mut self.buffers.borrow_mut().key;
        let find = || self.find((key, key_bytes), key_buffer, |key| self.store.get(key, out));
        self.value.is_json().then(find)
    }
    fn expect(&self, next: &[Upcoming<'_>]) -> bool {
        self.reuse_key_bytes && self.store.expect_reads(next)
    }
}

type FindStore<S> = fn(&NodeScope<'_>, &Arc<str>) -> Result<S, Box<ProcessError>>;

fn view_of<S: 'static, Row, K: 'static, V: 'static>(
    find: FindStore<S>,
    store: Arc<str>,
    (key, value): (SharedSerde<K>, SharedSerde<V>),
) -> View<Row, V>
where
    Getter<S, K, V>: ValueGetter<Row, V>,
{
    let name = store.clone();
    View {
        factory: Arc::new(move |scope| {
            Ok(Rc::new(Getter {
                node: scope.name().clone(),
                store: find(scope, &name)?,
                store_name: name.clone(),
                key: key.clone(),
                value: value.clone(),
                reuse_key_bytes: scope.context().passes_key_bytes(&key),
                buffers: RefCell::default(),
            }))
        }),
        stores: vec![store],
    }
}
/// Reads the rows of a key-value store.
pub(crate) fn store_view<K: 'static, V: 'static>(
    store: Arc<str>,
    key: SharedSerde<K>,
    value: SharedSerde<V>,
) -> View<K, V> {
    view_of(table_store, store, (key, value))
}

/// Reads a windowed row into a buffer, and returns its timestamp if it exists.
trait WindowedRows {
    fn read(&self, key: &[u8], window: Window, buffer: &mut Vec<u8>) -> Result<Option<i64>, StateError>;
}
impl WindowedRows for WindowStore {
    fn read(&self, key: &[u8], window: Window, buffer: &mut Vec<u8>) -> Result<Option<i64>, StateError> {
        self.get(key, window.start, buffer)
    }
}
impl WindowedRows for SessionStore {
    fn read(&self, key: &[u8], window: Window, buffer: &mut Vec<u8>) -> Result<Option<i64>, StateError> {
        let found = self.get(key, window.start, window.end, buffer)?;
        Ok(found.then_some(window.end))
    }
}

impl<S: WindowedRows, K, V> ValueGetter<Windowed<K>, V> for Getter<Rc<S>, K, V> {
    fn get(
        &self,
        _cx: &TaskContext,
        key: &Windowed<K>,
        _key_bytes: Option<&[u8]>,
    ) -> Result<RowOf<V>, Box<ProcessError>> {
        // The caller's key bytes include the window, so they cannot be reused.
        self.read(&key.key, None, |bytes, buffer| {
            self.store.read(bytes, key.window, buffer)
        })
    }
}

/// Reads the rows of a window store. `serdes` holds the serde of the unwindowed key and the value serde.
pub(crate) fn window_view<K: 'static, V: 'static>(
    store: Arc<str>,
    serdes: (SharedSerde<K>, SharedSerde<V>),
) -> View<Windowed<K>, V> {
    view_of(window, store, serdes)
}
/// Like [`window_view`], for a session store.
pub(crate) fn session_view<K: 'static, V: 'static>(
    store: Arc<str>,
    serdes: (SharedSerde<K>, SharedSerde<V>),
) -> View<Windowed<K>, V> {
    view_of(session, store, serdes)
}
