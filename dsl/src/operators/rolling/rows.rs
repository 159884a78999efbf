//! Access to the rows of one key, and the errors of the operator.
use std::{ops::Range, rc::Rc, sync::Arc};

use millstream_state::{KeyValueStore, StateError, UpdateContext};
use rustc_hash::FxHashMap;

use crate::{
    engine::{ProcessError, ProcessErrorKind},
    operators::FeatureError,
    serde::{
        SerdeError,
        framing::{Malformed, Reader, put_field, put_varint},
    },
    store::{
        StoreFailure,
        composite::{KEYED, unescape, write_prefix},
    },
    table::faults,
    topology::AssembleError,
};

const PAGE_CACHE_BYTES: usize = 1 << 20;
const VALUE: u8 = 2;

/// If `row_key` belongs to a distinct value, returns its slot: the position that identifies its distinct count.
pub(super) fn slot_of_value(row_key: &[u8]) -> Option<usize> {
    let (_, rest) = unescape(row_key.strip_prefix(&[KEYED])?)?;
    usize::try_from(Reader(rest.strip_prefix(&[VALUE])?).varint().ok()?).ok()
}

pub(super) type Result<T> = std::result::Result<T, RollingError>;

pub(super) enum RollingError {
    State(Box<StateError>),
    Malformed,
    Unreadable(SerdeError),
    Unwritable(SerdeError),
    Rejected(FeatureError),
}

impl From<StateError> for RollingError {
    fn from(error: StateError) -> Self {
        Self::State(Box::new(error))
    }
}

impl From<Malformed> for RollingError {
    fn from(_: Malformed) -> Self {
        Self::Malformed
    }
}

impl RollingError {
    pub(super) fn in_node(self, node: &Arc<str>) -> Box<ProcessError> {
        match self {
            Self::State(error) => faults::store(node, *error),
            Self::Malformed => faults::store(
                node,
                StateError::MalformedRow {
                    store: node.to_string(),
                },
            ),
            Self::Unreadable(error) => {
                let failure = StoreFailure::Deserialize {
                    store: node.clone(),
                    error,
                };
                ProcessError::caused(failure.kind(), node, failure)
            }
            Self::Unwritable(error) => faults::write("key or feature", node, error),
            Self::Rejected(error) => ProcessError::caused(ProcessErrorKind::InvalidArgument, node, error),
        }
    }

    pub(super) fn in_query(self, store: &str) -> AssembleError {
        match self {
            Self::State(error) => AssembleError::State(*error),
            Self::Malformed => AssembleError::State(StateError::MalformedRow {
                store: store.to_owned(),
            }),
            Self::Unreadable(error) | Self::Unwritable(error) => AssembleError::Invalid(error.into()),
            Self::Rejected(error) => AssembleError::Invalid(error.into()),
        }
    }
}

/// The two logs of a key. The values are part of the row keys.
#[derive(Clone, Copy)]
pub(super) enum LogKind {
    Records = 0,
    Tiles = 1,
}

