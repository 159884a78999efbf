//! The partition counts of source topics, and the warning about joins whose inputs are not co-partitioned.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use crate::{
    dsl::{engine::TopicRef, topology::Subtopology},
    task::Placement,
};

/// The partition counts of the source topics at start-up.
#[derive(Debug, Default)]
pub(crate) struct SourceCounts {
    counts: Vec<(String, i32)>,
    has_warned: AtomicBool,
}

impl SourceCounts {
    pub(crate) fn new(counts: Vec<(String, i32)>) -> Self {
        Self {
            counts,
            has_warned: AtomicBool::new(false),
        }
    }

    /// Returns the partition count of a source topic, or zero.
    pub(in crate::runtime) fn of(&self, topic: &str) -> i32 {
        let found = self.counts.iter().find(|(name, _)| name == topic);
        found.map_or(0, |(_, count)| *count)
    }

    /// Returns the highest known partition count among the source topics of a sub-topology, or zero.
    pub(in crate::runtime) fn partitions(&self, subtopology: &Subtopology) -> i32 {
        let counts = subtopology.sources.iter().map(|topic| self.of(topic.name()));
        counts.max().unwrap_or(0)
    }

    /// Creates a task's `Placement`. It samples the input records of joins, and checks that each sampled record is in
    /// the partition that its key hashes to.
    pub(in crate::runtime) fn placement(&self, subtopology: &Subtopology, partition: i32) -> Placement {
        let joined = subtopology
            .joined_groups
            .iter()
            .filter(|group| group.len() > 1)
            .flatten();
        let count = joined.filter_map(|source| match subtopology.sources.get(*source)? {
            TopicRef::External(name) => Some(self.of(name)),
            TopicRef::Internal(_) | TopicRef::Pattern(_) => None,
        });
        let partitions = count.max().unwrap_or(0);
        Placement::new(partition, partitions, &subtopology.joined_groups)
    }

    /// Warns, once per process, that a join misses records because the source with index `other` is partitioned
    /// differently.
    pub(in crate::runtime) fn warn_misplaced(
        &self,
        subtopology: &Subtopology,
        (correctly_placed, other): (usize, usize),
    ) {
        let name = |source: usize| match subtopology.sources.get(source) {
            Some(TopicRef::External(name) | TopicRef::Pattern(name)) => name.to_string(),
            Some(TopicRef::Internal(topic)) => format!("the repartition topic {}", topic.name),
            None => String::new(),
        };
        if !self.has_warned.swap(true, Relaxed) {
            tracing::warn!(
                topic = name(other),
                joined_with = name(correctly_placed),
                "a join misses records: the producer of this topic puts keys into other partitions than Java's \
                 clients and Millstream do. Set its partitioner to `murmur2_random` (librdkafka and clients based on \
                 it), or call `repartition()` before the join. Only `repartition()` helps if it encodes keys \
                 differently, for example with another schema ID"
            );
        }
    }
}
