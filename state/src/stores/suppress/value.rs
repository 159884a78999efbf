//! The encoding of a buffered row: format 3 of Kafka Streams' suppression changelog.
//!
//! A row is `timestamp(8) ++ offset(8) ++ topic ++ partition(4) ++ headers ++ prior ++ old ++ new ++ buffer time(8)`.
//! `Values` explains `prior`, `old` and `new`. Strings and values have a 4-byte length prefix, which is -1 for null. If
//! `old` equals `prior`, only the length -2 is written for `old`.
use crate::RecordContext;
use crate::rows::row_headers::{put_part, take_part};

const SAME_AS_PRIOR: [u8; 4] = (-2_i32).to_be_bytes();
/// The size of the fixed fields: timestamp (8), buffer time (8), offset (8) and partition (4).
const FIXED_BYTES: usize = 28;

/// The context of the input record. Its headers stay encoded, because most reads do not need them.
#[derive(Clone, Copy)]
pub(crate) struct Origin<'a> {
    timestamp: i64,
    offset: i64,
    topic: &'a str,
    partition: i32,
    /// The number of headers and their encoded names and values.
    headers: (i32, &'a [u8]),
}

impl<'a> Origin<'a> {
    fn parse(rest: &mut &'a [u8]) -> Option<Self> {
        let (timestamp, offset) = (take_i64(rest)?, take_i64(rest)?);
        let topic = text(take_part(rest)??)?;
        let (partition, count) = (take_i32(rest)?, take_i32(rest)?);
        let mut origin = Self {
            timestamp,
            offset,
            topic,
            partition,
            headers: (count, rest),
        };
        let after = origin.for_each_header(|_, _| ())?;
        let length = rest.len() - after.len();
        origin.headers.1 = rest.get(..length)?;
        *rest = after;
        Some(origin)
    }

    fn for_each_header(&self, mut f: impl FnMut(&'a str, Option<&'a [u8]>)) -> Option<&'a [u8]> {
        let (count, mut rest) = self.headers;
        for _ in 0..count {
            let name = text(take_part(&mut rest)??)?;
            f(name, take_part(&mut rest)?);
        }
        Some(rest)
    }

    /// Decodes the headers, and returns an owned `RecordContext`.
    pub(crate) fn context(&self) -> RecordContext {
        let context = RecordContext::new(self.topic.into(), self.partition, self.offset, self.timestamp);
        self.for_each_header(|name, value| context.headers.add(name, value));
        context
    }
}

/// The values of a buffered row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Values<'a> {
    /// The value before the first buffered update.
    pub(crate) prior: Option<&'a [u8]>,
    /// The value before the last update.
    pub(crate) old: Option<&'a [u8]>,
    pub(crate) new: Option<&'a [u8]>,
}

impl Values<'_> {
    /// Returns `old`, or `None` if it equals `prior`. Equal values are stored and counted only once.
    fn distinct_old(&self) -> Option<&[u8]> {
        self.old.filter(|_| self.old != self.prior)
    }

    /// Returns how many bytes the values count towards the buffer's size limit.
    fn size(&self) -> usize {
        let values = [self.prior, self.distinct_old(), self.new];
        values.iter().map(|value| value.map_or(0, <[u8]>::len)).sum()
    }

    /// Returns the size of a row with these values. Equals [`BufferValue::size`] of the parsed row.
    pub(crate) fn size_with(&self, key: &[u8], context: &RecordContext) -> u64 {
        let mut bytes = FIXED_BYTES + key.len() + utf16_len(&context.topic) + self.size();
        context
            .headers
            .for_each(|name, value| bytes += header_size(name, value));
        bytes as u64
    }
}

pub(crate) struct BufferValue<'a> {
    pub(crate) origin: Origin<'a>,
    pub(crate) values: Values<'a>,
    /// The buffer time, which determines the eviction order.
    pub(crate) time: i64,
}

