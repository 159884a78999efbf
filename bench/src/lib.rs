//! Code shared by the benchmark programs.
pub mod bids;
pub mod digest;
pub mod input;
pub mod recommendations;
pub mod usage;

use std::time::Duration;

pub use millstream::prelude::BoxError;

/// JVM options for measuring latency. With its initial heap, a broker pauses for 30 ms or more every second, which alone
/// would decide the 99th percentile.
pub const BROKER_HEAP: [&str; 4] = ["-Xms2g", "-Xmx2g", "-Xmn1536m", "-XX:+AlwaysPreTouch"];

/// Returns the median of one or more values.
pub fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<_> = values.collect();
    values.sort_by(f64::total_cmp);
    f64::midpoint(values[(values.len() - 1) / 2], values[values.len() / 2])
}

/// Returns percentiles of `latencies` in seconds, or `None` if there are no latencies.
pub fn percentiles<const N: usize>(mut latencies: Vec<Duration>, percents: [usize; N]) -> Option<[f64; N]> {
    latencies.sort_unstable();
    let last = latencies.len().checked_sub(1)?;
    Some(percents.map(|percent| latencies[last * percent / 100].as_secs_f64()))
}
