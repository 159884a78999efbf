//! The common part of all store handles. A *handle* is the typed API through which a processor uses a store. It wraps
//! a *raw* store, which holds bytes, and adds the serdes and the record context for changelog records.
use std::{any::Any, cell::RefCell, rc::Rc, sync::Arc};

use millstream_state::{
    Headers, StateError,
    internal::{RecordContext, keep_headers},
};

use super::TimedRow;
use crate::{
    engine::{DropReason, NodeScope, ProcessErrorKind, TaskContext, factory::ReachableStore},
    serde::{SerdeError, SharedSerde, read, write, write_key},
};

/// A typed store handle. A custom store type wraps a built-in one, which handles storage, the changelog, commits and
/// aborts. Kafka Streams: a custom `StateStore`.
///
/// ```
/// # use millstream_dsl::internal::millstream;
/// use millstream::prelude::*;
/// use millstream::dsl::store::{Handle, StoreAccess};
/// /// Keeps the highest number of each key.
/// struct Highest(KeyValueStore<String, i64>);
/// impl Handle for Highest {
///     fn open(access: &StoreAccess) -> Result<Self, String> {
///         KeyValueStore::open(access).map(Self)
///     }
/// }
/// impl Highest {
///     fn offer(&self, key: &String, n: i64) -> Result<bool, BoxError> {
///         let higher = self.0.get(key)?.is_none_or(|known| n > known);
///         if higher {
///             self.0.put(key, &n)?;
///         }
///         Ok(higher)
///     }
/// }
/// #[derive(Default)]
/// struct Records(Option<Highest>);
/// impl FixedKeyProcessor<String, i64, i64> for Records {
///     fn init(&mut self, ctx: &FixedKeyContext<'_, '_, String, i64>) -> Result<(), BoxError> {
///         self.0 = Some(ctx.store("highest")?);
///         Ok(())
///     }
///     fn process(
///         &mut self,
///         ctx: &FixedKeyContext<'_, '_, String, i64>,
///         record: FixedKeyRecord<'_, String, i64>,
///     ) -> Result<(), BoxError> {
///         if self.0.as_ref().ok_or("no store")?.offer(record.key(), *record.value())? {
///             ctx.forward(record)?;
///         }
///         Ok(())
///     }
/// }
/// let builder = StreamsBuilder::exact();
/// let highest = Processing::new().with_store(Store::<String, i64>::key_value("highest"));
/// builder.stream::<String, i64>("in").process_values_with(Records::default, highest).to("out");
/// let driver = TopologyTestDriver::new(&builder.build()?)?;
/// for n in [3i64, 2, 5] {
///     driver.pipe("in", "a".to_owned(), n)?;
/// }
/// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 3), ("a".to_owned(), 5)]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(alias = "StateStore")]
pub trait Handle: Sized {
    /// Opens the store. Returns an error message if the store's kind, key type or value type does not match the handle.
    /// See [`Handle`] for custom store types.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// # use millstream_dsl::internal::testing::with_context;
    /// use millstream::prelude::*;
    /// use millstream::dsl::store::{Handle, StoreAccess};
    /// /// Only ever grows.
    /// struct Counter(KeyValueStore<String, i64>);
    /// impl Handle for Counter {
    ///     fn open(access: &StoreAccess) -> Result<Self, String> {
    ///         KeyValueStore::open(access).map(Self)
    ///     }
    /// }
    /// # let runner = with_context(|ctx, record| {
    /// let counter: Counter = ctx.store("counts")?; // in `init` of a processor
    /// # let n = counter.0.get(record.key)?.unwrap_or(0) + 1;
    /// # counter.0.put(record.key, &n)?;
    /// # ctx.forward(record.with_value(&n))?;
    /// # Ok(())
    /// # })?;
    /// assert_eq!(runner.read::<String, i64>("out"), [("a".to_owned(), 1), ("a".to_owned(), 2)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    fn open(access: &StoreAccess) -> Result<Self, String>;
}

/// The key and value serdes of a store.
pub struct StoreSerdes<K, V> {
    /// Serde of the key.
    pub key: SharedSerde<K>,
    /// Serde of the value.
    pub value: SharedSerde<V>,
}
millstream_record::opaque_debug!(StoreSerdes<K, V>);
impl<K, V> Clone for StoreSerdes<K, V> {
    fn clone(&self) -> Self {
        Self {
            key: self.key.clone(),
            value: self.value.clone(),
        }
    }
}

/// A store a processor is connected to.
#[derive(Clone)]
pub struct StoreAccess {
    pub(crate) name: Arc<str>,
    pub(crate) timestamped: bool,
    pub(crate) keeps_headers: bool,
    pub(crate) serdes: Option<Arc<dyn Any + Send + Sync>>,
    pub(crate) context: Rc<TaskContext>,
}
millstream_record::opaque_debug!(StoreAccess);

/// The item type of store iterators.
pub(crate) type Row<T> = Result<T, StoreFailure>;

