//! Tests of persistent state: directories, crashes and formats.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod batched_reads;
mod copied_disk;
mod crash;
mod crash_inside;
mod formats;
mod layout;
mod many_tasks;
mod model;
#[path = "../support/mod.rs"]
mod support;
