//! Record storage. Each produced batch is one shared block, from which readers borrow without copying.
use std::{cell::Cell, sync::Arc};

use millstream_cluster::internal::{ProducerRecord, RecordBatch};
use millstream_record::{HeaderSource, RawHeaders, RawRecord};

/// The length or index that represents null.
const NULL: u32 = u32::MAX;

/// Records of one partition, immutable once shared. Offsets are relative, so appending the batch to a log does not
/// modify it.
pub(crate) struct Batch {
    /// The concatenated keys and values.
    bytes: Vec<u8>,
    locations: Vec<RecordLocation>,
    headers: Vec<StoredHeaders>,
    max_timestamp: i64,
    has_null_key: bool,
    has_append_time: bool,
}

#[derive(Clone, Copy)]
struct RecordLocation {
    timestamp: i64,
    start: u32,
    key_len: u32,
    value_len: u32,
    offset_delta: u32,
    /// The index in `Batch::headers`, or `NULL` if the record has no headers.
    headers: u32,
}

struct StoredHeaders(Vec<(String, Option<Vec<u8>>)>);

impl HeaderSource for StoredHeaders {
    fn len(&self) -> usize {
        self.0.len()
    }

    fn visit(&self, f: &mut dyn FnMut(&str, Option<&[u8]>)) {
        for (key, value) in &self.0 {
            f(key, value.as_deref());
        }
    }
}

impl Default for Batch {
    fn default() -> Self {
        Batch::with_capacity(0, 0)
    }
}

impl Batch {
    pub(crate) fn with_capacity(bytes: usize, records: usize) -> Self {
        Batch {
            bytes: Vec::with_capacity(bytes),
            locations: Vec::with_capacity(records),
            headers: Vec::new(),
            max_timestamp: i64::MIN,
            has_null_key: false,
            has_append_time: false,
        }
    }

    /// Returns the relative offset and timestamp of each record.
    pub(crate) fn offsets_and_timestamps(&self) -> impl Iterator<Item = (i64, i64)> {
        self.locations
            .iter()
            .map(|location| (i64::from(location.offset_delta), location.timestamp))
    }

    /// Appends a record. The caller keeps a batch well below 4 GiB.
    pub(crate) fn push(&mut self, record: &ProducerRecord<'_>, timestamp: i64) {
        let headers = match record.headers {
            Some(headers) if !headers.is_empty() => {
                let mut stored = Vec::with_capacity(headers.len());
                headers.for_each(|key, value| stored.push((key.to_owned(), value.map(<[u8]>::to_vec))));
                self.headers.push(StoredHeaders(stored));
                self.headers.len() as u32 - 1
            }
            _ => NULL,
        };
        let location = RecordLocation {
            timestamp,
            start: self.bytes.len() as u32,
            key_len: record.key.map_or(NULL, |k| k.len() as u32),
            value_len: record.value.map_or(NULL, |v| v.len() as u32),
            offset_delta: self.locations.len() as u32,
            headers,
        };
        self.bytes.extend_from_slice(record.key.unwrap_or_default());
        self.bytes.extend_from_slice(record.value.unwrap_or_default());
        self.locations.push(location);
        self.max_timestamp = self.max_timestamp.max(timestamp);
        self.has_null_key |= record.key.is_none();
    }

    pub(crate) fn len(&self) -> usize {
        self.locations.len()
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.bytes.len()
    }

    pub(crate) fn max_timestamp(&self) -> i64 {
        self.max_timestamp
    }

    pub(crate) fn has_null_key(&self) -> bool {
        self.has_null_key
    }

    /// Returns the index of the first record at or after the relative offset.
    fn index_of(&self, offset_delta: i64) -> usize {
        if offset_delta <= 0 {
            return 0;
        }
        self.locations
            .partition_point(|s| i64::from(s.offset_delta) < offset_delta)
    }

    pub(crate) fn key(&self, index: usize) -> Option<&[u8]> {
        let location = self.locations.get(index)?;
        let start = location.start as usize;
        (location.key_len != NULL).then(|| &self.bytes[start..start + location.key_len as usize])
    }

    pub(crate) fn has_value(&self, index: usize) -> bool {
        self.locations.get(index).is_some_and(|s| s.value_len != NULL)
    }

    pub(crate) fn offset_delta(&self, index: usize) -> i64 {
        self.locations.get(index).map_or(0, |s| i64::from(s.offset_delta))
    }

