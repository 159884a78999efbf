//! Reads offset ranges of partitions during start-up, without blocking.

use std::{ops::Range, sync::Arc, time::Duration};

use super::{AttemptResult, Failure};
use crate::{
    cluster::{
        Cluster, ClusterError, Consumer, ConsumerConfig, ErrorClass, Fetched, Isolation, StartOffset, TopicPartition,
    },
    dsl::engine::RawRecord,
    error::{Error, ErrorKind},
    runtime::wake::ThreadWaker,
};

const BATCH_RECORDS: usize = 1_000;
/// Limits the work of one `poll`, so that start-up can be cancelled between calls.
const BATCHES_PER_STEP: usize = 100;

pub(in crate::runtime) type Ranges = Vec<(TopicPartition, Range<i64>)>;

/// Reads the committed records of one partition after another. After a [`Failure::Retriable`], start a new scan.
pub(in crate::runtime) struct Scan {
    consumer: Option<Box<dyn Consumer>>,
    ranges: Ranges,
}

impl Scan {
    pub(in crate::runtime) fn new(
        cluster: &dyn Cluster,
        application_id: &str,
        mut ranges: Ranges,
    ) -> AttemptResult<Self> {
        ranges.retain(|(_, range)| !range.is_empty());
        let config = ConsumerConfig::new(format!("{application_id}-start"), Isolation::ReadCommitted);
        let open = || cluster.consumer_of(application_id, &config, Arc::new(ThreadWaker::default()));
        let mut consumer = (!ranges.is_empty()).then(open).transpose()?;
        if let Some(consumer) = &mut consumer {
            for (partition, range) in &ranges {
                consumer
                    .assign(partition, StartOffset::At(range.start))
                    .map_err(retry_if_missing)?;
            }
        }
        Ok(Self { consumer, ranges })
    }

    /// Succeeds once all records have been visited, or `visit` has returned false.
    pub(in crate::runtime) fn poll(&mut self, mut visit: impl FnMut(i32, RawRecord<'_>) -> bool) -> AttemptResult {
        let mut has_advanced = false;
        for _ in 0..BATCHES_PER_STEP {
            let (Some(consumer), Some((partition, range))) = (&mut self.consumer, self.ranges.last_mut()) else {
                return Ok(());
            };
            consumer.serve().map_err(retry_if_missing)?;
            let before = range.start;
            match consumer.fetch(partition, BATCH_RECORDS).map_err(retry_if_missing)? {
                Fetched::Records(batch) => {
                    for record in (0..batch.len()).map(|n| batch.get(n)) {
                        range.start = record.offset + 1;
                        if record.offset < range.end && !visit(partition.partition, record) {
                            return Ok(());
                        }
                    }
                }
                Fetched::End { position } => range.start = position.max(before),
                Fetched::Nothing => {}
            }
            if range.is_empty() {
                consumer.unassign(partition);
                self.ranges.pop();
            } else if range.start == before && has_advanced {
                break;
            } else if range.start == before {
                let message = format!(
                    "start-up cannot read up to offset {}: the partition has no leader, or a transaction is still open",
                    range.end
                );
                let error = Error::new(ErrorKind::Retry, message).at(partition.topic.clone(), partition.partition);
                return Err(Failure::Pending(error));
            }
            has_advanced = true;
        }
        Err(Failure::Unfinished(Duration::ZERO))
    }
}

/// Makes errors about missing data retriable: records and topics can be deleted during a scan, and the metadata of a
/// new topic takes time to reach all brokers.
pub(in crate::runtime) fn retry_if_missing(error: ClusterError) -> Failure {
    match error.is_unknown_topic() || error.class == ErrorClass::Corrupted {
        true => error.of_class(ErrorClass::Retry).into(),
        false => error.into(),
    }
}
