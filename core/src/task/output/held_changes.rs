//! Holds back changelog records under at-least-once until the broker has acknowledged the output that they caused.
//!
//! Otherwise a task could restore a store update after a crash although the output of that update was lost. Each
//! changelog has a *rank*, which is higher for downstream stores. After the output is acknowledged, the changelogs are
//! written one rank at a time, the highest first. See `ChangelogOrder::rank`.
use std::{cell::RefCell, sync::Arc};

use rustc_hash::FxHashSet;

use crate::{
    cluster::{
        Result,
        internal::{ProducerRecord, TopicHandle},
    },
    state::Headers,
};

struct HeldRecord {
    topic: TopicHandle,
    partition: i32,
    key_bytes: Option<usize>,
    value_bytes: Option<usize>,
    timestamp: Option<i64>,
    headers: Option<Box<Headers>>,
}

/// The size of a chunk's buffers doubles up to this limit.
const MAX_CHUNK_BYTES: usize = 64 << 10;

/// A block of held records. Its buffers never grow, because growing would copy every record again.
#[derive(Default)]
struct Chunk {
    bytes: Vec<u8>,
    records: Vec<HeldRecord>,
}

impl Chunk {
    fn iter(&self) -> impl Iterator<Item = ProducerRecord<'_>> {
        let mut rest = self.bytes.as_slice();
        self.records.iter().map(move |held| ProducerRecord {
            topic: held.topic,
            partition: held.partition,
            key: held.key_bytes.and_then(|bytes| rest.split_off(..bytes)),
            value: held.value_bytes.and_then(|bytes| rest.split_off(..bytes)),
            timestamp: held.timestamp,
            headers: held.headers.as_deref(),
        })
    }
}

/// Copies of records that are sent later, in order.
#[derive(Default)]
pub(super) struct HeldRecords {
    full_chunks: Vec<Chunk>,
    last_chunk: Chunk,
    pub(super) memory_bytes: usize,
}

impl HeldRecords {
    #[inline(always)]
    pub(super) fn push(&mut self, record: &ProducerRecord<'_>) {
        let (key, value) = (record.key.unwrap_or_default(), record.value.unwrap_or_default());
        let Chunk { bytes, records } = &self.last_chunk;
        if records.len() == records.capacity() || bytes.capacity() - bytes.len() < key.len() + value.len() {
            self.add_chunk(key.len() + value.len());
        }
        self.last_chunk.bytes.extend_from_slice(key);
        self.last_chunk.bytes.extend_from_slice(value);
        self.memory_bytes += record.payload_bytes() + size_of::<HeldRecord>();
        self.last_chunk.records.push(HeldRecord {
            topic: record.topic,
            partition: record.partition,
            key_bytes: record.key.map(<[u8]>::len),
            value_bytes: record.value.map(<[u8]>::len),
            timestamp: record.timestamp,
            headers: record.headers.map(|headers| Box::new(headers.clone())),
        });
    }

    /// Starts a new chunk. Each buffer is sized from its use in the previous chunk, so that neither stays mostly empty.
    #[cold]
    fn add_chunk(&mut self, record_bytes: usize) {
        let Chunk { bytes, records } = &self.last_chunk;
        let next = Chunk {
            bytes: Vec::with_capacity((2 * bytes.len()).clamp(256, MAX_CHUNK_BYTES).max(record_bytes)),
            records: Vec::with_capacity((2 * records.len()).clamp(4, MAX_CHUNK_BYTES / size_of::<HeldRecord>())),
        };
        self.full_chunks.push(std::mem::replace(&mut self.last_chunk, next));
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = ProducerRecord<'_>> {
        self.full_chunks.iter().chain([&self.last_chunk]).flat_map(Chunk::iter)
    }

    /// Removes and returns the records of each key that precede its first tombstone.
    pub(super) fn take_until_deleted(&mut self) -> Self {
        let (mut taken, mut rest, mut deleted) = (Self::default(), Self::default(), FxHashSet::default());
        for record in self.iter() {
            if record.value.is_none() {
                deleted.insert(record.key);
            }
            let destination = if deleted.contains(&record.key) {
                &mut rest
            } else {
                &mut taken
            };
            destination.push(&record);
        }
        *self = rest;
        taken
    }

    pub(super) fn clear(&mut self) {
        self.full_chunks.clear();
        self.last_chunk.bytes.clear();
        self.last_chunk.records.clear();
        self.memory_bytes = 0;
    }
}

/// The records of one changelog that are ready to be sent once the output and all higher ranks are acknowledged.
pub(super) struct ReleasedChanges {
    pub(super) rank: usize,
    pub(super) name: Arc<str>,
    pub(super) topic: TopicHandle,
    pub(super) held: HeldRecords,
}

/// Sends the records of the highest rank. Returns false if there were none.
pub(super) fn send_next(
    released: &RefCell<Vec<ReleasedChanges>>,
    send: impl Fn(&Arc<str>, &ProducerRecord<'_>) -> Result<()>,
) -> Result<bool> {
    let mut released = released.borrow_mut();
    let Some(rank) = released.iter().map(|changes| changes.rank).max() else {
        return Ok(false);
    };
    for changes in released.iter().filter(|changes| changes.rank == rank) {
        changes.held.iter().try_for_each(|mut record| {
            record.topic = changes.topic;
            send(&changes.name, &record)
        })?;
    }
    released.retain(|changes| changes.rank != rank);
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record<'a>(key: &'a [u8], value: Option<&'a [u8]>) -> ProducerRecord<'a> {
        ProducerRecord::new(TopicHandle(0), 0, Some(key), value)
    }

    fn bytes(held: &HeldRecords) -> Vec<u8> {
        let parts = held.iter().flat_map(|record| [record.key, record.value]);
        parts.flatten().flatten().copied().collect()
    }

    #[test]
    fn new_timers_are_separated_from_fired_and_renewed_ones() {
        let mut held = HeldRecords::default();
        for (key, value) in [("new", Some("1")), ("old", None), ("old", Some("2")), ("new", None)] {
            held.push(&record(key.as_bytes(), value.map(str::as_bytes)));
        }
        assert_eq!(bytes(&held.take_until_deleted()), b"new1");
        assert_eq!(bytes(&held), b"oldold2new");
    }

    #[test]
    fn records_of_any_size_keep_their_order_across_chunks() {
        let size = |n: usize| {
            if n.is_multiple_of(997) {
                2 * MAX_CHUNK_BYTES
            } else {
                n % 40
            }
        };
        let values: Vec<Vec<u8>> = (0..5_000).map(|n| vec![n as u8; size(n)]).collect();
        let mut held = HeldRecords::default();
        for _ in 0..2 {
            held.clear();
            values.iter().for_each(|value| held.push(&record(b"key", Some(value))));
            let expected = values.iter().map(|value| (Some(&b"key"[..]), Some(&value[..])));
            assert!(held.iter().map(|record| (record.key, record.value)).eq(expected));
        }
    }
}
