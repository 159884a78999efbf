//! Finds the keys whose last records differ among some topics, while those are being written.
//!
//! A first reading keeps only digests, of a limited number of keys, and is repeated until it has covered all keys. After
//! that, the only records in memory are those of the keys that differ or have been written since.
use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hasher},
    num::NonZeroU64,
    slice::from_ref,
};

use super::log::Log;
use crate::{
    dsl::engine::RawRecord,
    runtime::io::{retry::AttemptResult, writer::SourceRecord},
};

/// What the first reading keeps of a record.
#[derive(Clone, Copy)]
pub(super) struct Digest {
    /// `None` for a tombstone.
    pub(super) value: Option<NonZeroU64>,
    pub(super) timestamp: i64,
    partition: i32,
}

/// The last record of a key in each topic.
pub(super) struct Key<const N: usize> {
    pub(super) records: [Option<SourceRecord>; N],
    /// Otherwise, a topic without a record here may have an earlier one.
    pub(super) is_whole: bool,
    /// Whether it has been written since the comparison began.
    pub(super) is_recent: bool,
}

pub(super) struct Comparison<const N: usize> {
    topics: [String; N],
    /// The next offset of each partition.
    read_to: [Vec<i64>; N],
    keys: BTreeMap<u128, Key<N>>,
}

fn hash(seed: u8, bytes: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write_u8(seed);
    hasher.write(bytes);
    hasher.finish()
}

fn identify(key: &[u8]) -> u128 {
    (u128::from(hash(0, key)) << 64) | u128::from(hash(1, key))
}

impl Digest {
    fn new(partition: i32, timestamp: i64, value: Option<&[u8]>) -> Self {
        Self {
            value: value.and_then(|bytes| NonZeroU64::new(hash(2, bytes) | 1)),
            timestamp,
            partition,
        }
    }

    pub(super) fn of(record: &SourceRecord) -> Self {
        Self::new(record.partition, record.timestamp, record.value.as_deref())
    }
}

/// A key is in several partitions if their count has grown. Only its timestamps order those records.
fn replaces(new: (i32, i64), old: Option<(i32, i64)>) -> bool {
    old.is_none_or(|(partition, timestamp)| partition == new.0 || timestamp <= new.1)
}

impl<const N: usize> Key<N> {
    fn new() -> Self {
        Self {
            records: [const { None }; N],
            is_whole: false,
            is_recent: false,
        }
    }

    fn put(&mut self, side: usize, partition: i32, record: &RawRecord<'_>) {
        let old = self.records[side].as_ref().map(|old| (old.partition, old.timestamp));
        if replaces((partition, record.timestamp), old) {
            self.records[side] = Some(SourceRecord::copy_of(partition, record));
        }
    }
}

impl<const N: usize> Comparison<N> {
    /// Reads the topics, and keeps the keys that `matters` selects. A missing topic counts as empty.
    pub(super) async fn begin(
        log: &mut Log<'_>,
        topics: [String; N],
        max_keys: usize,
        mut matters: impl FnMut([Option<Digest>; N]) -> bool,
    ) -> AttemptResult<Self> {
        let mut this = Self {
            topics,
            read_to: [const { Vec::new() }; N],
            keys: BTreeMap::new(),
        };
        for (topic, ends) in this.topics.iter().zip(&mut this.read_to) {
            ends.extend(log.bounds(from_ref(topic))?.into_iter().map(|(_, range)| range.end));
        }
        let (mut wanted, mut next) = (BTreeSet::new(), Some(0));
        while let Some(first) = next.take() {
            let mut digests = BTreeMap::<u128, [Option<Digest>; N]>::new();
            let visit = |side: usize, id: u128, partition: i32, record: &RawRecord<'_>| {
                if id < first || next.is_some_and(|end| id >= end) {
                    return;
                }
                let last = &mut digests.entry(id).or_insert([None; N])[side];
                if replaces(
                    (partition, record.timestamp),
                    last.map(|old| (old.partition, old.timestamp)),
                ) {
                    *last = Some(Digest::new(partition, record.timestamp, record.value));
                }
                // The keys with the highest hashes are left to the next round.
                if digests.len() > max_keys {
                    next = digests.pop_last().map(|(id, _)| id);
                }
            };
            this.read_again(log, visit).await?;
            wanted.extend(
                digests
                    .into_iter()
                    .filter(|(_, sides)| matters(*sides))
                    .map(|(id, _)| id),
            );
        }
        this.load(log, wanted).await?;
        Ok(this)
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &Key<N>> {
        self.keys.values()
    }

    pub(super) fn partitions(&self, side: usize) -> i32 {
        self.read_to[side].len() as i32
    }

    /// Reads what has been written since the last call.
    pub(super) async fn read_on(&mut self, log: &mut Log<'_>) -> AttemptResult {
        for (side, (topic, read_to)) in self.topics.iter().zip(&mut self.read_to).enumerate() {
            let keys = &mut self.keys;
            let visit = |partition: i32, record: RawRecord<'_>| {
                if let Some(id) = record.key.map(identify) {
                    let key = keys.entry(id).or_insert_with(Key::new);
                    key.put(side, partition, &record);
                    key.is_recent = true;
                }
            };
            log.read_on(topic, read_to, visit).await?;
        }
        Ok(())
    }

    /// Makes sure that the last records of these `sides` are known. If a key has been written to only some of them, that
    /// reads all topics again.
    pub(super) async fn complete(&mut self, log: &mut Log<'_>, sides: [usize; 2]) -> AttemptResult {
        let is_unknown = |key: &Key<N>| !key.is_whole && sides.iter().any(|side| key.records[*side].is_none());
        let wanted = self.keys.iter().filter(|(_, key)| is_unknown(key)).map(|(id, _)| *id);
        let wanted = BTreeSet::from_iter(wanted);
        self.load(log, wanted).await
    }

    async fn load(&mut self, log: &mut Log<'_>, wanted: BTreeSet<u128>) -> AttemptResult {
        if wanted.is_empty() {
            return Ok(());
        }
        let mut found = BTreeMap::from_iter(wanted.into_iter().map(|id| (id, Key::new())));
        let visit = |side: usize, id: u128, partition: i32, record: &RawRecord<'_>| {
            if let Some(key) = found.get_mut(&id) {
                key.put(side, partition, record);
            }
        };
        self.read_again(log, visit).await?;
        for (id, Key { records, .. }) in found {
            let key = self.keys.entry(id).or_insert_with(Key::new);
            (key.records, key.is_whole) = (records, true);
        }
        Ok(())
    }

    /// Visits the records that have a key, up to the offsets that have been read.
    async fn read_again(
        &self,
        log: &mut Log<'_>,
        mut visit: impl FnMut(usize, u128, i32, &RawRecord<'_>),
    ) -> AttemptResult {
        for (side, (topic, read_to)) in self.topics.iter().zip(&self.read_to).enumerate() {
            let ranges = log.bounds(from_ref(topic))?.into_iter().zip(read_to);
            let ranges = ranges.map(|((partition, retained), end)| (partition, retained.start..*end));
            let visit = |partition: i32, record: RawRecord<'_>| {
                if let Some(key) = record.key {
                    visit(side, identify(key), partition, &record);
                }
            };
            log.scan(ranges.collect(), visit).await?;
        }
        Ok(())
    }
}
