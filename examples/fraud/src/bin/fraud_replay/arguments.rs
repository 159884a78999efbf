//! The command line, and the files that it names.
use std::path::{Path, PathBuf};

use clap::Parser;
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
