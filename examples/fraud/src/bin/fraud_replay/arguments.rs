//! The command line, and the files that it names.
use std::path::PathBuf;

use clap::Parser;
use millstream_examples_common::files::check_output;
use millstream_files::{FileInput, FileOutput, flags::FileFlags};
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
    #[command(flatten)]
    pub(crate) flags: FileFlags,
}

impl Arguments {
    pub(crate) fn input<V: DeserializeOwned>(&self) -> FileInput<V> {
        self.flags.open(&self.file).sort()
    }

    pub(crate) fn alert_file(&self) -> Result<Option<FileOutput<Verdict>>, String> {
        let Some(path) = &self.output else { return Ok(None) };
        check_output(&self.input::<Verdict>(), path)?;
        Ok(Some(FileOutput::create(path).key_column("card").time_column("time")))
    }
}
