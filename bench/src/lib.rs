//! Code shared by the benchmark programs.
pub mod usage;

pub use millstream::prelude::BoxError;

/// Returns the median of one or more values.
pub fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<_> = values.collect();
    values.sort_by(f64::total_cmp);
    f64::midpoint(values[(values.len() - 1) / 2], values[values.len() / 2])
}
