//! Detects joined topics that are not co-partitioned.
//!
//! A join needs equal keys in the same partition number of each topic, so all producers must use the same partitioner.
//! Java clients and Millstream hash keys with murmur2. librdkafka and the clients built on it default to CRC32.

use crate::{
    cluster::internal::RecordBatch,
    dsl::internal::{SourceIndex, TaskGraph},
    task::output::partition_of,
};

/// The number of keyed records sampled to identify a topic's partitioner.
const SAMPLE_SIZE: u32 = 50;
/// The number of misplaced records tolerated in the sample, such as manually written ones.
const MAX_MISPLACED: u32 = 2;

/// Counts how many sampled records of a source are in the expected partition.
#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    as_expected: u32,
    misplaced: u32,
}

impl Sample {
    fn is_complete(self) -> bool {
        self.as_expected + self.misplaced >= SAMPLE_SIZE
    }
    fn uses_default_partitioner(self) -> bool {
        self.misplaced <= MAX_MISPLACED
    }
}

/// Samples the first records of joined topics.
#[derive(Debug, Default)]
pub struct Placement {
    partition: i32,
    partitions: i32,
    /// Groups of joined sources, by their index in the sub-topology.
    groups: Vec<Vec<usize>>,
    samples: Vec<Sample>,
    /// A second check, on the keys as the application's serde encodes them. Two producers can use the same partitioner
    /// but encode equal keys differently, which also sends those keys to different partitions.
    reencoded: Option<Box<Self>>,
}

impl Placement {
    /// Creates a check for topics with `partitions` partitions each. A single partition needs no check.
    pub fn new(partition: i32, partitions: i32, groups: &[Vec<usize>]) -> Self {
        let groups: Vec<Vec<usize>> = groups.iter().filter(|group| group.len() > 1).cloned().collect();
        let sources = groups.iter().flatten().max().map_or(0, |last| last + 1);
        let is_needed = partitions > 1 && partition < partitions;
        let new_check = |reencoded| Self {
            partition,
            partitions,
            groups: groups.clone(),
            samples: vec![Sample::default(); if is_needed { sources } else { 0 }],
            reencoded,
        };
        new_check(Some(Box::new(new_check(None))))
    }

    /// Like [`check_partitioner`](Self::check_partitioner), but checks the producers' key encoding too.
    pub(super) fn check(
        &mut self,
        graph: &TaskGraph,
        source: SourceIndex,
        records: &dyn RecordBatch,
    ) -> Option<(usize, usize)> {
        let keys = (0..records.len()).map(|n| records.get(n)).filter_map(|record| {
            let key = record.key?;
            Some(graph.reencoded_key(source, &record).unwrap_or_else(|| key.to_vec()))
        });
        self.check_partitioner(source, records)
            .or_else(|| self.reencoded.as_mut()?.sample_keys(source, keys))
    }

    /// Returns two joined sources of which only the first uses the default partitioner. A mismatch is reported once.
    fn check_partitioner(&mut self, source: SourceIndex, records: &dyn RecordBatch) -> Option<(usize, usize)> {
        self.sample_keys(source, (0..records.len()).filter_map(|n| records.get(n).key))
    }

    fn sample_keys(
        &mut self,
        source: SourceIndex,
        keys: impl Iterator<Item = impl AsRef<[u8]>>,
    ) -> Option<(usize, usize)> {
        let source = source.0 as usize;
        let sample = self.samples.get_mut(source).filter(|sample| !sample.is_complete())?;
        for key in keys {
            if partition_of(key.as_ref(), self.partitions) == self.partition {
                sample.as_expected += 1;
            } else {
                sample.misplaced += 1;
            }
            if sample.is_complete() {
                break;
            }
        }
        let mismatch = self.find_mismatch();
        if mismatch.is_some() {
            self.samples.clear();
        }
        mismatch
    }

    fn find_mismatch(&self) -> Option<(usize, usize)> {
        self.groups.iter().find_map(|group| {
            let is_sampled = |source: &&usize| self.samples.get(**source).is_some_and(|sample| sample.is_complete());
            let as_expected = |source: &&usize| {
                self.samples
                    .get(**source)
                    .is_some_and(|sample| sample.uses_default_partitioner())
            };
            let (murmur2_sources, other_sources): (Vec<&usize>, Vec<&usize>) =
                group.iter().filter(is_sampled).partition(as_expected);
            Some((**murmur2_sources.first()?, **other_sources.first()?))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::task::test_batch::{TestBatch, TestRecord};

    fn keys(is_in: impl Fn(i32) -> bool) -> TestBatch {
        let all = (0..1_000).map(|n| format!("key {n}").into_bytes());
        let record = |key| TestRecord {
            key: Some(key),
            ..TestRecord::default()
        };
        let keys = all.filter(|key| is_in(partition_of(key, 4)));
        TestBatch(keys.take(60).map(record).collect())
    }

    #[test]
    fn partitioner_mismatch_is_reported_once() {
        let mut placement = Placement::new(1, 4, &[vec![0, 2], vec![1]]);
        assert_eq!(
            placement.check_partitioner(SourceIndex(0), &keys(|partition| partition == 1)),
            None
        );
        assert_eq!(
            placement.check_partitioner(SourceIndex(1), &keys(|_| true)),
            None,
            "joined with nothing"
        );
        assert_eq!(
            placement.check_partitioner(SourceIndex(2), &keys(|_| true)),
            Some((0, 2))
        );
        assert_eq!(placement.check_partitioner(SourceIndex(2), &keys(|_| true)), None);
    }

    #[test]
    fn any_common_partitioner_is_accepted() {
        for as_expected in [true, false] {
            let mut placement = Placement::new(1, 4, &[vec![0, 1]]);
            for source in [0, 1] {
                let keys = keys(|partition| (partition == 1) == as_expected);
                assert_eq!(placement.check_partitioner(SourceIndex(source), &keys), None);
            }
        }
    }
}
