//! Duration histograms. The buckets are fixed, so that the histograms of several instances can be summed.

use std::time::Duration;

/// Upper bounds in milliseconds.
const BOUNDS_MS: [u32; 17] = [
    1, 2, 5, 10, 20, 50, 100, 200, 500, 1_000, 2_000, 5_000, 10_000, 30_000, 60_000, 300_000, 3_600_000,
];

/// The mutable form of a [`Histogram`]. `counts` has one entry per bound, and a last entry for larger samples.
#[derive(Clone, Debug, Default)]
pub(crate) struct Samples {
    counts: [u64; BOUNDS_MS.len() + 1],
    sum: Duration,
}

impl Samples {
    pub(crate) fn add(&mut self, took: Duration) {
        let bucket = BOUNDS_MS.partition_point(|bound| Duration::from_millis(u64::from(*bound)) < took);
        if let Some(count) = self.counts.get_mut(bucket) {
            *count += 1;
        }
        self.sum = self.sum.saturating_add(took);
    }

    pub(crate) fn histogram(&self) -> Histogram {
        let bounds = BOUNDS_MS.iter().map(|ms| f64::from(*ms) / 1_000.0);
        let mut count = 0;
        let cumulative_bucket = |(bound, n): (f64, &u64)| {
            count += n;
            (bound, count)
        };
        let buckets = bounds
            .chain([f64::INFINITY])
            .zip(&self.counts)
            .map(cumulative_bucket)
            .collect::<Vec<_>>();
        Histogram {
            count,
            sum_seconds: self.sum.as_secs_f64(),
            buckets,
        }
    }
}

/// A distribution of durations.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Histogram {
    /// Number of samples.
    pub count: u64,
    /// Their sum, in seconds.
    pub sum_seconds: f64,
    /// Upper bounds in seconds with cumulative sample counts. The last bound is infinite.
    pub buckets: Vec<(f64, u64)>,
}

impl Histogram {
    /// Returns the upper bound, in seconds, of the bucket that contains the given quantile, such as 0.99. Returns
    /// `None` if there are no samples.
    pub fn quantile(&self, part: f64) -> Option<f64> {
        let wanted = self.count as f64 * part.clamp(0.0, 1.0);
        let reached = |(_, count): &&(f64, u64)| *count > 0 && *count as f64 >= wanted;
        self.buckets.iter().find(reached).map(|(bound, _)| *bound)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_counted_up_to_their_bound() {
        let mut samples = Samples::default();
        for ms in [0, 1, 3, 5, 5_000_000] {
            samples.add(Duration::from_millis(ms));
        }
        let histogram = samples.histogram();
        assert_eq!(histogram.count, 5);
        assert_eq!(histogram.buckets[..4], [(0.001, 2), (0.002, 2), (0.005, 4), (0.01, 4)]);
        assert_eq!(histogram.buckets.last(), Some(&(f64::INFINITY, 5)));
        assert!((histogram.sum_seconds - 5_000.009).abs() < 1e-9);
        assert_eq!(histogram.quantile(0.5), Some(0.005));
        assert_eq!(histogram.quantile(0.0), Some(0.001));
        assert_eq!(histogram.quantile(1.0), Some(f64::INFINITY));
        assert_eq!(Samples::default().histogram().quantile(0.5), None);
    }
}
