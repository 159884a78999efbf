//! Tests of each command on the in-memory cluster.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod connectors;
mod dead_letters;
mod inspect;
mod late_replay;
mod read;
mod replay_safety;
mod reset;
#[path = "../support/mod.rs"]
mod support;
mod topology;
mod versions;
mod write;
