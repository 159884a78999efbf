//! What is committed with offsets: its size, and what survives when offsets are replaced.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

#[path = "../support/mod.rs"]
mod support;

mod checkpoints;
mod clocks;
mod quota;
mod size;
