//! Topologies of `StreamsBuilder::exact()`.

mod custom_windows;
mod exceptions;
mod implied;
mod partitions;
mod placement;
mod rejections;
mod retractions;
mod skipped_rows;
