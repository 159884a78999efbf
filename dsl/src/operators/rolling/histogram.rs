//! Approximate quantiles: counts of numbers that are rounded to seven significant bits.
//!
//! The error is relative, as in DDSketch, and does not depend on the order of merges. Rounding needs no logarithm, so
//! every platform selects the same bucket.
use super::rows::Result;
use crate::serde::framing::{Reader, put_varint};

/// The number of low mantissa bits of an `f64` that rounding removes.
const DROPPED_BITS: u32 = 46;
/// The bits of the `f64` 2^-32 after rounding. Magnitudes up to 2^-32 count as 0, which bounds the number of buckets.
const ZERO: i64 = (1023 - 32) << (52 - DROPPED_BITS);

/// `(bucket, count)` pairs. Buckets may be unordered and repeated; `sorted` sorts and combines them.
#[derive(Clone, Default)]
pub(super) struct Histogram(Vec<(i64, u64)>);

impl Histogram {
    pub(super) fn of(x: f64) -> Self {
        let rounded = (x.abs().to_bits() + (1 << (DROPPED_BITS - 1))) >> DROPPED_BITS;
        let bucket = (rounded as i64 - ZERO).max(0);
        Self(vec![(if x < 0.0 { -bucket } else { bucket }, 1)])
    }

    fn bucket_value(bucket: i64) -> f64 {
        let bits = bucket.unsigned_abs().wrapping_add(ZERO as u64) << DROPPED_BITS;
        f64::from_bits(bits) * bucket.signum() as f64
    }

    pub(super) fn add(&mut self, mut cell: Reader<'_>) -> Result<()> {
        let mut bucket = 0_i64;
        while !cell.is_empty() {
            let step = cell.varint()?;
            bucket = bucket.wrapping_add((step >> 1) as i64 ^ -((step & 1) as i64));
            self.0.push((bucket, cell.varint()?));
        }
        Ok(())
    }

    pub(super) fn merge(&mut self, other: &Self) {
        self.0.extend_from_slice(&other.0);
    }

    fn sorted(&self) -> Vec<(i64, u64)> {
        let mut buckets = self.0.clone();
        // Each merged histogram has appended a sorted run, and a stable sort merges such runs efficiently.
        buckets.sort_by_key(|(bucket, _)| *bucket);
        buckets.dedup_by(|(bucket, count), (kept, total)| {
            if bucket == kept {
                *total = total.saturating_add(*count);
            }
            bucket == kept
        });
        buckets
    }

    /// Writes each bucket as its zigzag-encoded distance from the previous one, followed by its count.
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        let mut previous = 0;
        for (bucket, count) in self.sorted() {
            let step = bucket.wrapping_sub(std::mem::replace(&mut previous, bucket));
            put_varint(((step << 1) ^ (step >> 63)) as u64, out);
            put_varint(count, out);
        }
    }

    /// Returns the quantile at `fraction`, by the nearest-rank method.
    pub(super) fn quantile(&self, fraction: f64) -> Option<f64> {
        let all: f64 = self.0.iter().map(|(_, count)| *count as f64).sum();
        let mut seen = 0.0;
        self.sorted().into_iter().find_map(|(bucket, count)| {
            seen += count as f64;
            (seen >= fraction * all).then(|| Self::bucket_value(bucket))
        })
    }
}
