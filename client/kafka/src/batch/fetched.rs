//! Decodes fetched records lazily. A *chunk* consists of the record batches of one partition in one fetch response.
use std::collections::VecDeque;

use bytes::Bytes;
use millstream_cluster::internal::RecordBatch;
use millstream_record::{RawHeaders, RawRecord};

use super::{
    Corruption,
    compression::{Codec, DecompressError, Decompressor},
    decode::{MIN_RECORD_BYTES, NULL, RecordHeaders, RecordLocation, record},
    header::{CHECKSUMMED_FROM, HEADER_BYTES, Header},
};
use crate::leader_epochs::LeaderEpochs;

/// The maximum decompressed size of a batch. Kafka limits only the compressed size, usually to 1 MiB.
const MAX_BATCH_BYTES: usize = 256 << 20;

/// An aborted transaction: its producer ID and its first offset in the partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AbortedTransaction {
    pub(crate) producer_id: i64,
    pub(crate) first_offset: i64,
}

/// Tracks which batches belong to aborted transactions. Each fetch response lists these for its own batches.
#[derive(Default)]
struct AbortFilter {
    /// The aborted transactions that have not been reached yet, sorted by first offset.
    aborted: VecDeque<AbortedTransaction>,
    /// The producers whose records are skipped until their next transaction marker.
    ignored: Vec<i64>,
}

impl AbortFilter {
    fn advance_to(&mut self, header: &Header) {
        while let Some(next) = self
            .aborted
            .front()
            .filter(|next| next.first_offset < header.next_offset())
        {
            self.ignored.push(next.producer_id);
            self.aborted.pop_front();
        }
    }

    /// Handles a transaction marker: the producer's transaction has ended, so its records are no longer skipped.
    fn handle_marker(&mut self, producer_id: i64) {
        // Remove every entry, because a response may list the same transaction twice.
        self.ignored.retain(|ignored| *ignored != producer_id);
    }

    fn ignores(&self, header: &Header) -> bool {
        !self.ignored.is_empty() && header.is_transactional() && self.ignored.contains(&header.producer_id)
    }
}

/// The batch that is being read. Opening a batch verifies its checksum and decompresses it.
struct OpenBatch {
    header: Header,
    buffer: Bytes,
    /// The start of the next record in `buffer`; `end` is the end of the last one.
    at: usize,
    end: usize,
    remaining: usize,
}

/// The raw batches of one partition from one fetch response.
pub(crate) struct Chunk {
    batches: Bytes,
    /// The start of the first unopened batch.
    at: usize,
    open: Option<OpenBatch>,
    /// The fetch offset. Brokers send whole batches, so earlier records must be skipped.
    from: i64,
    abort_filter: AbortFilter,
    is_compact: bool,
}

/// A summary of the batch headers of a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ChunkSummary {
    /// The offset after the last complete batch, if there is one.
    pub(crate) next: Option<i64>,
    pub(crate) leader_epoch: i32,
    /// Whether a corrupt header follows the complete batches.
    pub(crate) is_corrupt: bool,
}

/// Scans the batch headers, so that the next fetch can be sent before any record is decoded.
pub(crate) fn summarize(mut bytes: &[u8]) -> ChunkSummary {
    let mut summary = ChunkSummary {
        next: None,
        leader_epoch: -1,
        is_corrupt: false,
    };
    loop {
        match Header::read(bytes) {
            Ok(Some(header)) => {
                summary.next = Some(header.next_offset());
                summary.leader_epoch = header.leader_epoch;
                bytes = bytes.get(header.bytes..).unwrap_or_default();
            }
            Ok(None) => return summary,
            Err(_) => {
                summary.is_corrupt = true;
                return summary;
            }
        }
    }
}

/// Returns where compaction has first removed records from the batches that were fetched at `from`. Within a batch, that is
/// its first offset. Transaction markers and aborted records leave no gap here, because they have batches.
pub(crate) fn first_gap(mut bytes: &[u8], mut from: i64) -> Option<i64> {
    while let Ok(Some(header)) = Header::read(bytes) {
        let is_whole = header.next_offset() - header.base_offset == i64::from(header.records);
        if header.next_offset() > from && (header.base_offset > from || !is_whole) {
            return Some(from);
        }
        from = from.max(header.next_offset());
        bytes = bytes.get(header.bytes..).unwrap_or_default();
    }
    None
}

/// Records the leader epoch of each complete batch.
pub(crate) fn record_epochs(mut bytes: &[u8], epochs: &mut LeaderEpochs) {
    while let Ok(Some(header)) = Header::read(bytes) {
        epochs.record(header.base_offset..header.next_offset(), header.leader_epoch);
        bytes = bytes.get(header.bytes..).unwrap_or_default();
    }
}

