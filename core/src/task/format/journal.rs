//! The names and record formats of a version's topics. Keys and headers are the original ones, and each value ends with a trailer.
use crate::{
    cluster::TopicPartition,
    dsl::engine::RawRecord,
    error::{Error, ErrorKind, Result},
    state::Headers,
    task::format::metadata::take,
};

const JOURNAL_MAGIC: [u8; 3] = [0xf7, b'J', 1];
const RESULT_MAGIC: [u8; 3] = [0xf7, b'R', 1];
const CALL_MAGIC: [u8; 3] = [0xf7, b'C', 1];
const NULL_KEY: u8 = 0x80;
const NULL_VALUE: u8 = 0x40;
const HAS_CLOCK: u8 = 0x20;
const HAS_WAIT: u8 = 0x10;

/// Returns the topic in which a version keeps the admitted records of a source topic, each in the partition of its source.
pub fn journal_topic(application_id: &str, source: &str) -> String {
    format!("{application_id}-millstream-journal-{source}")
}

/// Returns the topic with the records of the service that this application began. That of a later version only names the service.
pub fn versions_topic(application_id: &str) -> String {
    format!("{application_id}-millstream-versions")
}

/// Returns the topic that gets the output of a follower.
pub fn results_topic(application_id: &str) -> String {
    format!("{application_id}-millstream-results")
}

/// Returns the compacted topic with the rows that this version has written to an output table, or would have if it were live.
pub fn rows_topic(application_id: &str, output: &str) -> String {
    format!("{application_id}-millstream-rows-{output}")
}

/// In a rows topic, the partition of the output as four big-endian bytes, if it is not that of the record.
pub const OUTPUT_PARTITION: &str = "millstream.partition";

/// In a withheld result, its [distance](crate::dsl::internal::following::DELAYED) as eight big-endian bytes.
pub const DISTANCE: &str = "millstream.distance";

/// In a journal, the header that has the trailer of a tombstone.
pub const TRAILER: &str = "millstream.entry";

/// The numbers are stored. The last three kinds are *markers*: their offset is a position in the source partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryKind {
    Record = 0,
    /// A record of a warm start. Its offset is one of a history topic.
    History = 1,
    /// A request that the history has counted. It is kept only so that its retries are recognized.
    InHistory = 2,
    /// If a function extracts the event time, the timestamp is the checksum of those times so far.
    Position = 3,
    /// The records up to the position were processed without a journal.
    Gap = 4,
    /// The version has stopped here for a promotion. The timestamp identifies that step.
    Seal = 5,
}

/// How a record that arrived out of order was processed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LateClock {
    /// The time of its stamp.
    pub ms: i64,
    /// The wait for its partition with which it would have been in order. Earlier releases have not stored that.
    pub wait_ms: i64,
}

impl LateClock {
    /// Returns whether the record is also late for a version that waits this long.
    pub fn applies_with(&self, wait_ms: i64) -> bool {
        wait_ms < self.wait_ms
    }
}

/// A record of a journal. The trailer is `[[wait(8)] clock(8)] offset(8) timestamp(8) kind and flags(1) magic(3)`, big-endian.
#[derive(Clone, Copy)]
pub struct Entry<'a> {
    pub kind: EntryKind,
    pub clock: Option<LateClock>,
    /// The source record, with its own offset and Kafka timestamp.
    pub record: RawRecord<'a>,
}

