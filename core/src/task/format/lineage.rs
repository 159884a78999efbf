//! A task's lineage: the topic IDs and positions of the logs that its offsets and state refer to.
//!
//! The lineage is saved in the offset metadata and in the task's database. It reveals topics that were recreated.
//!
//! Bytes in the database, big-endian: `cluster(4) generation(8) {topic name(4) topic ID(4) offset(8)}`. Names and IDs are
//! hashes, and 0 is an unknown ID.

use std::num::NonZeroU32;

use super::metadata::{OffsetMetadata, take};
use crate::{
    cluster::{OffsetToCommit, TopicId},
    dsl::internal::fnv::hash64,
};

/// A 32-bit hash of a topic ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogId(NonZeroU32);

impl LogId {
    pub fn of(id: TopicId) -> Self {
        let bits = id.bits();
        Self(NonZeroU32::new(fold_to_u32((bits ^ (bits >> 64)) as u64)).unwrap_or(NonZeroU32::MAX))
    }

    pub(crate) fn from_bits(bits: u32) -> Option<Self> {
        NonZeroU32::new(bits).map(Self)
    }

    pub fn bits(self) -> u32 {
        self.0.get()
    }

    /// Returns the ID that the topic had when the offset was committed.
    pub fn of_committed(committed: &OffsetToCommit) -> Option<Self> {
        let topic = &committed.partition.topic;
        Lineage::of_offset(topic, committed.offset, &committed.metadata)?
            .position(topic)?
            .id
    }

    /// Returns whether both IDs are known and different.
    pub fn differ(a: Option<Self>, b: Option<Self>) -> bool {
        a.zip(b).is_some_and(|(a, b)| a != b)
    }
}

fn fold_to_u32(number: u64) -> u32 {
    (number ^ (number >> 32)) as u32
}

/// An offset in the task's partition of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogPosition {
    pub(crate) name_hash: u32,
    pub id: Option<LogId>,
    pub offset: i64,
}

impl LogPosition {
    pub fn new(topic: &str, id: Option<LogId>, offset: i64) -> Self {
        Self {
            name_hash: Lineage::hash(topic),
            id,
            offset,
        }
    }

    /// Returns a *coverage* entry, which records that the first `partitions` partitions of the topic have had a
    /// committed offset. The count is stored in `offset`. The bits of the name hash are inverted, which distinguishes
    /// this entry from a position in the same topic.
    pub fn coverage(topic: &str, id: Option<LogId>, partitions: i64) -> Self {
        Self::new(topic, id, 0).with_committed_partition_count(partitions)
    }

    /// Like [`coverage`](Self::coverage), for the topic of this position.
    pub(crate) fn with_committed_partition_count(self, partitions: i64) -> Self {
        Self {
            name_hash: !self.name_hash,
            id: self.id,
            offset: partitions,
        }
    }

    /// Returns an offset in the changelog of a store. The entry is named after the store, so that it also shows which
    /// stores have changelog records. The name starts with `/`, so it cannot collide with a topic name.
    pub(crate) fn of_store(store: &str, id: Option<LogId>, offset: i64) -> Self {
        Self::new(&format!("/{store}"), id, offset)
    }
}

/// The positions of one task in its inputs and changelogs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lineage {
    /// The hash of the cluster ID. Mirroring tools copy offset metadata to clusters where the same records have other topic IDs.
    pub cluster: u32,
    /// The time in milliseconds at which the task began with empty changelogs, or 0 if unknown. An application reset
    /// changes it, so it reveals a reset even on brokers without topic IDs.
    pub generation: i64,
    pub logs: Vec<LogPosition>,
    /// The leader epoch of the record below the committed offset. Only offset metadata stores it.
    pub leader_epoch: Option<i32>,
}

impl Lineage {
    /// The key of the lineage in a task's database.
    pub const NOTE: &str = "lineage";

    pub fn hash(name: &str) -> u32 {
        fold_to_u32(hash64(name))
    }

    pub fn position(&self, topic: &str) -> Option<LogPosition> {
        self.find(Self::hash(topic))
    }

    /// See [`LogPosition::coverage`].
    pub fn coverage(&self, topic: &str) -> Option<LogPosition> {
        self.find(!Self::hash(topic))
    }

    /// Returns the position of a store's changelog. It is looked up by store name first. Earlier releases, and the
    /// commit of a task's start offsets, save the position under the topic name instead.
    pub fn changelog(&self, store: &str, topic: &str) -> Option<LogPosition> {
        self.find(LogPosition::of_store(store, None, 0).name_hash)
            .or_else(|| self.position(topic))
    }

