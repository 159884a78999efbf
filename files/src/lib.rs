//! CSV, JSON Lines and Parquet files for replays and warm starts.
//!
//! [`FileInput`] and [`FileOutput`] choose the format by the file's extension. To choose it explicitly, use [`Csv`],
//! [`JsonLines`] or `Parquet` (cargo feature `parquet`). A row can be any type that implements serde's traits.
//!
//! ```no_run
//! use millstream_files::{FileInput, FileOutput, Timestamp};
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct Payment {
//!     card: String,
//!     at: Timestamp,
//!     amount: f64,
//! }
//!
//! let input = FileInput::<Payment>::open("2025/*.csv.gz").key(|p| p.card.clone()).time(|p| p.at);
//! let output = FileOutput::<Payment>::create("suspicious.jsonl");
//! ```
#![warn(missing_debug_implementations)]
#[cfg(feature = "_flags")]
pub mod flags;
mod format;
#[cfg(doctest)]
#[doc = include_str!("../../docs/files.md")]
mod manual {}
mod problem;
mod read;
mod time;
mod write;

#[cfg(feature = "parquet")]
pub use format::Parquet;
pub use format::{Csv, JsonLines};
pub use read::{FileInput, Quoting, list_columns};
pub use time::{TimeUnit, Timestamp};
pub use write::FileOutput;

/// The maximum size of a CSV row or a JSON line. It also bounds the search for the end of an unclosed quote.
const MAX_ROW_BYTES: usize = 8 << 20;
/// The maximum number of columns of a file, or of fields of a struct in it.
const MAX_COLUMNS: usize = 10_000;
/// The spellings of null in CSV, besides an empty field. In quotes, they are text.
const NULL_WORDS: [&str; 3] = ["NULL", "null", "\\N"];
/// The column name for a value that is not a struct or a map, such as a plain `i64`.
const VALUE_COLUMN: &str = "value";
