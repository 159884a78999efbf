//! The store of a table: the newest row of each key, or its history.
use std::rc::Rc;

use crate::engine::Upcoming;
use millstream_state::{
    Result,
    internal::{CachedUpdate, KeyValueStore, Refresh, StoreIndex, UpdateContext, VersionedStore},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PutOutcome {
    /// The update is now the newest row of its key.
    Newest,
    /// The update was stored as an older version, because the key has a row with a later timestamp.
    Older,
    /// The update was rejected, because it is older than the history retention or the TTL.
    Rejected,
}

#[derive(Clone)]
pub(crate) enum TableStore {
    /// Keeps one row per key: the last update to arrive, whatever its timestamp.
    Plain(Rc<KeyValueStore>),
    /// Keeps all versions of a key within the history retention, ordered by timestamp.
    Versioned(Rc<VersionedStore>),
}

/// The Kafka Streams return codes of `put`, for the latest version and for one that is too old.
const IS_NEWEST: i64 = -1;
const NOT_PUT: i64 = i64::MIN;

impl TableStore {
    pub(crate) fn index(&self) -> StoreIndex {
        match self {
            Self::Plain(store) => store.index(),
            Self::Versioned(store) => store.index(),
        }
    }
    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Plain(store) => store.name(),
            Self::Versioned(store) => store.name(),
        }
    }
    #[inline]
    pub(crate) fn is_cached(&self) -> bool {
        match self {
            Self::Plain(store) => store.is_cached(),
            Self::Versioned(_) => false,
        }
    }
    /// Whether a row holds nothing but the newest value and its timestamp.
    pub(crate) fn is_plain(&self) -> bool {
        matches!(self, Self::Plain(store) if !store.keeps_headers())
    }
    /// Passes the keys of upcoming records to the store for prefetching. Returns false if the store ignores the hint.
    pub(crate) fn expect(&self, next: &[Upcoming<'_>]) -> bool {
        match self {
            Self::Plain(store) => store.expect(next.iter().map(|record| record.key)),
            Self::Versioned(_) => false,
        }
    }
    /// Like [`expect`](Self::expect), for keys that will be read.
    pub(crate) fn expect_reads(&self, next: &[Upcoming<'_>]) -> bool {
        match self {
            Self::Plain(store) => store.expect_reads(next.iter().map(|record| record.key)),
            Self::Versioned(_) => false,
        }
    }
    #[inline]
    pub(crate) fn cache_is_full(&self) -> bool {
        match self {
            Self::Plain(store) => store.cache_is_full(),
            Self::Versioned(_) => false,
        }
    }
    #[inline]
    pub(crate) fn get(&self, key: &[u8], buffer: &mut Vec<u8>) -> Result<Option<i64>> {
        match self {
            Self::Plain(store) => store.get(key, buffer),
            Self::Versioned(store) => Ok(store.get(key)?.map(|row| copy_into(&row.value, row.valid_from, buffer))),
        }
    }
    /// Reads the row that was valid at `timestamp`. An unversioned store returns its current row.
    #[inline]
    pub(crate) fn get_as_of(&self, key: &[u8], timestamp: i64, buffer: &mut Vec<u8>) -> Result<Option<i64>> {
        match self {
            Self::Plain(store) => store.get(key, buffer),
            Self::Versioned(store) => {
                let row = store.get_as_of(key, timestamp)?;
                Ok(row.map(|row| copy_into(&row.value, row.valid_from, buffer)))
            }
        }
    }
    #[inline]
    pub(crate) fn put(
        &self,
        key: &[u8],
        value: Option<&[u8]>,
        timestamp: i64,
        context: &dyn UpdateContext,
    ) -> Result<PutOutcome> {
        match self {
            Self::Plain(store) => store.put(key, value, timestamp, context).map(|()| PutOutcome::Newest),
            Self::Versioned(store) => Ok(match store.put(key, value, timestamp, context)? {
                IS_NEWEST => PutOutcome::Newest,
                NOT_PUT => PutOutcome::Rejected,
                _ => PutOutcome::Older,
            }),
        }
    }
    pub(crate) fn flush_refreshed(
        &self,
        refresh: Option<Refresh<'_>>,
        f: &mut dyn FnMut(CachedUpdate<'_>) -> Result<()>,
    ) -> Result<()> {
        match self {
            Self::Plain(store) => store.flush_refreshed(refresh, f),
            Self::Versioned(_) => Ok(()),
        }
    }
}

fn copy_into(value: &[u8], timestamp: i64, buffer: &mut Vec<u8>) -> i64 {
    buffer.clear();
    buffer.extend_from_slice(value);
    timestamp
}