#[derive(Clone, Copy)]
pub(super) enum Row<'a> {
    Page(LogKind, u64),
    /// The newest timestamp of a distinct value in a slot.
    Value(usize, &'a [u8]),
    /// An empty row for a value of a delayed distinct count and a time at which it occurred.
    Occurrence(usize, &'a [u8], i64),
    /// The key's main row (`history.rs`). It sorts after the key's other rows, so expiry deletes it last.
    Head,
}

/// Caches the pages of keys with long logs. Each record rereads the same few pages, and the store's own row cache does
/// not admit them once it is full.
#[derive(Default)]
struct PageCache {
    pages: FxHashMap<Vec<u8>, Rc<Vec<u8>>>,
    bytes: usize,
}

pub(super) struct Rows {
    pub(super) store: Rc<KeyValueStore>,
    prefix_len: usize,
    key: Vec<u8>,
    value: Vec<u8>,
    /// The last page that was read. Its buffer is reused unless a caller still has it.
    page: Rc<Vec<u8>>,
    cache: PageCache,
    /// Row keys to delete once the head is written.
    obsolete: Vec<Vec<u8>>,
}

impl Rows {
    pub(super) fn new(store: Rc<KeyValueStore>) -> Self {
        Self {
            store,
            prefix_len: 0,
            key: Vec::new(),
            value: Vec::new(),
            page: Rc::default(),
            cache: PageCache::default(),
            obsolete: Vec::new(),
        }
    }

    /// Makes all later calls refer to this key.
    pub(super) fn select(&mut self, key: &[u8]) {
        write_prefix(key, &mut self.key);
        self.prefix_len = self.key.len();
        self.obsolete.clear();
    }

    #[inline(always)]
    fn seek(&mut self, row: Row<'_>) {
        self.key.truncate(self.prefix_len);
        match row {
            Row::Page(log_kind, number) => {
                self.key.push(log_kind as u8);
                put_varint(number, &mut self.key);
            }
            Row::Value(slot, value) => {
                self.key.push(VALUE);
                put_varint(slot as u64, &mut self.key);
                self.key.extend_from_slice(value);
            }
            Row::Occurrence(slot, value, time) => {
                self.key.push(VALUE);
                put_varint(slot as u64, &mut self.key);
                put_field(Some(value), &mut self.key);
                self.key.extend(time.to_be_bytes());
            }
            Row::Head => self.key.push(3),
        }
    }

    pub(super) fn get(&mut self, row: Row<'_>) -> Result<Option<&[u8]>> {
        self.seek(row);
        Ok(self.store.get(&self.key, &mut self.value)?.map(|_| &self.value[..]))
    }

    /// Returns the newest timestamp of a distinct value, or -1 if it has not occurred.
    pub(super) fn last_seen(&mut self, slot: usize, value: &[u8]) -> Result<i64> {
        let row = self.get(Row::Value(slot, value))?;
        Ok(row.map_or(Ok(-1), |row| Reader(row).long())?)
    }

    /// Like [`last_seen`](Self::last_seen), for a delayed distinct count and the occurrences in `times`.
    pub(super) fn last_seen_in(&mut self, slot: usize, value: &[u8], times: &Range<i64>) -> Result<i64> {
        if times.is_empty() {
            return Ok(-1);
        }
        self.seek(Row::Occurrence(slot, value, times.start));
        self.key.clone_into(&mut self.value);
        self.seek(Row::Occurrence(slot, value, times.end - 1));
        match self.store.range(Some(&self.value), Some(&self.key), true).next() {
            Some(row) => Ok(i64::from_be_bytes(*row?.key.last_chunk().ok_or(Malformed)?)),
            None => Ok(-1),
        }
    }

    pub(super) fn page(&mut self, log_kind: LogKind, number: u64, cache: bool) -> Result<Option<Rc<Vec<u8>>>> {
        self.seek(Row::Page(log_kind, number));
        if cache && let Some(page) = self.cache.pages.get(&self.key) {
            return Ok(Some(page.clone()));
        }
        if self.store.get(&self.key, Rc::make_mut(&mut self.page))?.is_none() {
            return Ok(None);
        }
        if cache {
            if self.cache.bytes > PAGE_CACHE_BYTES {
                self.cache = PageCache::default();
            }
            self.cache.bytes += self.key.len() + self.page.len();
            self.cache.pages.insert(self.key.clone(), Rc::new(self.page.to_vec()));
        }
        Ok(Some(self.page.clone()))
    }

    pub(super) fn put(&mut self, row: Row<'_>, value: &[u8], context: &dyn UpdateContext) -> Result<()> {
        self.seek(row);
        if matches!(row, Row::Page(..)) {
            // A purge rewrites pages, and a key that was deleted reuses page numbers from 0.
            self.cache.pages.remove(&self.key);
        }
        Ok(self.store.put(&self.key, Some(value), -1, context)?)
    }

    pub(super) fn delete_later(&mut self, row: Row<'_>) {
        self.seek(row);
        self.obsolete.push(self.key.clone());
    }

    pub(super) fn delete_obsolete(&mut self, context: &dyn UpdateContext) -> Result<()> {
        let mut keys = self.obsolete.drain(..);
        Ok(keys.try_for_each(|key| self.store.put(&key, None, -1, context))?)
    }
}
