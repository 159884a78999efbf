//! The sans-I/O state machines of Millstream: tasks, commits, restoration and group membership.
//!
//! They take the time as an argument and reach Kafka only through the polled client traits, so the same code runs on
//! threads and in the simulator. Only what the crate `millstream` re-exports is a stable API.
#![forbid(unsafe_code)]

#[expect(missing_docs, reason = "internal to the runtime")]
pub mod assignor;
pub mod clock;
#[expect(missing_docs, reason = "internal to the runtime")]
pub mod commit;
pub mod error;
pub mod membership;
pub mod mutants;
#[cfg(test)]
#[path = "../../fuzz/replay.rs"]
mod replay;
#[expect(missing_docs, reason = "internal to the runtime")]
pub mod restore;
#[expect(missing_docs, reason = "internal to the runtime")]
pub mod task;

use millstream_cluster::{self as cluster, failpoint, log_throttle};
use millstream_dsl as dsl;
use millstream_state as state;
