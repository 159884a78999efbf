//! Topologies of `StreamsBuilder::exact()`.

mod broker_time;
mod custom_windows;
mod implied;
mod placement;
mod rejections;
mod retractions;
mod skipped_rows;
mod waits;
