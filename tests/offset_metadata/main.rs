//! Tests the metadata that is committed with offsets: its size, and the results when it is lost or replaced.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

#[path = "../support/mod.rs"]
mod support;

mod checkpoints;
mod clocks;
mod quota;
mod size;
