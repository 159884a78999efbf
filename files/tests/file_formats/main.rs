//! Tests of the readers and writers, through the public API.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod bad_input;
mod decoders;
mod dialects;
#[cfg(feature = "parquet")]
mod exports;
#[path = "../../../tests/corpus/replay.rs"]
mod fuzz;
mod json_arrays;
mod misreads;
#[cfg(feature = "zstd")]
mod other_tools;
#[cfg(feature = "parquet")]
mod outputs;
mod overwrites;
#[cfg(feature = "parquet")]
mod parquet_types;
mod properties;
#[cfg(feature = "parquet")]
mod replays;
mod several_files;
mod support;
mod times;
