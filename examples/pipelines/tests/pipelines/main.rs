//! Tests the pipeline examples against real servers on loopback, while processes are killed and restarted.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod database;
mod queue;
mod redis_sink;
mod support;
