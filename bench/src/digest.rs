//! Reduces an output topic to a checksum that does not depend on the order of keys or on record caches.
use std::{
    collections::HashMap,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
};

use millstream::{
    cluster::{Cluster, StartOffset},
    prelude::*,
};

/// Which records of a topic are its results.
#[derive(Clone, Copy)]
pub enum Output {
    /// Every record counts.
    Stream,
    /// The last value of each key counts, unless it is a tombstone.
    Table,
    /// Every record counts, but not its value.
    Keys,
}

/// A summary of the results in a topic.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Digest {
    /// The number of results.
    pub results: u64,
    /// A checksum of their keys and values.
    pub checksum: u64,
}

impl Digest {
    /// Reads the committed records of a topic.
    pub fn read(cluster: &impl Cluster, topic: &str, output: Output) -> Result<Self, BoxError> {
        let (mut digest, mut rows) = (Self::default(), HashMap::new());
        let mut reader = cluster.reader::<Option<Vec<u8>>, Option<Vec<u8>>>(
            topic,
            <Option<Vec<u8>>>::default_serde(),
            <Option<Vec<u8>>>::default_serde(),
            StartOffset::Earliest,
        )?;
        reader.read_to_end(|record| {
            let hasher = BuildHasherDefault::<DefaultHasher>::default();
            let hash = hasher.hash_one((&record.key, &record.value));
            match output {
                Output::Stream => digest.add(hash),
                Output::Keys => digest.add(hasher.hash_one(&record.key)),
                Output::Table => {
                    rows.insert(record.key, record.value.map(|_| hash));
                }
            }
        })?;
        rows.into_values().flatten().for_each(|hash| digest.add(hash));
        Ok(digest)
    }

    fn add(&mut self, hash: u64) {
        self.results += 1;
        self.checksum = self.checksum.wrapping_add(hash);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest(output: Output, records: &[(i64, Option<i64>)]) -> Digest {
        let cluster = MemoryCluster::new();
        cluster.create_topics(&["out"], 2).unwrap();
        cluster
            .write::<i64, Option<i64>>("out", I64Serde, <Option<i64>>::default_serde(), records.iter().copied())
            .unwrap();
        Digest::read(&cluster, "out", output).unwrap()
    }

    #[test]
    fn streams_differ_by_duplicates_and_values_but_not_by_order() {
        let expected = digest(Output::Stream, &[(1, Some(1)), (2, Some(2))]);
        assert_eq!(expected, digest(Output::Stream, &[(2, Some(2)), (1, Some(1))]));
        assert_ne!(expected, digest(Output::Stream, &[(1, Some(2)), (2, Some(1))]));
        assert_ne!(
            expected,
            digest(Output::Stream, &[(1, Some(1)), (2, Some(2)), (2, Some(2))])
        );
    }

    #[test]
    fn tables_differ_only_by_their_final_rows() {
        let expected = digest(Output::Table, &[(1, Some(2))]);
        assert_eq!(
            expected,
            digest(Output::Table, &[(1, Some(1)), (2, Some(1)), (1, Some(2)), (2, None)])
        );
        assert_ne!(expected, digest(Output::Table, &[(1, Some(2)), (1, Some(1))]));
    }
}
