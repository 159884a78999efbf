//! The log of one partition: record batches and transaction markers, and their visibility under each isolation level.
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use millstream_cluster::{
    Isolation, Result,
    internal::{RecordBatch, codes::*},
};

use crate::{
    batch::{Batch, FetchedBatch},
    errors::ToError,
    sequence::{BatchIdentity, ProducerState, SequenceCheck},
};

/// The kind of a log entry, which determines whether `read_committed` consumers see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EntryKind {
    /// Non-transactional or committed records.
    Stable,
    /// Records of an open transaction. The last stable offset keeps `read_committed` consumers below them.
    Open,
    /// Records of an aborted transaction. Kafka lists such transactions in the fetch response; here each entry is
    /// marked.
    Aborted,
    /// A commit or abort marker, which takes an offset but is never delivered.
    Marker,
}

pub(crate) struct Entry {
    pub(crate) base_offset: i64,
    pub(crate) last_offset: i64,
    pub(crate) kind: EntryKind,
    pub(crate) producer_id: i64,
    pub(crate) epoch: i16,
    pub(crate) batch: Arc<Batch>,
    /// When compaction first saw the entry. Tombstones and markers are removed `delete.retention.ms` later.
    pub(crate) cleaned_at_ms: Option<i64>,
}

/// One partition's log.
#[derive(Default)]
pub(crate) struct PartitionLog {
    pub(crate) entries: VecDeque<Entry>,
    start_offset: i64,
    end_offset: i64,
    /// The first offset of each open transaction, by producer ID.
    open: BTreeMap<i64, i64>,
    producers: BTreeMap<i64, ProducerState>,
    size_bytes: usize,
    /// The end offset after each truncation, oldest first.
    truncations: Vec<i64>,
}

/// The result of a fetch: zero or more records, and the position after them.
pub(crate) struct ReadResult {
    pub(crate) records: FetchedBatch,
    pub(crate) position: i64,
    /// Whether `position` is the end of the log for this isolation level.
    pub(crate) at_end: bool,
    pub(crate) end: i64,
    /// Where compaction has first removed a record that would have been read. Within a batch, its first offset.
    pub(crate) first_gap: Option<i64>,
}

impl PartitionLog {
    pub(crate) fn start_offset(&self) -> i64 {
        self.start_offset
    }

    /// Returns the high watermark or the last stable offset.
    pub(crate) fn end_offset(&self, isolation: Isolation) -> i64 {
        match isolation {
            Isolation::ReadUncommitted => self.end_offset,
            Isolation::ReadCommitted => self.open.values().min().copied().unwrap_or(self.end_offset),
        }
    }

