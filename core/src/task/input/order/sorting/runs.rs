//! A priority queue of records by time and offset, of which only a small part must be in memory.
//!
//! A *run* is a [`Queue`] in that order, so its middle can be on disk. Most records are the newest of their partition, and
//! extend one run. Each other record starts a run of its own, and small runs are merged into larger ones.

use std::{
    cmp::Ordering,
    collections::{BinaryHeap, binary_heap::PeekMut},
    io,
    rc::Rc,
};

use super::super::{
    Stamp,
    queue::{CHUNK_BYTES, ChunkStore, Queue, QueuedRecord},
};
use crate::dsl::engine::RawRecord;

/// The size from which the runs of single records are merged.
const SINGLES_BYTES: usize = 8 * CHUNK_BYTES;
/// The number of runs of one level that are merged into one of the next.
const FAN_IN: usize = 8;
/// Runs of this level have about 64 MiB. Merging larger ones could outlast a transaction.
const LAST_LEVEL: usize = 4;

/// The time by which a record is sorted, and its offset.
pub(super) type Position = (i64, i64);

/// A queue has room for one stamp, which here holds the sort time and the extracted timestamp.
fn peek(queue: &Queue) -> Option<(Position, i64)> {
    let (stamp, offset) = queue.peek()?;
    let (time, timestamp) = stamp.to_parts();
    Some(((time, offset), timestamp.cast_signed()))
}

struct Run {
    first: Position,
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

pub(super) struct Runs {
    store: Rc<dyn ChunkStore>,
    /// The records that no earlier one exceeds. They are in offset order too.
    ascending: Queue,
    last_ascending_ms: i64,
    others: BinaryHeap<Run>,
    /// The bytes of level 0, and the number of runs of each other level.
    sizes: [usize; LAST_LEVEL + 1],
    len: u64,
}

impl Runs {
    pub(super) fn new(store: Rc<dyn ChunkStore>) -> Self {
        Self {
            store,
            ascending: Queue::default(),
            last_ascending_ms: -1,
            others: BinaryHeap::new(),
            sizes: Default::default(),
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
            return self.ascending.push(stamp, record, &self.store);
        }
        let mut queue = Box::<Queue>::default();
        queue.push(stamp, record, &self.store)?;
        self.sizes[0] += queue.head().map_or(0, |head| head.bytes) + size_of::<Queue>();
        self.others.push(Run {
            first: (time, record.offset),
            level: 0,
            queue,
        });
        let is_full = |level, size| size >= if level == 0 { SINGLES_BYTES } else { FAN_IN };
        for level in 0..LAST_LEVEL {
            if !is_full(level, self.sizes[level]) {
                break;
            }
            self.merge(level)?;
        }
        Ok(())
    }

    #[cold]
    fn merge(&mut self, level: usize) -> io::Result<()> {
        let runs = std::mem::take(&mut self.others).into_iter();
        let mut merged: BinaryHeap<Run>;
        (merged, self.others) = runs.partition(|run| run.level == level);
        let Some(first) = merged.peek().map(|run| run.first) else {
            return Ok(());
        };
        let mut queue = Box::<Queue>::default();
        while let Some(run) = merged.peek_mut() {
            let ((stamp, _), head) = run
                .queue
                .peek()
                .zip(run.queue.head())
                .ok_or(io::ErrorKind::InvalidData)?;
            queue.push(stamp, &head.record(), &self.store)?;
            let bytes = head.bytes;
            pop_from(run, bytes)?;
        }
        let level = level + 1;
        (self.sizes[level - 1], self.sizes[level]) = (0, self.sizes[level] + 1);
        self.others.push(Run { first, level, queue });
        Ok(())
    }

    #[inline]
    fn first_of_others(&self) -> Option<&Run> {
        let first = self.others.peek()?;
        let ascending = peek(&self.ascending);
        ascending.is_none_or(|(at, _)| first.first < at).then_some(first)
    }

    #[inline]
    fn first_queue(&self) -> &Queue {
        self.first_of_others().map_or(&self.ascending, |run| &run.queue)
    }

    /// Returns the position and the extracted timestamp of the first record.
    #[inline]
    pub(super) fn peek(&self) -> Option<(Position, i64)> {
        peek(self.first_queue())
    }

    #[inline]
    pub(super) fn head(&self) -> Option<QueuedRecord<'_>> {
        self.first_queue().head()
    }

    /// Removes the [`head`](Self::head), given its size.
    #[inline]
    pub(super) fn pop(&mut self, bytes: usize) -> io::Result<()> {
        self.len -= 1;
        let is_other = self.first_of_others().is_some();
        let Some(run) = self.others.peek_mut().filter(|_| is_other) else {
            return self.ascending.pop(bytes);
        };
        let level = run.level;
        if pop_from(run, bytes)? {
            self.sizes[level] -= if level == 0 { bytes + size_of::<Queue>() } else { 1 };
        }
        Ok(())
    }
}

/// Removes the first record of a run, and the run if that has ended. Returns whether it has.
fn pop_from(mut run: PeekMut<'_, Run>, bytes: usize) -> io::Result<bool> {
    run.queue.pop(bytes)?;
    let Some((first, _)) = peek(&run.queue) else {
        PeekMut::pop(run);
        return Ok(true);
    };
    run.first = first;
    Ok(false)
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, collections::BTreeSet};

    use super::*;
    use crate::{dsl::engine::RawHeaders, task::order::StoredChunk};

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

    #[test]
    fn any_order_is_sorted_with_little_memory() {
        const RECORDS: i64 = 30_000;
        let orders: [fn(i64) -> i64; 4] = [|_| 7, |n| RECORDS - n, |n| n * 7_919 % 10_007, |n| n + n * 31 % 997];
        for time_of in orders {
            let store = Rc::new(Counting::default());
            let (mut runs, mut total) = (Runs::new(store.clone()), 0);
            let value = |offset: i64| [offset as u8; 400];
            for offset in 0..RECORDS {
                let record = RawRecord {
                    topic: None,
                    key: None,
                    value: Some(&value(offset)),
                    timestamp: 0,
                    offset,
                    headers: RawHeaders::None,
                };
                runs.push(time_of(offset), -offset, &record).unwrap();
                total += runs.head().unwrap().bytes;
                assert!(total - store.0.get() < 1 << 20);
            }
            let mut offsets = BTreeSet::from_iter(0..RECORDS);
            for (time, offset) in BTreeSet::from_iter((0..RECORDS).map(|offset| (time_of(offset), offset))) {
                assert_eq!(runs.oldest_offset(), offsets.first().copied());
                assert_eq!(runs.peek(), Some(((time, offset), -offset)));
                let head = runs.head().unwrap();
                assert_eq!(head.record().value, Some(&value(offset)[..]));
                runs.pop(head.bytes).unwrap();
                offsets.remove(&offset);
            }
            assert_eq!((runs.len(), runs.sizes, store.0.get()), (0, Default::default(), 0));
        }
    }
}
