//! Reads offset ranges of partitions. [`Scan`] is polled, and [`BlockingScan`] waits for the records.

use std::{ops::Range, sync::Arc, time::Duration};

use super::{
    retry::{AttemptResult, Failure, pending, retry_if_missing},
    steps::{Timer, poll_to_completion},
    wake::{Park, ThreadWaker},
};
use crate::{
    cluster::{
        Admin, Cluster, ClusterError, Isolation, OffsetToCommit, TopicPartition,
        internal::{Consumer, ConsumerConfig, Fetched, RecordBatch, Throttling, Waker},
    },
    dsl::engine::RawRecord,
    error::{Error, ErrorKind},
    runtime::{REQUEST_TIMEOUT, topics::Completeness},
};

const BATCH_RECORDS: usize = 1_000;
/// Limits the work of one `poll`, so that start-up can be cancelled between calls.
const BATCHES_PER_STEP: usize = 100;
/// A scan of no longer ranges should prefetch little.
const SAMPLE_OFFSETS: i64 = 1_000;
const BLOCKING_BATCH_RECORDS: usize = 500;
/// The longest wait between polls, in case the consumer misses a wake-up.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(crate) type Ranges = Vec<(TopicPartition, Range<i64>)>;

/// Reads the records of one partition after another. After a [`Failure::Retriable`], start a new scan.
pub(in crate::runtime) struct Scan {
    consumer: Option<Box<dyn Consumer>>,
    ranges: Ranges,
    throttling: Throttling,
}

/// The next records of a range.
pub struct ScanBatch {
    /// The index of their range.
    pub(in crate::runtime) index: usize,
    partition: i32,
    /// `None` if the scan has only passed transaction markers or aborted records.
    pub(in crate::runtime) records: Option<Box<dyn RecordBatch>>,
    /// The number of offsets by which the range has advanced.
    pub offset_count: u64,
    end: i64,
}
millstream_dsl::internal::opaque_debug!(ScanBatch);

impl ScanBatch {
    /// Fetches from an assigned partition, and advances the start of `range`. Returns `None` if nothing has arrived.
    pub(in crate::runtime) fn fetch(
        consumer: &mut dyn Consumer,
        partition: &TopicPartition,
        range: &mut Range<i64>,
        max_records: usize,
    ) -> Result<Option<Self>, ClusterError> {
        let (position, records) = match consumer.fetch(partition, max_records)? {
            Fetched::Records(batch) if !batch.is_empty() => (batch.get(batch.len() - 1).offset + 1, Some(batch)),
            Fetched::End { position } if position > range.start => (position, None),
            _ => return Ok(None),
        };
        let start = std::mem::replace(&mut range.start, position);
        Ok(Some(Self {
            index: 0,
            partition: partition.partition,
            records,
            offset_count: position.min(range.end).abs_diff(start),
            end: range.end,
        }))
    }

    /// Returns the records within the range.
    pub fn records(&self) -> impl Iterator<Item = RawRecord<'_>> {
        self.fetched().take_while(|record| record.offset < self.end)
    }

    /// Also returns the records beyond the range, which the consumer does not deliver again.
    pub(crate) fn fetched(&self) -> impl Iterator<Item = RawRecord<'_>> {
        let batch = self.records.iter();
        batch.flat_map(|batch| (0..batch.len()).map(|n| batch.get(n)))
    }
}

impl Scan {
    /// Starts a scan of committed records.
    pub(in crate::runtime) fn new(cluster: &dyn Cluster, application_id: &str, ranges: Ranges) -> AttemptResult<Self> {
        Self::with_isolation(cluster, application_id, ranges, Isolation::ReadCommitted)
    }

    pub(in crate::runtime) fn with_isolation(
        cluster: &dyn Cluster,
        application_id: &str,
        ranges: Ranges,
        isolation: Isolation,
    ) -> AttemptResult<Self> {
        let unread = || ranges.iter().filter(|(_, range)| !range.is_empty());
        let config = ConsumerConfig::new(format!("{application_id}-start"), isolation);
        let waker = Arc::new(ThreadWaker::default());
        let open = || match unread().all(|(_, range)| range.end - range.start <= SAMPLE_OFFSETS) {
            true => cluster.sampler_of(application_id, &config, waker),
            false => cluster.consumer_of(application_id, &config, waker),
        };
        let mut consumer = unread().next().is_some().then(open).transpose()?;
        if let Some(consumer) = &mut consumer {
            for (partition, range) in unread() {
                consumer
                    .assign_range(partition, range.clone())
                    .map_err(retry_if_missing)?;
            }
        }
        let throttling = cluster.throttling();
        Ok(Self {
            consumer,
            ranges,
            throttling,
        })
    }

