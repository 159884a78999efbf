//! The records that a promotion has read, and those that it is about to write. Both are kept in bounded memory.
use std::{
    hash::{DefaultHasher, Hasher},
    rc::Rc,
    sync::Arc,
};

use super::{
    log::Log,
    scratch::{Scratch, Space},
};
use crate::{
    dsl::engine::RawRecord,
    error::Result,
    runtime::io::{retry::AttemptResult, writer::SourceRecord},
    task::order::version::OUTPUT_PARTITION,
};

/// A lookup in one run takes about as long as reading this many records in order.
const LOOKUP_RECORDS: usize = 4;

pub(super) fn identify(key: &[u8]) -> u128 {
    let hash = |seed| {
        let mut hasher = DefaultHasher::new();
        hasher.write_u8(seed);
        hasher.write(key);
        u128::from(hasher.finish())
    };
    (hash(0) << 64) | hash(1)
}

/// Returns the partition of the output to which a record of that topic or of a rows topic belongs.
pub(super) fn output_partition(record: &SourceRecord) -> i32 {
    let named = record.headers.iter().rfind(|(name, _)| name == OUTPUT_PARTITION);
    let named = named.and_then(|(_, bytes)| bytes.as_deref()?.try_into().ok());
    named.map_or(record.partition, i32::from_be_bytes)
}

/// The meaning of `tag` is up to the caller.
fn encode(tag: u32, record: &SourceRecord) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(28 + record.payload_bytes());
    bytes.extend_from_slice(&tag.to_ne_bytes());
    bytes.extend_from_slice(&record.partition.to_ne_bytes());
    bytes.extend_from_slice(&record.timestamp.to_ne_bytes());
    bytes.extend_from_slice(&(record.headers.len() as u32).to_ne_bytes());
    let headers = (record.headers.iter()).flat_map(|(name, value)| [Some(name.as_bytes()), value.as_deref()]);
    for field in [record.key.as_deref(), record.value.as_deref()]
        .into_iter()
        .chain(headers)
    {
        bytes.extend_from_slice(&field.map_or(u32::MAX, |field| field.len() as u32).to_ne_bytes());
        bytes.extend_from_slice(field.unwrap_or_default());
    }
    bytes
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.try_into().ok()
}

/// Returns `None` at the end.
fn decode(bytes: &mut &[u8]) -> Option<(u32, SourceRecord)> {
    let (tag, partition, timestamp, headers) = (take(bytes)?, take(bytes)?, take(bytes)?, take(bytes)?);
    let mut field = || {
        let length = take(bytes)
            .map(u32::from_ne_bytes)
            .filter(|length| *length != u32::MAX)?;
        bytes.split_off(..length as usize).map(<[u8]>::to_vec)
    };
    let (key, value) = (field(), field());
    let header = |_| Some((String::from_utf8(field()?).ok()?, field()));
    let record = SourceRecord {
        partition: i32::from_ne_bytes(partition),
        key,
        value,
        timestamp: i64::from_ne_bytes(timestamp),
        headers: (0..u32::from_ne_bytes(headers)).filter_map(header).collect(),
    };
    Some((u32::from_ne_bytes(tag), record))
}

/// The last record of a key in each topic.
pub(super) struct Key<const N: usize> {
    pub(super) records: [Option<SourceRecord>; N],
    /// The partitions of the first topic in which it has a value.
    pub(super) partitions: Vec<i32>,
    /// Whether it has been written since the first reading.
    pub(super) is_recent: bool,
}

impl<const N: usize> Key<N> {
    pub(super) fn decode(mut bytes: &[u8]) -> Self {
        let (mut records, mut is_recent) = ([const { None::<SourceRecord> }; N], false);
        let mut partitions = Vec::new();
        while let Some((tag, record)) = decode(&mut bytes) {
            partitions.extend((tag / 2 == 0 && record.value.is_some()).then_some(record.partition));
            let last = &mut records[tag as usize / 2];
            // A key is in several partitions if their count has grown. Only its timestamps order those records.
            if last.as_ref().is_none_or(|last| last.timestamp < record.timestamp) {
                *last = Some(record);
            }
            is_recent |= tag % 2 == 1;
        }
        Self {
            records,
            partitions,
            is_recent,
        }
    }

    /// Returns the value of a side, unless it is a tombstone.
    pub(super) fn value(&self, side: usize) -> Option<&[u8]> {
        self.records[side].as_ref()?.value.as_deref()
    }
}

