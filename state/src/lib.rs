//! Transactional state stores for stream tasks.
//!
//! Each task has one database with a column family per store. Uncommitted writes go to a per-store overlay, which
//! serves as write buffer, record cache and transaction buffer. A commit writes the overlay and its changelog offsets
//! in one atomic batch. The crate does not depend on Kafka: changelog records go to a `ChangeLogger`.
#![forbid(unsafe_code)]
#![warn(missing_debug_implementations)]
mod database;
#[cfg(test)]
mod decoders;
mod error;
mod format;
mod headers;
mod instance;
/// For the other crates of Millstream. It is no API, and changes with any release.
#[doc(hidden)]
pub mod internal;
mod rows;
mod spec;
mod stores;
mod task;
#[cfg(test)]
mod test_random;

pub use database::disk::MemoryDisk;
pub use error::{Result, StateError};
pub use headers::{Header, Headers};
pub use instance::engine::{StateEngine, clean_up};
use internal::*;
pub use spec::{StoreBackend, StoreKind, StoreSpec};
