//! A priority queue of records by time and offset, of which only a small part must be in memory.
//!
//! A *run* is a [`Queue`] in that order, so its middle can be on disk. Most records are the newest of their partition, and
//! extend one run. The others are collected in a buffer. A full buffer becomes a run, and small runs are merged into larger ones.

use std::{
    cmp::{Ordering, Reverse},
    collections::{BinaryHeap, binary_heap::PeekMut},
    io,
    rc::Rc,
};

use crate::{
    dsl::{engine::RawRecord, internal::Stamp},
    task::input::order::queue::{CHUNK_BYTES, ChunkStore, Queue, QueuedRecord, decode, decode_position, encode},
};

/// The size from which the buffer becomes a run of level 0.
const BUFFER_BYTES: usize = 8 * CHUNK_BYTES;
/// The number of runs of one level that are merged into one of the next.
const FAN_IN: usize = 8;
/// Runs of this level have about 64 MiB. Merging larger ones could outlast a transaction.
const LAST_LEVEL: usize = 3;

/// The time by which a record is sorted, and its offset.
pub(crate) type Position = (i64, i64);

/// A queue has room for one stamp, which here holds the sort time and the extracted timestamp.
#[inline]
fn peek(encoded: &[u8]) -> Option<(Position, i64)> {
    let (stamp, offset) = decode_position(encoded)?;
    let (time, timestamp) = stamp.to_parts();
    Some(((time, offset), timestamp.cast_signed()))
}

struct Run {
    first: (Position, i64),
    level: usize,
    queue: Box<Queue>,
}

impl Ord for Run {
    fn cmp(&self, other: &Self) -> Ordering {
        other.first.cmp(&self.first)
    }
}

impl PartialOrd for Run {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Run {
    fn eq(&self, other: &Self) -> bool {
        self.first == other.first
    }
}

impl Eq for Run {}

/// Where a record is.
#[derive(Clone, Copy)]
enum Place {
    Ascending,
    Buffer { start: usize },
    Others,
}

pub(super) struct Runs {
    store: Rc<dyn ChunkStore>,
    /// The records that no earlier one exceeds. They are in offset order too.
    ascending: Queue,
    last_ascending_ms: i64,
    buffer: Vec<u8>,
    /// The records of the buffer that have not left, and where they start.
    buffered: BinaryHeap<Reverse<(Position, usize)>>,
    others: BinaryHeap<Run>,
    /// The number of runs of each level.
    sizes: [usize; LAST_LEVEL + 1],
    first: Option<((Position, i64), Place)>,
    len: u64,
}

impl Runs {
    pub(super) fn new(store: Rc<dyn ChunkStore>) -> Self {
        Self {
            store,
            ascending: Queue::default(),
            last_ascending_ms: -1,
            buffer: Vec::new(),
            buffered: BinaryHeap::new(),
            others: BinaryHeap::new(),
            sizes: Default::default(),
            first: None,
            len: 0,
        }
    }

    pub(super) fn len(&self) -> u64 {
        self.len
    }

    /// Returns the lowest offset. The record with that offset was the newest when it was added, because all earlier ones
    /// have left before it.
    pub(super) fn oldest_offset(&self) -> Option<i64> {
        self.ascending.peek().map(|(_, offset)| offset)
    }

    /// Adds a record. Its offset must be the highest, and its position after that of all records that have left.
    #[inline]
    pub(super) fn push(&mut self, time: i64, timestamp: i64, record: &RawRecord<'_>) -> io::Result<()> {
        let stamp = Stamp::from_parts(time, timestamp.cast_unsigned());
        self.len += 1;
        if time >= self.last_ascending_ms || self.ascending.is_empty() {
            self.last_ascending_ms = time;
            self.ascending.push(stamp, record, &self.store)?;
        } else {
            self.buffered.push(Reverse(((time, record.offset), self.buffer.len())));
            encode(stamp, record, |_| Ok(&mut self.buffer))?;
            if self.buffer.len() >= BUFFER_BYTES {
                self.flush_buffer()?;
            }
        }
        if self.first().is_none_or(|((first_ms, _), _)| time < first_ms) {
            self.find_first();
        }
        Ok(())
    }

