//! The sans-I/O state machines of Millstream: tasks, commits, restoration and group membership.
//!
//! They take the time as an argument and reach Kafka only through the polled client traits, so the same code runs on
//! threads and in the simulator. Only what the crate `millstream` re-exports is a stable API.
#![forbid(unsafe_code)]

#[doc(hidden)]
pub mod assignor;
#[doc(hidden)]
pub mod clock;
#[doc(hidden)]
pub mod commit;
pub mod error;
#[doc(hidden)]
pub mod membership;
#[doc(hidden)]
pub mod mutants;
#[cfg(test)]
#[path = "../../tests/corpus/replay.rs"]
mod replay;
#[doc(hidden)]
pub mod restore;
#[doc(hidden)]
pub mod task;

use millstream_cluster::{self as cluster, failpoint, log_throttle};
use millstream_dsl as dsl;
use millstream_state as state;
