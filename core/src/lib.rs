//! The sans-I/O state machines of Millstream: tasks, commits, restoration and group membership.
//!
//! They take the time as an argument and reach Kafka only through the polled client traits, so the same code runs on
//! threads and in the simulator. Only `error` is an API, through the crate `millstream`.
#![forbid(unsafe_code)]
#![allow(missing_docs, reason = "only `error` is an API")]

mod assignor;
mod clock;
mod commit;
#[warn(missing_docs)]
pub mod error;
mod membership;
mod mutants;
mod progress;
#[cfg(test)]
#[path = "../../tests/corpus/replay.rs"]
mod replay;
mod restore;
mod task;

use millstream_cluster::{
    self as cluster,
    internal::{failpoint, log_throttle},
};
use millstream_dsl as dsl;
use millstream_state as state;

/// For the other crates of Millstream. It is no API, and changes with any release.
#[doc(hidden)]
pub mod internal {
    pub mod assignor {
        pub use crate::assignor::*;
    }
    pub mod clock {
        pub use crate::clock::*;
    }
    pub mod commit {
        pub use crate::commit::*;
    }
    pub mod membership {
        pub use crate::membership::*;
    }
    pub mod mutants {
        pub use crate::mutants::*;
    }
    pub mod progress {
        pub use crate::progress::*;
    }
    pub mod restore {
        pub use crate::restore::*;
    }
    pub mod task {
        pub use crate::task::*;
    }
}
