//! Access to the rows of one key, and the errors of the operator.
use std::{ops::Range, rc::Rc, sync::Arc};

use millstream_state::{
    StateError,
    internal::{KeyValueStore, UpdateContext},
};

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

/// The limits for the pages of one key in memory. A record reads only a few pages of a long log, and these change slowly.
const MAX_HELD_PAGES: usize = 256;
const MAX_HELD_BYTES: usize = 1 << 20;
const MAX_PREFETCHED_PAGES: usize = 10;
/// The reference counts of a page and the overhead of its allocation.
const PAGE_OVERHEAD_BYTES: usize = 32;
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

/// Copies of some pages of one key.
#[derive(Default)]
pub(super) struct Pages {
    /// Sorted by [`id`](Self::id).
    rows: Vec<(u64, Rc<[u8]>)>,
    bytes: usize,
}

impl Pages {
    fn id(log_kind: LogKind, number: u64) -> u64 {
        number << 1 | log_kind as u64
    }

    #[inline]
    fn find(&self, id: u64) -> std::result::Result<usize, usize> {
        self.rows.binary_search_by_key(&id, |(id, _)| *id)
    }

    fn insert(&mut self, id: u64, row: Rc<[u8]>) {
        if self.rows.len() >= MAX_HELD_PAGES || self.bytes > MAX_HELD_BYTES {
            *self = Self::default();
        }
        self.remove(id);
        self.bytes += row.len() + PAGE_OVERHEAD_BYTES;
        let (Ok(index) | Err(index)) = self.find(id);
        self.rows.insert(index, (id, row));
    }

    fn remove(&mut self, id: u64) {
        if let Ok(index) = self.find(id) {
            self.bytes -= self.rows.remove(index).1.len() + PAGE_OVERHEAD_BYTES;
        }
    }

    /// Loads the summaries of a short log into the CPU cache at once. A walk would wait for them one after the other.
    #[inline]
    pub(super) fn prefetch(&self) {
        if self.rows.len() <= MAX_PREFETCHED_PAGES {
            let starts = self.rows.iter().filter_map(|(_, row)| row.first());
            std::hint::black_box(starts.fold(0, |all, byte| all | byte));
        }
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.bytes + self.rows.capacity() * size_of::<(u64, Rc<[u8]>)>()
    }
}

pub(super) struct Rows {
    pub(super) store: Rc<KeyValueStore>,
    prefix_len: usize,
    key: Vec<u8>,
    value: Vec<u8>,
    pub(super) pages: Pages,
    /// Whether a row of the selected key has been written or has become obsolete.
    pub(super) has_changes: bool,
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
            pages: Pages::default(),
            has_changes: false,
            obsolete: Vec::new(),
        }
    }

    /// Makes all later calls refer to this key.
    pub(super) fn select(&mut self, key: &[u8]) {
        write_prefix(key, &mut self.key);
        self.prefix_len = self.key.len();
        self.obsolete.clear();
        (self.pages, self.has_changes) = (Pages::default(), false);
    }

    /// Returns the length of the head's row key.
    pub(super) fn head_key_bytes(&self) -> usize {
        self.prefix_len + 1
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

    /// Reads a page. A page is missing only if its key has expired, and a crash came before the head row was deleted.
    #[inline]
    pub(super) fn page(&mut self, log_kind: LogKind, number: u64) -> Result<Option<Rc<[u8]>>> {
        match self.pages.find(Pages::id(log_kind, number)) {
            Ok(index) => Ok(Some(self.pages.rows[index].1.clone())),
            Err(_) => self.load_page(log_kind, number),
        }
    }

    fn load_page(&mut self, log_kind: LogKind, number: u64) -> Result<Option<Rc<[u8]>>> {
        let page = self.get(Row::Page(log_kind, number))?.map(Rc::<[u8]>::from);
        if let Some(page) = &page {
            self.pages.insert(Pages::id(log_kind, number), page.clone());
        }
        Ok(page)
    }

    pub(super) fn put(&mut self, row: Row<'_>, value: &[u8], context: &dyn UpdateContext) -> Result<()> {
        self.seek(row);
        self.has_changes = true;
        self.store.put(&self.key, Some(value), -1, context)?;
        if let Row::Page(log_kind, number) = row {
            self.pages.insert(Pages::id(log_kind, number), value.into());
        }
        Ok(())
    }

    pub(super) fn delete_later(&mut self, row: Row<'_>) {
        self.seek(row);
        self.has_changes = true;
        if let Row::Page(log_kind, number) = row {
            self.pages.remove(Pages::id(log_kind, number));
        }
        self.obsolete.push(self.key.clone());
    }

    pub(super) fn delete_obsolete(&mut self, context: &dyn UpdateContext) -> Result<()> {
        let mut keys = self.obsolete.drain(..);
        Ok(keys.try_for_each(|key| self.store.put(&key, None, -1, context))?)
    }
}
