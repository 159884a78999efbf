//! An input from an iterator, and an output to memory.
use std::{
    marker::PhantomData,
    sync::{Arc, Mutex, PoisonError},
};

use super::{Input, InputError, Output, Row, RowOrder};
use crate::error::Result;

/// An [`Input`] from an iterator of [`Row`]s, or of tuples of a key, a value and a timestamp.
pub struct MemoryInput<I, K, V> {
    rows: I,
    returned: u64,
    order: RowOrder,
    types: PhantomData<fn() -> (K, V)>,
}
millstream_dsl::internal::opaque_debug!(MemoryInput<I, K, V>);

impl<I: Iterator<Item: Into<Row<K, V>>>, K, V> MemoryInput<I, K, V> {
    /// Creates an input whose rows are in time order. They are taken from the iterator as they are needed.
    pub fn new(rows: impl IntoIterator<IntoIter = I>) -> Self {
        Self {
            rows: rows.into_iter(),
            returned: 0,
            order: RowOrder::Sorted,
            types: PhantomData,
        }
    }

    /// States how the rows are ordered. Default: [`RowOrder::Sorted`].
    #[must_use]
    pub fn row_order(self, order: RowOrder) -> Self {
        Self { order, ..self }
    }
}

impl<K, V> From<(K, V, i64)> for Row<K, V> {
    fn from((key, value, timestamp): (K, V, i64)) -> Self {
        Self::new(Some(key), Some(value), timestamp)
    }
}

impl<I: Iterator<Item: Into<Row<K, V>>> + Send + 'static, K: 'static, V: 'static> Input for MemoryInput<I, K, V> {
    type Key = K;
    type Value = V;

    fn next_row(&mut self) -> std::result::Result<Option<Row<K, V>>, InputError> {
        Ok(self.rows.next().inspect(|_| self.returned += 1).map(Into::into))
    }

    fn position(&self) -> String {
        format!("row {}", self.returned)
    }

    fn progress(&self) -> Option<f64> {
        let left = self.rows.size_hint().1?;
        Some(self.returned as f64 / (self.returned as f64 + left as f64).max(1.0))
    }

    fn order(&self) -> RowOrder {
        self.order
    }
}

/// A stored row, with owned headers so that it can move between threads.
struct StoredRow<K, V> {
    key: Option<K>,
    value: Option<V>,
    timestamp: i64,
    partition: Option<i32>,
    headers: Vec<(String, Option<Vec<u8>>)>,
}

/// An [`Output`] that keeps its rows in memory. Give a clone to the replay, and [`take`](Self::take) the rows afterwards.
pub struct MemoryOutput<K, V> {
    uncommitted: Vec<StoredRow<K, V>>,
    committed: Arc<Mutex<Vec<StoredRow<K, V>>>>,
}
millstream_dsl::internal::opaque_debug!(MemoryOutput<K, V>);

impl<K, V> MemoryOutput<K, V> {
    /// Creates an empty output.
    pub fn new() -> Self {
        Self {
            uncommitted: Vec::new(),
            committed: Arc::default(),
        }
    }

    /// Removes and returns the rows of the replays that have succeeded.
    pub fn take(&self) -> Vec<Row<K, V>> {
        let stored = std::mem::take(&mut *self.committed.lock().unwrap_or_else(PoisonError::into_inner));
        let restore = |stored: StoredRow<K, V>| {
            let mut row = Row::new(stored.key, stored.value, stored.timestamp);
            row.partition = stored.partition;
            for (name, value) in &stored.headers {
                row.headers.add(name, value.as_deref());
            }
            row
        };
        stored.into_iter().map(restore).collect()
    }
}

impl<K, V> Default for MemoryOutput<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K, V> Clone for MemoryOutput<K, V> {
    fn clone(&self) -> Self {
        Self {
            uncommitted: Vec::new(),
            committed: self.committed.clone(),
        }
    }
}

impl<K: Send + 'static, V: Send + 'static> Output for MemoryOutput<K, V> {
    type Key = K;
    type Value = V;

    fn write(&mut self, row: Row<K, V>) -> Result<bool> {
        let mut headers = Vec::new();
        row.headers
            .for_each(|name, value| headers.push((name.to_owned(), value.map(<[u8]>::to_vec))));
        self.uncommitted.push(StoredRow {
            key: row.key,
            value: row.value,
            timestamp: row.timestamp,
            partition: row.partition,
            headers,
        });
        Ok(true)
    }

    fn flush(&mut self) -> Result<()> {
        Ok(())
    }

    fn commit(&mut self) -> Result<()> {
        let mut committed = self.committed.lock().unwrap_or_else(PoisonError::into_inner);
        committed.append(&mut self.uncommitted);
        Ok(())
    }
}
