//! Scans over the local partitions of a store.
use super::{
    local::Local,
    source::{OpenStore, Source},
};
use crate::{
    dsl::window::Window,
    error::{Error, ErrorKind, Result},
    state::{StateError, internal::CommittedStore},
};

/// The keys to scan.
pub(super) enum Range {
    /// Inclusive bounds; `None` is unbounded.
    Between(Option<Vec<u8>>, Option<Vec<u8>>),
    Prefix(Vec<u8>),
}

impl Default for Range {
    fn default() -> Self {
        Self::Between(None, None)
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Order {
    #[default]
    Forward,
    Backward,
}

/// A serialized row: the key, its window in a window or session store, and the value.
pub(crate) type RawRow = (Vec<u8>, Option<Window>, Vec<u8>);
type CheckedRows = Box<dyn Iterator<Item = Result<RawRow>>>;
type RawRows = Box<dyn Iterator<Item = std::result::Result<RawRow, StateError>>>;

/// The rows of every partition of a table that this instance hosts, read on demand.
///
/// A scan that ends without an error has read all of these partitions. An error ends the scan: the rows returned so far
/// are valid, but the remaining rows are missing. The error is `Retry` during start-up, restoration or a rebalance, and
/// `NotHere` if the instance is closed or hosts no partition of the table.
pub struct Scan<K, V> {
    local: Local<K, V>,
    raw: RawScan,
    failed: bool,
}
millstream_dsl::internal::opaque_debug!(Scan<K, V>);

impl<K, V> Scan<K, V> {
    pub(super) fn new(local: Local<K, V>, range: Range, order: Order) -> Self {
        let raw = RawScan {
            range,
            order,
            ..RawScan::default()
        };
        Self {
            local,
            raw,
            failed: false,
        }
    }

    /// Returns the partitions that this scan omits because this instance does not host them. If there are none, the
    /// scan covers the whole application.
    ///
    /// # Errors
    /// Same as the scan itself, and `Topology` if the source topics are found by a pattern.
    pub fn missing_partitions(&mut self) -> Result<Vec<i32>> {
        self.raw.missing_partitions(&self.local.source)
    }

    fn advance(&mut self) -> Result<Option<(K, V)>> {
        let row = self.raw.next_row(&self.local.source)?;
        row.map(|(key, window, value)| self.local.read(&key, window, &value))
            .transpose()
    }
}

impl<K, V> Iterator for Scan<K, V> {
    type Item = Result<(K, V)>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.failed {
            return None;
        }
        let row = self.advance().transpose();
        self.failed = matches!(row, Some(Err(_)));
        row
    }
}

/// A scan that yields serialized rows. The default scan reads all rows in ascending key order.
#[derive(Default)]
pub(crate) struct RawScan {
    range: Range,
    order: Order,
    /// The partitions in reading order; empty until the scan begins.
    stores: Vec<OpenStore>,
    current: usize,
    rows: Option<CheckedRows>,
}

impl RawScan {
    fn begin(&mut self, source: &Source) -> Result<()> {
        if self.stores.is_empty() {
            self.stores = source.open_all()?;
            if self.order == Order::Backward {
                self.stores.reverse();
            }
        }
        Ok(())
    }

    pub(crate) fn missing_partitions(&mut self, source: &Source) -> Result<Vec<i32>> {
        self.begin(source)?;
        let mut partitions = source.all_partitions()?;
        partitions.retain(|partition| self.stores.iter().all(|open| open.partition != *partition));
        Ok(partitions)
    }

    /// Returns the freshness of the stalest partition when the scan began.
    #[cfg(feature = "http")]
    pub(crate) fn freshness(&self) -> super::Freshness {
        let all = self.stores.iter().map(|open| open.freshness);
        all.fold(super::Freshness::Current, super::search::staler)
    }

    pub(crate) fn next_row(&mut self, source: &Source) -> Result<Option<RawRow>> {
        self.begin(source)?;
        while let Some(open) = self.stores.get(self.current) {
            let rows = match &mut self.rows {
                Some(rows) => rows,
                none => none.insert(open_rows(source, &open.store, &self.range, self.order)?),
            };
            if let Some(row) = rows.next() {
                return row.map(Some);
            }
            source.check_intact(open)?;
            self.rows = None;
            self.current += 1;
        }
        Ok(None)
    }
}

fn open_rows(source: &Source, store: &CommittedStore, range: &Range, order: Order) -> Result<CheckedRows> {
    if let Some(assembled) = super::assembled::Assembled::for_store(source, store) {
        return Ok(Box::new(assembled.scan(range, order)));
    }
    let (rows, source) = (
        rows(store, range, order).ok_or_else(|| scan_error(source))?,
        source.clone(),
    );
    let varying = source.queries.topology.plan().varying_windows(&source.store);
    Ok(Box::new(rows.map(move |row| {
        let (key, window, value) = row.map_err(|error| source.state_error(error))?;
        Ok((key, window.map(|window| varying(window.start).unwrap_or(window)), value))
    })))
}

fn scan_error(source: &Source) -> Error {
    let what = format!("store `{}` does not support this scan", source.store);
    Error::new(ErrorKind::Topology, what)
        .advised("query by key; window and session stores support only full scans, and versioned stores none")
}

/// Opens an iterator, or returns `None` if this kind of store does not support the range.
fn rows(store: &CommittedStore, range: &Range, order: Order) -> Option<RawRows> {
    let backward = order == Order::Backward;
    let is_full_scan = matches!(range, Range::Between(None, None));
    Some(match (store, range) {
        (CommittedStore::KeyValue(store), Range::Between(lo, hi)) => {
            let rows = store.range(lo.as_deref(), hi.as_deref(), backward);
            Box::new(rows.map(|row| row.map(|row| (row.key.to_vec(), None, row.value.to_vec()))))
        }
        (CommittedStore::KeyValue(store), Range::Prefix(prefix)) => {
            let rows = store.prefix(prefix);
            Box::new(rows.map(|row| row.map(|row| (row.key.to_vec(), None, row.value.to_vec()))))
        }
        (CommittedStore::Window(store), _) if is_full_scan => {
            let size = store.window_size_ms();
            Box::new(store.all(backward).map(move |row| {
                row.map(|row| {
                    let (start, end) = (row.start, row.start.saturating_add(size));
                    (row.key.to_vec(), Some(Window { start, end }), row.value.to_vec())
                })
            }))
        }
        (CommittedStore::Session(store), _) if is_full_scan => {
            let rows = store.find(None, None, 0, i64::MAX, backward);
            Box::new(rows.map(|row| {
                row.map(|row| {
                    let (start, end) = (row.start, row.end);
                    (row.key.to_vec(), Some(Window { start, end }), row.value.to_vec())
                })
            }))
        }
        _ => return None,
    })
}