/// The row contents that a handle requires.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RowContents {
    /// Only a value.
    Value,
    /// A value and its timestamp.
    Timestamp,
    /// A value and its headers.
    Headers,
}

impl RowContents {
    pub(crate) fn of<V, R: TimedRow<V>>() -> Self {
        if R::HAS_HEADERS { Self::Headers } else { Self::Timestamp }
    }
}

/// An error from a store operation.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StoreFailure {
    /// A key or value could not be serialized.
    #[error("store {store}: {error}")]
    Serialize {
        /// The store.
        store: Arc<str>,
        /// The cause.
        #[source]
        error: SerdeError,
    },
    /// A stored row could not be deserialized. The input is not at fault, so the task stops without calling a handler.
    #[error("store {store}: {error}")]
    Deserialize {
        /// The store.
        store: Arc<str>,
        /// The cause.
        #[source]
        error: SerdeError,
    },
    /// The key is null.
    #[error("store {store}: the key is null")]
    NullKey {
        /// The store.
        store: Arc<str>,
    },
    /// The timestamp is negative.
    #[error("store {store}: {time} is before the epoch")]
    NegativeTime {
        /// The store.
        store: Arc<str>,
        /// Milliseconds since the epoch.
        time: i64,
    },
    /// The storage layer failed, which stops the task. [`StateError::UpdateRejected`] goes to the production handler.
    #[error("store {store}: {error}")]
    State {
        /// The store.
        store: Arc<str>,
        /// The cause.
        #[source]
        error: StateError,
    },
}
impl StoreFailure {
    pub(crate) fn kind(&self) -> ProcessErrorKind {
        match self {
            Self::Serialize { .. } => ProcessErrorKind::Serialization,
            // An unavailable schema registry does not mean that the row is corrupt.
            Self::Deserialize { error, .. } if error.is_unavailable() => ProcessErrorKind::Deserialization,
            Self::NullKey { .. } => ProcessErrorKind::NullKey,
            Self::NegativeTime { .. } => ProcessErrorKind::InvalidArgument,
            Self::Deserialize { .. } | Self::State { .. } => ProcessErrorKind::Store,
        }
    }
}

impl NodeScope<'_> {
    /// Returns the stores the node may use: those it is connected to, and all global ones.
    pub fn store_access(&self) -> Vec<StoreAccess> {
        let access = |store: &ReachableStore<'_>| StoreAccess {
            name: store.spec.name.clone(),
            timestamped: store.spec.kind.is_timestamped(),
            keeps_headers: store.spec.keeps_headers(),
            serdes: store.serdes.cloned(),
            context: self.context().clone(),
        };
        self.reachable.iter().map(access).collect()
    }
}

impl StoreAccess {
    /// Checks that the rows contain what a handle requires, and describes any mismatch.
    pub(crate) fn check(&self, contents: RowContents) -> Result<(), String> {
        match contents {
            RowContents::Headers if !self.keeps_headers => Err("its rows keep no headers".to_owned()),
            RowContents::Value | RowContents::Timestamp if self.keeps_headers => {
                Err("its rows keep headers".to_owned())
            }
            RowContents::Timestamp if !self.timestamped => Err("its rows have no timestamps".to_owned()),
            _ => Ok(()),
        }
    }
    pub(crate) fn is_cached(&self) -> bool {
        let state = self.context.state();
        state.key_value(&self.name).is_some_and(|s| s.is_cached())
            || state.window(&self.name).is_some_and(|s| s.is_cached())
            || state.session(&self.name).is_some_and(|s| s.is_cached())
    }
    /// Flushes the store's record cache to the changelog. Updates of a processor's store are not forwarded.
    pub(crate) fn flush(&self) -> Result<(), StateError> {
        let state = self.context.state();
        if let Some(store) = state.key_value(&self.name).filter(|s| s.is_cached()) {
            store.log_cache()?;
        }
        let mut expired = 0;
        if let Some(store) = state.window(&self.name).filter(|s| s.is_cached()) {
            expired += store.log_cache()?;
        }
        if let Some(store) = state.session(&self.name).filter(|s| s.is_cached()) {
            expired += store.log_cache()?;
        }
        (0..expired).for_each(|_| self.context.drop_record(&self.name, DropReason::Late));
        Ok(())
    }
    pub(crate) fn to_typed_store<K: 'static, V: 'static, S>(
        &self,
        raw: Option<Rc<S>>,
        kind: &str,
    ) -> Result<TypedStore<K, V, S>, String> {
        let raw = raw.ok_or_else(|| format!("it is no {kind} store"))?;
        let serdes = self.serdes.as_ref().and_then(|s| s.downcast_ref::<StoreSerdes<K, V>>());
        let Some(serdes) = serdes else {
            return Err(format!("its types are not {}", std::any::type_name::<(K, V)>()));
        };
        Ok(TypedStore {
            name: self.name.clone(),
            raw,
            serdes: serdes.clone(),
            context: self.context.clone(),
            key_buffer: RefCell::default(),
            value_buffer: RefCell::default(),
        })
    }
}

