//! Adds weights up to scores.
use crate::operators::{number::sealed::Number, top_n::rank::toggle_sortable};

/// A score in sortable form: a higher score is a lower number. Unless it decays, only the upper half is used.
pub(super) type Score = u128;

/// The type of the scores.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scale {
    Integer,
    Float,
    /// A score is the sum of `weight * 2^(time / half-life)`, so idle items keep their order without an update. Its
    /// halves are an exponent and a mantissa. A logarithm would lose most of its precision to the time.
    Decayed {
        half_life_ms: i64,
    },
}

/// The total weight of an item.
pub(super) struct Sum {
    pub(super) score: Score,
    /// For `Scale::Float`: numbers without overlapping bits, smallest first, that add up to the exact total. A large
    /// weight therefore leaves no rounding error behind when it is subtracted.
    pub(super) parts: Vec<f64>,
}

impl Default for Sum {
    fn default() -> Self {
        Self {
            score: score_of([0; 8]),
            parts: Vec::new(),
        }
    }
}

/// Converts the bits of a number that is not negative, where integers and floats have the same order.
pub(super) fn score_of(bits: [u8; 8]) -> Score {
    Score::from(u64::from_be_bytes(toggle_sortable(bits, false))) << 64
}

fn bits_of(score: Score) -> [u8; 8] {
    toggle_sortable(((score >> 64) as u64).to_be_bytes(), false)
}

impl Scale {
    /// Returns the number of stored bytes of a score.
    pub(super) fn width(self) -> usize {
        if self.decays() { 16 } else { 8 }
    }

    pub(super) fn decays(self) -> bool {
        matches!(self, Self::Decayed { .. })
    }

    /// Adds a weight to a sum, which is `None` for a new item. Returns `None` if it overflows.
    pub(super) fn add(self, sum: Option<Sum>, weight: Number, time: i64) -> Option<Sum> {
        let (is_new, mut sum) = (sum.is_none(), sum.unwrap_or_default());
        sum.score = match (weight, self) {
            (Number::Int(weight), _) => {
                let total = i64::from_be_bytes(bits_of(sum.score)).checked_add(weight)?;
                score_of(total.to_be_bytes())
            }
            (Number::Float(weight), Self::Decayed { half_life_ms }) => {
                let (exponent, factor) = growth(time, half_life_ms);
                let added = wide(exponent, weight * factor);
                let exponent = exponent_of(added.min(sum.score));
                match is_new {
                    true => added,
                    false => wide(exponent, narrow(sum.score, exponent) + narrow(added, exponent)),
                }
            }
            (Number::Float(weight), _) => score_of(add_exactly(&mut sum.parts, weight).to_be_bytes()),
        };
        Some(sum)
    }

    /// Returns the serialized `i64` or `f64` that a list with this timestamp shows for a score.
    pub(super) fn report(self, score: Score, time: i64) -> [u8; 8] {
        let Self::Decayed { half_life_ms } = self else {
            return bits_of(score);
        };
        let (exponent, factor) = growth(time, half_life_ms);
        (narrow(score, exponent) / factor).to_be_bytes()
    }
}

/// Adds `x` to `parts` without rounding, as Shewchuk's algorithm does. Returns the rounded total.
fn add_exactly(parts: &mut Vec<f64>, mut x: f64) -> f64 {
    parts.retain_mut(|part| {
        let (large, small) = if x.abs() < part.abs() { (*part, x) } else { (x, *part) };
        x = large + small;
        *part = small - (x - large);
        *part != 0.0
    });
    parts.push(x);
    parts.iter().fold(0.0, |total, part| total + part)
}

/// Returns `2^(time / half-life)` as an exponent and a factor.
fn growth(time: i64, half_life_ms: i64) -> (i64, f64) {
    let fraction = time.rem_euclid(half_life_ms) as f64 / half_life_ms as f64;
    (time.div_euclid(half_life_ms), fraction.exp2())
}

/// Returns the decayed score for `x * 2^exponent`.
fn wide(exponent: i64, x: f64) -> Score {
    if x == 0.0 {
        return Score::MAX;
    }
    // The factor turns a subnormal number into a normal one.
    let bits = (x * 2_f64.powi(64)).to_bits();
    let exponent = exponent.saturating_add((bits >> 52) as i64 - 1_023 - 64);
    let mantissa = (bits & ((1 << 52) - 1)) | 1_f64.to_bits();
    score_of(exponent.to_be_bytes()) | Score::from(!mantissa)
}

fn exponent_of(score: Score) -> i64 {
    i64::from_be_bytes(bits_of(score))
}

/// Divides a decayed score by `2^exponent`.
fn narrow(score: Score, exponent: i64) -> f64 {
    f64::from_bits(!(score as u64)) * (exponent_of(score).saturating_sub(exponent) as f64).exp2()
}
