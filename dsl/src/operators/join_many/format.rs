//! The values in the topics of `join_many`: a [`PartId`], followed by a [`Part`]. Its store maps the one to the other.
use millstream_state::Headers;

use crate::{
    engine::Record,
    serde::{
        SerdeError, SharedSerde,
        framing::{Malformed, Reader, put_field, put_value, put_varint},
        write_key,
    },
};

/// One lane of a task of the stream, from its first record until the task closes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Sender {
    pub(super) partition: u16,
    pub(super) lane: u16,
    pub(super) started_ms: u64,
    /// Distinguishes senders that start at the same time.
    pub(super) nonce: u32,
}

impl Sender {
    pub(super) fn to_bytes(self) -> Vec<u8> {
        let mut out = Vec::with_capacity(64);
        out.extend(self.partition.to_be_bytes());
        out.extend(self.lane.to_be_bytes());
        out.extend(self.started_ms.to_be_bytes());
        out.extend(self.nonce.to_be_bytes());
        out
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PartId {
    pub(super) sender: Sender,
    /// The partition that collects the parts.
    pub(super) target: i32,
    /// Numbers the sender's records for this target from 1, without gaps. Its barrier has 0.
    pub(super) sequence: u64,
    /// 0 for the record itself, and from 1 for its keys.
    pub(super) position: u64,
}

impl PartId {
    pub(super) fn at(self, position: u64) -> Self {
        Self { position, ..self }
    }

    pub(super) fn to_bytes(self) -> Vec<u8> {
        let mut out = self.sender.to_bytes();
        for number in [self.target.unsigned_abs().into(), self.sequence, self.position] {
            put_varint(number, &mut out);
        }
        out
    }

    /// Splits a value into its ID and the bytes of its part.
    pub(super) fn split(bytes: &[u8]) -> Result<(Self, &[u8]), Malformed> {
        let mut reader = Reader(bytes);
        let id = Self {
            sender: Sender {
                partition: u16::from_be_bytes(reader.array()?),
                lane: u16::from_be_bytes(reader.array()?),
                started_ms: u64::from_be_bytes(reader.array()?),
                nonce: u32::from_be_bytes(reader.array()?),
            },
            target: reader.varint()?.try_into().map_err(|_| Malformed)?,
            sequence: reader.varint()?,
            position: reader.varint()?,
        };
        Ok((id, reader.0))
    }
}

#[derive(Clone, Copy)]
pub(super) enum Part<'a> {
    /// The number of further parts, and a [`WaitingRecord`]. A barrier has no bytes.
    Head(u64, &'a [u8]),
    /// The table's task replaces this part, and passes all others on.
    Key(&'a [u8]),
    Row(&'a [u8]),
    Absent,
    /// A handler has skipped the lookup, so the record has no result.
    Skipped,
}

impl<'a> Part<'a> {
    pub(super) fn with_id(self, id: PartId) -> Vec<u8> {
        let (tag, bytes) = match self {
            Self::Absent => (0, &[][..]),
            Self::Skipped => (1, &[][..]),
            Self::Key(key) => (2, key),
            Self::Row(row) => (3, row),
            Self::Head(count, record) => (4 + count, record),
        };
        let mut out = id.to_bytes();
        put_varint(tag, &mut out);
        out.extend_from_slice(bytes);
        out
    }

    pub(super) fn read(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let mut reader = Reader(bytes);
        Ok(match reader.varint()? {
            0 => Self::Absent,
            1 => Self::Skipped,
            2 => Self::Key(reader.0),
            3 => Self::Row(reader.0),
            tag => Self::Head(tag - 4, reader.0),
        })
    }
}

/// A record of the stream.
pub(in crate::operators) struct WaitingRecord<'a> {
    pub(in crate::operators) timestamp: i64,
    pub(in crate::operators) key: Option<&'a [u8]>,
    pub(in crate::operators) value: Option<&'a [u8]>,
    pub(in crate::operators) headers: Headers,
}

impl<'a> WaitingRecord<'a> {
    pub(in crate::operators) fn write<K, V>(
        record: &Record<'_, K, V>,
        key: &SharedSerde<K>,
        value: &SharedSerde<V>,
    ) -> Result<Vec<u8>, SerdeError> {
        let (mut out, mut key_bytes) = (record.timestamp.to_be_bytes().to_vec(), Vec::new());
        let has_key = write_key(&**key, record.key, &mut key_bytes)?;
        put_field(has_key.then_some(&key_bytes), &mut out);
        put_value(&**value, record.value, &mut out)?;
        record.headers.for_each(|name, value| {
            put_field(Some(name.as_bytes()), &mut out);
            put_field(value, &mut out);
        });
        Ok(out)
    }

    pub(in crate::operators) fn read(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let mut reader = Reader(bytes);
        let record = Self {
            timestamp: reader.long()?,
            key: reader.field()?,
            value: reader.field()?,
            headers: Headers::new(),
        };
        while !reader.is_empty() {
            let name = std::str::from_utf8(reader.bytes()?).map_err(|_| Malformed)?;
            record.headers.add(name, reader.field()?);
        }
        Ok(record)
    }
}