impl Chunk {
    pub(crate) fn new(batches: Bytes, from: i64, mut aborted: Vec<AbortedTransaction>) -> Self {
        aborted.sort_unstable_by_key(|aborted| aborted.first_offset);
        Self {
            batches,
            at: 0,
            open: None,
            from,
            abort_filter: AbortFilter {
                aborted: aborted.into(),
                ignored: Vec::new(),
            },
            is_compact: false,
        }
    }

    /// Returns the size of the unopened batches.
    pub(crate) fn bytes(&self) -> usize {
        self.batches.len() - self.at
    }

    /// Copies the remaining bytes into a separate buffer, so that the rest of the response can be freed. Later calls do
    /// nothing.
    pub(crate) fn compact(&mut self) {
        if std::mem::replace(&mut self.is_compact, true) {
            return;
        }
        // A decompressed batch already has its own buffer.
        let open = self
            .open
            .as_mut()
            .filter(|open| std::ptr::eq(&*open.buffer, &*self.batches));
        let consumed = open.as_ref().map_or(self.at, |open| open.at);
        self.batches = Bytes::copy_from_slice(self.batches.get(consumed..).unwrap_or_default());
        self.at -= consumed;
        if let Some(open) = open {
            open.buffer = self.batches.clone();
            open.at -= consumed;
            open.end -= consumed;
        }
    }

    /// Takes between one and `max` records, or returns `None` if the chunk is exhausted.
    ///
    /// # Errors
    /// Fails on a corrupt batch. Every later call fails too, because the records after it are unreachable.
    pub(crate) fn take(&mut self, max: usize, decompressor: &mut Decompressor) -> Result<Option<Records>, Corruption> {
        let max = max.max(1);
        let mut records: Option<Records> = None;
        loop {
            let taken = records.as_ref().map_or(0, |records| records.locations.len());
            let opened = match self.open.take() {
                _ if taken >= max => return Ok(records),
                Some(open) => Ok(Some(open)),
                None => self.next(decompressor),
            };
            let mut open = match opened {
                Ok(Some(open)) => open,
                Ok(None) => return Ok(records),
                // Deliver the records before the corruption first.
                Err(_) if taken > 0 => return Ok(records),
                Err(corruption) => return Err(corruption),
            };
            if taken == 0 {
                records = Some(Records::begin(&open, max));
            }
            let Some(target) = records.as_mut().filter(|target| target.can_append(&open)) else {
                self.open = Some(open);
                return Ok(records);
            };
            let filled = target.fill(&mut open, self.from, max);
            if target.locations.is_empty() {
                records = None;
            }
            if open.remaining > 0 {
                self.open = Some(open);
                return match filled {
                    Err(corruption) if records.is_none() => Err(corruption),
                    _ => Ok(records),
                };
            }
        }
    }

    /// Opens the next batch that has visible records.
    fn next(&mut self, decompressor: &mut Decompressor) -> Result<Option<OpenBatch>, Corruption> {
        while let Some(header) = Header::read(self.batches.get(self.at..).unwrap_or_default())? {
            self.abort_filter.advance_to(&header);
            let ignored = self.abort_filter.ignores(&header);
            let mut opened = None;
            if header.is_control() {
                self.abort_filter.handle_marker(header.producer_id);
            } else if !ignored && header.records > 0 && header.next_offset() > self.from {
                opened = Some(self.open(header, decompressor)?);
            }
            self.at += header.bytes;
            if opened.is_some() {
                return Ok(opened);
            }
        }
        Ok(None)
    }

    fn open(&self, header: Header, decompressor: &mut Decompressor) -> Result<OpenBatch, Corruption> {
        let corruption = |reason| Corruption {
            offset: header.base_offset,
            reason,
            is_permanent: false,
        };
        let end = self.at + header.bytes;
        let checked = self.batches.get(self.at + CHECKSUMMED_FROM..end).unwrap_or_default();
        if crc32c::crc32c(checked) != header.checksum {
            return Err(corruption("its checksum is wrong"));
        }
        let at = self.at + HEADER_BYTES;
        let (buffer, at, end) = match header.codec() {
            None => return Err(corruption("its compression is unknown")),
            Some(Codec::None) => (self.batches.clone(), at, end),
            Some(codec) => {
                let mut records = Vec::new();
                let compressed = self.batches.get(at..end).unwrap_or_default();
                let done = decompressor.decompress(codec, compressed, MAX_BATCH_BYTES, &mut records);
                done.map_err(|error| match error {
                    DecompressError::Corrupt => corruption("it cannot be decompressed"),
                    DecompressError::TooLarge => corruption("it holds more than 256 MiB"),
                })?;
                let end = records.len();
                (records.into(), 0, end)
            }
        };
        let remaining = header.records as usize;
        if remaining > (end - at) / MIN_RECORD_BYTES {
            return Err(corruption("it claims more records than it has room for"));
        }
        Ok(OpenBatch {
            header,
            buffer,
            at,
            end,
            remaining,
        })
    }
}