/// The raw store, serdes and reused buffers of a handle.
pub(crate) struct TypedStore<K, V, S> {
    pub(crate) name: Arc<str>,
    pub(crate) raw: Rc<S>,
    pub(super) serdes: StoreSerdes<K, V>,
    pub(super) context: Rc<TaskContext>,
    key_buffer: RefCell<Vec<u8>>,
    value_buffer: RefCell<Vec<u8>>,
}
impl<K, V, S> TypedStore<K, V, S> {
    pub(crate) fn context(&self) -> RecordContext {
        self.context.current_context()
    }
    pub(crate) fn record_time(&self) -> i64 {
        self.context.current_time()
    }
    /// Returns `accepted`. If it is false, the store rejected a write as expired, and this counts a dropped late record
    /// in the metrics, as Kafka Streams does.
    pub(crate) fn count_late_if_rejected(&self, accepted: bool) -> bool {
        if !accepted {
            self.context.drop_record(&self.name, DropReason::Late);
        }
        accepted
    }
    /// Rejects a negative time, because Kafka Streams allows no windows or records before the epoch.
    pub(crate) fn check_time(&self, time: i64) -> Result<(), StoreFailure> {
        if time >= 0 {
            return Ok(());
        }
        let store = self.name.clone();
        Err(StoreFailure::NegativeTime { store, time })
    }
    pub(crate) fn state_failure(&self, error: StateError) -> StoreFailure {
        StoreFailure::State {
            store: self.name.clone(),
            error,
        }
    }
    pub(super) fn serialization_failed(&self, error: SerdeError) -> StoreFailure {
        let store = self.name.clone();
        StoreFailure::Serialize { store, error }
    }

    /// Returns the failure for stored bytes that cannot be deserialized as `T`.
    pub(super) fn deserialization_failed<T>(&self, error: SerdeError) -> StoreFailure {
        let (store, error) = (self.name.clone(), error.of_stored::<T>());
        StoreFailure::Deserialize { store, error }
    }

    pub(crate) fn with_key<T>(
        &self,
        key: &K,
        f: impl FnOnce(&[u8]) -> millstream_state::Result<T>,
    ) -> Result<T, StoreFailure> {
        let mut buffer = self.key_buffer.borrow_mut();
        let written = write_key(&*self.serdes.key, key, &mut buffer).map_err(|e| self.serialization_failed(e))?;
        if !written {
            return Err(StoreFailure::NullKey {
                store: self.name.clone(),
            });
        }
        f(&buffer).map_err(|e| self.state_failure(e))
    }
    /// Serializes a key and value, and passes the bytes to `f`. Any `headers` are encoded before the value bytes.
    pub(crate) fn with_row<T>(
        &self,
        key: &K,
        value: Option<&V>,
        headers: Option<&Headers>,
        f: impl FnOnce(&[u8], Option<&[u8]>) -> millstream_state::Result<T>,
    ) -> Result<T, StoreFailure> {
        let mut buffer = self.value_buffer.borrow_mut();
        let present = match value {
            None => false,
            Some(value) => write(&*self.serdes.value, value, &mut buffer).map_err(|e| self.serialization_failed(e))?,
        };
        if let Some(headers) = headers.filter(|_| present) {
            keep_headers(headers, &mut buffer);
        }
        self.with_key(key, |key| f(key, present.then_some(buffer.as_slice())))
    }
    pub(crate) fn key(&self, bytes: &[u8]) -> Result<K, StoreFailure> {
        read(&*self.serdes.key, Some(bytes)).map_err(|e| self.deserialization_failed::<K>(e))
    }
    pub(crate) fn value(&self, bytes: &[u8]) -> Result<V, StoreFailure> {
        read(&*self.serdes.value, Some(bytes)).map_err(|e| self.deserialization_failed::<V>(e))
    }
    pub(crate) fn key_bytes(&self, key: Option<&K>) -> Result<Option<Vec<u8>>, StoreFailure> {
        key.map(|key| self.with_key(key, |bytes| Ok(bytes.to_vec())))
            .transpose()
    }
    /// Looks up a key and deserializes its value. `get` receives the key bytes and a buffer to fill with the value
    /// bytes. It returns the row's metadata `T`, such as the timestamp, or `None` if the key is absent.
    pub(crate) fn read<T>(
        &self,
        key: &K,
        get: impl FnOnce(&[u8], &mut Vec<u8>) -> millstream_state::Result<Option<T>>,
    ) -> Result<Option<(V, T)>, StoreFailure> {
        let mut buffer = self.value_buffer.borrow_mut();
        let found = self.with_key(key, |key| get(key, &mut buffer))?;
        found.map(|extra| Ok((self.value(&buffer)?, extra))).transpose()
    }
}
