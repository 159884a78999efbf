//! Tests of the store types and their changelogs.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod global;
mod kept_headers;
mod lru;
mod record_buffer;
mod restore;
#[path = "../support/mod.rs"]
mod support;
mod suppress;
mod time_index;
