//! Drives the sans-I/O state machines with threads, clocks and I/O.
//!
//! Each thread repeatedly calls the `step(now)` method of a state machine, which returns when to call it again. The
//! simulator can therefore run all of them on a single thread.
//! - [`stream`] threads own their tasks, and fetch, process, punctuate and commit.
//! - The [`updater`](restore::updater) opens, restores and closes databases, so that running tasks never wait for another task's I/O.
//! - The [`globals`](restore::globals) thread loads the global stores before the stream threads start, then keeps them up to date.
//! - The [`control`] thread sends the heartbeats of all members, independently of processing.

pub(crate) mod connectors;
pub(crate) mod control;
pub(crate) mod instance;
pub(crate) mod io;
pub(crate) mod progress;
pub(crate) mod restore;
pub(crate) mod shared;
pub(crate) mod startup;
pub(crate) mod stream;
pub(crate) mod topics;
pub(crate) mod versions;

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

pub use shared::{stall::Stall, state_machine::State};
pub use startup::DeploymentPlan;

use crate::cluster::ErrorClass;

/// The default timeout of a blocking admin request.
const REQUEST_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);

fn is_transient(class: ErrorClass) -> bool {
    matches!(class, ErrorClass::Retry | ErrorClass::Unknown)
}

/// Hashes a value. The result can differ between Rust releases, so only this process may compare it.
pub(crate) fn hash(value: impl Hash) -> u64 {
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