    #[inline(never)]
    fn flush_buffer(&mut self) -> io::Result<()> {
        let mut records = Vec::from_iter(self.buffered.drain().map(|Reverse(record)| record));
        records.sort_unstable();
        let mut queue = Box::<Queue>::default();
        for (_, start) in records {
            queue.push_encoded(&self.buffer[start..], &self.store)?;
        }
        self.buffer.clear();
        self.buffer.shrink_to(2 * BUFFER_BYTES);
        self.add_run(0, queue)?;
        self.find_first();
        Ok(())
    }

    /// Merges the runs of the level if that is now full.
    fn add_run(&mut self, level: usize, mut queue: Box<Queue>) -> io::Result<()> {
        let first = peek(queue.encoded()).ok_or(io::ErrorKind::InvalidData)?;
        queue.unload(&self.store)?;
        self.others.push(Run { first, level, queue });
        self.sizes[level] += 1;
        if self.sizes[level] < FAN_IN || level == LAST_LEVEL {
            return Ok(());
        }
        let runs = std::mem::take(&mut self.others).into_iter();
        let mut merged: BinaryHeap<Run>;
        (merged, self.others) = runs.partition(|run| run.level == level);
        self.sizes[level] = 0;
        let mut queue = Box::<Queue>::default();
        while let Some(mut run) = merged.peek_mut() {
            run.queue.load()?;
            let bytes = queue.push_encoded(run.queue.encoded(), &self.store)?;
            pop_from(run, bytes, &self.store)?;
        }
        self.add_run(level + 1, queue)
    }

    #[inline]
    fn find_first(&mut self) {
        let ascending = peek(self.ascending.encoded()).map(|at| (at, Place::Ascending));
        let in_buffer = |&Reverse((_, start)): &_| Some((peek(self.buffer.get(start..)?)?, Place::Buffer { start }));
        let buffered = self.buffered.peek().and_then(in_buffer);
        let other = self.others.peek().map(|run| (run.first, Place::Others));
        self.first = ascending
            .into_iter()
            .chain(buffered)
            .chain(other)
            .min_by_key(|((at, _), _)| *at);
    }

    /// Returns the position and the extracted timestamp of the first record.
    #[inline]
    pub(super) fn first(&self) -> Option<(Position, i64)> {
        self.first.map(|(first, _)| first)
    }

    /// Returns the same, and that record.
    #[inline]
    pub(super) fn head(&mut self) -> io::Result<((Position, i64), QueuedRecord<'_>)> {
        let (first, place) = self.first.ok_or(io::ErrorKind::InvalidData)?;
        let record = match place {
            Place::Ascending => self.ascending.head(),
            Place::Buffer { start } => decode(&self.buffer[start..]),
            Place::Others => {
                if let Some(mut run) = self.others.peek_mut().filter(|run| run.queue.is_empty()) {
                    run.queue.load()?;
                }
                self.others.peek().and_then(|run| run.queue.head())
            }
        };
        Ok((first, record.ok_or(io::ErrorKind::InvalidData)?))
    }

    /// Removes the [`head`](Self::head), given its size.
    #[inline]
    pub(super) fn pop(&mut self, bytes: usize) -> io::Result<()> {
        match self.first.ok_or(io::ErrorKind::InvalidData)?.1 {
            Place::Ascending => self.ascending.pop(bytes)?,
            Place::Buffer { .. } => {
                self.buffered.pop();
                if self.buffered.is_empty() {
                    self.buffer.clear();
                }
            }
            Place::Others => {
                let run = self.others.peek_mut().ok_or(io::ErrorKind::InvalidData)?;
                let level = run.level;
                self.sizes[level] -= usize::from(pop_from(run, bytes, &self.store)?);
            }
        }
        self.len -= 1;
        self.find_first();
        Ok(())
    }
}

/// Removes the first record of a run, and the run if that has ended. Returns whether it has.
fn pop_from(mut run: PeekMut<'_, Run>, bytes: usize, store: &Rc<dyn ChunkStore>) -> io::Result<bool> {
    run.queue.pop(bytes)?;
    let Some(first) = peek(run.queue.encoded()) else {
        PeekMut::pop(run);
        return Ok(true);
    };
    run.first = first;
    run.queue.unload(store).map(|()| false)
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, collections::BTreeSet};

