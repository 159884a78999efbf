//! Tests against real Kafka. Those with `extended::` in their path run only in `cargo xtask test --all`.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    reason = "tests fail by panicking, and print their measurements"
)]

mod asynchronous;
mod backfills;
mod bad_input;
mod behaviour;
mod classic_groups;
mod client;
mod commands;
mod connectors;
mod deployments;
mod exactly_once_kill;
mod examples;
mod extended;
mod global_tables;
mod harness;
mod log_identity;
mod moved_state;
mod producer;
mod promotion;
mod scenarios;
mod secured;
mod standbys;
mod support;
mod versions;
