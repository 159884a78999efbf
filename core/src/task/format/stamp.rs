//! The record format of ordered repartition topics. A *writer* is an upstream task that writes to such a topic.
//!
//! Every value ends with 24 bytes, big-endian: `stamp(16) writer number(2) writer partition(2) kind(1) magic(3)`.
//! A record header is not used, because it would cost allocations per record in both the producer and the consumer.

use super::metadata::take;
use crate::dsl::internal::Stamp;

const MAGIC: [u8; 3] = [0xf7, b'O', 1];
const TRAILER_BYTES: usize = 24;

/// Identifies a writer by its number in the topology's order plan and the partition of its task.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct WriterId {
    pub(crate) number: u16,
    pub(crate) partition: u16,
}

impl WriterId {
    pub(crate) fn write(self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.number.to_be_bytes());
        out.extend_from_slice(&self.partition.to_be_bytes());
    }

    pub(crate) fn read(rest: &mut &[u8]) -> Option<Self> {
        Some(Self {
            number: u16::from_be_bytes(take(rest)?),
            partition: u16::from_be_bytes(take(rest)?),
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Content<'a> {
    Value(Option<&'a [u8]>),
    /// A record without data. Like every record, it promises that its writer will send no lower stamp later.
    ///
    /// With `close_when_idle`, the value is the time up to which readers may close windows; otherwise it is -1. That
    /// time lags the stamp if the writer has open windows.
    Marker(i64),
}

/// The value of a record in an ordered topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stamped<'a> {
    pub(crate) stamp: Stamp,
    pub(crate) writer: WriterId,
    pub(crate) content: Content<'a>,
}

impl<'a> Stamped<'a> {
    #[inline]
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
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
    pub(crate) fn read(bytes: &'a [u8]) -> Option<Self> {
        let (value, trailer) = bytes.split_last_chunk::<TRAILER_BYTES>()?;
        let mut rest = trailer.strip_suffix(&MAGIC)?;
        Some(Self {
            stamp: Stamp::from_bytes(take(&mut rest)?),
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

/// Returns the time in the stamp of a record of an ordered topic, unless it is a marker.
pub fn stamp_time(value: Option<&[u8]>) -> Option<i64> {
    let stamped = Stamped::read(value?)?;
    matches!(stamped.content, Content::Value(_)).then(|| stamped.stamp.time())
}

/// Returns whether a record of an ordered topic carries no data.
pub fn is_marker(value: Option<&[u8]>) -> bool {
    value
        .and_then(Stamped::read)
        .is_some_and(|stamped| matches!(stamped.content, Content::Marker(_)))
}
