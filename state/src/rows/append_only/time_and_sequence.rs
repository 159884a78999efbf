//! The suffix of an append-only row key: time and sequence number.
use crate::format::keys::Suffix;

/// The length of the suffix: an 8-byte time and a 4-byte sequence number. It follows the segment and the record key.
pub(super) const SUFFIX_BYTES: usize = 12;

/// A decoded row key suffix. Two suffixes compare in the same order as their encoded bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TimeAndSequence {
    time: u64,
    sequence: u32,
}

impl TimeAndSequence {
    pub(super) fn new(time: u64, sequence: u32) -> Self {
        Self { time, sequence }
    }

    /// The highest suffix with this time.
    pub(super) fn last_at_time(time: u64) -> Self {
        Self::new(time, u32::MAX)
    }

    pub(super) fn time(self) -> u64 {
        self.time
    }

    /// Returns the time in milliseconds. A negative time is returned as 0.
    pub(super) fn time_ms(self) -> i64 {
        self.time.cast_signed().max(0)
    }

    pub(super) fn sequence(self) -> u32 {
        self.sequence
    }

    pub(super) fn from_bytes(bytes: &[u8; SUFFIX_BYTES]) -> Self {
        let (time, sequence) = bytes.split_at(8);
        Self {
            time: time.try_into().map_or(0, u64::from_be_bytes),
            sequence: sequence.try_into().map_or(0, u32::from_be_bytes),
        }
    }

    /// Parses a row key suffix or a range bound.
    pub(super) fn of(bytes: &[u8]) -> Self {
        Suffix::of(bytes).into()
    }

    pub(super) fn times(self) -> [i64; 2] {
        [self.time.cast_signed(), self.sequence.into()]
    }

    pub(super) fn to_bytes(self) -> [u8; SUFFIX_BYTES] {
        let mut bytes = [0; SUFFIX_BYTES];
        let (time, sequence) = bytes.split_at_mut(8);
        time.copy_from_slice(&self.time.to_be_bytes());
        sequence.copy_from_slice(&self.sequence.to_be_bytes());
        bytes
    }
}

impl From<Suffix> for TimeAndSequence {
    fn from(suffix: Suffix) -> Self {
        Self {
            time: suffix.time(),
            sequence: u32::try_from(suffix.after_time(SUFFIX_BYTES - 8)).unwrap_or(u32::MAX),
        }
    }
}
