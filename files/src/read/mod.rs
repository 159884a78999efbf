//! `FileInput`, which reads files as the input of a replay or a warm start.
mod binding;
mod cell;
mod csv;
mod deserializer;
mod dialect;
mod directory;
mod json;
mod json_array;
pub(crate) mod key;
mod merge;
mod nested;
mod notation;
mod number;
#[cfg(feature = "parquet")]
mod parquet;
mod partitions;
mod paths;
mod presence;
mod quoting;
pub(crate) mod records;
mod settings;
mod shape;
mod source;
pub(crate) mod text;
mod unseen;
#[cfg(feature = "_flags")]
pub(crate) mod untyped;

use std::{
    any::TypeId,
    fmt,
    path::{Path, PathBuf},
};

use millstream::{
    Error,
    replay::{Input, InputError, Row, RowOrder},
};
use serde::de::DeserializeOwned;

pub use self::{binding::list_columns, quoting::Quoting};
use self::{
    merge::Merge,
    settings::Settings,
    shape::Shape,
    source::{Decoder, Key},
    unseen::UnseenFields,
};
use crate::{TimeUnit, Timestamp, format::Format, problem::Problem};

/// Reads values of type `V` and keys of type `K` from CSV, JSON Lines or Parquet files.
///
/// Each field of `V` is read from the column with the same name, ignoring case, spaces and punctuation. A value without
/// fields, such as an `i64`, is read from the column `value`.
/// In the options, a name such as `user.id` reaches into a nested value. A field that a JSON row omits is null, but a
/// name or a field that no row has is an error, unless it is an [`optional_column`](Self::optional_column).
/// Either [`time`](Self::time) or [`time_column`](Self::time_column) is required.
/// The files are opened, and the options checked, when the first row is read.
///
/// # Columns
///
/// A column with the exact name of a field is preferred. In a struct with `#[serde(flatten)]`, names must match exactly
/// or be given with [`column`](Self::column). If JSON comes from a pipe, every row must have the names in the options.
///
/// Only the columns that `V` needs are decoded. Values are converted to the field's type: a decimal to `f64`, an
/// integer to `String`, and `1` or `yes` to `bool`. A Parquet UUID is read as text, unless the field is bytes.
///
/// # Detected forms
///
/// - Encoding: UTF-8, UTF-16 with a byte-order mark, and gzip.
/// - Lines: LF, CRLF and CR, line breaks in quotes, empty rows, and titles above the header. A title of several fields
///   is skipped only if the header has the name of a field, or a name in the options.
/// - JSON: one value per line, or one array of objects if `V` is a struct or a map.
/// - Spaces: if each delimiter of the header is followed by a space, as in `card, amount`, the spaces after the
///   delimiters are skipped in all rows. Any other file keeps them as part of its fields.
/// - Numbers: `1234.5`, `1234,5`, `1.234,5`, `1,234.5`, `1 234,5` and `1e-5`. The column's first 200 rows decide what
///   `1.234` means, also in a text column of Parquet.
/// - Currency: `$-5`, `-$5` and `5 €` in CSV and Parquet, if that is the only sign in the column's first 200 rows of
///   the file. Another sign is a bad row.
/// - Null: an empty field, and `NULL`, `null` and `\N` without quotes. For a number, boolean or time outside nested and
///   flattened structs, also these in quotes, and `NA`, `N/A`, `n/a`, `#N/A` and `<NA>`.
/// - Times: see [`Timestamp`].
///
/// # Errors and limits
///
/// A bad row goes to the deserialization handler with its file, line and column, but never its value. JSON with more
/// than 32 levels is a bad row. The following end the input:
///
/// - An ambiguous date, time unit or decimal mark, or a missing column in a file that has rows.
/// - A missing header, or a row above the header that looks like data or may be the real header.
/// - A truncated file. Uncompressed text that is cut between rows, or in the last unquoted field of CSV, looks
///   complete.
/// - A text row over 8 MiB, over 10,000 columns, or over 256 files that overlap without [`sort`](Self::sort).
///
/// Parquet is decoded 4,096 rows at a time, whatever their size. Brotli is not supported.
#[must_use]
pub struct FileInput<V, K = String> {
    pattern: PathBuf,
    decoder: Decoder<V, K>,
    order: RowOrder,
    /// True until the first row's timestamp has been checked. The `time` function may return a raw number from the
    /// file, which could be in seconds or microseconds instead of milliseconds.
    is_unit_unchecked: bool,
    /// Whether a row has had a value. Until then, a missing field that the type requires has its own error.
    has_values: bool,
    files: Option<Merge<V, K>>,
    failure: Option<Error>,
}

