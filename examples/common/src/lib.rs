//! Code shared by the examples: arguments, cluster setup, logging and random input.
pub mod log;
pub mod random;
pub mod setup;

/// An error that is only printed.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;
