//! The position of a record or of due work in the time order of an ordered topology or a replay.

const OFFSET_BITS: u32 = 38;
const ONE_TOPIC: u128 = 1 << (16 + OFFSET_BITS);

/// A time of 64 bits, followed by a *tie-breaker*.
///
/// The tie-breaker of a source record is `topic(10) partition(16) offset(38)`. That of *due work*, such as firing a
/// timer or closing a window, is `zero(10) operator(16) partition(38)`, so it precedes the records of the same time.
/// Every result has the stamp of its cause.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stamp(u128);

impl Stamp {
    pub const MAX: Self = Self(u128::MAX);

    /// Returns the bits that name a source partition. `topic` is an index into `OrderPlan::sources`.
    pub fn origin(topic: usize, partition: i32) -> u64 {
        ((((topic + 1).min(1023) as u64) << 16) | u64::from(partition as u16)) << OFFSET_BITS
    }

    /// Returns the tie-breaker of due work. `rank` is the operator's position in topology order.
    pub(super) fn origin_of_due_work(rank: usize, partition: i32) -> u64 {
        let operator = u64::from(u16::try_from(rank + 1).unwrap_or(u16::MAX));
        (operator << OFFSET_BITS) | u64::from(partition.unsigned_abs())
    }

    /// Returns the topic of [`origin`](Self::origin), or `None` for due work.
    pub fn topic(self) -> Option<usize> {
        ((self.0 as u64 >> (16 + OFFSET_BITS)) as usize).checked_sub(1)
    }

    #[inline]
    pub fn new(time: i64, origin: u64, offset: i64) -> Self {
        Self::from_parts(time.max(0), origin | (offset as u64 & ((1 << OFFSET_BITS) - 1)))
    }

    /// Returns the lowest stamp that is later than `time`.
    #[inline]
    pub fn after(time: i64) -> Self {
        Self(u128::try_from(time).map_or(0, |time| (time + 1) << 64))
    }

    pub fn previous(self) -> Self {
        Self(self.0.saturating_sub(1))
    }

    #[inline]
    pub fn time(self) -> i64 {
        i64::try_from(self.0 >> 64).unwrap_or(i64::MAX)
    }

    /// Returns the bits of the time and of the tie-breaker.
    #[inline]
    pub fn to_parts(self) -> (i64, u64) {
        ((self.0 >> 64) as i64, self.0 as u64)
    }

    #[inline]
    pub fn from_parts(time: i64, tie_breaker: u64) -> Self {
        Self((u128::from(time as u64) << 64) | u128::from(tie_breaker))
    }

    #[inline]
    pub fn to_bits(self) -> u128 {
        self.0
    }

    #[inline]
    pub fn from_bits(bits: u128) -> Self {
        Self(bits)
    }

    /// Returns the form in ordered topics, which numbers source topics from 0 instead of from 1. Subtracting one topic
    /// turns due work (topic 0) into the last topic of the previous millisecond, which preserves the order.
    #[inline]
    pub fn to_bytes(self) -> [u8; 16] {
        match self {
            Self::MAX => u128::MAX,
            Self(stamp) => stamp.saturating_sub(ONE_TOPIC),
        }
        .to_be_bytes()
    }

    #[inline]
    pub fn from_bytes(bytes: [u8; 16]) -> Self {
        match u128::from_be_bytes(bytes) {
            0 => Self(0),
            stored => Self(stored.saturating_add(ONE_TOPIC)),
        }
    }
}
