//! Code shared by the benchmark programs.
pub mod usage;

pub use millstream::prelude::BoxError;