impl<V: DeserializeOwned, K> FileInput<V, K> {
    /// Reads a file, the files in a directory, or those that match a pattern such as `2025/**/*.csv.gz`.
    ///
    /// The extension selects the format. Each file must be in time order; files that overlap are merged.
    ///
    /// In every format, a directory such as `terminal=7/` in a file's path is a column, unless the file has a column of
    /// that name.
    ///
    /// A pattern reads what it matches. A directory is checked, so that no data is missed or read twice:
    ///
    /// - Hidden files, `_SUCCESS`, `_temporary/`, documents, scripts and checksums are ignored.
    /// - Uncompressed text parts of zero bytes beside other parts are ignored, also by a pattern.
    /// - Parts without an extension are read if you name the format, as in `Parquet::open`.
    /// - Anything else that may be data is an error, such as `feb.zip`, `_a.csv` or `a.csv.1`.
    /// - Parquet beside text, or one name with two extensions, is an error. A named format ignores the other formats.
    /// - A Delta, Hudi or Iceberg table, or the output of a Spark stream, is an error. Export the table instead.
    pub fn open(pattern: impl AsRef<Path>) -> Self {
        Self::new(pattern.as_ref(), None)
    }

    pub(crate) fn new(pattern: &Path, format: Option<Format>) -> Self {
        Self {
            pattern: pattern.to_owned(),
            decoder: Decoder {
                settings: Settings {
                    format,
                    shape: Shape::of_type::<V>(),
                    ..Settings::default()
                },
                key: Key::None,
                time: None,
                unseen: UnseenFields::default(),
            },
            order: RowOrder::Sorted,
            is_unit_unchecked: false,
            has_values: false,
            files: None,
            failure: None,
        }
    }

    /// Computes the key of each row. By default, keys are null.
    pub fn key<K2>(self, key: impl Fn(&V) -> K2 + Send + 'static) -> FileInput<V, K2> {
        let Decoder {
            mut settings,
            time,
            unseen,
            ..
        } = self.decoder;
        settings.key_column = None;
        let key = Key::Function(Box::new(key));
        FileInput {
            pattern: self.pattern,
            decoder: Decoder {
                settings,
                key,
                time,
                unseen,
            },
            order: self.order,
            is_unit_unchecked: self.is_unit_unchecked,
            has_values: false,
            files: None,
            failure: None,
        }
    }

    /// Reads the key from a column, which need not be a field of `V`. An empty value is a null key.
    /// A text key such as `4.11111E+15` ends the input, because it has lost digits.
    ///
    /// A `String` key is never changed. One warning each reports a key with the `.0` of `17850.0`, with white space
    /// around it, or in another Unicode form than NFC. [`key`](Self::key) gets a field without these checks.
    pub fn key_column(mut self, name: impl Into<String>) -> Self
    where
        K: DeserializeOwned,
    {
        let name = name.into();
        self.decoder.settings.key_column = Some(name.clone());
        self.decoder.key = Key::Column(key::KeyColumn::new(name));
        self
    }