/// The last record of each key in some topics. A missing topic counts as empty.
pub(super) struct LastRecords<const N: usize> {
    pub(super) topics: [String; N],
    /// The next offset of each partition.
    read_to: [Vec<i64>; N],
    pub(super) by_id: Scratch,
    /// Whether a key has a separate row in each partition of an output.
    pub(super) is_by_partition: bool,
    is_read: bool,
    /// Whether the records have been forgotten since the last call that has succeeded.
    has_restarted: bool,
    /// How many records have been read, and how many of those by calls that have succeeded.
    counts: (usize, usize),
}

impl<const N: usize> LastRecords<N> {
    pub(super) fn new(space: &Rc<Space>, topics: [String; N]) -> Self {
        Self {
            topics,
            read_to: [const { Vec::new() }; N],
            by_id: Scratch::new(space),
            is_by_partition: false,
            is_read: false,
            has_restarted: false,
            counts: (0, 0),
        }
    }

    pub(super) fn partitions(&self, side: usize) -> i32 {
        self.read_to[side].len() as i32
    }

    pub(super) fn get(&self, key: &[u8]) -> Key<N> {
        Key::decode(&self.by_id.get(identify(key)))
    }

    /// Reads what has been written since the last call. Unless that is the first, `changed` gets the ID of each record.
    /// Returns whether there were so many that a pass over all keys is cheaper than looking them up.
    pub(super) async fn read_on(&mut self, log: &mut Log<'_>, mut changed: impl FnMut(u128)) -> AttemptResult<bool> {
        // A deleted record may have replaced one that was read, which is then not the last of its key.
        while self.read_new(log, &mut changed).await? {
            (self.by_id, self.counts) = (Scratch::new(&self.by_id.space), (0, 0));
            (self.read_to, self.has_restarted) = ([const { Vec::new() }; N], true);
        }
        let (all, before) = self.counts;
        let are_many = self.has_restarted || (all - before) * LOOKUP_RECORDS * self.by_id.lookup_cost() > all;
        if are_many {
            self.by_id.compact(log.timer).await;
        }
        (self.is_read, self.has_restarted, self.counts) = (true, false, (all, all));
        self.by_id.space.check()?;
        Ok(are_many)
    }

    /// Returns whether records were deleted before they could be read.
    async fn read_new(&mut self, log: &mut Log<'_>, changed: &mut impl FnMut(u128)) -> AttemptResult<bool> {
        for (side, (topic, read_to)) in (0..).zip(self.topics.iter().zip(&mut self.read_to)) {
            let visit = |partition: i32, record: RawRecord<'_>| {
                let Some(mut id) = record.key.map(identify) else { return };
                let copy = SourceRecord::copy_of(partition, &record);
                if self.is_by_partition {
                    id ^= identify(&output_partition(&copy).to_be_bytes());
                }
                let bytes = encode(2 * side + u32::from(self.is_read), &copy);
                let part = (u64::from(side) << 32) | u64::from(partition.cast_unsigned());
                self.by_id.insert((id, part), bytes);
                self.counts.0 += 1;
                if self.is_read {
                    changed(id);
                }
            };
            if log.read_on(topic, read_to, visit).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Records in the order of writing, each with its topic.
pub(super) struct Writes {
    /// With the earliest timestamp that each accepts.
    pub(super) topics: Vec<(Arc<str>, i64)>,
    records: Scratch,
    count: u128,
}

impl Writes {
    pub(super) fn new(space: &Rc<Space>) -> Self {
        Self {
            topics: Vec::new(),
            records: Scratch::new(space),
            count: 0,
        }
    }

    pub(super) fn push(&mut self, (topic, record): (Arc<str>, SourceRecord)) {
        let index = self.topics.iter().position(|(known, _)| *known == topic);
        let index = index.unwrap_or_else(|| {
            self.topics.push((topic, i64::MIN));
            self.topics.len() - 1
        });
        self.records.insert((self.count, 0), encode(index as u32, &record));
        self.count += 1;
    }

    pub(super) fn next_index(&self) -> u128 {
        self.count
    }

    pub(super) fn cancel(&mut self, index: u128) {
        self.records.insert((index, 0), Vec::new());
    }

    pub(super) fn extend(&mut self, records: impl IntoIterator<Item = (Arc<str>, SourceRecord)>) {
        records.into_iter().for_each(|record| self.push(record));
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, SourceRecord)> {
        self.records.iter().filter_map(|(_, bytes)| {
            let (index, mut record) = decode(&mut &*bytes)?;
            let (topic, earliest) = &self.topics[index as usize];
            record.timestamp = record.timestamp.max(*earliest);
            Some((&**topic, record))
        })
    }

    /// Fails if the disk has failed for these records, or for any from which they were derived.
    pub(super) fn check(&self) -> Result<()> {
        self.records.space.check()
    }
}
