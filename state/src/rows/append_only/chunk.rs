//! Packs rows of one key into a single database row, a *chunk*, because most of the cost of a database row is
//! independent of its size.
//!
//! A row key is a *prefix* (segment and record key) followed by a *suffix* (time and sequence number). A chunk holds
//! sorted rows that have the same prefix and are close in time. The chunk's key is the key of its last row, with
//! `CHUNK_BIT` set in the sequence number. No row has that bit, so a chunk is never mistaken for a row, and it sorts
//! shortly after all its rows. A single row is stored unchanged, not as a chunk.
//!
//! A chunk's value starts with the time of the first row (8 bytes). Each row follows, as the time since the first row
//! (4), sequence number (4), value length (4) and value. Numbers are big-endian.
use super::log::Row;
use super::split_prefix;
use super::time_and_sequence::{SUFFIX_BYTES, TimeAndSequence};
use crate::StoreSpec;
use crate::format::keys::Suffix;
use crate::format::{PREFIX_BYTES, is_append_only};
use crate::rows::segments::Segments;

const MAX_ROWS: usize = 64;
const MAX_BYTES: usize = 4_096;
/// The rows of a chunk span at most 1/64 of a segment's duration. This also limits how far past the end of a time range
/// a read must look for chunks.
const SPANS_PER_SEGMENT: u64 = 64;
/// The bit of the sequence number that marks a chunk.
const CHUNK_BIT: u32 = 1 << 31;
const HEAD_BYTES: usize = 8;
/// The length of a row's header.
const ROW_HEAD_BYTES: usize = 12;

/// The chunking parameters of a store.
#[derive(Clone, Copy)]
pub(super) struct ChunkFormat {
    segments: Segments,
    span_ms: u64,
    max_rows: usize,
}

impl ChunkFormat {
    /// Returns `None` if the store does not use chunks.
    pub(super) fn of(spec: &StoreSpec) -> Option<Self> {
        let segments = Segments::of(&spec.kind).filter(|_| is_append_only(&spec.kind))?;
        let length = segments.last_time(0).cast_unsigned().saturating_add(1);
        Some(Self {
            segments,
            span_ms: (length / SPANS_PER_SEGMENT).min(u32::MAX.into()),
            // Without a changelog, sequence numbers repeat after a restart, so a new row may have to replace an old
            // row. A row inside a chunk cannot be replaced, so such a store writes each row separately.
            max_rows: if spec.logging { MAX_ROWS } else { 1 },
        })
    }

    pub(super) fn segments(self) -> Segments {
        self.segments
    }

    /// Returns the maximum time span of a chunk.
    pub(super) fn span_ms(self) -> u64 {
        self.span_ms
    }

    /// Packs sorted rows that have the same key prefix into chunks, and passes each chunk's key and value to `put`.
    /// `key` must contain the prefix. `key` and `chunk` are reused as buffers.
    pub(super) fn pack<'r>(
        self,
        chunk: &mut Chunk,
        key: &mut Vec<u8>,
        rows: impl Iterator<Item = Row<'r>>,
        put: &mut dyn FnMut(&[u8], &[u8]),
    ) {
        let prefix_bytes = key.len();
        let mut write = |chunk: &mut Chunk| {
            let (end, value) = chunk.suffix_and_value();
            key.truncate(prefix_bytes);
            key.extend_from_slice(&end.to_bytes());
            put(key, value);
            chunk.rows = 0;
        };
        for row in rows {
            if chunk.rows > 0 && !self.fits_into_chunk(chunk, &row) {
                write(chunk);
            }
            chunk.add(&row);
        }
        if chunk.rows > 0 {
            write(chunk);
        }
    }

    fn fits_into_chunk(self, chunk: &Chunk, row: &Row<'_>) -> bool {
        let time = row.suffix.time();
        chunk.rows < self.max_rows
            && chunk.bytes.len() + ROW_HEAD_BYTES + row.value.len() <= MAX_BYTES
            && time.saturating_sub(chunk.first_time) <= self.span_ms
            // A negative time has its top bit set and sorts after all other times, so such a row is stored separately.
            && time <= i64::MAX.cast_unsigned()
    }

    /// Returns the highest suffix that a chunk can have if it contains a row at or before the suffix `end`.
    pub(super) fn max_chunk_suffix(self, end: TimeAndSequence) -> TimeAndSequence {
        TimeAndSequence::last_at_time(end.time().saturating_add(self.span_ms))
    }

    /// Returns the highest key that a chunk can have if it contains a row at or before `key`.
    pub(super) fn max_chunk_key(self, key: &[u8]) -> Vec<u8> {
        let mut max_chunk_key = key.to_vec();
        let Some((segment, _)) = split_prefix(key) else {
            return max_chunk_key;
        };
        let times =
            self.segments.first_time(segment).cast_unsigned()..=self.segments.last_time(segment).cast_unsigned();
        // It is not known where the record key ends, so try every split that is followed by a time in this segment.
        for key_end in PREFIX_BYTES..key.len() {
            let (prefix, end) = key.split_at(key_end);
            let time = Suffix::of(end).time();
            if times.contains(&time) {
                let last = time.saturating_add(self.span_ms).min(*times.end());
                max_chunk_key = max_chunk_key.max([prefix, &TimeAndSequence::last_at_time(last).to_bytes()].concat());
            }
        }
        max_chunk_key
    }
}

