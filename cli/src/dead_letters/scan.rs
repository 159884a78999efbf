//! Reads a topic from its first record to its current end.
use std::{
    sync::Arc,
    thread::{self, Thread},
    time::{Duration, Instant},
};

use indicatif::ProgressBar;
use millstream::cluster::{Cluster, Consumer, ConsumerConfig, Fetched, Isolation, StartOffset, TopicPartition, Waker};
use millstream::dsl::engine::RawRecord;

use super::letter::Letter;
use crate::{
    admin::{CLIENT_ID, ClusterAdmin, REQUEST_TIMEOUT},
    escape::escape,
    failure::{Exit, Failure, Result},
};

const MAX_FETCH_RECORDS: usize = 500;
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest sleep between polls.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Wakes the thread that created it.
pub(super) struct ThreadWaker(Thread);

impl ThreadWaker {
    pub(super) fn for_current_thread() -> Arc<Self> {
        Arc::new(Self(thread::current()))
    }
}

impl Waker for ThreadWaker {
    fn wake(&self) {
        self.0.unpark();
    }
}

type Visitor<'a> = dyn FnMut(&TopicPartition, &RawRecord<'_>) -> Result + 'a;

/// The partitions of a topic with their start and end offsets.
pub(crate) struct OffsetRanges(pub(crate) Vec<(TopicPartition, (i64, i64))>);

impl OffsetRanges {
    pub(crate) fn fetch(admin: &mut ClusterAdmin, topic: &str) -> Result<Self> {
        let partitions = admin.topics.partitions(&[topic.to_owned()], REQUEST_TIMEOUT)?;
        if partitions.is_empty() {
            let message = format!("there is no topic {}: check its name and --bootstrap", escape(topic));
            return Err(Failure::new(Exit::Missing, message));
        }
        let bounds = admin.offset_bounds(&partitions)?;
        Ok(Self(partitions.into_iter().zip(bounds).collect()))
    }

    pub(super) fn offset_count(&self) -> u64 {
        let lengths = self
            .0
            .iter()
            .map(|(_, (first, end))| u64::try_from(end - first).unwrap_or(0));
        lengths.sum()
    }

    /// Visits every letter, one partition at a time.
    pub(super) fn read(
        &self,
        cluster: &dyn Cluster,
        bar: &ProgressBar,
        visit: &mut dyn FnMut(&TopicPartition, Letter) -> Result,
    ) -> Result {
        self.read_raw(cluster, bar, &mut |partition, record| {
            visit(partition, Letter::from_record(partition, record))
        })
    }

    /// Visits every committed record, one partition at a time.
    pub(crate) fn read_raw(&self, cluster: &dyn Cluster, bar: &ProgressBar, visit: &mut Visitor<'_>) -> Result {
        let config = ConsumerConfig::new(CLIENT_ID, Isolation::ReadCommitted);
        let mut consumer = cluster.consumer(&config, ThreadWaker::for_current_thread())?;
        for (partition, (first, end)) in self.0.iter().filter(|(_, (first, end))| first < end) {
            consumer.assign(partition, StartOffset::At(*first))?;
            read_partition(consumer.as_mut(), partition, (*first, *end), bar, visit)?;
            consumer.unassign(partition);
        }
        bar.finish_and_clear();
        Ok(())
    }
}

fn read_partition(
    consumer: &mut dyn Consumer,
    partition: &TopicPartition,
    (first, end): (i64, i64),
    bar: &ProgressBar,
    visit: &mut Visitor<'_>,
) -> Result {
    let (mut next, mut last_progress) = (first, Instant::now());
    while next < end {
        let before = next;
        consumer.serve()?;
        match consumer.fetch(partition, MAX_FETCH_RECORDS)? {
            Fetched::Records(batch) => {
                for index in 0..batch.len() {
                    let record = batch.get(index);
                    if record.offset >= end {
                        return Ok(());
                    }
                    next = record.offset + 1;
                    visit(partition, &record)?;
                }
            }
            // Transaction markers may follow the last record.
            Fetched::End { position } => next = position,
            Fetched::Nothing => {}
        }
        if next > before {
            bar.inc(u64::try_from(next - before).unwrap_or(0));
            last_progress = Instant::now();
        } else if last_progress.elapsed() > READ_TIMEOUT {
            let message = format!("timed out reading {}-{}", partition.topic, partition.partition);
            return Err(Failure::new(Exit::Unreachable, message));
        } else {
            thread::park_timeout(POLL_INTERVAL);
        }
    }
    Ok(())
}
