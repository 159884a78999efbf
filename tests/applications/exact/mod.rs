//! Topologies of `StreamsBuilder::exact()`.

mod custom_windows;
mod implied;
mod rejections;
mod retractions;
mod skipped_rows;
