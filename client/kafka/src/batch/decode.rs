//! One record after the other: where its parts lie in the buffer. Nothing is copied.
use bytes::Bytes;
use millstream_record::{HeaderSource, Headers};

/// The length of something that is null, and the place of headers that are not there.
pub(crate) const NULL: u32 = u32::MAX;
/// A record is not shorter: seven numbers and its attributes.
pub(super) const SHORTEST_RECORD: usize = 7;

/// Where the parts of a record lie.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Slot {
    pub(super) timestamp: i64,
    /// From the first record of the piece that is lent.
    pub(super) offset_delta: u32,
    pub(super) key_at: u32,
    pub(super) key_len: u32,
    pub(super) value_at: u32,
    pub(super) value_len: u32,
    /// Index into the headers of the piece.
    pub(super) headers: u32,
}

/// A record as it stands in its batch.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) timestamp_delta: i64,
    pub(super) offset_delta: i64,
    pub(crate) key: (u32, u32),
    pub(crate) value: (u32, u32),
    /// Where they are and how many; most records have none.
    pub(super) headers: Option<(std::ops::Range<usize>, usize)>,
}

/// A signed number in up to ten bytes.
#[inline(always)]
pub(super) fn varint(from: &mut &[u8]) -> Option<i64> {
    let (&first, rest) = from.split_first()?;
    let value = if first < 0x80 {
        *from = rest;
        u64::from(first)
    } else if let Some((&second, rest)) = rest.split_first().filter(|(second, _)| **second < 0x80) {
        // Lengths from 64 to 8,191.
        *from = rest;
        u64::from(first & 0x7f) | u64::from(second) << 7
    } else {
        long_varint(from)?
    };
    Some((value >> 1) as i64 ^ -((value & 1) as i64))
}

#[inline]
fn long_varint(from: &mut &[u8]) -> Option<u64> {
    let mut value = 0u64;
    for (index, byte) in from.iter().take(10).enumerate() {
        value |= u64::from(byte & 0x7f) << (7 * index);
        if *byte < 0x80 {
            *from = from.get(index + 1..)?;
            return Some(value);
        }
    }
    None
}

/// A key or value: place and length. `behind`: how much of the buffer lies behind `from`.
#[inline(always)]
fn part(from: &mut &[u8], end: usize) -> Option<(u32, u32)> {
    let length = varint(from)?;
    let at = (end - from.len()) as u32;
    if length < 0 {
        return Some((at, NULL));
    }
    *from = from.get(usize::try_from(length).ok()?..)?;
    Some((at, length as u32))
}

/// The record at `at`, and where the next one begins. None: the bytes have no such form.
#[inline(always)]
pub(crate) fn record(buffer: &[u8], at: usize) -> Option<(Place, usize)> {
    let mut rest = buffer.get(at..)?;
    let length = usize::try_from(varint(&mut rest)?).ok()?;
    let end = buffer.len() - rest.len() + length;
    let mut body = rest.get(..length)?;
    // Attributes: there are none yet.
    body = body.get(1..)?;
    let timestamp_delta = varint(&mut body)?;
    let offset_delta = varint(&mut body)?;
    let key = part(&mut body, end)?;
    let value = part(&mut body, end)?;
    let headers = match varint(&mut body)? {
        0 => None,
        count => {
            let begin = end - body.len();
            let count = usize::try_from(count).ok()?;
            // Looked at once, so that nobody who reads them later meets an error.
            for _ in 0..count {
                header(&mut body)?;
            }
            Some((begin..end, count))
        }
    };
    let place = Place {
        timestamp_delta,
        offset_delta,
        key,
        value,
        headers,
    };
    body.is_empty().then_some((place, end))
}

/// Name and value of one header.
fn header<'a>(from: &mut &'a [u8]) -> Option<(&'a [u8], Option<&'a [u8]>)> {
    let mut bytes = || {
        let length = varint(from)?;
        if length < 0 {
            return Some(None);
        }
        let (bytes, rest) = from.split_at_checked(usize::try_from(length).ok()?)?;
        *from = rest;
        Some(Some(bytes))
    };
    let name = bytes()??;
    Some((name, bytes()?))
}

/// The headers of one record, not decoded yet.
pub(super) struct RecordHeaders {
    pub(super) bytes: Bytes,
    pub(super) count: usize,
}

impl HeaderSource for RecordHeaders {
    fn len(&self) -> usize {
        self.count
    }

    fn read_into(&self, headers: &Headers) {
        let mut rest = &self.bytes[..];
        while let Some((name, value)) = header(&mut rest) {
            headers.add(&String::from_utf8_lossy(name), value);
        }
    }
}
