//! The consumer of a running application. It fails if what it reads from an internal topic shows a harmful setting.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::Completeness;
use crate::{
    cluster::{
        Admin, Cluster, ClusterError, ErrorClass, Result, StartOffset, TopicId, TopicPartition,
        internal::{Consumer, ConsumerConfig, Fetched, Fetching, ReadFailures, Waker},
    },
    error::{self, ErrorKind},
};

pub(in crate::runtime) struct CheckedConsumer {
    consumers: Vec<Box<dyn Consumer>>,
    /// The index of the consumer for each topic that the first one does not read.
    routes: BTreeMap<Arc<str>, usize>,
    completeness: Arc<Completeness>,
    cluster: Arc<dyn Cluster>,
    client_id: String,
    /// Created on first use, because most consumers never need it.
    admin: Option<Box<dyn Admin>>,
}

impl CheckedConsumer {
    pub(in crate::runtime) fn new(
        (cluster, application_id): (&Arc<dyn Cluster>, &str),
        config: &ConsumerConfig,
        waker: Arc<dyn Waker>,
        completeness: &Arc<Completeness>,
    ) -> Result<Self> {
        let mut own = Self {
            consumers: vec![cluster.consumer_of(application_id, config, waker.clone())?],
            routes: BTreeMap::new(),
            completeness: completeness.clone(),
            cluster: cluster.clone(),
            client_id: config.client_id.clone(),
            admin: None,
        };
        let topics = completeness.compacted_too_early();
        if !topics.is_empty()
            && let Some(consumer) = cluster.gap_finder(config, waker)?
        {
            own.route(topics, consumer);
        }
        Ok(own)
    }

    /// Reads `topics` with another consumer.
    pub(in crate::runtime) fn route(&mut self, topics: BTreeSet<Arc<str>>, consumer: Box<dyn Consumer>) {
        (self.routes).extend(topics.into_iter().map(|topic| (topic, self.consumers.len())));
        self.consumers.push(consumer);
    }

    fn of(&self, partition: &TopicPartition) -> &dyn Consumer {
        &*self.consumers[self.routes.get(&partition.topic).copied().unwrap_or(0)]
    }

    fn of_mut(&mut self, partition: &TopicPartition) -> &mut dyn Consumer {
        &mut *self.consumers[self.routes.get(&partition.topic).copied().unwrap_or(0)]
    }

    fn check(&mut self, partition: &TopicPartition, fetched: &Fetched) -> error::Result<()> {
        if matches!(fetched, Fetched::Nothing) || !self.completeness.covers(&partition.topic) {
            return Ok(());
        }
        let gap = self.of(partition).first_gap(partition);
        let stamped = match fetched {
            Fetched::Records(records) if records.has_append_time() => Some(records),
            _ => None,
        };
        if gap.is_none() && stamped.is_none() {
            return Ok(());
        }
        let admin = match &mut self.admin {
            Some(admin) => admin.as_mut(),
            none => none.insert(self.cluster.admin(&self.client_id)?).as_mut(),
        };
        if let Some(records) = stamped {
            self.completeness
                .check_append_time(admin, partition, records.as_ref())?;
        }
        gap.map_or(Ok(()), |gap| self.completeness.check_gap(admin, partition, gap))
    }
}

impl Consumer for CheckedConsumer {
    fn fetch(&mut self, partition: &TopicPartition, max_records: usize) -> Result<Fetched> {
        let fetched = self.of_mut(partition).fetch(partition, max_records)?;
        match self.check(partition, &fetched) {
            Ok(()) => Ok(fetched),
            Err(error) if matches!(error.kind(), ErrorKind::ChangelogLost | ErrorKind::OffsetsLost) => {
                let message = format!("{}; {}", error.message(), error.advice());
                Err(ClusterError::new(ErrorClass::Fatal, 0, message).at(partition.clone()))
            }
            // The settings of a changelog could not be read. This class restarts its restoration at the checkpoint.
            Err(error) => Err(ClusterError::new(ErrorClass::Corrupted, 0, error.message())),
        }
    }
    fn serve(&mut self) -> Result<()> {
        let mut outcome = Ok(());
        for consumer in &mut self.consumers {
            outcome = outcome.and(consumer.serve());
        }
        outcome
    }
    fn set_fetching(&mut self, mode: Fetching) -> bool {
        match &mut self.consumers[..] {
            [only] => only.set_fetching(mode),
            _ => mode != Fetching::Held,
        }
    }
    fn report_failures_to(&mut self, failures: ReadFailures) {
        for consumer in &mut self.consumers {
            consumer.report_failures_to(failures.clone());
        }
    }
    fn assign(&mut self, partition: &TopicPartition, start: StartOffset) -> Result<()> {
        self.of_mut(partition).assign(partition, start)
    }
    fn unassign(&mut self, partition: &TopicPartition) {
        self.of_mut(partition).unassign(partition);
    }
    fn seek(&mut self, partition: &TopicPartition, offset: i64) -> Result<()> {
        self.of_mut(partition).seek(partition, offset)
    }
    fn end(&self, partition: &TopicPartition) -> Option<i64> {
        self.of(partition).end(partition)
    }
    fn high_watermark(&self, partition: &TopicPartition) -> Option<i64> {
        self.of(partition).high_watermark(partition)
    }
    fn bounds(&mut self, partition: &TopicPartition) -> Result<Option<(i64, i64)>> {
        self.of_mut(partition).bounds(partition)
    }
    fn topic_id(&self, partition: &TopicPartition) -> Option<TopicId> {
        self.of(partition).topic_id(partition)
    }
    fn truncated_at(&self, partition: &TopicPartition) -> Option<i64> {
        self.of(partition).truncated_at(partition)
    }
    fn leader_epoch(&self, partition: &TopicPartition, position: i64) -> Option<i32> {
        self.of(partition).leader_epoch(partition, position)
    }
    fn validate(&mut self, partition: &TopicPartition, leader_epoch: i32) {
        self.of_mut(partition).validate(partition, leader_epoch);
    }
}