    /// Copies the records that `keep` selects, preserving their relative offsets.
    pub(crate) fn retain(&self, keep: impl Fn(usize) -> bool) -> Batch {
        let mut kept = Batch {
            has_append_time: self.has_append_time,
            ..Batch::default()
        };
        for (index, location) in self.locations.iter().enumerate().filter(|(i, _)| keep(*i)) {
            let mut copy = *location;
            copy.start = kept.bytes.len() as u32;
            let length = |len: u32| if len == NULL { 0 } else { len as usize };
            let end = location.start as usize + length(location.key_len) + length(location.value_len);
            kept.bytes.extend_from_slice(&self.bytes[location.start as usize..end]);
            if let Some(headers) = self.headers.get(location.headers as usize) {
                copy.headers = kept.headers.len() as u32;
                kept.headers.push(StoredHeaders(headers.0.clone()));
            }
            kept.has_null_key |= self.key(index).is_none();
            kept.max_timestamp = kept.max_timestamp.max(location.timestamp);
            kept.locations.push(copy);
        }
        kept
    }

    /// Returns a copy whose records all have this timestamp of the broker.
    pub(crate) fn with_timestamp(&self, timestamp: i64) -> Batch {
        let mut copy = self.retain(|_| true);
        copy.locations
            .iter_mut()
            .for_each(|location| location.timestamp = timestamp);
        (copy.max_timestamp, copy.has_append_time) = (timestamp, true);
        copy
    }

    /// Returns the size of the largest record, counting key, value and headers.
    pub(crate) fn largest_record(&self) -> usize {
        let length = |len: u32| if len == NULL { 0 } else { len as usize };
        let headers = |location: &RecordLocation| -> usize {
            let all = self
                .headers
                .get(location.headers as usize)
                .into_iter()
                .flat_map(|headers| &headers.0);
            all.map(|(name, value)| name.len() + value.as_ref().map_or(0, Vec::len))
                .sum()
        };
        let sizes = self
            .locations
            .iter()
            .map(|location| length(location.key_len) + length(location.value_len) + headers(location));
        sizes.max().unwrap_or_default()
    }

    pub(crate) fn record(&self, index: usize, base_offset: i64) -> RawRecord<'_> {
        let location = self.locations[index];
        let start = location.start as usize;
        let (key, value_start) = match location.key_len {
            NULL => (None, start),
            len => (Some(&self.bytes[start..start + len as usize]), start + len as usize),
        };
        let value = match location.value_len {
            NULL => None,
            len => Some(&self.bytes[value_start..value_start + len as usize]),
        };
        RawRecord {
            topic: None,
            key,
            value,
            timestamp: location.timestamp,
            offset: base_offset + i64::from(location.offset_delta),
            headers: match location.headers {
                NULL => RawHeaders::None,
                at => RawHeaders::Lazy(&self.headers[at as usize]),
            },
        }
    }
}

/// The range of one batch that a fetch returns.
struct BatchSlice {
    batch: Arc<Batch>,
    base_offset: i64,
    /// The index of the part's first record within its batch.
    index_in_batch: usize,
    /// The index of the part's first record within the fetch result.
    index_in_result: usize,
}

/// The result of one fetch: parts of shared batches, in offset order.
#[derive(Default)]
pub(crate) struct FetchedBatch {
    slices: Vec<BatchSlice>,
    len: usize,
    /// The index of the most recently used part. Records are read in order, so it usually holds the next record too.
    last_slice: Cell<usize>,
}

impl FetchedBatch {
    /// Adds up to `max_records` records of `batch` from `position` onwards, and returns the offset after the last one.
    pub(crate) fn append_from(
        &mut self,
        batch: &Arc<Batch>,
        base_offset: i64,
        position: i64,
        max_records: usize,
    ) -> Option<i64> {
        let index_in_batch = batch.index_of(position - base_offset);
        let count = max_records.min(batch.len().saturating_sub(index_in_batch));
        if count == 0 {
            return None;
        }
        self.slices.push(BatchSlice {
            batch: Arc::clone(batch),
            base_offset,
            index_in_batch,
            index_in_result: self.len,
        });
        self.len += count;
        Some(base_offset + batch.offset_delta(index_in_batch + count - 1) + 1)
    }

    fn slice_index(&self, index: usize) -> usize {
        let hint = self.last_slice.get();
        let contains_index = |at: usize| {
            self.slices.get(at).is_some_and(|p| p.index_in_result <= index)
                && self.slices.get(at + 1).is_none_or(|next| index < next.index_in_result)
        };
        if contains_index(hint) {
            return hint;
        }
        let at = self.slices.partition_point(|p| p.index_in_result <= index) - 1;
        self.last_slice.set(at);
        at
    }
}

impl RecordBatch for FetchedBatch {
    fn has_append_time(&self) -> bool {
        self.slices.iter().any(|slice| slice.batch.has_append_time)
    }

    fn len(&self) -> usize {
        self.len
    }

    /// # Panics
    /// If `index` is not below [`len`](RecordBatch::len), as a slice does.
    fn get(&self, index: usize) -> RawRecord<'_> {
        assert!(index < self.len, "record {index} of a batch of {}", self.len);
        let slice = &self.slices[self.slice_index(index)];
        slice
            .batch
            .record(slice.index_in_batch + index - slice.index_in_result, slice.base_offset)
    }
}
