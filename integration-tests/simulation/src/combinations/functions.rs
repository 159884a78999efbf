//! The user functions (mappers, joiners, aggregators) of the random topologies. The model calls the same functions.

use super::plan::{CLOSING_KEY, Identity, Key, Rekeying};

const PRIME: i64 = 1_000_003;
const FOREIGN_KEYS: i64 = 4;
/// The number of values that a list store keeps for each key.
pub(super) const LIST_LENGTH: usize = 3;
/// The value that represents a tombstone in an output topic that receives every update.
pub(super) const DELETED: i64 = -1;

/// How a node combines values. A missing value counts as zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Algebra {
    /// A hash that is sensitive to the order of the values.
    Mix,
    /// A sum, for input whose order is not defined.
    Sum,
    /// A bitwise OR. Each value is a set of input IDs, one bit per input record. A reprocessed record can change such a
    /// set, so filters and new keys depend only on the record's key.
    Union,
}

impl Algebra {
    pub(super) fn add(self, all: i64, value: i64) -> i64 {
        match self {
            Self::Mix => (all * 31 + value + 1).rem_euclid(PRIME),
            Self::Sum => (all + value).rem_euclid(PRIME),
            Self::Union => all | value,
        }
    }

    pub(super) fn subtract(self, all: i64, value: i64) -> i64 {
        match self {
            Self::Union => all,
            _ => self.add(all, -value),
        }
    }

    /// Mixes `detail` into a value, so that a wrong detail changes the output. `Union` ignores `detail`, because it
    /// may be different when at-least-once processing repeats a record.
    pub(super) fn tag(self, value: i64, detail: i64) -> i64 {
        match self {
            Self::Union => value,
            _ => Self::Mix.add(value, detail),
        }
    }

    /// Mixes the values of rolling features into `value`.
    pub(super) fn tag_features(self, value: i64, exact: [Option<i64>; 4], floats: [Option<f64>; 3]) -> i64 {
        // Without the irrational offset, a fraction such as 0.5 would become exactly an integer. A tiny rounding error
        // could then change the result of the truncation.
        let rounded = floats.map(|x| x.map(|x| (x * 16.0 + std::f64::consts::FRAC_1_PI) as i64));
        let features = exact.into_iter().chain(rounded);
        features.fold(value, |value, feature| self.tag(value, feature.unwrap_or(-1)))
    }

    /// Converts an update of a table into the value of a stream record.
    pub(super) fn update(self, key: Key, value: Option<i64>) -> i64 {
        self.tag(self.tag(value.unwrap_or(0), key.start), key.end)
    }

    /// Converts the value of a stream record into a row or a tombstone.
    pub(super) fn row(self, key: i64, value: i64) -> Option<i64> {
        (self == Self::Union || self.keeps(key, value, 5)).then_some(value)
    }

    pub(super) fn keeps(self, key: i64, value: i64, modulus: i64) -> bool {
        key >= CLOSING_KEY || (if self == Self::Union { key + 1 } else { value }) % modulus != 0
    }

    pub(super) fn new_key(self, key: i64, value: i64, keys: i64) -> i64 {
        if key >= CLOSING_KEY {
            key
        } else {
            self.tag(key, value) % keys
        }
    }

    pub(super) fn copies(self, key: i64, value: i64) -> Vec<i64> {
        let count = if self.keeps(key, value, 3) { 1 } else { 2 };
        (0..count).map(|n| self.tag(value, n)).collect()
    }

    /// Returns the `(key, value)` pairs that a record becomes.
    pub(super) fn rekeyed(self, by: Rekeying, key: i64, value: i64, keys: i64) -> Vec<(i64, i64)> {
        let values = match by {
            Rekeying::FilterMap | Rekeying::DropNullKeys if !self.keeps(key, value, 4) => Vec::new(),
            Rekeying::SelectKey | Rekeying::DropNullKeys => vec![value],
            Rekeying::Map | Rekeying::FilterMap => vec![self.tag(value, key)],
            Rekeying::FlatMap | Rekeying::Process => self.copies(key, value),
        };
        Vec::from_iter(values.into_iter().map(|value| (self.new_key(key, value, keys), value)))
    }