/// Records of one partition that share the buffer of their response or decompressed batch.
pub(crate) struct Records {
    buffer: Bytes,
    base_offset: i64,
    locations: Vec<RecordLocation>,
    headers: Vec<RecordHeaders>,
    has_append_time: bool,
}

impl Records {
    fn begin(open: &OpenBatch, max: usize) -> Self {
        Self {
            buffer: open.buffer.clone(),
            base_offset: open.header.base_offset,
            locations: Vec::with_capacity(max.min(open.remaining)),
            headers: Vec::new(),
            has_append_time: false,
        }
    }

    /// Returns whether the records of `open` can be added to this list. They must be in the same buffer, which rules
    /// out another decompressed batch, and their offsets must fit into a 32-bit delta from `base_offset`.
    fn can_append(&self, open: &OpenBatch) -> bool {
        let offset_span = open.header.next_offset().checked_sub(self.base_offset);
        std::ptr::eq(&*self.buffer, &*open.buffer)
            && offset_span.is_some_and(|offset_span| (0..i64::from(NULL)).contains(&offset_span))
    }

    /// Adds records until there are `max`. After an error, the batch is positioned at the malformed record.
    fn fill(&mut self, open: &mut OpenBatch, from: i64, max: usize) -> Result<(), Corruption> {
        let header = open.header;
        let corruption = |reason| Corruption {
            offset: header.base_offset,
            reason,
            is_permanent: true,
        };
        let before = header.base_offset - self.base_offset;
        let append_time = header.append_time();
        self.has_append_time |= append_time.is_some();
        let buffer = open.buffer.get(..open.end).unwrap_or_default();
        while open.remaining > 0 && self.locations.len() < max {
            let (parsed, next) =
                record(buffer, open.at).ok_or_else(|| corruption("one of its records is malformed"))?;
            if !(0..=header.last_offset_delta()).contains(&parsed.offset_delta) {
                return Err(corruption("one of its records has an offset outside of it"));
            }
            open.at = next;
            open.remaining -= 1;
            if header.base_offset + parsed.offset_delta < from {
                continue;
            }
            let headers = match parsed.headers {
                None => NULL,
                Some((range, count)) => {
                    let bytes = open.buffer.slice(range);
                    self.headers.push(RecordHeaders { bytes, count });
                    self.headers.len() as u32 - 1
                }
            };
            self.locations.push(RecordLocation {
                timestamp: append_time.unwrap_or_else(|| header.base_timestamp.wrapping_add(parsed.timestamp_delta)),
                offset_delta: (before + parsed.offset_delta) as u32,
                key_at: parsed.key.0,
                key_len: parsed.key.1,
                value_at: parsed.value.0,
                value_len: parsed.value.1,
                headers,
            });
        }
        Ok(())
    }

    /// Returns the offset after the last record.
    pub(crate) fn next_offset(&self) -> i64 {
        self.locations.last().map_or(self.base_offset, |last| {
            self.base_offset + i64::from(last.offset_delta) + 1
        })
    }

    #[inline(always)]
    fn nullable_slice(&self, at: u32, length: u32) -> Option<&[u8]> {
        if length == NULL {
            return None;
        }
        self.buffer.get(at as usize..at as usize + length as usize)
    }
}

impl RecordBatch for Records {
    fn has_append_time(&self) -> bool {
        self.has_append_time
    }

    fn len(&self) -> usize {
        self.locations.len()
    }

    /// # Panics
    /// If `index` is not below [`len`](RecordBatch::len), as a slice does.
    fn get(&self, index: usize) -> RawRecord<'_> {
        let location = &self.locations[index];
        RawRecord {
            topic: None,
            key: self.nullable_slice(location.key_at, location.key_len),
            value: self.nullable_slice(location.value_at, location.value_len),
            timestamp: location.timestamp,
            offset: self.base_offset + i64::from(location.offset_delta),
            headers: match self.headers.get(location.headers as usize) {
                None => RawHeaders::None,
                Some(headers) => RawHeaders::Lazy(headers),
            },
        }
    }
}
