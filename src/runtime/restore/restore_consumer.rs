//! The consumer that restores stores.
//!
//! A changelog is always read with `read_committed`, because an earlier version may have used exactly-once and left
//! aborted records. A table that is restored from its source topic uses the application's isolation level instead.
//! Otherwise the restored table would differ from the table that processing built.

use std::{collections::BTreeSet, sync::Arc};

use crate::{
    cluster::{
        Consumer, ConsumerConfig, Fetched, Isolation, ReadFailures, Result, StartOffset, TopicId, TopicPartition, Waker,
    },
    error,
    runtime::shared::blueprint::Blueprint,
};

pub(in crate::runtime) fn restore_consumer(
    b: &Blueprint,
    client_id: &str,
    waker: &Arc<dyn Waker>,
) -> error::Result<Box<dyn Consumer>> {
    let open = |name: &str, isolation| {
        let client_id = format!("{client_id}-{name}");
        b.consumer(&ConsumerConfig { client_id, isolation }, waker.clone())
    };
    let changelogs = open("restore-consumer", Isolation::ReadCommitted)?;
    let stores = b.topology.subtopologies().iter().flat_map(|s| &s.stores);
    let tables = stores.filter_map(|store| b.topology.source_table_topic(&store.spec.name));
    let topics: BTreeSet<Arc<str>> = tables.cloned().collect();
    if topics.is_empty() || b.config.isolation() == Isolation::ReadCommitted {
        return Ok(changelogs);
    }
    let sources = open("source-restore-consumer", b.config.isolation())?;
    Ok(Box::new(RoutingConsumer {
        consumers: [changelogs, sources],
        topics,
    }))
}

/// Reads `topics` with the second consumer, and all others with the first.
struct RoutingConsumer {
    consumers: [Box<dyn Consumer>; 2],
    topics: BTreeSet<Arc<str>>,
}

impl RoutingConsumer {
    fn consumer_for(&self, partition: &TopicPartition) -> &dyn Consumer {
        &*self.consumers[usize::from(self.topics.contains(&partition.topic))]
    }

    fn consumer_for_mut(&mut self, partition: &TopicPartition) -> &mut dyn Consumer {
        &mut *self.consumers[usize::from(self.topics.contains(&partition.topic))]
    }
}

impl Consumer for RoutingConsumer {
    fn assign(&mut self, partition: &TopicPartition, start: StartOffset) -> Result<()> {
        self.consumer_for_mut(partition).assign(partition, start)
    }
    fn unassign(&mut self, partition: &TopicPartition) {
        self.consumer_for_mut(partition).unassign(partition);
    }
    fn seek(&mut self, partition: &TopicPartition, offset: i64) -> Result<()> {
        self.consumer_for_mut(partition).seek(partition, offset)
    }
    fn fetch(&mut self, partition: &TopicPartition, max_records: usize) -> Result<Fetched> {
        self.consumer_for_mut(partition).fetch(partition, max_records)
    }
    fn serve(&mut self) -> Result<()> {
        let [first, second] = self.consumers.each_mut().map(|consumer| consumer.serve());
        first.and(second)
    }
    fn end(&self, partition: &TopicPartition) -> Option<i64> {
        self.consumer_for(partition).end(partition)
    }
    fn bounds(&mut self, partition: &TopicPartition) -> Result<Option<(i64, i64)>> {
        self.consumer_for_mut(partition).bounds(partition)
    }
    fn report_failures_to(&mut self, failures: ReadFailures) {
        for consumer in &mut self.consumers {
            consumer.report_failures_to(failures.clone());
        }
    }
    fn topic_id(&self, partition: &TopicPartition) -> Option<TopicId> {
        self.consumer_for(partition).topic_id(partition)
    }
    fn truncated_at(&self, partition: &TopicPartition) -> Option<i64> {
        self.consumer_for(partition).truncated_at(partition)
    }
    fn leader_epoch(&self, partition: &TopicPartition, position: i64) -> Option<i32> {
        self.consumer_for(partition).leader_epoch(partition, position)
    }
    fn validate(&mut self, partition: &TopicPartition, leader_epoch: i32) {
        self.consumer_for_mut(partition).validate(partition, leader_epoch);
    }
}
