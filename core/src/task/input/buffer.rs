//! The fetched records of an input partition, and the position up to which they have been taken.

use std::{collections::VecDeque, io, sync::Arc, time::Duration};

use super::{Origin, SourceLog};
use crate::{
    cluster::{TopicPartition, internal::RecordBatch},
    dsl::{
        engine::{ProcessError, RawRecord, TopicRef},
        internal::{SourceIndex, TaskGraph, Upcoming},
    },
    error::{Error, ErrorKind, Result},
    task::failure::at_record,
};

/// The number of records whose keys are passed to the operators at a time, so that they can prefetch the store rows.
/// It is large enough to overlap the memory loads of many rows, and small enough for the rows to fit the L1 cache.
const PREFETCH_RECORDS: usize = 16;
/// Larger records fill a buffer sooner. They can be decompressed, so the consumer's memory limit does not cover them.
const USUAL_RECORD_BYTES: usize = 512;
/// How many records of a batch are measured.
const SAMPLES: usize = 8;

struct Batch {
    records: Box<dyn RecordBatch>,
    next: usize,
    /// The first record that has not been announced to the operators for prefetching.
    prefetched_to: usize,
}

/// The retry state of a partition that is unknown to the brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Absence {
    pub since: Duration,
    /// When to retry, or `None` while a retry is in flight.
    pub next_request_at: Option<Duration>,
}

/// What is known about the first buffered record, the *head*. An extractor is called only once for it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Head {
    Unknown,
    Timestamp(i64),
    /// It does not fit into the journal, so it is refused, and advances no clock.
    TooLarge,
}

pub(crate) struct Buffer {
    pub(super) task: Arc<str>,
    pub(super) partition: TopicPartition,
    pub(super) source: SourceIndex,
    /// Whether the source subscribes by pattern, in which case records carry their topic name.
    pub(super) by_pattern: bool,
    batches: VecDeque<Batch>,
    len: usize,
    /// The mean size of a key and its value in the latest batch.
    record_bytes: usize,
    /// The number of records fetched, excluding discarded ones.
    pub(super) fetched_count: u64,
    pub(super) head: Head,
    /// The highest timestamp processed, or -1.
    pub(super) partition_time: i64,
    /// The next offset to process, or `None` if it is unknown until the first record arrives.
    pub(super) position: Option<i64>,
    /// The end offset, if the consumer has reached it and no record has arrived since.
    pub(super) end: Option<i64>,
    /// The first offset that must not be processed until a key migration has finished.
    pub(super) limit: Option<i64>,
    pub(super) log: SourceLog,
    pub(super) absence: Option<Absence>,
    /// Whether to commit the offset even if it has not moved.
    pub(super) recommit: bool,
    /// Whether any operator prefetches for upcoming records.
    prefetches: bool,
}

impl Buffer {
    pub(super) fn new(task: Arc<str>, partition: TopicPartition, source: SourceIndex) -> Self {
        Self {
            task,
            partition,
            source,
            by_pattern: false,
            batches: VecDeque::new(),
            len: 0,
            record_bytes: 0,
            fetched_count: 0,
            head: Head::Unknown,
            partition_time: -1,
            position: None,
            end: None,
            limit: None,
            log: SourceLog::default(),
            absence: None,
            recommit: false,
            prefetches: true,
        }
    }

    pub(crate) fn source(&self) -> SourceIndex {
        self.source
    }