impl<'a> Entry<'a> {
    /// Writes the value, and returns the key. A compacted topic needs one, and must keep a marker of each kind.
    pub(crate) fn write(&self, out: &mut Vec<u8>) -> &'a [u8] {
        let RawRecord {
            key,
            value,
            offset,
            timestamp,
            ..
        } = self.record;
        out.clear();
        out.extend_from_slice(value.unwrap_or_default());
        if let Some(clock) = self.clock {
            out.extend_from_slice(&clock.wait_ms.to_be_bytes());
            out.extend_from_slice(&clock.ms.to_be_bytes());
        }
        out.extend_from_slice(&offset.to_be_bytes());
        out.extend_from_slice(&timestamp.to_be_bytes());
        let flags = key.map_or(NULL_KEY, |_| 0)
            | value.map_or(NULL_VALUE, |_| 0)
            | self.clock.map_or(0, |_| HAS_CLOCK | HAS_WAIT);
        out.push(self.kind as u8 | flags);
        out.extend_from_slice(&JOURNAL_MAGIC);
        key.unwrap_or(&b"\xf7millstream\0\0\0\0\0"[..11 + self.kind as usize])
    }

    #[inline]
    pub fn read(stored: RawRecord<'a>) -> Option<Self> {
        match stored.value {
            Some(_) => Self::read_value(stored),
            None => Self::read_tombstone(stored),
        }
    }

    /// The record keeps the header [`TRAILER`].
    #[cold]
    fn read_tombstone(stored: RawRecord<'a>) -> Option<Self> {
        let headers = Headers::new();
        stored.headers.read_into(&headers);
        let trailer = headers.last(TRAILER)?.value?;
        let Entry { kind, clock, record } = Entry::read_value(RawRecord {
            value: Some(&trailer),
            ..stored
        })?;
        let record = RawRecord {
            offset: record.offset,
            timestamp: record.timestamp,
            ..stored
        };
        Some(Self { kind, clock, record })
    }

    #[inline]
    fn read_value(stored: RawRecord<'a>) -> Option<Self> {
        use EntryKind::{Gap, History, InHistory, Position, Record, Seal};
        let (value, trailer) = stored.value?.strip_suffix(&JOURNAL_MAGIC)?.split_last_chunk::<17>()?;
        let (rest, flags) = (&mut &trailer[..], trailer[16]);
        let last_number = |bytes: &'a [u8]| (bytes.split_last_chunk()).map(|(rest, n)| (rest, i64::from_be_bytes(*n)));
        let (value, clock) = match flags & HAS_CLOCK {
            0 => (value, None),
            _ => {
                let (value, ms) = last_number(value)?;
                let (value, wait_ms) = if flags & HAS_WAIT == 0 {
                    (value, i64::MAX)
                } else {
                    last_number(value)?
                };
                (value, Some(LateClock { ms, wait_ms }))
            }
        };
        Some(Self {
            clock,
            kind: *[Record, History, InHistory, Position, Gap, Seal]
                .get(usize::from(flags & !(NULL_KEY | NULL_VALUE | HAS_CLOCK | HAS_WAIT)))?,
            record: RawRecord {
                key: stored.key.filter(|_| flags & NULL_KEY == 0),
                value: (flags & NULL_VALUE == 0).then_some(value),
                offset: i64::from_be_bytes(take(rest)?),
                timestamp: i64::from_be_bytes(take(rest)?),
                ..stored
            },
        })
    }

    /// Like [`read`](Self::read), for a record that must be an entry.
    #[inline]
    pub fn require(journal: &TopicPartition, stored: RawRecord<'a>) -> Result<Self> {
        Self::read(stored).ok_or_else(|| {
            Error::new(
                ErrorKind::TopologyChanged,
                "a journal record is corrupt, or from a newer release",
            )
            .at(journal.topic.clone(), journal.partition)
            .offset(stored.offset)
            .advised("upgrade Millstream, and let no other producer write to a journal")
        })
    }

    pub fn is_marker(&self) -> bool {
        matches!(self.kind, EntryKind::Position | EntryKind::Gap | EntryKind::Seal)
    }
}

/// The value of a record that a follower has kept out of an output topic. The trailer is
/// `topic partition(4) timestamp(8) clock(8) topic length(1) is null(1) magic(3)`, big-endian.
///
/// A withheld *call* has another magic. It names its operator instead of a topic, and has the partition of its task. Its value
/// is null if its input could not be kept.
#[derive(Clone, Copy, Debug)]
pub struct Withheld<'a> {
    pub topic: &'a str,
    pub partition: i32,
    pub timestamp: i64,
    /// The time of the stamp of its cause.
    pub clock: i64,
    pub value: Option<&'a [u8]>,
}

impl<'a> Withheld<'a> {
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        self.write_as(RESULT_MAGIC, out);
    }

    pub(crate) fn write_call(&self, out: &mut Vec<u8>) {
        self.write_as(CALL_MAGIC, out);
    }

    fn write_as(&self, magic: [u8; 3], out: &mut Vec<u8>) {
        out.clear();
        out.extend_from_slice(self.value.unwrap_or_default());
        out.extend_from_slice(self.topic.as_bytes());
        out.extend_from_slice(&self.partition.to_be_bytes());
        out.extend_from_slice(&self.timestamp.to_be_bytes());
        out.extend_from_slice(&self.clock.to_be_bytes());
        out.extend_from_slice(&[self.topic.len() as u8, u8::from(self.value.is_none())]);
        out.extend_from_slice(&magic);
    }

    pub fn read(bytes: &'a [u8]) -> Option<Self> {
        Self::parse(bytes.strip_suffix(&RESULT_MAGIC)?)
    }

    pub fn read_call(bytes: &'a [u8]) -> Option<Self> {
        Self::parse(bytes.strip_suffix(&CALL_MAGIC)?)
    }

    fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (front, trailer) = bytes.split_last_chunk::<22>()?;
        let (value, topic) = front.split_at(front.len().checked_sub(trailer[20].into())?);
        let rest = &mut &trailer[..];
        Some(Self {
            topic: str::from_utf8(topic).ok()?,
            partition: i32::from_be_bytes(take(rest)?),
            timestamp: i64::from_be_bytes(take(rest)?),
            clock: i64::from_be_bytes(take(rest)?),
            value: (trailer[21] == 0).then_some(value),
        })
    }
}
