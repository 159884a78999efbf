//! The background work on state: opens and restores tasks, follows standby replicas and global stores, and maintains
//! their topics.
//!
//! - `updater` opens and restores tasks. `identity` checks their offsets and stores against the current logs.
//! - `idle` keeps a database open between two roles.
//! - `standby` follows changelogs, and `staleness` bounds how far a replica is behind.
//! - `globals` loads the global stores, and finds the time up to which versioned ones are complete.

pub(crate) mod globals;
pub(crate) mod history;
pub(crate) mod identity;
pub(crate) mod idle;
mod lookups;
pub(crate) mod positions;
mod restore_consumer;
pub(crate) mod source_tables;
mod staleness;
pub(crate) mod standby;
mod standby_offsets;
mod state_cleaner;
mod tombstone_retention;
pub(crate) mod updater;
pub(crate) mod upkeep;
