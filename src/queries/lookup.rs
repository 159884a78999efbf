//! Key lookups on serialized rows, shared by local and remote queries.
use crate::{
    dsl::store::QueryKey,
    state::{Result, internal::CommittedStore},
};

/// The kind of a key lookup. Times are milliseconds since the epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyQuery {
    /// The latest value of the key. In a window or session store, the value in the window that `QueryKey` names.
    Latest,
    /// The version that was valid at this time.
    AsOf(i64),
    /// The versions that were valid in an inclusive time range.
    History(i64, i64),
    /// The windows that start in an inclusive time range, or the sessions that overlap it.
    Windows(i64, i64),
    /// The rolling features (aggregates over recent records) that a hypothetical record would get at `time`. The key
    /// bytes also contain that record. If `or_new` is true, a key without rows gets a result too.
    Preview { time: i64, or_new: bool },
}

/// A serialized row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FoundRow {
    /// The row's timestamp, its window start, or a version's `valid_from`. It is -1 if the store keeps no timestamps.
    pub(crate) from_ms: i64,
    /// The end of the window, or when the version was superseded.
    pub(crate) to_ms: Option<i64>,
    pub(crate) value: Vec<u8>,
}

/// Looks a key up, or returns `None` if this kind of store does not support the query.
pub(crate) fn find(store: &CommittedStore, key: &QueryKey, query: KeyQuery) -> Option<Result<Vec<FoundRow>>> {
    let (bytes, window) = (&key.bytes[..], key.window);
    Some(match (store, query, window) {
        (CommittedStore::KeyValue(store), KeyQuery::Latest, None) => {
            let mut value = Vec::new();
            let found = store.get(bytes, &mut value);
            found.map(|row| row.map(|from_ms| new_row(from_ms, None, value)).into_iter().collect())
        }
        (CommittedStore::Window(store), KeyQuery::Latest, Some(window)) => {
            let mut value = Vec::new();
            let found = store.get(bytes, window.start, &mut value);
            let end = window.start.saturating_add(store.window_size_ms());
            found.map(|row| {
                row.map(|_| new_row(window.start, Some(end), value))
                    .into_iter()
                    .collect()
            })
        }
        (CommittedStore::Session(store), KeyQuery::Latest, Some(window)) => {
            let mut value = Vec::new();
            let found = store.get(bytes, window.start, window.end, &mut value);
            let row = || new_row(window.start, Some(window.end), value);
            found.map(|found| found.then(row).into_iter().collect())
        }
        (CommittedStore::Versioned(store), KeyQuery::Latest, None) => store.get(bytes).map(versions),
        (CommittedStore::Versioned(store), KeyQuery::AsOf(time), None) => store.get_as_of(bytes, time).map(versions),
        (CommittedStore::Versioned(store), KeyQuery::History(from, to), None) => {
            store.history(bytes, from, to, true).map(versions)
        }
        (CommittedStore::Window(store), KeyQuery::Windows(from, to), None) => {
            let size = store.window_size_ms();
            let rows = store
                .fetch(bytes, from, to, false)
                .map(|row| row.map(|row| new_row(row.start, Some(row.start.saturating_add(size)), row.value.to_vec())));
            rows.collect()
        }
        (CommittedStore::Session(store), KeyQuery::Windows(from, to), None) => {
            let rows = store.find(Some(bytes), Some(bytes), from, to, false);
            rows.map(|row| row.map(|row| new_row(row.start, Some(row.end), row.value.to_vec())))
                .collect()
        }
        _ => return None,
    })
}

pub(super) fn new_row(from_ms: i64, to_ms: Option<i64>, value: Vec<u8>) -> FoundRow {
    FoundRow { from_ms, to_ms, value }
}

fn versions(rows: impl IntoIterator<Item = crate::state::internal::VersionedRow>) -> Vec<FoundRow> {
    let row = |row: crate::state::internal::VersionedRow| new_row(row.valid_from, row.valid_to, row.value.to_vec());
    rows.into_iter().map(row).collect()
}
