//! Tracks which tasks are readable on this instance, and which instances host the other tasks. The runtime writes this
//! information, and queries and metrics read it.
pub(crate) mod assignment;
#[cfg(feature = "http")]
pub(crate) mod departures;
pub(crate) mod owners;
pub(crate) mod views;
