//! Tests of changes to a deployed application, on the in-memory cluster. They share a program to compile less.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod deployments;
mod migrations;
mod more_partitions;
mod offset_metadata;
#[path = "../support/mod.rs"]
mod support;
