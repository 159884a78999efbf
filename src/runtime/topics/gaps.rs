//! A consumer that fails at a gap in an internal topic, if compaction may have removed a record that is still needed.

use std::sync::Arc;

use super::Completeness;
use crate::{
    cluster::{
        Admin, Cluster, ClusterError, Consumer, ErrorClass, Fetched, ReadFailures, Result, StartOffset, TopicId,
        TopicPartition,
    },
    error::ErrorKind,
};

struct CheckedConsumer {
    consumer: Box<dyn Consumer>,
    admin: Box<dyn Admin>,
    completeness: Arc<Completeness>,
}

impl Completeness {
    /// Returns a consumer that checks each gap, unless no gap can matter.
    pub(in crate::runtime) fn check_gaps_of(
        self: &Arc<Self>,
        consumer: Box<dyn Consumer>,
        cluster: &dyn Cluster,
        client_id: &str,
    ) -> Result<Box<dyn Consumer>> {
        if !self.minds_gaps() {
            return Ok(consumer);
        }
        Ok(Box::new(CheckedConsumer {
            consumer,
            admin: cluster.admin(client_id)?,
            completeness: self.clone(),
        }))
    }
}

impl Consumer for CheckedConsumer {
    fn fetch(&mut self, partition: &TopicPartition, max_records: usize) -> Result<Fetched> {
        let fetched = self.consumer.fetch(partition, max_records)?;
        let gap = match fetched {
            Fetched::Nothing => None,
            _ => self.consumer.first_gap(partition),
        };
        match gap.map(|gap| self.completeness.check_gap(self.admin.as_mut(), partition, gap)) {
            None | Some(Ok(())) => Ok(fetched),
            Some(Err(error)) if matches!(error.kind(), ErrorKind::ChangelogLost | ErrorKind::OffsetsLost) => {
                let message = format!("{}; {}", error.message(), error.advice());
                Err(ClusterError::new(ErrorClass::Fatal, 0, message).at(partition.clone()))
            }
            // The settings of a changelog could not be read. This class restarts its restoration at the checkpoint.
            Some(Err(error)) => Err(ClusterError::new(ErrorClass::Corrupted, 0, error.message())),
        }
    }
    fn assign(&mut self, partition: &TopicPartition, start: StartOffset) -> Result<()> {
        self.consumer.assign(partition, start)
    }
    fn unassign(&mut self, partition: &TopicPartition) {
        self.consumer.unassign(partition);
    }
    fn seek(&mut self, partition: &TopicPartition, offset: i64) -> Result<()> {
        self.consumer.seek(partition, offset)
    }
    fn serve(&mut self) -> Result<()> {
        self.consumer.serve()
    }
    fn end(&self, partition: &TopicPartition) -> Option<i64> {
        self.consumer.end(partition)
    }
    fn high_watermark(&self, partition: &TopicPartition) -> Option<i64> {
        self.consumer.high_watermark(partition)
    }
    fn bounds(&mut self, partition: &TopicPartition) -> Result<Option<(i64, i64)>> {
        self.consumer.bounds(partition)
    }
    fn report_failures_to(&mut self, failures: ReadFailures) {
        self.consumer.report_failures_to(failures);
    }
    fn topic_id(&self, partition: &TopicPartition) -> Option<TopicId> {
        self.consumer.topic_id(partition)
    }
    fn truncated_at(&self, partition: &TopicPartition) -> Option<i64> {
        self.consumer.truncated_at(partition)
    }
    fn leader_epoch(&self, partition: &TopicPartition, position: i64) -> Option<i32> {
        self.consumer.leader_epoch(partition, position)
    }
    fn validate(&mut self, partition: &TopicPartition, leader_epoch: i32) {
        self.consumer.validate(partition, leader_epoch);
    }
}
