//! The suffix of an append-only row key: time and sequence number.
use crate::format::keys::Suffix;

/// The length of a row key after its group.
pub(super) const SUFFIX_BYTES: usize = 12;

/// A row key suffix that sorts like its bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct At {
    time: u64,
    number: u32,
}

impl At {
    pub(super) fn new(time: u64, number: u32) -> Self {
        Self { time, number }
    }

    /// The highest suffix with this time.
    pub(super) fn last_of(time: u64) -> Self {
        Self::new(time, u32::MAX)
    }

    pub(super) fn time(self) -> u64 {
        self.time
    }

    /// Returns the time in milliseconds, clamped to the epoch.
    pub(super) fn millis(self) -> i64 {
        self.time.cast_signed().max(0)
    }

    pub(super) fn number(self) -> u32 {
        self.number
    }

    pub(super) fn of_suffix(suffix: &[u8; SUFFIX_BYTES]) -> Self {
        let (time, number) = suffix.split_at(8);
        Self {
            time: time.try_into().map_or(0, u64::from_be_bytes),
            number: number.try_into().map_or(0, u32::from_be_bytes),
        }
    }

    /// Parses a row key suffix or a range bound.
    pub(super) fn of(suffix: &[u8]) -> Self {
        Suffix::of(suffix).into()
    }

    pub(super) fn times(self) -> [i64; 2] {
        [self.time.cast_signed(), self.number.into()]
    }

    pub(super) fn suffix(self) -> [u8; SUFFIX_BYTES] {
        let mut suffix = [0; SUFFIX_BYTES];
        let (time, number) = suffix.split_at_mut(8);
        time.copy_from_slice(&self.time.to_be_bytes());
        number.copy_from_slice(&self.number.to_be_bytes());
        suffix
    }
}

impl From<Suffix> for At {
    fn from(suffix: Suffix) -> Self {
        Self {
            time: suffix.time(),
            number: u32::try_from(suffix.after_time(SUFFIX_BYTES - 8)).unwrap_or(u32::MAX),
        }
    }
}
