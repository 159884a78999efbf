//! Builds record batches in format 2. Each record is copied once, into the buffer that is sent.
//!
//! A batch is finished in two steps. *Sealing* compresses its records and fills in most of the header. *Stamping*
//! ([`stamp`]) adds the producer ID, the sequence number and the checksum, which are not known until the batch is sent.
use millstream_cluster::{Headers, internal::ProducerRecord};

use super::{
    compression::{Codec, Compressor},
    header::{CHECKSUMMED_FROM, HEADER_BYTES},
};

/// The maximum size of a record, excluding its key, value and headers.
const RECORD_OVERHEAD: usize = 36;
/// Byte positions of the batch header fields.
const LENGTH: usize = 8;
const LEADER_EPOCH: usize = 12;
const MAGIC: usize = 16;
const CHECKSUM: usize = 17;
const ATTRIBUTES: usize = CHECKSUMMED_FROM;
const LAST_OFFSET_DELTA: usize = 23;
const FIRST_TIMESTAMP: usize = 27;
const MAX_TIMESTAMP: usize = 35;
const PRODUCER_ID: usize = 43;
const PRODUCER_EPOCH: usize = 51;
const SEQUENCE: usize = 53;
const COUNT: usize = 57;
const TRANSACTIONAL: u8 = 0x10;

/// A producer ID and epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProducerIdentity {
    pub(crate) id: i64,
    pub(crate) epoch: i16,
}

/// A batch that still accepts records.
#[derive(Clone, Debug)]
pub(crate) struct Builder {
    bytes: Vec<u8>,
    count: i32,
    first_timestamp: i64,
    max_timestamp: i64,
}

/// A complete batch that still lacks the fields that `stamp` writes.
#[derive(Debug)]
pub(crate) struct SealedBatch {
    pub(crate) bytes: Vec<u8>,
    pub(crate) count: i32,
}

impl Builder {
    /// Reuses the allocation of `buffer` and discards its contents.
    pub(crate) fn new(mut buffer: Vec<u8>) -> Self {
        buffer.clear();
        buffer.resize(HEADER_BYTES, 0);
        Self {
            bytes: buffer,
            count: 0,
            first_timestamp: 0,
            max_timestamp: 0,
        }
    }

    /// Makes room for a batch of this size, including the header.
    pub(crate) fn expect(&mut self, bytes: usize) {
        self.bytes.reserve(bytes.saturating_sub(self.len()));
    }

    /// Returns the current size in bytes, including the header.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    pub(crate) fn count(&self) -> i32 {
        self.count
    }

    /// Appends a record. The caller limits keys and values to well below 2 GiB.
    #[inline]
    pub(crate) fn push(&mut self, timestamp: i64, key: Option<&[u8]>, value: Option<&[u8]>, headers: Option<&Headers>) {
        let (timestamp_delta, offset_delta) = self.begin(timestamp);
        let length = 1
            + varint_length(timestamp_delta)
            + varint_length(offset_delta)
            + nullable_length(key)
            + nullable_length(value)
            + headers.map_or(1, headers_length);
        let out = &mut self.bytes;
        out.reserve(length + 5);
        put_varint(out, zigzag(length as i64));
        out.push(0);
        put_varint(out, timestamp_delta);
        put_varint(out, offset_delta);
        put_nullable(out, key);
        put_nullable(out, value);
        match headers {
            None => out.push(0),
            Some(headers) => put_headers(out, headers),
        }
    }

    /// Appends a record from another batch. `rest` is its encoding from the key onwards.
    pub(super) fn push_encoded(&mut self, timestamp: i64, rest: &[u8]) {
        let (timestamp_delta, offset_delta) = self.begin(timestamp);
        let length = 1 + varint_length(timestamp_delta) + varint_length(offset_delta) + rest.len();
        let out = &mut self.bytes;
        put_varint(out, zigzag(length as i64));
        out.push(0);
        put_varint(out, timestamp_delta);
        put_varint(out, offset_delta);
        out.extend_from_slice(rest);
    }

    /// Counts the next record, and returns its zigzag-encoded timestamp delta and offset delta.
    #[inline]
    fn begin(&mut self, timestamp: i64) -> (u64, u64) {
        if self.count == 0 {
            self.first_timestamp = timestamp;
            self.max_timestamp = timestamp;
        }
        self.max_timestamp = self.max_timestamp.max(timestamp);
        let offset_delta = zigzag(i64::from(self.count));
        self.count += 1;
        (zigzag(timestamp.wrapping_sub(self.first_timestamp)), offset_delta)
    }

    /// Seals the batch with the first codec that makes it fit into `limit` bytes, or else with the best one. The codec
    /// of the record's first producer is unknown. Gzip comes first, because every Kafka service accepts it.
    pub(crate) fn seal_within(self, limit: usize) -> SealedBatch {
        let seal = |codec, level| self.clone().seal(&mut Compressor::new(codec, level), &mut Vec::new());
        let mut best = seal(Codec::Gzip, None);
        for (codec, level) in [(Codec::Zstd, Some(9)), (Codec::Lz4, None), (Codec::Gzip, Some(9))] {
            if best.bytes.len() > limit {
                best = std::cmp::min_by_key(best, seal(codec, level), |sealed| sealed.bytes.len());
            }
        }
        best
    }

    /// Compresses the records if that makes them smaller, and fills in the header. `spare` is a scratch buffer.
    pub(crate) fn seal(self, compressor: &mut Compressor, spare: &mut Vec<u8>) -> SealedBatch {
        let mut bytes = self.bytes;
        spare.clear();
        spare.resize(HEADER_BYTES, 0);
        let codec = compressor.compress(bytes.get(HEADER_BYTES..).unwrap_or_default(), spare);
        if codec != Codec::None {
            std::mem::swap(&mut bytes, spare);
        }
        // The broker fills in the base offset and the leader epoch.
        let length = bytes.len() as i32 - LEADER_EPOCH as i32;
        set(&mut bytes, LENGTH, &length.to_be_bytes());
        set(&mut bytes, LEADER_EPOCH, &(-1_i32).to_be_bytes());
        set(&mut bytes, MAGIC, &[2]);
        set(&mut bytes, ATTRIBUTES, &(codec as i16).to_be_bytes());
        set(&mut bytes, LAST_OFFSET_DELTA, &(self.count - 1).to_be_bytes());
        set(&mut bytes, FIRST_TIMESTAMP, &self.first_timestamp.to_be_bytes());
        set(&mut bytes, MAX_TIMESTAMP, &self.max_timestamp.to_be_bytes());
        set(&mut bytes, COUNT, &self.count.to_be_bytes());
        SealedBatch {
            bytes,
            count: self.count,
        }
    }
}

