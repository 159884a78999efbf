//! Tests of `StreamsBuilder::exact()`.

mod custom_windows;
mod retractions;
mod skipped_rows;
