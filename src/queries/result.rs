//! Query results and their freshness.
use std::{ops::Deref, time::Duration};

use crate::{
    dsl::store::{ValueAndTimestamp, VersionedRecord},
    dsl::window::Window,
    error::{Error, ErrorKind, Result},
};

use super::{Local, lookup::FoundRow, search::staler};

/// How up to date a query result is, relative to the committed state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Freshness {
    /// The result comes from the active task and reflects everything committed.
    Current,
    /// The result comes from a standby replica. The duration is the time since the replica was last at the end of its
    /// changelog, or `None` if it has never caught up.
    ///
    /// An active task counts as a copy too once no heartbeat has succeeded for a session timeout, because it may have
    /// moved. The duration is then the time since the last one.
    Copy(Option<Duration>),
}

/// A query result and its freshness. Dereferences to the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueryResult<T> {
    /// The result.
    pub value: T,
    /// How up to date the result is. It never reflects unprocessed input; see
    /// [`KafkaStreams::lag`](crate::KafkaStreams::lag).
    pub freshness: Freshness,
}

impl<T> Deref for QueryResult<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

/// The serialized rows of one key, and their freshness.
pub(crate) type Found = (Vec<FoundRow>, Freshness);

/// Returns the freshness of the stalest result.
pub(crate) fn freshness_of(results: &[Found]) -> Freshness {
    results.iter().map(|found| found.1).fold(Freshness::Current, staler)
}

pub(super) fn unreadable(store: &str, error: &crate::dsl::serde::SerdeError) -> Error {
    let what = format!("a row of store `{store}` cannot be read: {error}");
    Error::new(ErrorKind::Processing, what)
        .advised("query with the types and serdes that the store has in the topology")
}

/// Deserializes rows into the result type of each kind of query.
impl<K, V> Local<K, V> {
    fn decode(&self, row: &FoundRow) -> Result<V> {
        let value = self.format.read_value(&row.value);
        value.map_err(|error| unreadable(&self.source.store, &error))
    }

    fn decode_all<T>(
        &self,
        (rows, freshness): Found,
        make_result: impl Fn(V, &FoundRow) -> T,
    ) -> Result<QueryResult<Vec<T>>> {
        let rows = rows.iter().map(|row| Ok(make_result(self.decode(row)?, row)));
        let value = rows.collect::<Result<_>>()?;
        Ok(QueryResult { value, freshness })
    }

    fn decode_one<T>(&self, found: Found, make_result: impl Fn(V, &FoundRow) -> T) -> Result<QueryResult<Option<T>>> {
        let QueryResult { mut value, freshness } = self.decode_all(found, make_result)?;
        Ok(QueryResult {
            value: value.pop(),
            freshness,
        })
    }

    pub(super) fn decode_value(&self, found: Found) -> Result<QueryResult<Option<V>>> {
        self.decode_one(found, |value, _| value)
    }

    pub(super) fn decode_values(&self, results: Vec<Found>) -> Result<QueryResult<Vec<Option<V>>>> {
        let freshness = freshness_of(&results);
        let values = results.into_iter().map(|found| Ok(self.decode_value(found)?.value));
        let value = values.collect::<Result<_>>()?;
        Ok(QueryResult { value, freshness })
    }

    pub(super) fn decode_timestamped(&self, found: Found) -> Result<QueryResult<Option<ValueAndTimestamp<V>>>> {
        self.decode_one(found, |value, row| ValueAndTimestamp {
            value,
            timestamp: row.from_ms,
        })
    }

    pub(super) fn decode_version(&self, found: Found) -> Result<QueryResult<Option<VersionedRecord<V>>>> {
        self.decode_one(found, version)
    }

    pub(super) fn decode_versions(&self, found: Found) -> Result<QueryResult<Vec<VersionedRecord<V>>>> {
        self.decode_all(found, version)
    }

    pub(super) fn decode_windows(&self, found: Found) -> Result<QueryResult<Vec<(Window, V)>>> {
        self.decode_all(found, |value, row| {
            let end = row.to_ms.unwrap_or(row.from_ms);
            let start = row.from_ms;
            (Window { start, end }, value)
        })
    }
}

fn version<V>(value: V, row: &FoundRow) -> VersionedRecord<V> {
    VersionedRecord {
        value,
        valid_from: row.from_ms,
        valid_to: row.to_ms,
    }
}
