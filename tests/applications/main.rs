//! Applications on the cluster in memory, in one program: what each file compares is independent of the others.

mod backlogs;
mod bad_state;
mod client;
mod closing;
mod failures;
mod final_results;
mod global_tables;
mod http;
mod internal_topics;
mod json_errors;
mod log_identity;
mod long_work;
mod memory_cluster;
mod metrics;
mod missing_topics;
mod mixed_versions;
mod more_partitions;
mod offset_reset;
mod old_state;
mod queries;
mod query_completeness;
mod refused_records;
mod slow_functions;
mod source_patterns;
mod source_tables;
mod standbys;
mod startup;
mod state_directory;
mod store_faults;
mod stream_threads;
mod stream_time;
#[path = "../support/mod.rs"]
mod support;
mod time_warnings;
mod versions;
mod word_count;
