//! A held record (one whose result has not been forwarded yet), and its format in the store and the changelog.
//!
//! Key: `sequence(8) hash of the value(8)`. Under at-least-once, a replaced instance may still write with sequence numbers
//! that the new owner uses. The hash keeps those writes from overwriting or deleting the new owner's records.
//!
//! Value, big-endian: `version(1) timestamp(8) stream time(8) stamp(16) lane(4) partition(4) offset(8) number(8) topic
//! key value source(1) [source key, source value] {header name, header value}`. A field without a size is prefixed with
//! its length (4 bytes, -1 for null). The stamp is the record's position in time order, and the lane is the group of
//! inputs that it came from; see `docs/ordered-repartition.md`.
use std::rc::Rc;

use millstream_state::{
    Headers,
    internal::{RecordContext, SourceRecord},
};

use crate::{
    engine::{
        Stamp,
        poll::LaneStamp,
        requests::{ticket_of, with_ticket},
    },
    operators::requests::token_of,
};

const VERSION: u8 = 0;
const NULL: u32 = u32::MAX;
/// The values of the `source` byte: the source record is not kept, equals the input, or follows the byte.
const NO_SOURCE: u8 = 0;
const SAME_SOURCE: u8 = 1;
const OTHER_SOURCE: u8 = 2;

pub(super) struct HeldRecord {
    pub(super) input: SourceRecord,
    pub(super) context: RecordContext,
    pub(super) stream_time: i64,
    pub(super) stamp: LaneStamp,
    /// The last part of the call ID.
    pub(super) number: u64,
}

/// FNV-1a over the parts and their lengths. Call IDs depend on it, so it must never change.
pub(super) fn hash(parts: &[&[u8]]) -> u64 {
    let values = parts
        .iter()
        .flat_map(|part| part.iter().map(|byte| u64::from(*byte)).chain([part.len() as u64]));
    crate::fnv::extend(crate::fnv::EMPTY, values)
}

pub(super) fn row_key(sequence: u64, row: &[u8]) -> [u8; 16] {
    ((u128::from(sequence) << 64) | u128::from(hash(&[row]))).to_be_bytes()
}

/// Turns a call that a follower has withheld into the key and the value of a held record. If its result would be a reply,
/// `needs_reply` gets the token of that request.
pub fn held_row(
    call: &[u8],
    (sequence, stamp): (u64, Stamp),
    needs_reply: impl FnOnce(&[u8]) -> bool,
) -> Option<(Vec<u8>, Vec<u8>)> {
    let (mut held, mut row) = (HeldRecord::decode(call)?, Vec::new());
    if !token_of(&held.context.headers).is_some_and(|token| needs_reply(&token)) {
        held.cancel_reply();
    }
    held.stamp.0 = stamp;
    held.encode(&mut row);
    Some((row_key(sequence, &row).to_vec(), row))
}

impl HeldRecord {
    pub(super) fn cancel_reply(&mut self) {
        if ticket_of(&self.context.headers).is_some() {
            self.context.headers = with_ticket(&self.context.headers, None);
        }
    }

    /// Returns the size in bytes that counts towards the limit on held records.
    pub(super) fn size(&self) -> usize {
        let size = |record: &SourceRecord| record.key.iter().chain(&record.value).map(Vec::len).sum::<usize>();
        let mut bytes = size(&self.input) + self.context.source.as_deref().map_or(0, size);
        self.context
            .headers
            .for_each(|name, value| bytes += 8 + name.len() + value.map_or(0, <[u8]>::len));
        bytes
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let context = &self.context;
        out.clear();
        out.push(VERSION);
        out.extend(context.timestamp.to_be_bytes());
        out.extend(self.stream_time.to_be_bytes());
        out.extend(self.stamp.0.to_bits().to_be_bytes());
        out.extend((self.stamp.1 as u32).to_be_bytes());
        out.extend(context.partition.to_be_bytes());
        out.extend(context.offset.to_be_bytes());
        out.extend(self.number.to_be_bytes());
        put(out, Some(context.topic.as_bytes()));
        put_record(out, &self.input);
        match context.source.as_deref() {
            None => out.push(NO_SOURCE),
            Some(source) if *source == self.input => out.push(SAME_SOURCE),
            Some(source) => {
                out.push(OTHER_SOURCE);
                put_record(out, source);
            }
        }
        context.headers.for_each(|name, value| {
            put(out, Some(name.as_bytes()));
            put(out, value);
        });
    }

