//! Each command, on the cluster in memory.

mod dead_letters;
mod looking;
mod replay_safety;
mod reset;
#[path = "../support/mod.rs"]
mod support;
mod topology;
