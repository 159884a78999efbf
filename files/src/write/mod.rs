//! `FileOutput`, which writes an output topic of a replay to a file.
mod column;
mod csv;
mod json;
mod key_name;
#[cfg(feature = "parquet")]
mod parquet;
mod serializer;
mod table;
mod temporary;

use std::{
    fmt,
    marker::PhantomData,
    path::{Path, PathBuf},
};

use millstream::{
    Error,
    prelude::Topology,
    replay::{Output, Row},
};
use serde::Serialize;

use self::{
    column::Column,
    csv::CsvEncoder,
    json::JsonWriter,
    table::Table,
    temporary::{TargetClaim, TemporaryFile},
};
use crate::{format::Format, problem::Problem};

/// The optional key, time and tombstone columns, which are written before the columns of the value.
struct Layout<K> {
    key: Option<KeyColumn<K>>,
    time: Option<String>,
    tombstone: Option<String>,
    /// Maps each rolling feature column to a sample value. If a column has only nulls, it takes the sample's type.
    samples: serde_json::Value,
}

/// The key's name and serializers. As function pointers, they need `K: Serialize` only where `key_column` is called.
struct KeyColumn<K> {
    name: String,
    to_column: fn(&Option<K>, &mut Column) -> Result<(), Problem>,
    to_json: fn(&Option<K>, &mut Vec<u8>) -> serde_json::Result<()>,
}

enum Writer {
    Table(Box<Table>),
    Json(JsonWriter),
}

enum State {
    New,
    Writing(Writer, TargetClaim),
    Flushed(TemporaryFile, TargetClaim),
    /// The output was committed or has failed.
    Closed,
}

/// Writes values of type `V`, whose keys have type `K`, to a CSV, JSON Lines or Parquet file.
///
/// Each field of `V` is a column. A value without fields is written to the column `value`. A tombstone has only nulls.
/// The rows go to a hidden temporary file, which replaces the target only when the replay has succeeded. The replay
/// refuses a target that one of its inputs reads, or that belongs to an input's directory or pattern.
///
/// | Rust type | Parquet | CSV |
/// |---|---|---|
/// | integers, floats | 64 bits | numbers |
/// | `Timestamp` | timestamp in milliseconds, UTC | ISO 8601 |
/// | struct, tuple, map | struct; separate columns with `#[serde(flatten)]` | columns such as `shop.name` |
/// | `Vec` | list | JSON text |
///
/// - Columns follow the values. If one appears or gets its type after many rows, the earlier rows are rewritten. A
///   column that is always null has Parquet's null type, unless it is a rolling feature. Without any record, the fields
///   are unknown, so the file has a `value` column.
/// - JSON Lines has `null` for NaN and infinity. Without rows it is an empty file, which pyarrow and Polars reject.
/// - The temporary file is `.millstream-*.tmp` in the target's directory. It remains if the process is killed.
#[must_use]
pub struct FileOutput<V, K = String> {
    path: PathBuf,
    format: Option<Format>,
    layout: Layout<K>,
    since: i64,
    allows_formulas: bool,
    state: State,
    value: PhantomData<fn(V)>,
}

impl<V: Serialize, K> FileOutput<V, K> {
    /// Writes a file in the format of its extension. Text is compressed if the name ends in `.gz`.
    pub fn create(path: impl AsRef<Path>) -> Self {
        Self::new(path.as_ref(), None)
    }

    pub(crate) fn new(path: &Path, format: Option<Format>) -> Self {
        Self {
            path: path.to_owned(),
            format,
            layout: Layout {
                key: None,
                time: None,
                tombstone: None,
                samples: serde_json::Value::Null,
            },
            since: i64::MIN,
            allows_formulas: false,
            state: State::New,
            value: PhantomData,
        }
    }

    /// Omits the records that are older than `time`, which is a [`Timestamp`](crate::Timestamp) or epoch milliseconds.
    pub fn since(mut self, time: impl Into<i64>) -> Self {
        self.since = time.into();
        self
    }

    /// Adds a column with the record's key.
    pub fn key_column(mut self, name: impl Into<String>) -> Self
    where
        K: Serialize,
    {
        self.layout.key = Some(KeyColumn {
            name: name.into(),
            to_column: |key, column| key.serialize(column),
            to_json: |key, out| serde_json::to_writer(out, key),
        });
        self
    }

    /// Adds a column with the record's timestamp: a Parquet timestamp in UTC, or ISO 8601 text.
    pub fn time_column(mut self, name: impl Into<String>) -> Self {
        self.layout.time = Some(name.into());
        self
    }

