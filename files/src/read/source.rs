//! `Source` is the trait that each file format implements. `Reader` uses a `Source` to read one file as typed rows.
use std::path::{Path, PathBuf};

use millstream::replay::{InputError, Row};
use serde::de::DeserializeOwned;

use super::{
    binding::{Binding, Bindings, join_columns, list_columns, same_name},
    cell::Cell,
    csv::CsvSource,
    deserializer::{CellDeserializer, Entries, RowDeserializer},
    json::{self, JsonSource},
    key::KeyColumn,
    partitions::with_partition_columns,
    settings::Settings,
    shape::Shape,
    unseen::UnseenFields,
};
use crate::{format::Format, problem::Problem, time::TimeParser};

/// A cursor over the rows of one file.
pub(super) trait Source: Send {
    /// Moves to the next row. Returns `false` at the end.
    fn advance(&mut self) -> Result<bool, Problem>;
    fn names(&self) -> &[String];

    /// Returns the names that were read from a row of the file, as in CSV. Without a header, that row is really data.
    fn header_row(&self) -> Option<&[String]> {
        None
    }
    fn cell(&self, index: usize) -> Result<Cell<'_>, Problem>;
    /// Returns the position of the current row, such as `line 7`.
    fn position(&self) -> String;
    fn bytes_read(&self) -> u64;

    /// Returns the current line if the file is JSON Lines. In that format, each row has its own column names.
    fn json_line(&self) -> Option<&str> {
        None
    }

    /// Returns whether the column names differ from those of the previous readable row. This occurs only in JSON Lines.
    fn has_new_names(&self) -> bool {
        false
    }
}

pub(super) fn open(path: &Path, settings: &Settings) -> Result<Box<dyn Source>, Problem> {
    let format = settings.format.map_or_else(|| Format::from_extension(path), Ok)?;
    settings.check(format)?;
    let file: Box<dyn Source> = match format {
        Format::Csv => Box::new(CsvSource::open(path, settings)?),
        Format::JsonLines => Box::new(JsonSource::open(path, settings.shape)?),
        #[cfg(feature = "parquet")]
        Format::Parquet => Box::new(super::parquet::ParquetSource::open(path, settings)?),
        #[cfg(not(feature = "parquet"))]
        Format::Parquet => return Err(crate::format::parquet_is_disabled()),
    };
    Ok(with_partition_columns(file, path, format))
}

pub(super) type Function<V, T> = Box<dyn Fn(&V) -> T + Send>;

pub(super) enum Key<V, K> {
    None,
    Function(Function<V, K>),
    Column(KeyColumn<K>),
}

/// Builds a typed row from the cells of a source.
pub(super) struct Decoder<V, K> {
    pub(super) settings: Settings,
    pub(super) key: Key<V, K>,
    pub(super) time: Option<Function<V, i64>>,
    pub(super) unseen: UnseenFields,
}

impl<V: DeserializeOwned, K> Decoder<V, K> {
    fn row(&self, source: &dyn Source, bindings: &Bindings, times: &TimeParser) -> Result<Row<K, V>, Problem> {
        let is_tombstone = match &bindings.tombstone {
            Some(binding) => read(binding, source, times, |cell| {
                Ok(!cell.0.is_null() && !cell.0.is_quoted_null() && cell.0.to_bool()?)
            })?,
            None => false,
        };
        let is_value_needed = !is_tombstone || self.time.is_some() || matches!(self.key, Key::Function(_));
        let value = is_value_needed
            .then(|| self.value(source, bindings, times))
            .transpose()?;
        let key = match (&self.key, &bindings.key) {
            (Key::Function(key), _) => value.as_ref().map(key),
            (Key::Column(key), Some(binding)) => read(binding, source, times, |cell| key.read(cell))?,
            _ => None,
        };
        let timestamp = match (self.time.as_ref().zip(value.as_ref()), &bindings.time) {
            (Some((time, value)), _) => time(value),
            (None, Some(binding)) => match &bindings.time_of_day {
                None => read(binding, source, times, |cell| cell.0.to_time(times))?,
                Some(time) => {
                    let time = read(time, source, times, |cell| cell.0.to_time_of_day_text(times))?;
                    read(binding, source, times, |date| {
                        times.parse_text(&format!("{} {time}", date.0.to_date_text()?))
                    })?
                }
            },
            (None, None) => {
                let advice = "call `time` or `time_column` on the input";
                return Err(Problem::setting("the rows have no time", advice));
            }
        };
        Ok(Row::new(key, value.filter(|_| !is_tombstone), timestamp))
    }

    fn value(&self, source: &dyn Source, bindings: &Bindings, times: &TimeParser) -> Result<V, Problem> {
        match (self.settings.shape, source.json_line()) {
            (Shape::RawJson, Some(line)) => serde_json::from_str(line).map_err(json::invalid_json),
            (Shape::Single, Some(line)) if bindings.fields.is_empty() => {
                V::deserialize(CellDeserializer(json::parse(line)?, times))
            }
            (Shape::Single, _) => read(bindings.single_value()?, source, times, |cell| {
                match V::deserialize(cell) {
                    Err(problem) if problem.is_na_in(None) => V::deserialize(CellDeserializer(Cell::Null, times)),
                    value => value,
                }
            }),
            _ => read_fields(&bindings.fields, source, times),
        }
    }
}

