//! The inputs of the cases. A value is the number of its record from 1, or [`DELETE`], or 0 in the closing records.
use millstream::partition_of;
use millstream_bench::input::random;

pub(crate) const DAY_MS: i64 = 86_400_000;
pub(crate) const DELETE: i64 = -1;

/// A key, a value, and the milliseconds since the start of the input.
pub(crate) type Record = (i64, i64, i64);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Shape {
    /// One key, with a record every 10 ms.
    Hot,
    /// A new key every 100 ms, so that windows close, timers fire and rows expire all the time.
    Spread,
    /// All keys within a second, so that all their work is due at the closing records.
    Burst,
    /// All keys are written and then deleted. A tenth as many new keys follow.
    Deleted,
    /// Like `Hot`, but 1 % of the records are five minutes behind.
    Late,
    /// One key and one timestamp.
    Tied,
    /// Two days, in which each key has about 350 records at random times, as a card has in `bench replay`.
    Cards,
}

impl Shape {
    pub(crate) fn record(self, n: i64, size: i64) -> Record {
        match self {
            Self::Hot => (0, n + 1, n * 10),
            Self::Spread => (n, n + 1, n * 100),
            Self::Burst => (n, n + 1, n * 1_000 / size),
            Self::Deleted if (size..2 * size).contains(&n) => (n - size, DELETE, n),
            Self::Deleted => (n, n + 1, n),
            Self::Late => (0, n + 1, n * 10 + if n % 100 == 99 { 0 } else { 300_000 }),
            Self::Tied => (0, n + 1, 0),
            Self::Cards => (
                random(n.unsigned_abs()).cast_signed().rem_euclid(self.keys(size)),
                n + 1,
                n * 2 * DAY_MS / size,
            ),
        }
    }

    pub(crate) fn records(self, size: i64) -> impl Iterator<Item = Record> {
        let count = if self == Self::Deleted { size * 21 / 10 } else { size };
        (0..count).map(move |n| self.record(n, size))
    }

    /// The number of keys that have a row at the end.
    pub(crate) fn keys(self, size: i64) -> i64 {
        match self {
            Self::Hot | Self::Late | Self::Tied => 1,
            Self::Spread | Self::Burst => size,
            Self::Deleted => size / 10,
            Self::Cards => size / 350,
        }
    }
}

/// The second topic of a case. It has one record for each key of the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Other {
    Empty,
    Before,
    After,
}

impl Other {
    pub(crate) fn records(self, shape: Shape, size: i64) -> impl Iterator<Item = Record> {
        let (keys, time) = match self {
            Self::Empty => (0, 0),
            Self::Before => (shape.records(size).map(|(key, ..)| key + 1).max().unwrap_or(0), -1),
            Self::After => (
                shape.records(size).map(|(key, ..)| key + 1).max().unwrap_or(0),
                size * 100,
            ),
        };
        (0..keys).map(move |key| (key, 1, time))
    }
}

/// Returns a record for each partition, three days later. Its key is negative.
pub(crate) fn closing_records(partitions: i32) -> impl Iterator<Item = Record> {
    (0..partitions).filter_map(move |partition| {
        let mut keys = (1..).map(|n: i64| -n);
        let key = keys.find(|key| partition_of(&key.to_be_bytes(), partitions) == partition)?;
        Some((key, 0, 3 * DAY_MS))
    })
}