    fn find(&self, name_hash: u32) -> Option<LogPosition> {
        self.logs.iter().find(|log| log.name_hash == name_hash).copied()
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = self.cluster.to_be_bytes().to_vec();
        bytes.extend(self.generation.to_be_bytes());
        for log in &self.logs {
            bytes.extend(log.name_hash.to_be_bytes());
            bytes.extend(log.id.map_or(0, LogId::bits).to_be_bytes());
            bytes.extend(log.offset.to_be_bytes());
        }
        bytes
    }

    pub fn from_bytes(mut bytes: &[u8]) -> Option<Self> {
        let rest = &mut bytes;
        let mut lineage = Self {
            cluster: u32::from_be_bytes(take(rest)?),
            generation: i64::from_be_bytes(take(rest)?),
            logs: Vec::new(),
            leader_epoch: None,
        };
        while !rest.is_empty() {
            lineage.logs.push(LogPosition {
                name_hash: u32::from_be_bytes(take(rest)?),
                id: LogId::from_bits(u32::from_be_bytes(take(rest)?)),
                offset: i64::from_be_bytes(take(rest)?),
            });
        }
        Some(lineage)
    }

    /// Adds the lineage to the offset metadata of `topic`. That topic's log comes first, then as many others as fit.
    pub fn added_to(&self, metadata: &str, topic: &str) -> String {
        let mut lineage = self.clone();
        let own = lineage.logs.iter().position(|log| log.name_hash == Self::hash(topic));
        lineage.logs.rotate_left(own.unwrap_or(0));
        let mut metadata = OffsetMetadata::decode(metadata);
        metadata.lineage = Some(lineage);
        metadata.encode()
    }

    /// Returns the lineage in the metadata, if it was written for this topic and offset. The check is needed because
    /// Kafka Streams copies unknown metadata entries to later offsets and to the other partitions of the task.
    pub fn of_offset(topic: &str, offset: i64, metadata: &str) -> Option<Self> {
        let metadata = OffsetMetadata::decode(metadata);
        let is_own = |own: &LogPosition| own.name_hash == Self::hash(topic) && own.offset == offset;
        let mut lineage = metadata.lineages().find(|(_, own)| is_own(own))?.0.clone();
        lineage.logs.extend(metadata.changelogs);
        Some(lineage)
    }

    /// Returns whether Kafka Streams has committed the offset, in the cluster with this hash. A tool commits no
    /// partition time, and a mirror copies the lineage of another cluster.
    pub fn is_foreign(committed: &OffsetToCommit, cluster: u32) -> bool {
        let metadata = OffsetMetadata::decode(&committed.metadata);
        metadata.partition_time >= Some(0)
            && metadata.lineages().all(|(lineage, _)| lineage.cluster == cluster)
            && Self::of_offset(&committed.partition.topic, committed.offset, &committed.metadata).is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::task::CommittedMetadata;

    fn lineage(topics: i64) -> Lineage {
        let log = |n| LogPosition::new(&format!("topic-{n}"), TopicId::new(7).map(LogId::of), n);
        Lineage {
            cluster: 1,
            generation: 2,
            leader_epoch: None,
            logs: (0..topics).map(log).collect(),
        }
    }

    #[test]
    fn encoding_is_stable() {
        let id = TopicId::new((1 << 96) | (2 << 64) | (4 << 32) | 8).map(LogId::of);
        let known = Lineage {
            logs: vec![LogPosition::new("foobar", id, 3)],
            ..lineage(0)
        };
        assert_eq!(
            known.to_bytes(),
            b"\0\0\0\x01\0\0\0\0\0\0\0\x02\x72\xad\x26\x99\0\0\0\x0f\0\0\0\0\0\0\0\x03"
        );
    }

    #[test]
    fn lineage_applies_only_to_its_committed_offset() {
        let text = lineage(1000).added_to("AgAAAAAAAAAF", "topic-999");
        assert!(text.len() <= 300);
        assert_eq!(CommittedMetadata::decode(&text).partition_time, 5);
        assert!(
            Lineage::of_offset("topic-999", 999, &text)
                .unwrap()
                .position("topic-3")
                .is_some()
        );
        assert_eq!(Lineage::of_offset("topic-999", 1000, &text), None);
        assert_eq!(Lineage::of_offset("topic-3", 3, &text), None);
    }

    #[test]
    fn processor_values_fit_beside_a_long_lineage() {
        let name = |n| format!("a-processor-with-a-long-name-{n}");
        let full = CommittedMetadata {
            partition_time: 3,
            processors: (0..100).map(|n| (name(n), n)).collect(),
        };
        let text = CommittedMetadata::signed(&lineage(40).added_to(&full.encode(), "topic-0"), 1);
        assert!(text.len() <= 4096);
        assert_eq!(
            CommittedMetadata::value_of(&CommittedMetadata::decode(&text).processors, &name(9)),
            Some(9)
        );
    }
}