/// Writes the producer identity, the base sequence and the checksum into a sealed batch. This must be the last change.
pub(crate) fn stamp(batch: &mut [u8], producer: ProducerIdentity, sequence: i32, transactional: bool) {
    if let Some(attributes) = batch.get_mut(ATTRIBUTES + 1) {
        *attributes = *attributes & !TRANSACTIONAL | if transactional { TRANSACTIONAL } else { 0 };
    }
    set(batch, PRODUCER_ID, &producer.id.to_be_bytes());
    set(batch, PRODUCER_EPOCH, &producer.epoch.to_be_bytes());
    set(batch, SEQUENCE, &sequence.to_be_bytes());
    let checksum = crc32c::crc32c(batch.get(CHECKSUMMED_FROM..).unwrap_or_default());
    set(batch, CHECKSUM, &checksum.to_be_bytes());
}

fn set(batch: &mut [u8], at: usize, field: &[u8]) {
    if let Some(target) = batch.get_mut(at..at + field.len()) {
        target.copy_from_slice(field);
    }
}

#[inline]
fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)) as u64
}

/// Returns the size of a varint, which holds seven bits per byte.
#[inline]
fn varint_length(value: u64) -> usize {
    (70 - (value | 1).leading_zeros() as usize) / 7
}

#[inline]
fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

#[inline]
fn nullable_length(bytes: Option<&[u8]>) -> usize {
    bytes.map_or(1, |bytes| varint_length(zigzag(bytes.len() as i64)) + bytes.len())
}

#[inline]
fn put_nullable(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    match bytes {
        // -1 in zigzag encoding.
        None => out.push(1),
        Some(bytes) => {
            put_varint(out, zigzag(bytes.len() as i64));
            out.extend_from_slice(bytes);
        }
    }
}

/// Returns an upper bound on the encoded size of a record.
#[inline]
pub(crate) fn max_record_bytes(record: &ProducerRecord<'_>) -> usize {
    let key_and_value = record.key.map_or(0, <[u8]>::len) + record.value.map_or(0, <[u8]>::len);
    key_and_value + record.headers.map_or(0, headers_length) + RECORD_OVERHEAD
}

/// Returns the encoded size of a record's headers, including their count.
fn headers_length(headers: &Headers) -> usize {
    let mut length = varint_length(zigzag(headers.len() as i64));
    headers.for_each(|name, value| length += nullable_length(Some(name.as_bytes())) + nullable_length(value));
    length
}

fn put_headers(out: &mut Vec<u8>, headers: &Headers) {
    put_varint(out, zigzag(headers.len() as i64));
    headers.for_each(|name, value| {
        put_nullable(out, Some(name.as_bytes()));
        put_nullable(out, value);
    });
}