impl<'a> BufferValue<'a> {
    pub(crate) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let mut rest = bytes;
        let origin = Origin::parse(&mut rest)?;
        let prior = take_part(&mut rest)?;
        let old = match rest.strip_prefix(&SAME_AS_PRIOR) {
            Some(after) => {
                rest = after;
                prior
            }
            None => take_part(&mut rest)?,
        };
        let new = take_part(&mut rest)?;
        let time = take_i64(&mut rest)?;
        rest.is_empty().then_some(Self {
            origin,
            values: Values { prior, old, new },
            time,
        })
    }

    /// Returns how many bytes the row counts towards the buffer's size limit, by Kafka Streams' estimate.
    pub(crate) fn size(&self, key: &[u8]) -> u64 {
        let mut bytes = FIXED_BYTES + key.len() + utf16_len(self.origin.topic) + self.values.size();
        self.origin
            .for_each_header(|name, value| bytes += header_size(name, value));
        bytes as u64
    }
}

pub(crate) fn encode(context: &RecordContext, values: Values<'_>, time: i64, out: &mut Vec<u8>) {
    out.extend_from_slice(&context.timestamp.to_be_bytes());
    out.extend_from_slice(&context.offset.to_be_bytes());
    put_part(out, Some(context.topic.as_bytes()));
    out.extend_from_slice(&context.partition.to_be_bytes());
    let count = i32::try_from(context.headers.len()).unwrap_or(i32::MAX);
    out.extend_from_slice(&count.to_be_bytes());
    context.headers.for_each(|key, value| {
        put_part(out, Some(key.as_bytes()));
        put_part(out, value);
    });
    put_part(out, values.prior);
    if values.old.is_some() && values.distinct_old().is_none() {
        out.extend_from_slice(&SAME_AS_PRIOR);
    } else {
        put_part(out, values.old);
    }
    put_part(out, values.new);
    out.extend_from_slice(&time.to_be_bytes());
}

fn take_i64(rest: &mut &[u8]) -> Option<i64> {
    let (bytes, after) = rest.split_first_chunk::<8>()?;
    *rest = after;
    Some(i64::from_be_bytes(*bytes))
}
fn take_i32(rest: &mut &[u8]) -> Option<i32> {
    let (bytes, after) = rest.split_first_chunk::<4>()?;
    *rest = after;
    Some(i32::from_be_bytes(*bytes))
}
fn text(bytes: &[u8]) -> Option<&str> {
    std::str::from_utf8(bytes).ok()
}
fn header_size(name: &str, value: Option<&[u8]>) -> usize {
    utf16_len(name) + value.map_or(0, <[u8]>::len)
}
fn utf16_len(text: &str) -> usize {
    if text.is_ascii() {
        text.len()
    } else {
        text.encode_utf16().count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn context() -> RecordContext {
        let context = RecordContext::new("in".into(), 3, 7, 5);
        context.headers.add("h", Some(b"1"));
        context.headers.add("n", None);
        context
    }

    #[test]
    fn rows_round_trip() {
        let cases = [
            (None, None, Some(&b"new"[..])),
            (Some(&b"p"[..]), Some(&b"p"[..]), None),
            (Some(b"p"), Some(b"o"), Some(b"")),
            (None, Some(b"o"), Some(b"n")),
        ];
        for (prior, old, new) in cases {
            let mut bytes = Vec::new();
            let values = Values { prior, old, new };
            encode(&context(), values, -9, &mut bytes);
            let read = BufferValue::parse(&bytes);
            let parts = read.as_ref().map(|r| (r.values, r.time, r.size(b"key")));
            assert_eq!(parts, Some((values, -9, values.size_with(b"key", &context()))));
            let origin = read.map(|r| r.origin.context());
            let origin = origin.map(|context| (context.topic, context.partition, context.offset, context.headers));
            assert_eq!(origin, Some(("in".into(), 3, 7, context().headers)));
            for end in 0..bytes.len() {
                assert!(BufferValue::parse(&bytes[..end]).is_none(), "cut at {end}");
            }
        }
    }

    #[test]
    fn repeated_value_counts_once() {
        let mut bytes = Vec::new();
        let (prior, new) = (Some(&b"xy"[..]), Some(&b"z"[..]));
        let values = Values { prior, old: prior, new };
        encode(&context(), values, 0, &mut bytes);
        // 37 bytes: fixed fields 28, key 1, topic 2, header names and values 3, `prior` 2 and `new` 1.
        assert_eq!(BufferValue::parse(&bytes).map(|r| r.size(b"k")), Some(37));
    }
}
