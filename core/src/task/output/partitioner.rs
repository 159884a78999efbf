//! Partitions outgoing records as the Java producer does, so that both assign a key to the same partition.

use crate::dsl::internal::{murmur2, partition_of_hash};

/// Returns the partition of a serialized key among `partitions` (at least 1), as the Java producer and Kafka Streams
/// do.
#[doc(alias = "murmur2")]
pub fn partition_of(key: &[u8], partitions: i32) -> i32 {
    partition_of_hash(murmur2(key), partitions)
}

/// The sticky partitioner for records without a key.
///
/// It stays on one partition for about one batch, which yields fewer and larger batches. Java picks the next partition
/// at random; this one uses round-robin, so that runs are reproducible.
#[derive(Clone, Copy, Debug)]
pub struct Sticky {
    partition: i32,
    bytes: usize,
}

impl Sticky {
    const BATCH_BYTES: usize = 16 << 10;

    /// Starts at `partition`, so that tasks begin on different partitions.
    pub fn starting_at(partition: i32) -> Self {
        Self { partition, bytes: 0 }
    }

    pub fn next(&mut self, record_bytes: usize, partitions: i32) -> i32 {
        let partitions = partitions.max(1);
        if self.bytes >= Self::BATCH_BYTES {
            self.partition = self.partition.wrapping_add(1);
            self.bytes = 0;
        }
        self.bytes += record_bytes;
        self.partition.rem_euclid(partitions)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_match_the_java_client() {
        // The vectors of Kafka's own murmur2 test.
        for (key, hash) in [
            ("21", -973_932_308),
            ("foobar", -790_332_482),
            ("a-little-bit-long-string", -985_981_536),
            ("a-little-bit-longer-string", -1_486_304_829),
            ("lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8", -58_897_971),
            ("abc", 479_470_107),
        ] {
            assert_eq!(murmur2(key.as_bytes()) as i32, hash, "{key}");
        }
    }

    #[test]
    fn partitions_are_never_negative() {
        assert_eq!(partition_of(b"21", 3), ((-973_932_308i32 & 0x7fff_ffff) % 3));
        assert_eq!(partition_of(b"", 1), 0);
    }

    #[test]
    fn null_keys_switch_partition_after_a_full_batch() {
        let mut s = Sticky::starting_at(2);
        let partitions: Vec<i32> = (0..40).map(|_| s.next(1024, 3)).collect();
        assert!(partitions[..16].iter().all(|p| *p == 2));
        assert!(partitions[16..32].iter().all(|p| *p == 0));
        assert!(partitions[32..].iter().all(|p| *p == 1));
    }
}
