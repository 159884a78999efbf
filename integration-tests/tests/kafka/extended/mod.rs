//! Tests that take minutes, or need old brokers or other servers.
mod beside_kafka_streams;
mod broker_limits;
mod chaos_smoke;
mod cluster_events;
mod kerberos;
mod kubernetes;
mod large_state;
mod more_partitions;
mod ordered_topologies;
mod page;
mod providers;
mod requests;
mod rules;
mod schema_registry;
mod sqlite_windows;
mod warm_start;
mod web_ui;
