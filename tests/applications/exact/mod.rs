//! Topologies of `StreamsBuilder::exact()`.

mod advice;
mod backlog;
mod broker_time;
mod custom_windows;
mod cycles;
mod deduplication;
mod empty_rows;
mod exceptions;
mod failover;
mod foreign_joins;
mod implied;
mod lagging;
mod own_results;
mod partitions;
mod pending_timers;
mod placement;
mod rejections;
mod requests;
mod retractions;
mod sequential;
mod sessions;
mod shared_outputs;
mod skipped_rows;
mod sorting;
mod values;
mod waits;