    /// Computes the time of each row, as a [`Timestamp`] or in milliseconds since the epoch.
    ///
    /// If the function returns an `i64` field, ISO 8601 text and Parquet timestamps are converted to milliseconds, but
    /// plain numbers are not. Reading fails if the first row's number appears to be in another unit, such as seconds.
    pub fn time<T: Into<i64> + 'static>(mut self, time: impl Fn(&V) -> T + Send + 'static) -> Self {
        // A `Timestamp` normally converts the unit itself. But with `#[serde(flatten)]` (`Shape::Map`), serde buffers
        // the fields before it knows their types, so the number is not converted and must be checked.
        self.is_unit_unchecked =
            TypeId::of::<T>() != TypeId::of::<Timestamp>() || self.decoder.settings.shape == Shape::Map;
        self.decoder.settings.time_column = None;
        self.decoder.settings.time_of_day_column = None;
        self.decoder.time = Some(Box::new(move |value| time(value).into()));
        self
    }

    /// Reads the time from a column, which need not be a field of `V`. The column is parsed like a [`Timestamp`] field.
    pub fn time_column(mut self, name: impl Into<String>) -> Self {
        self.is_unit_unchecked = false;
        self.decoder.settings.time_column = Some(name.into());
        self.decoder.settings.time_of_day_column = None;
        self.decoder.time = None;
        self
    }

    /// Like [`time_column`](Self::time_column), for a date and a time of day in two columns. They are joined with a
    /// space, so a [`time_format`](Self::time_format) describes both.
    pub fn date_and_time_columns(self, date: impl Into<String>, time: impl Into<String>) -> Self {
        let mut input = self.time_column(date);
        input.decoder.settings.time_of_day_column = Some(time.into());
        input
    }

    /// Reads a row as a tombstone if this column is true. Its other fields may be empty, provided that the key and the
    /// time come from [`key_column`](Self::key_column) and [`time_column`](Self::time_column).
    pub fn tombstone_column(mut self, name: impl Into<String>) -> Self {
        self.decoder.settings.tombstone_column = Some(name.into());
        self
    }

    /// Parses times with a [`strptime` format](https://docs.rs/jiff/1/jiff/fmt/strtime/), such as `%d/%m/%Y %H:%M`.
    /// Times without an offset are in UTC. ISO 8601 text is still accepted. A year of two digits needs `%y`.
    pub fn time_format(mut self, format: impl Into<String>) -> Self {
        self.decoder.settings.times.format = Some(format.into());
        self
    }

    /// Sets the unit of numbers in the time column and in [`Timestamp`] fields. By default, the unit is detected for
    /// each number, by choosing the unit that gives a date between the years 1980 and 2286.
    pub fn time_unit(mut self, unit: TimeUnit) -> Self {
        self.decoder.settings.times.unit = Some(unit);
        self
    }

    /// Sorts the rows by time. Rows with equal times stay in the order of the file names and lines.
    pub fn sort(mut self) -> Self {
        self.order = RowOrder::Sort;
        self
    }

    /// Processes the rows unsorted, in the order of the file names and lines. Out-of-order rows may then be late.
    pub fn arrival_order(mut self) -> Self {
        self.order = RowOrder::Arrival;
        self
    }

    /// Reads a field from a column with another name.
    ///
    /// The column is then required, even if the field is an `Option` or has a default.
    pub fn column(mut self, field: impl Into<String>, column: impl Into<String>) -> Self {
        let (field, renamed) = (field.into(), &mut self.decoder.settings.column_by_field);
        renamed.retain(|(other, _)| *other != field);
        renamed.push((field, column.into()));
        self
    }

    /// Allows the input to have no column for this field, which must be an `Option` or have a default.
    ///
    /// By default, a field that no row has is an error, because its column may have another name. The error precedes
    /// the first row, but comes at the end of a pipe. The fields of nested and flattened structs are not checked.
    pub fn optional_column(mut self, field: impl Into<String>) -> Self {
        self.decoder.settings.optional_fields.push(field.into());
        self
    }

    /// Reads a column as text even if it contains only digits. This is needed where the field's type is not known to
    /// the reader, and is therefore guessed: in a `serde_json::Value`, and in a struct with `#[serde(flatten)]`.
    pub fn text_column(mut self, name: impl Into<String>) -> Self {
        self.decoder.settings.text_columns.push(name.into());
        self
    }

    /// Sets the delimiter of CSV. By default, a comma, semicolon, tab or `|` is detected.
    pub fn delimiter(mut self, delimiter: char) -> Self {
        self.decoder.settings.delimiter = Some(delimiter);
        self
    }

    /// Sets the decimal mark of CSV, or of the text columns of Parquet, to `'.'` or `','`. By default, it is detected.
    pub fn decimal_mark(mut self, mark: char) -> Self {
        self.decoder.settings.decimal_mark = Some(mark);
        self
    }

    /// Sets the line of the CSV header, counted from 1. By default, it is detected among the first 20 rows.
    pub fn header_line(mut self, line: u64) -> Self {
        self.decoder.settings.header_line = Some(line);
        self
    }

    /// Sets how CSV fields are quoted. The default is [`Quoting::Doubled`]. Text after a closing quote ends the input
    /// if its field is read, or if its row spans lines or differs from the header in width.
    ///
    /// A stray quote that starts a field and one that ends a later field of that column are valid CSV, and join the
    /// lines between them. Set [`Quoting::None`] for such files.
    pub fn quoting(mut self, quoting: Quoting) -> Self {
        self.decoder.settings.quoting = quoting;
        self
    }

    /// Names the columns of CSV without a header. An empty name skips its column. Together with
    /// [`header_line`](Self::header_line), the names replace that line. Reading fails if their number fits no row,
    /// or if the first row looks like a header. `header_line(0)` declares that row to be data.
    ///
    /// To read `a::b`, set `delimiter(':')` and skip the empty column.
    pub fn column_names(mut self, names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.decoder.settings.column_names = Some(names.into_iter().map(Into::into).collect());
        self
    }

    /// Reads CSV without a byte-order mark as Windows-1252, which covers Latin-1. By default, a row that is not UTF-8 is
    /// a bad row, and such a header is an error. With this option, a row in UTF-8 is an error unless it is all ASCII.
    pub fn windows_1252(mut self) -> Self {
        self.decoder.settings.is_windows_1252 = true;
        self
    }

    /// Returns the column names of the first file. For JSON Lines, these are the fields of its first row.
    ///
    /// # Errors
    /// If no file matches, or the first one is unreadable.
    pub fn columns(&self) -> Result<Vec<String>, Error> {
        let (path, _) = &self.paths()?[0];
        let mut source =
            source::open(path, &self.decoder.settings).map_err(|problem| problem.into_error(path.display()))?;
        while source.names().is_empty() {
            match source.advance() {
                Ok(false) => break,
                Err(problem) if !problem.is_row_error() => return Err(problem.into_error(path.display())),
                _ => {}
            }
        }
        Ok(source.names().to_vec())
    }

    fn paths(&self) -> Result<Vec<(PathBuf, u64)>, Error> {
        paths::expand(&self.pattern, self.decoder.settings.format)
            .map_err(|problem| problem.into_error(self.pattern.display()))
    }

    fn read(&mut self) -> Result<Option<Row<K, V>>, InputError> {
        if self.files.is_none() {
            let paths = self.paths().map_err(InputError::Fatal)?;
            self.decoder.settings.are_names_confirmed = presence::confirm_names(&paths, &self.decoder.settings)
                .map_err(|problem| problem.into_input_error(self.pattern.display()))?;
            (self.decoder.unseen, self.has_values) = (UnseenFields::of::<V>(&self.decoder.settings), false);
            self.files = Some(Merge::new(paths, self.order == RowOrder::Sorted, &self.decoder)?);
        }
        let row = self
            .files
            .as_mut()
            .map_or(Ok(None), |files| files.next(&self.decoder))?;
        if let Some(row) = &row
            && std::mem::take(&mut self.is_unit_unchecked)
            && self.decoder.settings.times.unit != Some(TimeUnit::Milliseconds)
            && let Some(unit) = TimeUnit::detect(row.timestamp.into()).filter(|unit| *unit != TimeUnit::Milliseconds)
        {
            let problem = Problem::setting(
                format!("`time` must return milliseconds, but the time appears to be in {unit:?}").to_lowercase(),
                "use `time_column`, or a field of type `Timestamp`; if the time is right, set `time_unit` to milliseconds",
            );
            return Err(problem.into_input_error(self.current_position()));
        }
        self.check_fields(row.as_ref()).map_err(InputError::Fatal)?;
        Ok(row)
    }

    /// Fails if a field occurs in no row. `row` is the row that is about to be returned, or `None` at the end.
    fn check_fields(&mut self, row: Option<&Row<K, V>>) -> Result<(), Error> {
        let Decoder { unseen, settings, .. } = &self.decoder;
        let checked = match row {
            Some(row) if row.value.is_some() && !self.has_values => {
                self.has_values = true;
                unseen.check_ahead(&self.paths()?, settings)
            }
            None if self.has_values => unseen.check(),
            _ => Ok(()),
        };
        checked.map_err(|problem| problem.into_error(self.pattern.display()))
    }

    fn current_position(&self) -> String {
        let position = self.files.as_ref().and_then(Merge::position);
        position.unwrap_or_else(|| self.pattern.display().to_string())
    }
}

impl<V: DeserializeOwned + Send + 'static, K: Send + 'static> Input for FileInput<V, K> {
    type Key = K;
    type Value = V;

    fn next_row(&mut self) -> Result<Option<Row<K, V>>, InputError> {
        if let Some(error) = &self.failure {
            return Err(InputError::Fatal(error.clone()));
        }
        self.read().inspect_err(|error| {
            if let InputError::Fatal(error) = error {
                self.failure = Some(error.clone());
            }
        })
    }

    fn position(&self) -> String {
        self.current_position()
    }

    fn progress(&self) -> Option<f64> {
        self.files.as_ref().map_or(Some(0.0), Merge::progress)
    }

    fn order(&self) -> RowOrder {
        self.order
    }

    fn rewind(&mut self) -> bool {
        self.files = None;
        // Only regular files can be read again. Reopening a pipe would block, or would return different rows.
        self.paths()
            .is_ok_and(|paths| paths.iter().all(|(path, _)| path.is_file()))
    }

    fn reads(&self, file: &Path) -> bool {
        paths::includes(&self.pattern, self.decoder.settings.format, file)
    }
}

impl<V, K> fmt::Debug for FileInput<V, K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("FileInput").field(&self.pattern).finish()
    }
}
