//! The traits through which a replay or a warm start reads and writes rows, for example in files.
use std::path::Path;

use crate::{
    dsl::prelude::{Headers, Topology},
    error::{Error, Result},
};

/// One record of an [`Input`] or an [`Output`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Row<K, V> {
    /// The key.
    pub key: Option<K>,
    /// The value, or `None` for a tombstone.
    pub value: Option<V>,
    /// Milliseconds since the epoch.
    pub timestamp: i64,
    /// The partition. If an input row has `None`, the partition is chosen by the hash of the key.
    pub partition: Option<i32>,
    /// The headers.
    pub headers: Headers,
    /// For a row of a journal that arrived out of order, the time at which the application processed it.
    pub(super) clock: Option<i64>,
}

impl<K, V> Row<K, V> {
    /// Creates a row without a partition or headers.
    pub fn new(key: Option<K>, value: Option<V>, timestamp: i64) -> Self {
        Self {
            key,
            value,
            timestamp,
            partition: None,
            headers: Headers::new(),
            clock: None,
        }
    }
}

/// How the rows of an [`Input`] are ordered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum RowOrder {
    /// The rows are in time order. A row that is out of order is an error.
    #[default]
    Sorted,
    /// The rows are sorted by time before they are processed. Rows with equal times keep their order.
    Sort,
    /// The rows are processed in the order in which they are read, so some may be late. A warm start sorts the history of
    /// a source with `sort_within` completely.
    Arrival,
}

/// Why an [`Input`] returned no row.
#[derive(Debug)]
pub enum InputError {
    /// One row is unreadable, and the next call continues after it. The error names the file, line and column.
    BadRow(Error),
    /// The input cannot continue.
    Fatal(Error),
}

/// A finite sequence of rows, which is the same each time it is read.
pub trait Input: Send + 'static {
    /// The type of the keys.
    type Key: 'static;
    /// The type of the values.
    type Value: 'static;

    /// Tells the input whether the topology rejects missing history, and how long it waits for a partition of the source.
    #[doc(hidden)]
    fn adapt(&mut self, _refuses_gaps: bool, _wait: std::time::Duration) {}

    /// Returns the next row, or `None` at the end.
    ///
    /// # Errors
    /// See [`InputError`].
    #[expect(clippy::type_complexity, reason = "an alias would hide the row")]
    fn next_row(&mut self) -> std::result::Result<Option<Row<Self::Key, Self::Value>>, InputError>;

    /// Describes where the last row came from, such as `payments.csv, line 7`.
    fn position(&self) -> String;

    /// Returns the fraction of the input that has been read, from 0 to 1, if it is known.
    fn progress(&self) -> Option<f64> {
        None
    }

    /// Returns how the rows are ordered.
    fn order(&self) -> RowOrder {
        RowOrder::Sorted
    }

    /// Rewinds to the first row. Returns `false` if the input does not support this. After an operator has failed, the
    /// replay rewinds the input to find the failed row, and adds its [`position`](Self::position) to the error.
    fn rewind(&mut self) -> bool {
        false
    }

    /// Returns whether the input reads this file, or would read it if it existed. A replay refuses such an output.
    fn reads(&self, _file: &Path) -> bool {
        false
    }
}

/// A destination of rows. If it is dropped before [`commit`](Self::commit), its partial result must not look complete.
pub trait Output: Send + 'static {
    /// The type of the keys.
    type Key: 'static;
    /// The type of the values.
    type Value: 'static;

    /// Returns the file that the output replaces, if any.
    fn file(&self) -> Option<&Path> {
        None
    }

    /// Called once before the replay reads any input, so that an unusable destination fails early.
    ///
    /// # Errors
    /// Any error ends the replay.
    fn prepare(&mut self, _topology: &Topology) -> Result<()> {
        Ok(())
    }

    /// Writes one row. Returns `false` if the output deliberately omits the row.
    ///
    /// # Errors
    /// Any error ends the replay.
    fn write(&mut self, row: Row<Self::Key, Self::Value>) -> Result<bool>;

    /// Makes the rows durable. It is called once, after the last row.
    ///
    /// # Errors
    /// Any error ends the replay.
    fn flush(&mut self) -> Result<()>;

    /// Makes the result visible, after every output has been flushed.
    ///
    /// # Errors
    /// Any error ends the replay.
    fn commit(&mut self) -> Result<()>;
}