    /// Returns the ID for `deduplicate`.
    pub(super) fn identity(self, id: Identity, key: i64, value: i64) -> i64 {
        match id {
            Identity::HasKey | Identity::Named { .. } => {
                key << 52 | if self == Self::Union { value } else { value % 3 }
            }
            Identity::AcrossKeys => value % 7,
            Identity::PerKey => self.identity(Identity::HasKey, 0, value),
        }
    }

    /// Returns the value that a record counts for in `top_values`, and its weight.
    pub(super) fn weighted(self, value: i64) -> (i64, i64) {
        (
            if self == Self::Union {
                value
            } else {
                value.rem_euclid(5)
            },
            1 + value.rem_euclid(3),
        )
    }

    /// Like `weighted`, with an irrational factor. No two scores then tie, so rounding cannot decide their order.
    pub(super) fn weighted_for_decay(self, value: i64) -> (i64, f64) {
        let (item, weight) = self.weighted(value);
        (item, weight as f64 * (std::f64::consts::PI + (item % 5) as f64))
    }

    /// Combines a list of `top_values` into one value.
    pub(super) fn heaviest(self, list: impl Iterator<Item = (i64, f64)>) -> i64 {
        list.fold(0, |all, (item, score)| {
            self.tag_features(self.add(all, item), [None; 4], [Some(score), None, None])
        })
    }

    /// Combines the keys and scores of a top-N list into one value.
    pub(super) fn ranking(self, ranks: impl Iterator<Item = (Key, i64)>) -> i64 {
        ranks.fold(0, |all, (key, score)| self.add(self.add(all, key.id), score))
    }
}

pub(super) fn foreign_key(key: i64, value: i64) -> i64 {
    Algebra::Mix.new_key(key, value, FOREIGN_KEYS)
}

/// The keys that `join_many` can select. Most tables lack some of them.
pub(super) const MANY_KEYS: i64 = 6;

/// Returns up to four keys, which may repeat.
pub(super) fn many_keys(key: i64, value: i64) -> Vec<i64> {
    (0..value.rem_euclid(5))
        .map(|n| (key + (value >> n)).rem_euclid(MANY_KEYS))
        .collect()
}

pub(super) fn map_field(value: i64) -> i64 {
    value % 3
}

/// The settings of a `process_keyed` function.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Timers {
    pub(super) delay: i64,
    pub(super) ttl: Option<i64>,
    /// Whether records also produce output, not only timers.
    pub(super) echoes: bool,
    /// Whether some timers are already due when they are set.
    pub(super) sets_past: bool,
    /// The number of additional timers that a record sets if its value is a multiple of 7.
    pub(super) burst: i64,
}

#[derive(Clone, Copy)]
pub(super) enum Event {
    Record(i64),
    Timer(i64),
}

/// Pairs of a timer's name and its new delay. A delay of `None` cancels the timer.
type TimerChanges = Vec<(i64, Option<i64>)>;

impl Timers {
    /// Returns the output and the changes to the key's timers.
    pub(super) fn call(self, algebra: Algebra, key: i64, state: &mut i64, event: Event) -> (Option<i64>, TimerChanges) {
        let (input, timers) = match event {
            Event::Record(value) if key >= CLOSING_KEY => return (Some(value), Vec::new()),
            Event::Timer(_) if algebra == Algebra::Union => return (Some(std::mem::take(state)), Vec::new()),
            Event::Record(value) if algebra == Algebra::Union => {
                *state |= value;
                return (None, vec![(0, Some(self.delay))]);
            }
            Event::Record(value) => {
                let delay = self.delay * (value % 4 + if self.sets_past { -1 } else { 1 });
                let burst = (0..self.burst)
                    .filter(|_| value % 7 == 0)
                    .map(|n| (10 + n, Some(delay)));
                (
                    value,
                    burst.chain([(value % 3, (value % 5 != 0).then_some(delay))]).collect(),
                )
            }
            Event::Timer(0) => (0, vec![(1, Some(10)), (2, None)]),
            Event::Timer(name) => (name, Vec::new()),
        };
        let output = algebra.add(*state, input);
        *state = if output % 6 == 0 { 0 } else { output };
        (
            (self.echoes || matches!(event, Event::Timer(_))).then_some(output),
            timers,
        )
    }
}