    /// Succeeds once all records have been visited, or `visit` has returned false.
    pub(in crate::runtime) fn poll(&mut self, mut visit: impl FnMut(i32, RawRecord<'_>) -> bool) -> AttemptResult {
        for count in 0..BATCHES_PER_STEP {
            match self.next_batch() {
                Ok(Some(batch)) if batch.records().all(|record| visit(batch.partition, record)) => {}
                Err(Failure::Pending(_)) if count > 0 => break,
                ended => return ended.map(drop),
            }
        }
        Err(Failure::Unfinished(Duration::ZERO))
    }

    /// Returns `None` at the end of all ranges.
    pub(in crate::runtime) fn next_batch(&mut self) -> AttemptResult<Option<ScanBatch>> {
        while self.ranges.pop_if(|(_, range)| range.is_empty()).is_some() {}
        let last = self.ranges.iter_mut().enumerate().next_back();
        let (Some(consumer), Some((index, (partition, range)))) = (&mut self.consumer, last) else {
            return Ok(None);
        };
        consumer.serve().map_err(retry_if_missing)?;
        let Some(batch) =
            ScanBatch::fetch(consumer.as_mut(), partition, range, BATCH_RECORDS).map_err(retry_if_missing)?
        else {
            let message = format!(
                "start-up cannot read up to offset {}: the partition has no leader, or a transaction is still open{}",
                range.end,
                self.throttling.hint()
            );
            let error = Error::new(ErrorKind::Retry, message).at(partition.topic.clone(), partition.partition);
            return Err(Failure::Pending(error));
        };
        if range.is_empty() {
            consumer.unassign(partition);
        }
        Ok(Some(ScanBatch { index, ..batch }))
    }
}

/// Fails unless a partition has all records that a scan from its start needs. One that is compacted too early is read for that.
pub(in crate::runtime) async fn require_whole(
    (timer, cluster, admin): (&Timer, &dyn Cluster, &mut dyn Admin),
    (application_id, completeness): (&str, &Completeness),
    (partition, retained): (&TopicPartition, &Range<i64>),
    committed: &[OffsetToCommit],
) -> AttemptResult {
    completeness.check_read(admin, (partition, retained), 0, committed)?;
    if retained.is_empty() || completeness.check_gap(admin, partition, -1).is_ok() {
        return Ok(());
    }
    let gap = first_gap((timer, cluster, application_id), partition, retained.clone()).await?;
    Ok(gap.map_or(Ok(()), |gap| completeness.check_gap(admin, partition, gap))?)
}

/// Reads a range until it finds a record that compaction has removed. See [`Consumer::first_gap`].
pub(in crate::runtime) async fn first_gap(
    (timer, cluster, application_id): (&Timer, &dyn Cluster, &str),
    partition: &TopicPartition,
    mut unread: Range<i64>,
) -> AttemptResult<Option<i64>> {
    let config = ConsumerConfig::new(format!("{application_id}-start"), Isolation::ReadUncommitted);
    let waker = Arc::new(ThreadWaker::default());
    let finder = cluster.gap_finder(&config, waker.clone())?;
    let mut consumer = finder.map_or_else(|| cluster.consumer_of(application_id, &config, waker), Ok)?;
    consumer.assign_range(partition, unread.clone())?;
    let find_gap = || {
        consumer.serve().map_err(retry_if_missing)?;
        let batch = ScanBatch::fetch(consumer.as_mut(), partition, &mut unread, BATCH_RECORDS);
        let batch = batch.map_err(retry_if_missing)?;
        batch.ok_or_else(|| pending(&format!("{} cannot be read to its end", partition.topic)))?;
        match consumer.first_gap(partition) {
            None if !unread.is_empty() => Err(Failure::Unfinished(Duration::ZERO)),
            gap => Ok(gap),
        }
    };
    poll_to_completion(timer, 2 * REQUEST_TIMEOUT, find_gap).await
}

/// Reads ranges on the calling thread. Its consumer can be reused for further ranges.
pub struct BlockingScan {
    /// The caller assigns each partition at the start of its range.
    pub consumer: Box<dyn Consumer>,
    waker: Arc<ThreadWaker>,
    /// The delays that do not count towards the timeout of a read. Default: none.
    pub throttling: Throttling,
}
millstream_dsl::internal::opaque_debug!(BlockingScan);

impl BlockingScan {
    /// Creates the consumer with `open`.
    ///
    /// # Errors
    /// Propagates the error of `open`.
    pub fn new(
        client_id: &str,
        isolation: Isolation,
        open: impl FnOnce(&ConsumerConfig, Arc<dyn Waker>) -> Result<Box<dyn Consumer>, ClusterError>,
    ) -> Result<Self, ClusterError> {
        let waker = Arc::new(ThreadWaker::default());
        let consumer = open(&ConsumerConfig::new(client_id, isolation), waker.clone())?;
        Ok(Self {
            consumer,
            waker,
            throttling: Throttling::default(),
        })
    }

    /// Passes one batch of each range to `visit`, in rounds, and returns whether all ranges were read to their ends. Stops
    /// after a round in which `visit` has returned false, or if nothing arrives within `timeout`.
    ///
    /// # Errors
    /// Propagates the errors of the consumer and of `visit`.
    pub fn read<E: From<ClusterError>>(
        &mut self,
        ranges: &mut [(TopicPartition, Range<i64>)],
        timeout: Duration,
        mut visit: impl FnMut(&TopicPartition, &ScanBatch) -> Result<bool, E>,
    ) -> Result<bool, E> {
        let mut idle_time = self.throttling.stopwatch();
        while ranges.iter().any(|(_, range)| !range.is_empty()) {
            let (mut is_idle, mut should_continue) = (true, true);
            self.consumer.serve()?;
            for (partition, range) in ranges.iter_mut().filter(|(_, range)| !range.is_empty()) {
                if let Some(batch) = ScanBatch::fetch(self.consumer.as_mut(), partition, range, BLOCKING_BATCH_RECORDS)?
                {
                    should_continue &= visit(partition, &batch)?;
                    (is_idle, idle_time) = (false, self.throttling.stopwatch());
                }
            }
            let left = timeout.saturating_sub(idle_time.elapsed());
            if !should_continue || (is_idle && left.is_zero()) {
                return Ok(false);
            }
            if is_idle {
                self.waker.wait(left.min(POLL_INTERVAL));
            }
        }
        Ok(true)
    }
}
