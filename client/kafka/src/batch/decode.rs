//! Zero-copy record decoding: locates the fields of each record in the batch buffer.
use bytes::Bytes;
use millstream_record::HeaderSource;

/// A sentinel. As `key_len` or `value_len` it means null. As `RecordLocation::headers` it means no headers.
pub(crate) const NULL: u32 = u32::MAX;
/// The minimum size of an encoded record in bytes.
pub(super) const MIN_RECORD_BYTES: usize = 7;

/// The location of a record's fields in the buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RecordLocation {
    pub(super) timestamp: i64,
    /// Relative to the base offset of the enclosing `Records`.
    pub(super) offset_delta: u32,
    pub(super) key_at: u32,
    pub(super) key_len: u32,
    pub(super) value_at: u32,
    pub(super) value_len: u32,
    /// An index into the headers of the enclosing `Records`.
    pub(super) headers: u32,
}

/// A parsed record, with its timestamp and offset relative to its batch.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ParsedRecord {
    pub(crate) timestamp_delta: i64,
    pub(super) offset_delta: i64,
    /// The key's position in the buffer, and its length or `NULL`. `value` has the same form.
    pub(crate) key: (u32, u32),
    pub(crate) value: (u32, u32),
    /// The byte range and count of the headers. Most records have none.
    pub(super) headers: Option<(std::ops::Range<usize>, usize)>,
}

/// Reads a zigzag varint of up to ten bytes.
#[inline(always)]
pub(super) fn varint(from: &mut &[u8]) -> Option<i64> {
    let (&first, rest) = from.split_first()?;
    let value = if first < 0x80 {
        *from = rest;
        u64::from(first)
    } else if let Some((&second, rest)) = rest.split_first().filter(|(second, _)| **second < 0x80) {
        // Fast path for lengths from 64 to 8,191.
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

/// Reads a key or value, and returns its position and length. `end` is the buffer position at which `from` ends.
#[inline(always)]
fn nullable_bytes(from: &mut &[u8], end: usize) -> Option<(u32, u32)> {
    let length = varint(from)?;
    let at = (end - from.len()) as u32;
    if length < 0 {
        return Some((at, NULL));
    }
    *from = from.get(usize::try_from(length).ok()?..)?;
    Some((at, length as u32))
}

/// Parses the record at `at`, and returns it with the position of the next one. Returns `None` if it is malformed.
#[inline(always)]
pub(crate) fn record(buffer: &[u8], at: usize) -> Option<(ParsedRecord, usize)> {
    let mut rest = buffer.get(at..)?;
    let length = usize::try_from(varint(&mut rest)?).ok()?;
    let end = buffer.len() - rest.len() + length;
    let mut body = rest.get(..length)?;
    // Skip the record attributes, which are unused.
    body = body.get(1..)?;
    let timestamp_delta = varint(&mut body)?;
    let offset_delta = varint(&mut body)?;
    let key = nullable_bytes(&mut body, end)?;
    let value = nullable_bytes(&mut body, end)?;
    let headers = match varint(&mut body)? {
        0 => None,
        count => {
            let begin = end - body.len();
            let count = usize::try_from(count).ok()?;
            // Validate the headers now, so that decoding them later cannot fail.
            for _ in 0..count {
                header(&mut body)?;
            }
            Some((begin..end, count))
        }
    };
    let parsed = ParsedRecord {
        timestamp_delta,
        offset_delta,
        key,
        value,
        headers,
    };
    body.is_empty().then_some((parsed, end))
}

/// Reads the name and value of one header.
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

/// The encoded headers of one record.
pub(super) struct RecordHeaders {
    pub(super) bytes: Bytes,
    pub(super) count: usize,
}

impl HeaderSource for RecordHeaders {
    fn len(&self) -> usize {
        self.count
    }

    fn visit(&self, f: &mut dyn FnMut(&str, Option<&[u8]>)) {
        let mut rest = &self.bytes[..];
        while let Some((name, value)) = header(&mut rest) {
            f(&String::from_utf8_lossy(name), value);
        }
    }
}
