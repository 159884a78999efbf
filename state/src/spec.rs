//! Store specifications: kind, backend and changelog.
use std::sync::Arc;

use crate::{Headers, Result};

/// Index of a store in the list of specs its task was opened with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct StoreIndex(pub u32);

/// The type of a store. Times are in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreKind {
    /// Rows key -> value; `timestamped` rows are `timestamp(8) ++ value` as in Kafka Streams.
    KeyValue {
        /// Rows carry the time of their last update.
        timestamped: bool,
    },
    /// Rows `key ++ start(8) ++ seq(4)` -> value, as in Kafka Streams.
    Window {
        /// Rows carry the time of their last update.
        timestamped: bool,
        /// Length of a window.
        window_size_ms: i64,
        /// The retention period, measured back from the newest window.
        retention_ms: i64,
        /// Windows are dropped in segments of this length.
        segment_interval_ms: i64,
        /// Allows several rows per key and window start, distinguished by a sequence number, for stream-stream joins.
        retain_duplicates: bool,
    },
    /// Rows `key ++ end(8) ++ start(8)` -> aggregate.
    Session {
        /// The retention period, measured back from the newest session.
        retention_ms: i64,
        /// Sessions are dropped in segments of this length.
        segment_interval_ms: i64,
    },
    /// History of each key.
    Versioned {
        /// How long old versions stay readable.
        history_retention_ms: i64,
        /// Segment length of Kafka Streams' format.
        segment_interval_ms: i64,
    },
    /// An in-memory key-value store of at most `max_entries` rows, which evicts the least recently used one. Unless the
    /// store is timestamped, an eviction writes a tombstone to the changelog.
    Lru {
        /// Rows have timestamps, as in tables. Kafka Streams logs no tombstone when such a store evicts a row.
        timestamped: bool,
        /// Capacity.
        max_entries: usize,
    },
    /// Ordered keys and values without timestamps, private to one operator, such as the subscription store of a join.
    Raw,
    /// The buffered updates of a suppressed table, in emission order.
    Suppress,
    /// Stream records buffered for a table join, in timestamp order.
    RecordBuffer,
}

impl StoreKind {
    /// Returns whether rows begin with a timestamp.
    pub fn is_timestamped(&self) -> bool {
        matches!(
            self,
            Self::KeyValue { timestamped: true }
                | Self::Window { timestamped: true, .. }
                | Self::Lru { timestamped: true, .. }
        )
    }
}

/// The storage backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreBackend {
    /// In RocksDB, or in memory if the `rocksdb` feature is off or the engine has no state directory.
    Persistent,
    /// In memory, restored from the changelog at every start.
    InMemory,
}

/// Selects the changes that are logged with their record's headers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LoggedHeaders {
    /// No change is logged with headers, as in the timestamped stores of Kafka Streams.
    #[default]
    Never,
    /// Only deletions, as in Kafka Streams' header-aware tables.
    OfDeletions,
    /// All changes, as in the plain stores of Kafka Streams.
    Always,
    /// Puts are logged with the headers stored in the row, and deletions with those of the record, as in Kafka Streams'
    /// stores with headers. Each written value starts with [its headers](crate::keep_headers).
    Kept,
}

/// The specification of a store.
#[derive(Clone, Debug)]
pub struct StoreSpec {
    /// Name, unique in the topology.
    pub name: Arc<str>,
    /// Kind of rows.
    pub kind: StoreKind,
    /// The storage backend.
    pub backend: StoreBackend,
    /// Whether the record cache is enabled.
    pub caching: bool,
    /// Whether changes go to a changelog.
    pub logging: bool,
    /// Selects the changes that are logged with their record's headers.
    pub logged_headers: LoggedHeaders,
}

impl StoreSpec {
    /// Returns a store without a record cache or a changelog.
    pub(crate) fn unlogged(name: impl Into<Arc<str>>, kind: StoreKind, backend: StoreBackend) -> Self {
        Self {
            name: name.into(),
            kind,
            backend,
            caching: false,
            logging: false,
            logged_headers: LoggedHeaders::Never,
        }
    }

    /// Returns a store with a changelog, but without a record cache.
    #[cfg(test)]
    pub(crate) fn logged(name: &str, kind: StoreKind, backend: StoreBackend) -> Self {
        Self {
            logging: true,
            ..Self::unlogged(name, kind, backend)
        }
    }

    /// Returns whether rows are stored on disk if one is available. LRU stores never are.
    pub fn is_on_disk(&self) -> bool {
        self.backend == StoreBackend::Persistent && !matches!(self.kind, StoreKind::Lru { .. })
    }

    /// Returns whether rows begin with headers.
    pub fn keeps_headers(&self) -> bool {
        self.logged_headers == LoggedHeaders::Kept
    }
}

/// Receives the changelog writes of stores. The task implements it. If `timestamp` is `None`, as for suppression
/// buffers, the broker assigns the time.
pub trait ChangeLogger {
    /// Logs one change, copying any data that it retains.
    ///
    /// # Errors
    /// Fails if the changelog cannot be written.
    fn log(
        &self,
        store: StoreIndex,
        key: &[u8],
        value: Option<&[u8]>,
        timestamp: Option<i64>,
        headers: Option<&Headers>,
    ) -> Result<()>;

    /// Decides whether [`log`](Self::log) will accept a change. Stores call it before they apply the change, unless the
    /// change has no headers and at most [`Admission::UNCHECKED_BYTES`]. By default every change is accepted.
    ///
    /// # Errors
    /// Fails if the changelog cannot be written.
    fn admit(
        &self,
        _store: StoreIndex,
        _key: &[u8],
        _value: Option<&[u8]>,
        _timestamp: Option<i64>,
        _headers: Option<&Headers>,
    ) -> Result<Admission> {
        Ok(Admission::Accepted)
    }
}

/// The result of [`ChangeLogger::admit`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Admission {
    /// The change can be logged.
    Accepted,
    /// The logger has already written the change, because that was the only way to check it.
    Logged,
    /// The change cannot be logged, for this reason.
    Rejected(String),
}

impl Admission {
    /// Changes up to this size are assumed to fit into every changelog, which keeps the check off the hot path.
    pub const UNCHECKED_BYTES: usize = 512;
}

/// A logger that discards changes, for stores that need no changelog.
#[derive(Clone, Copy, Debug)]
pub struct NoChangelog;

impl ChangeLogger for NoChangelog {
    fn log(&self, _: StoreIndex, _: &[u8], _: Option<&[u8]>, _: Option<i64>, _: Option<&Headers>) -> Result<()> {
        Ok(())
    }
}

/// A record of a changelog, to be restored.
#[derive(Clone, Copy, Debug)]
pub struct ChangelogRecord<'a> {
    /// Key as in the changelog.
    pub key: &'a [u8],
    /// Value; `None` deletes.
    pub value: Option<&'a [u8]>,
    /// Milliseconds since the epoch.
    pub timestamp: i64,
    /// Offset in the changelog.
    pub offset: i64,
    /// Headers; read only by stores that keep them and by versioned stores.
    pub headers: Option<&'a Headers>,
}

/// Returns the part of the state memory budget that the stream threads use to cache rows. The rest is for RocksDB.
pub fn row_cache_bytes(state_memory_bytes: usize) -> usize {
    state_memory_bytes / 4
}
