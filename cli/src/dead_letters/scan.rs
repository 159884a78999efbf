//! Reads a topic from its first record to its current end.
use std::time::Duration;

use indicatif::ProgressBar;
use millstream::{
    cluster::{Cluster, Isolation, TopicPartition},
    dsl::engine::RawRecord,
    internal::BlockingScan,
};

use super::letter::Letter;
use crate::{
    admin::{CLIENT_ID, ClusterAdmin, REQUEST_TIMEOUT},
    escape::escape,
    failure::{Exit, Failure, Result},
};

const READ_TIMEOUT: Duration = Duration::from_secs(30);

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

    pub(crate) fn offset_count(&self) -> u64 {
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
        let mut scan = BlockingScan::new(CLIENT_ID, Isolation::ReadCommitted, |config, waker| {
            cluster.consumer(config, waker)
        })?;
        scan.throttling = cluster.throttling();
        for (partition, (first, end)) in self.0.iter().filter(|(_, (first, end))| first < end) {
            scan.consumer.assign_range(partition, *first..*end)?;
            let is_complete = scan.read(&mut [(partition.clone(), *first..*end)], READ_TIMEOUT, |_, batch| {
                batch.records().try_for_each(|record| visit(partition, &record))?;
                bar.inc(batch.offset_count);
                Ok::<_, Failure>(true)
            })?;
            if !is_complete {
                let message = format!("timed out reading {}-{}", partition.topic, partition.partition);
                return Err(Failure::new(Exit::Unreachable, message));
            }
            scan.consumer.unassign(partition);
        }
        bar.finish_and_clear();
        Ok(())
    }
}
