//! The options of a `FileInput`, and their validation.
use super::shape::Shape;
use crate::{Quoting, VALUE_COLUMN, format::Format, problem::Problem, time::TimeParser};

#[derive(Default)]
pub(super) struct Settings {
    /// The format, or `None` to select it by each file's extension.
    pub(super) format: Option<Format>,
    pub(super) shape: Shape,
    pub(super) key_column: Option<String>,
    pub(super) time_column: Option<String>,
    /// If this is set, `time_column` has only the date.
    pub(super) time_of_day_column: Option<String>,
    pub(super) tombstone_column: Option<String>,
    /// The `(field, column)` pairs from `FileInput::column`, for fields that are read from a column with another name.
    pub(super) column_by_field: Vec<(String, String)>,
    pub(super) optional_fields: Vec<String>,
    pub(super) text_columns: Vec<String>,
    pub(super) quoting: Quoting,
    /// Whether each name in the options occurs in some row. Only then does an omitted field count as null.
    pub(super) are_names_confirmed: bool,
    pub(super) column_names: Option<Vec<String>>,
    pub(super) is_windows_1252: bool,
    pub(super) times: TimeParser,
    pub(super) delimiter: Option<char>,
    pub(super) decimal_mark: Option<char>,
    pub(super) header_line: Option<u64>,
}

impl Settings {
    /// Returns the field names of the row type. The list is empty for types that accept any column.
    pub(super) fn fields(&self) -> &'static [&'static str] {
        match self.shape {
            Shape::Struct(fields) => fields,
            Shape::Single => &[VALUE_COLUMN],
            Shape::Map | Shape::RawJson => &[],
        }
    }

    /// Returns the columns from which the options read a field, the key, the time or the tombstone flag.
    pub(super) fn named_columns(&self) -> impl Iterator<Item = &String> {
        let renamed = self.column_by_field.iter().map(|(_, column)| column);
        renamed
            .chain(&self.key_column)
            .chain(&self.time_column)
            .chain(&self.time_of_day_column)
            .chain(&self.tombstone_column)
    }

    /// Returns the fields that the options name, each after its option.
    pub(super) fn named_fields(&self) -> impl Iterator<Item = (&'static str, &String)> {
        let renamed = self.column_by_field.iter().map(|(field, _)| ("column", field));
        renamed.chain(self.optional_fields.iter().map(|field| ("optional_column", field)))
    }

    /// Returns the names that a header is expected to have.
    pub(super) fn expected_names(&self) -> Vec<&str> {
        self.named_columns()
            .chain(&self.text_columns)
            .map(String::as_str)
            .chain(self.fields().iter().copied())
            .collect()
    }

    pub(super) fn check(&self, format: Format) -> Result<(), Problem> {
        let has_csv_option = self.delimiter.is_some()
            || self.header_line.is_some()
            || self.quoting != Quoting::Doubled
            || self.column_names.is_some()
            || self.is_windows_1252;
        let is_unknown = |field: &str| self.shape != Shape::Map && !self.fields().contains(&field);
        let cause = if has_csv_option && format != Format::Csv {
            "`column_names`, `windows_1252`, `quoting`, `delimiter` and `header_line` apply only to CSV".to_owned()
        } else if self.decimal_mark.is_some() && format == Format::JsonLines {
            "`decimal_mark` applies only to CSV and to the text columns of Parquet".to_owned()
        } else if self.delimiter.is_some_and(|c| !c.is_ascii() || "\"\r\n".contains(c)) {
            "the delimiter must be an ASCII character other than a quote or a line break".to_owned()
        } else if self.decimal_mark.is_some_and(|c| c != '.' && c != ',') {
            "the decimal mark must be '.' or ','".to_owned()
        } else if self.times.format.is_some() && self.times.unit.is_some() {
            "`time_format` and `time_unit` exclude each other".to_owned()
        } else if let Some((option, field)) = self.named_fields().find(|(_, field)| is_unknown(field)) {
            format!("`{option}` names the field `{field}`, which the type of the rows lacks")
        } else if self.shape == Shape::RawJson && (format != Format::JsonLines || !self.text_columns.is_empty()) {
            "raw JSON values need JSON Lines, and exclude `text_column`".to_owned()
        } else {
            return Ok(());
        };
        Err(Problem::setting(cause, "correct the options of the input"))
    }
}
