//! What the benchmark programs share.
pub mod usage;

pub use millstream::prelude::BoxError;
