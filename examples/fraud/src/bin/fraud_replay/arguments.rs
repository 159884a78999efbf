//! The command line, and the files that it names.
use std::path::{Path, PathBuf};

use clap::Parser;
use millstream_files::{FileInput, FileOutput, Quoting, TimeUnit};
use serde::de::DeserializeOwned;

use crate::{columns::Columns, rules::Verdict};

/// Finds fraud in a file of card payments, without a broker.
#[derive(Parser)]
// A suggested command appends a flag that the user may have given already.
#[command(args_override_self = true)]
pub(crate) struct Arguments {
    /// A CSV, JSON Lines or Parquet file, a directory, or a quoted pattern such as '2025/*.csv.gz'.
    file: PathBuf,
    #[command(flatten)]
    pub(crate) columns: Columns,
    /// Write all alerts to this file, in the format of its extension.
    #[arg(long, value_name = "FILE")]
    pub(crate) output: Option<PathBuf>,
    /// The format of times that are not ISO 8601, such as '%d/%m/%Y %H:%M'.
    #[arg(long, value_name = "FORMAT")]
    pub(crate) time_format: Option<String>,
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
    /// Read CSV rows that are not UTF-8 as Windows-1252.
    #[arg(long)]
    windows_1252: bool,
}

impl Arguments {
    pub(crate) fn input<V: DeserializeOwned>(&self) -> FileInput<V> {
        let mut input = FileInput::open(&self.file).sort();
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

    pub(crate) fn alert_file(&self) -> Result<Option<FileOutput<Verdict>>, String> {
        match &self.output {
            Some(path) if self.may_read(path) => Err(format!(
                "{} may be part of the input; give `--output` another file, or another directory",
                path.display()
            )),
            Some(path) => Ok(Some(FileOutput::create(path).key_column("card").time_column("time"))),
            None => Ok(None),
        }
    }

    /// A pattern is assumed to match every existing file below its fixed part.
    fn may_read(&self, path: &Path) -> bool {
        let is_fixed = |part: &&Path| part.exists() || !part.to_string_lossy().contains(['*', '?', '[']);
        let root = self
            .file
            .ancestors()
            .find(is_fixed)
            .and_then(|part| Path::new(".").join(part).canonicalize().ok());
        root.zip(path.canonicalize().ok())
            .is_some_and(|(root, path)| path.starts_with(root))
    }
}