    use super::*;
    use crate::{
        dsl::engine::RawHeaders,
        task::order::queue::{FIXED_BYTES, StoredChunk},
    };

    /// Counts the bytes that could be on disk.
    #[derive(Default)]
    struct Counting(Cell<usize>);

    impl ChunkStore for Counting {
        fn put(self: Rc<Self>, chunk: Vec<u8>) -> io::Result<Box<dyn StoredChunk>> {
            self.0.update(|bytes| bytes + chunk.len());
            Ok(Box::new((self, chunk)))
        }
    }

    impl StoredChunk for (Rc<Counting>, Vec<u8>) {
        fn load(self: Box<Self>) -> io::Result<Vec<u8>> {
            self.0.0.update(|bytes| bytes - self.1.len());
            Ok(self.1)
        }
    }

    fn push(runs: &mut Runs, (time, offset): Position, bytes: usize) {
        let record = RawRecord {
            topic: None,
            key: None,
            value: Some(&vec![offset as u8; bytes]),
            timestamp: 0,
            offset,
            headers: RawHeaders::None,
        };
        runs.push(time, -offset, &record).unwrap();
    }

    fn assert_pops(runs: &mut Runs, (time, offset): Position, bytes: usize) {
        let (first, head) = runs.head().unwrap();
        assert_eq!(first, ((time, offset), -offset));
        assert_eq!(head.record().value, Some(&vec![offset as u8; bytes][..]));
        let bytes = head.bytes;
        runs.pop(bytes).unwrap();
    }

    #[test]
    fn records_leave_in_order_while_others_arrive() {
        for bound in [3, 211, 1_009, 10_007] {
            let (mut runs, mut expected) = (Runs::new(Rc::new(Counting::default())), BTreeSet::new());
            let bytes = |offset| if offset % 97 == 0 { 20_000 } else { 400 };
            for offset in 0..20_000 {
                let position = (offset + offset * offset * 31 % bound, offset);
                push(&mut runs, position, bytes(offset));
                expected.insert(position);
                for first in expected.extract_if(..=(offset, offset), |_| true) {
                    assert_pops(&mut runs, first, bytes(first.1));
                }
            }
        }
    }

    #[test]
    fn any_order_is_sorted_with_little_memory() {
        let orders: [fn(i64) -> i64; 4] = [|_| 7, |n| 30_000 - n, |n| n * 7_919 % 10_007, |n| n + n * 31 % 997];
        for (records, bytes) in [(30_000, 400), (100, 300_000)] {
            for time_of in orders {
                let store = Rc::new(Counting::default());
                let mut runs = Runs::new(store.clone());
                for (count, offset) in (1..).zip(0..records) {
                    push(&mut runs, (time_of(offset), offset), bytes);
                    assert!(count * (FIXED_BYTES + bytes) - store.0.get() < 1 << 20);
                }
                let mut offsets = BTreeSet::from_iter(0..records);
                for position in BTreeSet::from_iter((0..records).map(|offset| (time_of(offset), offset))) {
                    assert_eq!(runs.oldest_offset(), offsets.first().copied());
                    assert_pops(&mut runs, position, bytes);
                    offsets.remove(&position.1);
                }
                assert_eq!((runs.len(), runs.sizes, store.0.get()), (0, Default::default(), 0));
            }
        }
    }
}
