//! What the examples share: arguments, the cluster and start-up, logging, and random input.
pub mod log;
pub mod random;
pub mod setup;

/// Error of an example: something to print.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;