    /// Returns the topic or pattern that the topology declares for the input.
    pub(crate) fn topic<'a>(&self, graph: &'a TaskGraph) -> Option<&'a TopicRef> {
        graph.sources().get(self.source.0 as usize)
    }

    pub(crate) fn position(&self) -> Option<i64> {
        self.position
    }

    pub(crate) fn partition_time(&self) -> i64 {
        self.partition_time
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Returns whether it holds `limit` records, or as many bytes as that number of usual ones.
    pub(super) fn is_full(&self, limit: usize) -> bool {
        self.len.saturating_mul(self.record_bytes.max(USUAL_RECORD_BYTES)) / USUAL_RECORD_BYTES >= limit
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the number of processed records. It is derived to avoid a counter update per record.
    pub(crate) fn processed(&self) -> u64 {
        self.fetched_count.saturating_sub(self.len as u64)
    }

    /// Returns whether the broker is known to have no records beyond the buffered ones.
    pub(crate) fn lag_is_zero(&self) -> bool {
        self.end.is_some()
    }

    /// Notes a response of the broker, which confirms the position.
    pub(super) fn confirm(&mut self) {
        (self.absence, self.log.origin) = (None, Origin::Processing);
    }

    pub(super) fn add(&mut self, records: Box<dyn RecordBatch>) {
        self.confirm();
        let count = records.len();
        if count > 0 {
            let samples = (0..count).step_by(count.div_ceil(SAMPLES)).map(|n| records.get(n));
            let sizes = samples.map(|record| {
                [record.key, record.value]
                    .iter()
                    .flatten()
                    .map(|part| part.len())
                    .sum::<usize>()
            });
            self.record_bytes = sizes.clone().sum::<usize>() / sizes.len();
            self.end = None;
            self.len += count;
            self.fetched_count += count as u64;
            self.batches.push_back(Batch {
                records,
                next: 0,
                prefetched_to: 0,
            });
        }
    }

    pub(super) fn reached_end(&mut self, position: i64) {
        self.confirm();
        self.end = Some(self.limit.map_or(position, |limit| limit.min(position)));
        self.skip_to_end_if_drained();
    }

    /// Moves the position of a drained input to the end offset, past any trailing control records.
    fn skip_to_end_if_drained(&mut self) {
        if let (0, Some(end)) = (self.len, self.end) {
            self.position = Some(self.position.map_or(end, |p| p.max(end)));
        }
    }

    #[inline(always)]
    pub(super) fn head(&self) -> Option<RawRecord<'_>> {
        let mut record = self.batches.front().map(|b| b.records.get(b.next))?;
        if self.by_pattern {
            record.topic = Some(&self.partition.topic);
        }
        Some(record)
    }

    /// Returns the timestamp of the head, if it has been extracted.
    #[inline]
    pub(super) fn head_timestamp(&self) -> Option<i64> {
        match self.head {
            Head::Unknown => None,
            Head::Timestamp(timestamp) => Some(timestamp),
            Head::TooLarge => Some(-1),
        }
    }

    /// Extracts the timestamp of the head unless that is known. Returns its offset and timestamp if it did.
    #[inline]
    pub(super) fn extract(&mut self, graph: &TaskGraph, partition_time: i64) -> Result<Option<(i64, i64)>> {
        let Some(record) = (self.head == Head::Unknown).then(|| self.head()).flatten() else {
            return Ok(None);
        };
        let (offset, timestamp) = (
            record.offset,
            graph.extract_timestamp(self.source, &record, partition_time),
        );
        let timestamp = timestamp.map_err(|e| self.failure(*e, offset))?;
        self.head = Head::Timestamp(timestamp);
        Ok(Some((offset, timestamp)))
    }

    /// Announces upcoming records to the operators, so that they can prefetch.
    #[inline]
    pub(super) fn prefetch(&mut self, graph: &TaskGraph) {
        if self.prefetches
            && let Some(batch) = self.batches.front_mut()
            && batch.next >= batch.prefetched_to
        {
            let remaining = batch.records.len() - batch.next;
            let mut next = [Upcoming::default(); PREFETCH_RECORDS];
            for (n, upcoming) in next.iter_mut().enumerate().take(remaining) {
                let record = batch.records.get(batch.next + n);
                *upcoming = Upcoming {
                    key: record.key.unwrap_or_default(),
                    timestamp: record.timestamp,
                };
            }
            self.prefetches = graph.expect(self.source, next.get(..remaining).unwrap_or(&next));
            batch.prefetched_to = batch.next + PREFETCH_RECORDS;
        }
    }

    /// Advances past the head.
    pub(super) fn advance(&mut self, offset: i64, timestamp: i64) {
        self.position = Some(offset + 1);
        self.partition_time = self.partition_time.max(timestamp);
        self.head = Head::Unknown;
        self.len = self.len.saturating_sub(1);
        if let Some(batch) = self.batches.front_mut() {
            batch.next += 1;
            if batch.next >= batch.records.len() {
                self.batches.pop_front();
                self.skip_to_end_if_drained();
            }
        }
    }

    pub(super) fn clear(&mut self) {
        self.fetched_count = self.processed();
        self.batches.clear();
        (self.len, self.head, self.end) = (0, Head::Unknown, None);
    }

    /// Adds the task and the record to an error.
    #[cold]
    pub(super) fn failure(&self, error: ProcessError, offset: i64) -> Error {
        at_record(error, &self.partition, offset, &self.task)
    }

    /// Explains an error of a queue of held records.
    #[cold]
    pub(super) fn queue_failure(&self, error: io::Error) -> Error {
        let message = format!("records of an ordered topic cannot be buffered in the state directory: {error}");
        (Error::new(ErrorKind::State, message).task(self.task.clone()))
            .advised("make state_dir writable and give it room for the records that wait for the slowest writer")
            .caused_by(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::task::test_batch::{TestBatch, TestRecord};

    #[test]
    fn large_records_fill_a_buffer_by_their_bytes() {
        for (bytes, expected) in [(10, 1_000), (500, 1_000), (10_000, 60), (1 << 20, 20)] {
            let mut buffer = Buffer::new("0_0".into(), TopicPartition::new("in", 0), SourceIndex(0));
            let record = |_| TestRecord {
                value: Some(vec![0; bytes]),
                ..TestRecord::default()
            };
            while !buffer.is_full(1_000) {
                buffer.add(Box::new(TestBatch((0..20).map(record).collect())));
            }
            assert_eq!(buffer.len(), expected);
        }
    }
}
