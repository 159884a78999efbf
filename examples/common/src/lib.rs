//! Code shared by the examples: arguments, cluster setup, logging and random input.
pub mod files;
pub mod log;
pub mod random;
pub mod setup;

/// The error type of the examples. They only print errors and never inspect them.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;
