//! The Java peer's workloads on Millstream, and the measurements of the benchmark programs.
pub mod input;
pub mod measure;
pub mod transform;
pub mod workload;

/// An error that is only printed.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;