/// Passes each row of a chunk, or the single unpacked row, to `f`. Returns `None` if the key or value is malformed.
pub(super) fn unpack<'v>(key: &[u8], value: &'v [u8], f: &mut dyn FnMut(TimeAndSequence, &'v [u8])) -> Option<()> {
    let end = TimeAndSequence::of(key.last_chunk::<SUFFIX_BYTES>()?);
    if !is_chunk(end) {
        f(end, value);
        return Some(());
    }
    let (first, mut rest) = value.split_first_chunk::<HEAD_BYTES>()?;
    let first = u64::from_be_bytes(*first);
    while !rest.is_empty() {
        let (delta_ms, number, length);
        (delta_ms, rest) = take_number(rest)?;
        (number, rest) = take_number(rest)?;
        (length, rest) = take_number(rest)?;
        let value;
        (value, rest) = rest.split_at_checked(usize::try_from(length).ok()?)?;
        f(TimeAndSequence::new(first.checked_add(delta_ms.into())?, number), value);
    }
    Some(())
}

fn take_number(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let (number, rest) = bytes.split_first_chunk()?;
    Some((u32::from_be_bytes(*number), rest))
}

/// Returns whether the suffix belongs to a chunk.
pub(super) fn is_chunk(end: TimeAndSequence) -> bool {
    end.sequence() & CHUNK_BIT != 0
}

/// A chunk under construction.
#[derive(Default)]
pub(super) struct Chunk {
    rows: usize,
    first_time: u64,
    last: TimeAndSequence,
    bytes: Vec<u8>,
}

impl Chunk {
    fn add(&mut self, row: &Row<'_>) {
        let time = row.suffix.time();
        if self.rows == 0 {
            self.bytes.clear();
            self.bytes.extend_from_slice(&time.to_be_bytes());
            self.first_time = time;
        }
        // The time delta and the length fit into a `u32`, because chunk spans and changelog records are bounded.
        let delta_ms = u32::try_from(time.saturating_sub(self.first_time)).unwrap_or(u32::MAX);
        let length = u32::try_from(row.value.len()).unwrap_or(u32::MAX);
        for number in [delta_ms, row.suffix.sequence(), length] {
            self.bytes.extend_from_slice(&number.to_be_bytes());
        }
        self.bytes.extend_from_slice(row.value);
        self.last = row.suffix;
        self.rows += 1;
    }

    fn suffix_and_value(&self) -> (TimeAndSequence, &[u8]) {
        if self.rows > 1 {
            return (
                TimeAndSequence::new(self.last.time(), self.last.sequence() | CHUNK_BIT),
                &self.bytes,
            );
        }
        let value = self.bytes.get(HEAD_BYTES + ROW_HEAD_BYTES..);
        (self.last, value.unwrap_or_default())
    }
}