    /// Adds a column that is true for a tombstone, which distinguishes it from a value that has only nulls.
    pub fn tombstone_column(mut self, name: impl Into<String>) -> Self {
        self.layout.tombstone = Some(name.into());
        self
    }

    /// Writes CSV text unchanged. By default, `'` is prepended to text that starts with `=`, `+`, `-`, `@`, a tab or a
    /// carriage return, so that a spreadsheet does not evaluate it as a formula. The other formats never change text.
    /// A sign that is followed only by digits is always written unchanged.
    pub fn allow_formulas(mut self) -> Self {
        self.allows_formulas = true;
        self
    }

    fn start(&self) -> Result<(Writer, TargetClaim), Problem> {
        let format = self.format.map_or_else(|| Format::from_extension(&self.path), Ok)?;
        let target = TargetClaim::claim(&self.path)?;
        let path = target.0.clone();
        let writer = match format {
            Format::Csv => Writer::Table(Box::new(Table::new(CsvEncoder::create(path, self.allows_formulas)?))),
            Format::JsonLines => Writer::Json(JsonWriter::create(&path)?),
            Format::Parquet if temporary::is_gzip(&path) => {
                return Err(Problem::setting(
                    "Parquet has its own compression",
                    "remove `.gz` from the name",
                ));
            }
            #[cfg(feature = "parquet")]
            Format::Parquet => Writer::Table(Box::new(Table::new(parquet::ParquetEncoder::new(path)))),
            #[cfg(not(feature = "parquet"))]
            Format::Parquet => return Err(crate::format::parquet_is_disabled()),
        };
        Ok((writer, target))
    }

    fn open(&mut self) -> Result<(), Problem> {
        if matches!(self.state, State::New) {
            let (writer, target) = self.start()?;
            self.state = State::Writing(writer, target);
        }
        Ok(())
    }

    fn push(&mut self, row: &Row<K, V>) -> Result<bool, Problem> {
        self.open()?;
        let is_kept = row.timestamp >= self.since;
        match (&mut self.state, is_kept) {
            (State::Writing(Writer::Table(table), _), true) => table.push(row, &self.layout)?,
            (State::Writing(Writer::Table(table), _), false) => table.infer_columns(row, &self.layout)?,
            (State::Writing(Writer::Json(json), _), true) => json.push(row, &self.layout)?,
            (State::Writing(Writer::Json(_), _), false) => {}
            _ => return Err(closed_error()),
        }
        Ok(is_kept)
    }

    /// Completes the temporary file and returns it with the claim on the target path. Sets the state to `Closed`.
    fn finish(&mut self) -> Result<(TemporaryFile, TargetClaim), Problem> {
        let (writer, target) = match std::mem::replace(&mut self.state, State::Closed) {
            State::New => self.start()?,
            State::Writing(writer, target) => (writer, target),
            State::Flushed(temporary, target) => return Ok((temporary, target)),
            State::Closed => return Err(closed_error()),
        };
        let temporary = match writer {
            Writer::Table(table) => table.finish(&self.layout)?,
            Writer::Json(json) => json.finish()?,
        };
        Ok((temporary, target))
    }

    /// Closes the output after an error. This deletes the temporary file, which may lack rows.
    fn fail(&mut self, problem: Problem) -> Error {
        self.state = State::Closed;
        problem.into_error(self.path.display())
    }
}

fn closed_error() -> Problem {
    Problem::file("the output is complete or has failed", "create a new output")
}

impl<V: Serialize + 'static, K: 'static> Output for FileOutput<V, K> {
    type Key = K;
    type Value = V;

    fn file(&self) -> Option<&Path> {
        Some(&self.path)
    }

    fn prepare(&mut self, topology: &Topology) -> Result<(), Error> {
        self.layout.samples = serde_json::to_value(topology.feature_columns()).unwrap_or_default();
        self.open().map_err(|problem| self.fail(problem))
    }

    fn write(&mut self, row: Row<K, V>) -> Result<bool, Error> {
        self.push(&row).map_err(|problem| self.fail(problem))
    }

    fn flush(&mut self) -> Result<(), Error> {
        let (temporary, target) = self.finish().map_err(|problem| self.fail(problem))?;
        self.state = State::Flushed(temporary, target);
        Ok(())
    }

    fn commit(&mut self) -> Result<(), Error> {
        let committed = self
            .finish()
            .and_then(|(temporary, target)| temporary.commit(&target.0));
        committed.map_err(|problem| self.fail(problem))
    }
}

impl<V, K> fmt::Debug for FileOutput<V, K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("FileOutput").field(&self.path).finish()
    }
}
