//! The input options as command-line flags of `clap`, as the examples and the command-line tool have them.
use std::{io::BufRead, path::Path};

use serde::de::DeserializeOwned;

use crate::{
    FileInput, Quoting, TimeUnit,
    format::Format,
    read::{key::SUSPECT_FORMS, text::Text},
};
pub use crate::{
    format::extension,
    read::untyped::{ColumnTypes, UntypedRow},
};

/// Opens a text file as UTF-8, whatever its encoding and compression.
pub fn open_text(path: &Path) -> Result<Box<dyn BufRead + Send>, millstream::Error> {
    let text = Text::open(path).map_err(|problem| problem.into_error(path.display()))?;
    Ok(text.reader)
}

/// Returns a warning for each way in which a text key may differ from one that looks the same.
pub fn key_warnings(key: &str) -> impl Iterator<Item = &'static str> {
    let found = SUSPECT_FORMS.iter().filter(move |(is_suspect, _)| is_suspect(key));
    found.map(|(_, warning)| *warning)
}

#[allow(
    missing_docs,
    reason = "clap would print the comment as the description of the command"
)]
#[derive(clap::Args, Debug)]
pub struct FileFlags {
    /// The format of files without a known extension.
    #[arg(long, value_name = "FORMAT", ignore_case = true)]
    file_format: Option<Format>,
    /// The format of times that are not ISO 8601, such as '%d/%m/%Y %H:%M'.
    #[arg(long, value_name = "FORMAT")]
    pub time_format: Option<String>,
    /// The unit of times that are numbers: d, h, s, ms, us or ns (default: detected).
    #[arg(long, value_name = "UNIT")]
    time_unit: Option<TimeUnit>,
    /// The delimiter of CSV (default: detected).
    #[arg(long, value_name = "CHARACTER")]
    delimiter: Option<char>,
    /// The decimal mark of CSV: . or , (default: detected).
    #[arg(long, value_name = "CHARACTER")]
    decimal_mark: Option<char>,
    /// The line of the CSV header (default: detected).
    #[arg(long, value_name = "NUMBER")]
    header_line: Option<u64>,
    /// The quoting of CSV: doubled, backslash (Spark), none or postgres-text.
    #[arg(long, value_name = "KIND", default_value = "doubled")]
    quoting: Quoting,
    /// The columns of CSV without a header, such as card,,amount. An empty name skips its column.
    #[arg(long, value_name = "NAMES")]
    column_names: Option<String>,
    /// Read CSV as Windows-1252, unless it has a byte-order mark.
    #[arg(long)]
    windows_1252: bool,
}

impl FileFlags {
    /// Opens the files of a pattern with these options.
    pub fn open<V: DeserializeOwned>(&self, pattern: &Path) -> FileInput<V> {
        let mut input = FileInput::new(pattern, self.file_format);
        input = self.time_format.iter().fold(input, FileInput::time_format);
        input = self.time_unit.into_iter().fold(input, FileInput::time_unit);
        input = self.delimiter.into_iter().fold(input, FileInput::delimiter);
        input = self.decimal_mark.into_iter().fold(input, FileInput::decimal_mark);
        input = self.header_line.into_iter().fold(input, FileInput::header_line);
        if let Some(names) = &self.column_names {
            input = input.column_names(names.split(',').map(str::trim));
        }
        if self.windows_1252 {
            input = input.windows_1252();
        }
        input.quoting(self.quoting)
    }

    /// Replaces the options that an error names with their flags.
    pub fn name_in(error: &str) -> String {
        let error = error.replace("call `windows_1252`", "add `windows_1252`").replace(
            "name the format: Csv, JsonLines or Parquet",
            "set `--file-format` for an input",
        );
        let options = "time_format time_unit delimiter decimal_mark header_line quoting column_names windows_1252";
        options.split(' ').fold(error, |error, option| {
            error.replace(&format!("`{option}`"), &format!("`--{}`", option.replace('_', "-")))
        })
    }
}
