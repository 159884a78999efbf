//! The file formats. The types `Csv`, `JsonLines` and `Parquet` select a format regardless of the file's extension.
use std::{marker::PhantomData, path::Path};

use serde::{Serialize, de::DeserializeOwned};

use crate::{FileInput, FileOutput, problem::Problem};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "_flags", derive(clap::ValueEnum))]
pub(crate) enum Format {
    Csv,
    JsonLines,
    Parquet,
}

impl Format {
    pub(crate) fn from_extension(path: &Path) -> Result<Self, Problem> {
        match extension(path).as_str() {
            "csv" | "tsv" | "txt" => Ok(Self::Csv),
            "jsonl" | "ndjson" | "json" => Ok(Self::JsonLines),
            "parquet" | "pq" => Ok(Self::Parquet),
            _ => Err(Problem::setting(
                "the extension names no known format",
                "use a name that ends in .csv, .tsv, .jsonl or .parquet, or name the format: Csv, JsonLines or Parquet",
            )),
        }
    }
}

/// Returns the extension in lower case, ignoring `.gz`.
#[cfg_attr(not(feature = "_flags"), expect(unreachable_pub, reason = "only `flags` exports it"))]
pub fn extension(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
    let name = name.strip_suffix(".gz").unwrap_or(&name);
    name.rsplit_once('.').unwrap_or_default().1.to_owned()
}

#[cfg(not(feature = "parquet"))]
pub(crate) fn parquet_is_disabled() -> Problem {
    Problem::setting(
        "this program was built without Parquet",
        "enable the cargo feature `parquet` of millstream-files, or convert the file to CSV",
    )
}

macro_rules! format_type {
    ($(#[$attribute:meta])* $name:ident) => {
        $(#[$attribute])*
        #[derive(Debug)]
        pub struct $name<V, K = String>(PhantomData<fn() -> (V, K)>);

        impl<V, K> $name<V, K> {
            /// Like [`FileInput::open`], in this format.
            pub fn open(pattern: impl AsRef<Path>) -> FileInput<V, K>
            where
                V: DeserializeOwned,
            {
                FileInput::new(pattern.as_ref(), Some(Format::$name))
            }

            /// Like [`FileOutput::create`], in this format.
            pub fn create(path: impl AsRef<Path>) -> FileOutput<V, K>
            where
                V: Serialize,
            {
                FileOutput::new(path.as_ref(), Some(Format::$name))
            }
        }
    };
}

format_type! {
    /// Delimited text with a header, for values of type `V` and keys of type `K`.
    Csv
}
format_type! {
    /// One JSON value per line, for values of type `V` and keys of type `K`.
    JsonLines
}
#[cfg(feature = "parquet")]
format_type! {
    /// Apache Parquet, for values of type `V` and keys of type `K`.
    Parquet
}