/// Serde does not reveal the type inside an `Option`. If a field rejects `NA`, the row is read again with a null.
fn read_fields<V: DeserializeOwned>(
    fields: &[(String, Binding)],
    source: &dyn Source,
    times: &TimeParser,
) -> Result<V, Problem> {
    let mut nulls: Vec<usize> = Vec::new();
    loop {
        let cells = fields.iter().enumerate().map(|(index, (name, binding))| {
            let cell = if nulls.contains(&index) {
                Ok(Cell::Null)
            } else {
                binding.cell(source)
            };
            (Cell::Text(name.into()), cell)
        });
        let problem = match V::deserialize(RowDeserializer(Entries::new(cells, None, times))) {
            Ok(value) => return Ok(value),
            Err(problem) => problem,
        };
        match fields.iter().position(|(name, _)| problem.is_na_in(Some(name))) {
            Some(index) if !nulls.contains(&index) => nulls.push(index),
            _ => return Err(problem),
        }
    }
}

fn read<'a, T>(
    binding: &'a Binding,
    source: &'a dyn Source,
    times: &'a TimeParser,
    convert: impl FnOnce(CellDeserializer<'a>) -> Result<T, Problem>,
) -> Result<T, Problem> {
    let value = binding
        .cell(source)
        .and_then(|cell| convert(CellDeserializer(cell, times)));
    value.map_err(|problem| match binding.name(source.names()) {
        Some(name) => problem.in_column(&name),
        None => problem,
    })
}

pub(super) struct Reader {
    path: PathBuf,
    source: Box<dyn Source>,
    bindings: Option<Bindings>,
    times: TimeParser,
}

impl Reader {
    pub(super) fn open(path: &Path, settings: &Settings) -> Result<Self, InputError> {
        Ok(Self {
            path: path.to_owned(),
            source: open(path, settings).map_err(|problem| InputError::Fatal(problem.into_error(path.display())))?,
            bindings: None,
            times: settings.times.clone(),
        })
    }

    pub(super) fn next<V: DeserializeOwned, K>(
        &mut self,
        decoder: &Decoder<V, K>,
    ) -> Result<Option<Row<K, V>>, InputError> {
        let mut row = self.decode_next(decoder);
        if row.as_ref().is_err_and(Problem::needs_date_order)
            && let Some(is_day_first) = self.find_date_order(decoder)
        {
            self.times.is_day_first.set(Some(is_day_first));
            row = self.decode(decoder).map(Some);
        }
        row.map_err(|problem| {
            self.name_file_columns(problem, &decoder.settings)
                .into_input_error(self.position())
        })
    }

    /// Reads the file with a second reader, up to the first time that shows whether the day or the month comes first.
    fn find_date_order<V: DeserializeOwned, K>(&self, decoder: &Decoder<V, K>) -> Option<bool> {
        // Reopening a pipe would block, or would take rows from the first reader.
        let mut ahead = self
            .path
            .is_file()
            .then(|| Self::open(&self.path, &decoder.settings))?
            .ok()?;
        while ahead.times.is_day_first.get().is_none() {
            match ahead.decode_next(decoder) {
                Ok(None) => break,
                Err(problem) if !problem.is_row_error() && !problem.needs_date_order() => break,
                _ => {}
            }
        }
        ahead.times.is_day_first.get()
    }

    fn decode_next<V: DeserializeOwned, K>(&mut self, decoder: &Decoder<V, K>) -> Result<Option<Row<K, V>>, Problem> {
        if !self.source.advance()? {
            return Ok(None);
        }
        if self.source.has_new_names() {
            self.bindings = None;
        }
        self.decode(decoder).map(Some)
    }

    fn decode<V: DeserializeOwned, K>(&mut self, decoder: &Decoder<V, K>) -> Result<Row<K, V>, Problem> {
        let bindings = match &mut self.bindings {
            Some(bindings) => bindings,
            none => {
                let (names, is_json) = (self.source.names(), self.source.json_line().is_some());
                decoder.unseen.note(names, &decoder.settings);
                none.insert(Bindings::new(names, &decoder.settings, is_json)?)
            }
        };
        decoder.row(&*self.source, bindings, &self.times)
    }

    /// Rewrites a serde error, which names a field of the row type, so that it names the column of the file. If a
    /// column is missing from CSV or Parquet, every row would fail, so the error becomes a fatal configuration error.
    fn name_file_columns(&self, mut problem: Problem, settings: &Settings) -> Problem {
        let names = self.source.names();
        if let Some(name) = problem.missing_column().filter(|_| self.source.json_line().is_none()) {
            let expected = settings.expected_names();
            let is_known = |name: &str| expected.iter().any(|other| same_name(name, other));
            let listed = match self.source.header_row() {
                Some(header) => list_columns(header, is_known),
                None => Some(join_columns(names)),
            };
            let options = [&settings.key_column, &settings.time_column, &settings.tombstone_column];
            let advice = match options.iter().any(|option| option.as_deref() == Some(name)) {
                true => "correct the name in `key_column`, `time_column` or `tombstone_column`",
                false if settings.time_of_day_column.as_deref() == Some(name) => {
                    "correct the name in `date_and_time_columns`"
                }
                false => {
                    "give the column's name (`column`), or make the field optional (`Option` and `optional_column`)"
                }
            };
            return match listed {
                Some(listed) => {
                    Problem::setting(format!("there is no column `{name}`; the columns are {listed}"), advice)
                }
                None => Problem::setting(
                    format!("there is no column `{name}`, and the header may be a row of data"),
                    "add a header line or `column_names`, or give the column's name (`column`)",
                ),
            };
        }
        for (field, binding) in self.bindings.iter().flat_map(|bindings| &bindings.fields) {
            if let Some(name) = binding.name(names)
                && problem.rename_column(field, &name)
            {
                break;
            }
        }
        problem
    }

    pub(super) fn position(&self) -> String {
        format!("{}, {}", self.path.display(), self.source.position())
    }

    pub(super) fn bytes_read(&self) -> u64 {
        self.source.bytes_read()
    }
}