    pub(super) fn decode(row: &[u8]) -> Option<Self> {
        let mut reader = Reader(row.strip_prefix(&[VERSION])?);
        let timestamp = i64::from_be_bytes(reader.fixed()?);
        let stream_time = i64::from_be_bytes(reader.fixed()?);
        let stamp = (
            Stamp::from_bits(u128::from_be_bytes(reader.fixed()?)),
            u32::from_be_bytes(reader.fixed()?) as usize,
        );
        let partition = i32::from_be_bytes(reader.fixed()?);
        let offset = i64::from_be_bytes(reader.fixed()?);
        let number = u64::from_be_bytes(reader.fixed()?);
        let (topic, input) = (reader.text()?.into(), reader.record()?);
        let source = match reader.fixed::<1>()? {
            [NO_SOURCE] => None,
            [SAME_SOURCE] => Some(Rc::new(input.clone())),
            [OTHER_SOURCE] => Some(Rc::new(reader.record()?)),
            _ => return None,
        };
        let headers = Headers::new();
        while !reader.0.is_empty() {
            headers.add(reader.text()?, reader.nullable()?);
        }
        let context = RecordContext {
            topic,
            partition,
            offset,
            timestamp,
            headers,
            source,
        };
        Some(Self {
            input,
            context,
            stream_time,
            stamp,
            number,
        })
    }
}

fn put(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    out.extend(bytes.map_or(NULL, |bytes| bytes.len() as u32).to_be_bytes());
    out.extend_from_slice(bytes.unwrap_or_default());
}

fn put_record(out: &mut Vec<u8>, record: &SourceRecord) {
    put(out, record.key.as_deref());
    put(out, record.value.as_deref());
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn fixed<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.0.split_off(..N)?.try_into().ok()
    }

    fn nullable(&mut self) -> Option<Option<&'a [u8]>> {
        match u32::from_be_bytes(self.fixed()?) {
            NULL => Some(None),
            length => self.0.split_off(..length as usize).map(Some),
        }
    }

    fn text(&mut self) -> Option<&'a str> {
        std::str::from_utf8(self.nullable()??).ok()
    }

    fn record(&mut self) -> Option<SourceRecord> {
        Some(SourceRecord {
            key: self.nullable()?.map(Vec::from),
            value: self.nullable()?.map(Vec::from),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(held: &HeldRecord) -> Vec<u8> {
        let mut row = Vec::new();
        held.encode(&mut row);
        row
    }

    #[test]
    fn rows_round_trip_and_corrupt_rows_do_not_panic() {
        let input = SourceRecord {
            key: None,
            value: Some(b"value".to_vec()),
        };
        let other = SourceRecord {
            key: Some(Vec::new()),
            value: None,
        };
        for source in [None, Some(input.clone()), Some(other)] {
            let headers = Headers::new();
            headers.add("a", None);
            headers.add("a", Some(b"b"));
            let source = source.map(Rc::new);
            let context = RecordContext {
                topic: "in".into(),
                partition: 1,
                offset: 2,
                timestamp: 3,
                headers,
                source,
            };
            let held = HeldRecord {
                input: input.clone(),
                context,
                stream_time: 4,
                stamp: (Stamp::from_bits(5), 6),
                number: 7,
            };
            let row = encoded(&held);
            assert_eq!(encoded(&HeldRecord::decode(&row).unwrap()), row);
            for (at, byte) in (0..row.len()).flat_map(|at| (0..=255).map(move |byte| (at, byte))) {
                let mut corrupt = row.clone();
                corrupt[at] = byte;
                for read in [&corrupt[..], &corrupt[..=at]]
                    .into_iter()
                    .filter_map(HeldRecord::decode)
                {
                    assert_eq!(HeldRecord::decode(&encoded(&read)).unwrap().input, read.input);
                }
            }
        }
    }
}
