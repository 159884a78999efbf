//! What topologies do, where the recorded cases of Kafka Streams do not reach.

mod asynchronous;
mod build_errors;
mod deduplicate;
mod default_serdes;
mod deferred_results;
mod drawing;
mod driver;
mod handlers;
mod headers;
mod naming;
mod once;
mod optimization;
mod own_serdes;
mod processors;
mod rolling;
mod shorthands;
mod speed_warnings;
mod stores;
mod stream_time;
mod suppress;
mod table_joins;
mod timers;
mod transform_values;
mod ttl;
mod windows;
mod wrapper;