    /// Returns the offset of the first record with a timestamp at or after `since_ms`. As in Kafka, this includes open
    /// and aborted transactions.
    pub(crate) fn first_offset_since(&self, since_ms: i64) -> Option<i64> {
        let records = self.entries.iter().filter(|entry| entry.kind != EntryKind::Marker);
        let offsets = records.flat_map(|entry| {
            let times = entry.batch.offsets_and_timestamps();
            times.map(|(delta, time)| (entry.base_offset + delta, time))
        });
        let mut readable = offsets.filter(|(offset, _)| *offset >= self.start_offset);
        readable.find(|(_, time)| *time >= since_ms).map(|(offset, _)| offset)
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    /// Appends a batch and returns its base offset. A duplicate is not appended, and returns the original offset.
    pub(crate) fn append(&mut self, identity: BatchIdentity, transactional: bool, batch: Arc<Batch>) -> Result<i64> {
        let count = batch.len() as i64;
        let base_offset = self.end_offset;
        let BatchIdentity { producer_id, epoch, .. } = identity;
        let producer = self.producers.entry(producer_id).or_default();
        match producer.check(identity, count, transactional) {
            SequenceCheck::Next => producer.record_append(identity, count, base_offset),
            SequenceCheck::Duplicate(offset) => return Ok(offset),
            SequenceCheck::OldEpoch => {
                let message = format!("producer {producer_id} writes with epoch {epoch}, a newer epoch exists");
                return Err(INVALID_PRODUCER_EPOCH.error(message));
            }
            SequenceCheck::OutOfOrder => {
                let sequence = identity.sequence;
                let message = format!("producer {producer_id} sent sequence {sequence} out of order");
                return Err(OUT_OF_ORDER_SEQUENCE_NUMBER.error(message));
            }
        }
        if transactional {
            self.open.entry(producer_id).or_insert(base_offset);
        }
        self.size_bytes += batch.size_bytes();
        self.push(Entry {
            base_offset,
            last_offset: base_offset + count - 1,
            kind: if transactional {
                EntryKind::Open
            } else {
                EntryKind::Stable
            },
            producer_id,
            epoch,
            batch,
            cleaned_at_ms: None,
        });
        Ok(base_offset)
    }

    /// Ends a producer's transaction in this partition. As in Kafka, every partition that was added to the transaction
    /// gets a marker, even if it has no records.
    pub(crate) fn write_marker(&mut self, producer_id: i64, epoch: i16, commit: bool) {
        if let Some(first) = self.open.remove(&producer_id) {
            let final_kind = if commit { EntryKind::Stable } else { EntryKind::Aborted };
            let from = self.entries.partition_point(|e| e.last_offset < first);
            for entry in self.entries.range_mut(from..) {
                if entry.producer_id == producer_id && entry.kind == EntryKind::Open {
                    entry.kind = final_kind;
                }
            }
        }
        self.producers.entry(producer_id).or_default().apply_marker(epoch);
        let offset = self.end_offset;
        self.push(Entry {
            base_offset: offset,
            last_offset: offset,
            kind: EntryKind::Marker,
            producer_id,
            epoch,
            batch: Arc::default(),
            cleaned_at_ms: None,
        });
    }

    fn push(&mut self, entry: Entry) {
        self.end_offset = entry.last_offset + 1;
        self.entries.push_back(entry);
    }

    /// Reads up to `max_records` visible records from `position` onwards.
    pub(crate) fn read(&self, position: i64, max_records: usize, isolation: Isolation) -> Result<ReadResult> {
        if position < self.start_offset || position > self.end_offset {
            return Err(OFFSET_OUT_OF_RANGE.error(format!(
                "offset {position} is outside of {}..{}",
                self.start_offset, self.end_offset
            )));
        }
        let end = self.end_offset(isolation);
        let mut records = FetchedBatch::default();
        let mut next = position;
        let (mut remaining_records, mut first_gap) = (max_records, None);
        let from = self.entries.partition_point(|e| e.last_offset < position);
        for entry in self.entries.range(from..) {
            if entry.base_offset >= end || remaining_records == 0 {
                break;
            }
            let is_whole = entry.kind == EntryKind::Marker
                || entry.last_offset + 1 - entry.base_offset == entry.batch.len() as i64;
            first_gap = first_gap.or((entry.base_offset > next || !is_whole).then_some(next));
            let hidden = entry.kind == EntryKind::Marker
                || (entry.kind == EntryKind::Aborted && isolation == Isolation::ReadCommitted);
            if hidden {
                next = entry.last_offset + 1;
                continue;
            }
            if let Some(after) = records.append_from(&entry.batch, entry.base_offset, next, remaining_records) {
                remaining_records = max_records - records.len();
                next = after;
            }
            // Move past the whole batch, because compaction may have removed its last records.
            if remaining_records > 0 {
                next = entry.last_offset + 1;
            }
        }
        if remaining_records > 0 {
            // No visible records are left, so skip any gap that compaction left before the end.
            first_gap = first_gap.or((next < end).then_some(next));
            next = next.max(end);
        }
        Ok(ReadResult {
            at_end: next >= end,
            end,
            records,
            position: next,
            first_gap,
        })
    }

    /// Advances the start offset. An `offset` of -1 means the end of the log. A batch that spans the new start offset
    /// stays in memory, but its records below that offset can no longer be read.
    pub(crate) fn delete_below(&mut self, offset: i64) -> Result<()> {
        let offset = if offset == -1 { self.end_offset } else { offset };
        if offset < 0 || offset > self.end_offset {
            return Err(OFFSET_OUT_OF_RANGE.error(format!(
                "cannot delete below {offset}: the log ends at {}",
                self.end_offset
            )));
        }
        self.start_offset = self.start_offset.max(offset);
        while let Some(front) = self.entries.front() {
            if front.last_offset >= self.start_offset {
                break;
            }
            self.size_bytes = self.size_bytes.saturating_sub(front.batch.size_bytes());
            self.entries.pop_front();
        }
        Ok(())
    }

    /// Removes everything from `end` on. The sequence numbers of producers are not rolled back. Records stay committed
    /// or aborted even if their transaction marker is removed.
    pub(crate) fn truncate(&mut self, end: i64) -> Result<()> {
        if !(self.start_offset..=self.end_offset).contains(&end) {
            return Err(OFFSET_OUT_OF_RANGE.error(format!(
                "cannot truncate at {end}: the log has the offsets {}..{}",
                self.start_offset, self.end_offset
            )));
        }
        self.entries.retain(|entry| entry.base_offset < end);
        if let Some(last) = self.entries.back_mut().filter(|last| last.last_offset >= end) {
            let kept = last
                .batch
                .retain(|index| last.base_offset + last.batch.offset_delta(index) < end);
            last.batch = Arc::new(kept);
            last.last_offset = end - 1;
        }
        self.open.retain(|_, first| *first < end);
        self.end_offset = end;
        self.truncations.push(end);
        self.recompute_size();
        Ok(())
    }

    /// Returns the end offset after each truncation, oldest first.
    pub(crate) fn truncations(&self) -> &[i64] {
        &self.truncations
    }

    /// Recomputes the size after entries were replaced or removed.
    pub(crate) fn recompute_size(&mut self) {
        self.size_bytes = self.entries.iter().map(|e| e.batch.size_bytes()).sum();
    }
}
