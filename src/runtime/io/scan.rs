//! Reads offset ranges of partitions during start-up, without blocking.

use std::{ops::Range, sync::Arc, time::Duration};

use super::{
    retry::{AttemptResult, Failure, retry_if_missing},
    wake::ThreadWaker,
};
use crate::{
    cluster::{Cluster, Consumer, ConsumerConfig, Fetched, Isolation, RecordBatch, StartOffset, TopicPartition},
    dsl::engine::RawRecord,
    error::{Error, ErrorKind},
};

const BATCH_RECORDS: usize = 1_000;
/// Limits the work of one `poll`, so that start-up can be cancelled between calls.
const BATCHES_PER_STEP: usize = 100;

pub(in crate::runtime) type Ranges = Vec<(TopicPartition, Range<i64>)>;

/// Reads the records of one partition after another. After a [`Failure::Retriable`], start a new scan.
pub(in crate::runtime) struct Scan {
    consumer: Option<Box<dyn Consumer>>,
    ranges: Ranges,
}

/// The next records of a [`Scan`].
pub(in crate::runtime) struct ScanBatch {
    /// The index of their range.
    pub(in crate::runtime) index: usize,
    partition: i32,
    /// `None` if the scan has only passed transaction markers or aborted records.
    records: Option<Box<dyn RecordBatch>>,
    end: i64,
}

impl ScanBatch {
    pub(in crate::runtime) fn records(&self) -> impl Iterator<Item = RawRecord<'_>> {
        let all = self
            .records
            .iter()
            .flat_map(|batch| (0..batch.len()).map(|n| batch.get(n)));
        all.take_while(|record| record.offset < self.end)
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
        let open = || cluster.consumer_of(application_id, &config, Arc::new(ThreadWaker::default()));
        let mut consumer = unread().next().is_some().then(open).transpose()?;
        if let Some(consumer) = &mut consumer {
            for (partition, range) in unread() {
                consumer
                    .assign(partition, StartOffset::At(range.start))
                    .map_err(retry_if_missing)?;
            }
        }
        Ok(Self { consumer, ranges })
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
        let (position, records) = match consumer.fetch(partition, BATCH_RECORDS).map_err(retry_if_missing)? {
            Fetched::Records(batch) => (batch.len().checked_sub(1).map(|n| batch.get(n).offset + 1), Some(batch)),
            Fetched::End { position } => (Some(position), None),
            Fetched::Nothing => (None, None),
        };
        let Some(position) = position.filter(|position| *position > range.start) else {
            let message = format!(
                "start-up cannot read up to offset {}: the partition has no leader, or a transaction is still open",
                range.end
            );
            let error = Error::new(ErrorKind::Retry, message).at(partition.topic.clone(), partition.partition);
            return Err(Failure::Pending(error));
        };
        range.start = position;
        if range.is_empty() {
            consumer.unassign(partition);
        }
        Ok(Some(ScanBatch {
            index,
            partition: partition.partition,
            records,
            end: range.end,
        }))
    }
}
