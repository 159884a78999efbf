//! Tests topology behaviour that the conformance cases, which were recorded from Kafka Streams, do not cover.

mod asynchronous;
mod build_errors;
mod custom_windows;
mod deduplicate;
mod default_serdes;
mod deferred_results;
mod drawing;
mod driver;
mod empty_groups;
mod handlers;
mod headers;
mod naming;
mod nulls;
mod once;
mod optimization;
mod own_serdes;
mod own_time;
mod processors;
mod random;
mod reused_json;
mod rolling;
mod routes;
mod shorthands;
mod speed_warnings;
mod std_traits;
mod stores;
mod stream_time;
#[path = "../support/mod.rs"]
mod support;
mod suppress;
mod table_joins;
mod timers;
mod transform_values;
mod ttl;
mod windows;
mod wrapper;
