//! Topologies of `StreamsBuilder::exact()`.

mod broker_time;
mod custom_windows;
mod empty_rows;
mod exceptions;
mod failover;
mod implied;
mod partitions;
mod placement;
mod rejections;
mod requests;
mod retractions;
mod skipped_rows;
mod waits;
