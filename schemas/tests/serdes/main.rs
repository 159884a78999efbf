//! Tests of the schema registry serdes: byte compatibility, schema evolution and registry failures.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod avro_resolution;
mod avro_types;
mod changed;
mod connect;
mod connect_columns;
mod connect_written;
mod debezium_source;
mod debezium_tables;
mod event_types;
#[path = "../../../tests/support/forwarding.rs"]
mod forwarding;
mod keys;
mod protobuf_enum;
mod protobuf_imports;
mod recorded;
mod registry_settings;
mod released;
mod remote_registry;
mod rules;
mod shop;
mod state_subjects;
mod support;
mod topologies;
