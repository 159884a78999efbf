//! Independent tests of applications on the in-memory cluster, compiled as one program.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a test fails by panicking"
)]

mod asynchronous;
mod at_least_once;
mod backlogs;
mod bad_state;
mod cached_joins;
mod client;
mod clock_input;
mod closing;
mod commit_overlap;
mod decoded_aggregates;
mod deferred_results;
mod deprecated_names;
mod due_work;
mod early_queries;
mod failures;
mod final_results;
mod foreign_key_deletions;
mod global_dead_letters;
mod global_tables;
mod http;
mod internal_topics;
mod json_errors;
mod keyed_operators;
mod log_identity;
mod long_work;
mod many_tasks;
mod memory_cluster;
mod metrics;
mod missing_topics;
mod mixed_versions;
mod more_partitions;
mod named_instances;
mod offset_reset;
mod old_state;
mod ordered;
mod ordered_lag;
mod queries;
mod query_completeness;
mod query_failover;
mod refused_records;
mod rolling;
mod shop;
mod slow_functions;
mod source_patterns;
mod source_tables;
mod speed_dependence;
mod standbys;
mod startup;
mod state_directory;
mod store_faults;
mod stream_threads;
mod stream_time;
#[path = "../support/mod.rs"]
mod support;
mod time_warnings;
mod timers;
mod versions;
mod web_ui;
mod word_count;
