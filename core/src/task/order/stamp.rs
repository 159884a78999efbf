//! The record format of ordered repartition topics. A *writer* is an upstream task that writes to such a topic.
//!
//! Every value ends with 24 bytes, big-endian: `stamp(16) writer number(2) writer partition(2) kind(1) magic(3)`.
//! A record header is not used, because it would cost allocations per record in both the producer and the consumer.

use crate::task::metadata::take;

const MAGIC: [u8; 3] = [0xf7, b'O', 1];
const TRAILER_BYTES: usize = 24;
const OFFSET_BITS: u32 = 38;
const ONE_TOPIC: u128 = 1 << (16 + OFFSET_BITS);

/// The position of a source record in the total order of all input: `time(64) topic(10) partition(16) offset(38)` bits.
///
/// All records derived from a source record have its stamp. Topic number zero is reserved for *due work*: work that
/// time triggers, such as firing a timer or closing a window.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Stamp(pub(super) u128);

impl Stamp {
    pub(super) const MAX: Self = Self(u128::MAX);

    /// Returns the bits that name a source partition.
    pub(super) fn origin(topic: usize, partition: i32) -> u64 {
        ((((topic + 1).min(1023) as u64) << 16) | u64::from(partition as u16)) << OFFSET_BITS
    }

    /// Returns the topic of [`origin`](Self::origin), or `None` for due work.
    pub(super) fn topic(self) -> Option<usize> {
        ((self.0 as u64 >> (16 + OFFSET_BITS)) as usize).checked_sub(1)
    }

    #[inline]
    pub(super) fn new(time: i64, origin: u64, offset: i64) -> Self {
        let origin_and_offset = origin | (offset as u64 & ((1 << OFFSET_BITS) - 1));
        Self(((time.max(0) as u128) << 64) | u128::from(origin_and_offset))
    }

    /// Returns the lowest stamp that is later than `time`.
    pub(super) fn after(time: i64) -> Self {
        Self(u128::try_from(time).map_or(0, |time| (time + 1) << 64))
    }

    #[inline]
    pub(super) fn time(self) -> i64 {
        i64::try_from(self.0 >> 64).unwrap_or(i64::MAX)
    }

    /// Returns the stored form, which numbers source topics from 0 instead of from 1. Subtracting one topic turns due
    /// work (topic 0) into the last topic of the previous millisecond, which preserves the order.
    #[inline]
    pub(super) fn to_bytes(self) -> [u8; 16] {
        match self {
            Self::MAX => u128::MAX,
            Self(stamp) => stamp.saturating_sub(ONE_TOPIC),
        }
        .to_be_bytes()
    }

    #[inline]
    pub(super) fn read(rest: &mut &[u8]) -> Option<Self> {
        Some(match u128::from_be_bytes(take(rest)?) {
            0 => Self(0),
            stored => Self(stored.saturating_add(ONE_TOPIC)),
        })
    }
}

/// Identifies a writer by its number in the topology's order plan and the partition of its task.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct WriterId {
    pub(super) number: u16,
    pub(super) partition: u16,
}

impl WriterId {
    pub(super) fn write(self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.number.to_be_bytes());
        out.extend_from_slice(&self.partition.to_be_bytes());
    }

    pub(super) fn read(rest: &mut &[u8]) -> Option<Self> {
        Some(Self {
            number: u16::from_be_bytes(take(rest)?),
            partition: u16::from_be_bytes(take(rest)?),
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Content<'a> {
    Value(Option<&'a [u8]>),
    /// A record without data. Like every record, it promises that its writer will send no lower stamp later.
    ///
    /// With `close_when_idle`, the value is the time up to which readers may close windows; otherwise it is -1. That
    /// time lags the stamp if the writer has open windows.
    Marker(i64),
}

/// The value of a record in an ordered topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stamped<'a> {
    pub(super) stamp: Stamp,
    pub(super) writer: WriterId,
    pub(super) content: Content<'a>,
}

impl<'a> Stamped<'a> {
    #[inline]
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        out.clear();
        let kind = match self.content {
            Content::Value(value) => {
                out.extend_from_slice(value.unwrap_or_default());
                u8::from(value.is_none())
            }
            Content::Marker(time) => {
                out.extend_from_slice(&time.to_be_bytes());
                2
            }
        };
        out.extend_from_slice(&self.stamp.to_bytes());
        self.writer.write(out);
        out.push(kind);
        out.extend_from_slice(&MAGIC);
    }

    #[inline]
    pub(super) fn read(bytes: &'a [u8]) -> Option<Self> {
        let (value, trailer) = bytes.split_last_chunk::<TRAILER_BYTES>()?;
        let mut rest = trailer.strip_suffix(&MAGIC)?;
        Some(Self {
            stamp: Stamp::read(&mut rest)?,
            writer: WriterId::read(&mut rest)?,
            content: match (rest, value) {
                ([0], _) => Content::Value(Some(value)),
                ([1], []) => Content::Value(None),
                ([2], _) => Content::Marker(i64::from_be_bytes(value.try_into().ok()?)),
                _ => return None,
            },
        })
    }
}

/// Returns the value of a record without the stamp that it has in an ordered topic.
pub fn unstamped(value: &[u8]) -> Option<&[u8]> {
    match Stamped::read(value).map(|stamped| stamped.content) {
        Some(Content::Value(value)) => value,
        Some(Content::Marker(_)) => None,
        None => Some(value),
    }
}

/// Returns whether a record of an ordered topic carries no data.
pub fn is_marker(value: Option<&[u8]>) -> bool {
    value
        .and_then(Stamped::read)
        .is_some_and(|stamped| matches!(stamped.content, Content::Marker(_)))
}
