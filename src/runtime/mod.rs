//! Drives the sans-I/O state machines with threads, clocks and I/O.
//!
//! Each thread repeatedly calls the `step(now)` method of a state machine, which returns when to call it again. The
//! simulator can therefore run all of them on a single thread.
//! - [`stream`] threads own their tasks, and fetch, process, punctuate and commit.
//! - The [`updater`] opens, restores and closes databases, so that running tasks never wait for another task's I/O.
//! - The [`globals`] thread loads the global stores before the stream threads start, then keeps them up to date.
//! - The [`control`] thread sends the heartbeats of all members, independently of processing.

pub(crate) mod assembly;
pub(crate) mod calls;
pub(crate) mod coarse_clock;
pub(crate) mod connect;
pub(crate) mod control;
pub(crate) mod deployment;
#[cfg(feature = "rocksdb")]
mod exit;
pub(crate) mod globals;
pub(crate) mod history;
mod horizon;
pub(crate) mod identity;
pub(crate) mod link;
mod lookups;
pub(crate) mod patterns;
pub(crate) mod positions;
mod restore_consumer;
pub(crate) mod source_counts;
mod source_tables;
pub(crate) mod sources;
pub(crate) mod spawn;
pub(crate) mod spill;
mod staleness;
pub(crate) mod stall;
pub(crate) mod standby;
mod standby_offsets;
pub(crate) mod startup;
mod state_cleaner;
pub(crate) mod state_dir;
pub(crate) mod state_machine;
pub(crate) mod state_move;
pub(crate) mod steps;
pub(crate) mod stream;
mod tombstone_retention;
pub(crate) mod topology;
pub(crate) mod updater;
pub(crate) mod upkeep;
pub(crate) mod wake;

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

pub use stall::Stall;
pub use state_machine::State;

/// The default timeout of a blocking admin request.
const REQUEST_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);

/// Hashes a value. The result can differ between Rust releases, so only this process may compare it.
fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

/// When to call a state machine's `step` again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    /// Immediately.
    Again,
    /// When woken, or at this time on the monotonic clock.
    WaitUntil(std::time::Duration),
    /// Never.
    Stopped,
}
