//! The partition leaders that a pool has seen, so that a lookup of offsets needs no Metadata request of its own.
use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use kafka_protocol::messages::MetadataResponse;
use millstream_cluster::TopicPartition;
use rustc_hash::FxHashMap;

use crate::connection::metadata::Leader;

/// A former leader normally rejects a request. One that is cut off from the controller does not know that it should.
const MAX_AGE: Duration = Duration::from_secs(5);

struct Topic {
    seen_at: Instant,
    /// The leader of each partition, and when it was first seen in the place of another.
    partitions: FxHashMap<i32, (Leader, Option<Instant>)>,
}

#[derive(Default)]
pub(crate) struct Leaders(Mutex<FxHashMap<String, Topic>>);

impl Leaders {
    fn lock(&self) -> MutexGuard<'_, FxHashMap<String, Topic>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn update(&self, response: &MetadataResponse, now: Instant) {
        let mut topics = self.lock();
        for topic in &response.topics {
            let Some(name) = &topic.name else { continue };
            let before = topics
                .remove(&***name)
                .map(|topic| topic.partitions)
                .unwrap_or_default();
            let partitions = topic.partitions.iter().map(|partition| {
                let (node, epoch) = (
                    Some(partition.leader_id.0).filter(|node| *node >= 0),
                    partition.leader_epoch,
                );
                let before = before.get(&partition.partition_index);
                let moved_at = before.and_then(|(leader, at)| if leader.node == node { *at } else { Some(now) });
                (partition.partition_index, (Leader { node, epoch }, moved_at))
            });
            if !topic.partitions.is_empty() {
                let partitions = partitions.collect();
                topics.insert(
                    name.to_string(),
                    Topic {
                        seen_at: now,
                        partitions,
                    },
                );
            }
        }
    }

    /// Returns the node and the epoch of each partition's leader, if all are known.
    pub(crate) fn of(&self, partitions: &[TopicPartition], now: Instant) -> Option<Vec<(i32, i32)>> {
        let topics = self.lock();
        let leader = |wanted: &TopicPartition| {
            let topic = topics
                .get(&*wanted.topic)
                .filter(|topic| now < topic.seen_at + MAX_AGE)?;
            let (leader, _) = topic.partitions.get(&wanted.partition)?;
            Some((leader.node?, leader.epoch))
        };
        partitions.iter().map(leader).collect()
    }

    /// Returns when any of these partitions was last seen to change its leader.
    pub(crate) fn moved_at(&self, partitions: &[TopicPartition]) -> Option<Instant> {
        let topics = self.lock();
        let moved_at = |wanted: &TopicPartition| topics.get(&*wanted.topic)?.partitions.get(&wanted.partition)?.1;
        partitions.iter().filter_map(moved_at).max()
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};

    use super::*;
    use crate::connection::metadata::topic_name;

    #[test]
    fn a_leader_is_kept_for_a_while_and_a_change_is_remembered() {
        let (leaders, start, wanted) = (Leaders::default(), Instant::now(), [TopicPartition::new("t", 0)]);
        let at = |seconds| start + Duration::from_secs(seconds);
        for (second, node, moved) in [
            (0, 1, None),
            (1, 1, None),
            (2, -1, Some(2)),
            (3, 2, Some(3)),
            (4, 2, Some(3)),
        ] {
            let partition = MetadataResponsePartition::default()
                .with_leader_id(node.into())
                .with_leader_epoch(7);
            let topic = MetadataResponseTopic::default().with_name(Some(topic_name("t")));
            leaders.update(
                &MetadataResponse::default().with_topics(vec![topic.with_partitions(vec![partition])]),
                at(second),
            );
            assert_eq!(leaders.of(&wanted, at(second)), (node >= 0).then(|| vec![(node, 7)]));
            assert_eq!(leaders.moved_at(&wanted), moved.map(at));
        }
        assert_eq!(leaders.of(&wanted, at(9)), None);
    }
}
