//! Partial aggregates for the variance and for exponential decay.
use super::rows::Result;
use crate::serde::framing::{Reader, put_varint};

fn read_float(cell: &mut Reader<'_>) -> Result<f64> {
    Ok(f64::from_be_bytes(cell.array()?))
}

/// The count, the mean and the sum of squared deviations. A plain sum of squares would lose digits to cancellation.
#[derive(Clone, Copy)]
pub(super) struct Moments {
    count: u64,
    mean: f64,
    squares: f64,
}

impl Moments {
    pub(super) fn of(x: f64) -> Self {
        Self {
            count: 1,
            mean: x,
            squares: 0.0,
        }
    }

    pub(super) fn read(mut cell: Reader<'_>) -> Result<Self> {
        let (count, mean) = (cell.varint()?, read_float(&mut cell)?);
        let squares = if count > 1 { read_float(&mut cell)? } else { 0.0 };
        Ok(Self { count, mean, squares })
    }

    pub(super) fn write(&self, out: &mut Vec<u8>) {
        put_varint(self.count, out);
        out.extend(self.mean.to_be_bytes());
        if self.count > 1 {
            out.extend(self.squares.to_be_bytes());
        }
    }

    /// Merges two sets of moments with the pairwise formula of Chan, Golub and LeVeque.
    pub(super) fn merge(&mut self, other: &Self) {
        let (count, distance) = (self.count.saturating_add(other.count), other.mean - self.mean);
        let shift = distance * (other.count as f64 / count as f64);
        self.squares += other.squares + distance * shift * self.count as f64;
        (self.count, self.mean) = (count, self.mean + shift);
    }

    pub(super) fn sample_variance(&self) -> Option<f64> {
        (self.count > 1).then(|| self.squares / (self.count - 1) as f64)
    }
}

/// A decayed sum. Weights are relative to its newest record, so none exceeds 1 and their sum never underflows.
#[derive(Clone, Copy)]
pub(super) struct Decayed {
    time: i64,
    sum: f64,
    weights: f64,
}

impl Decayed {
    /// Returns the aggregate of one record. `number` is the big-endian `f64` that the extractor wrote.
    pub(super) fn of(number: &[u8], time: i64) -> Result<Self> {
        Ok(Self {
            time,
            sum: read_float(&mut Reader(number))?,
            weights: 1.0,
        })
    }

    pub(super) fn read(mut cell: Reader<'_>) -> Result<Self> {
        let (time, sum) = (cell.varint()? as i64, read_float(&mut cell)?);
        let weights = if cell.is_empty() { 1.0 } else { read_float(&mut cell)? };
        Ok(Self { time, sum, weights })
    }

    pub(super) fn write(&self, out: &mut Vec<u8>) {
        put_varint(self.time as u64, out);
        out.extend(self.sum.to_be_bytes());
        if self.weights != 1.0 {
            out.extend(self.weights.to_be_bytes());
        }
    }

    fn factor(&self, time: i64, half_life: i64) -> f64 {
        (self.time.saturating_sub(time) as f64 / half_life as f64).exp2()
    }

    pub(super) fn merge(&mut self, other: &Self, half_life: i64) {
        let (older, newer) = if self.time < other.time {
            (*self, *other)
        } else {
            (*other, *self)
        };
        let factor = older.factor(newer.time, half_life);
        *self = Self {
            time: newer.time,
            sum: newer.sum + older.sum * factor,
            weights: newer.weights + older.weights * factor,
        };
    }

    pub(super) fn sum_at(&self, time: i64, half_life: i64) -> f64 {
        self.sum * self.factor(time, half_life)
    }

    pub(super) fn mean(&self) -> f64 {
        self.sum / self.weights
    }
}
