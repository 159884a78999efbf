//! The hash by which Kafka's Java producer selects the partition of a key.

/// Murmur2 as Kafka's Java client computes it, seed 0x9747b28c.
#[inline]
pub fn murmur2(data: &[u8]) -> u32 {
    const M: u32 = 0x5bd1_e995;
    let mut h: u32 = 0x9747_b28c ^ (data.len() as u32);
    let (words, tail) = data.as_chunks::<4>();
    for word in words {
        let mut k = u32::from_le_bytes(*word).wrapping_mul(M);
        k ^= k >> 24;
        h = h.wrapping_mul(M) ^ k.wrapping_mul(M);
    }
    if !tail.is_empty() {
        for (i, byte) in tail.iter().enumerate() {
            h ^= u32::from(*byte) << (8 * i);
        }
        h = h.wrapping_mul(M);
    }
    h ^= h >> 13;
    h = h.wrapping_mul(M);
    h ^ (h >> 15)
}

/// Returns the partition of a key's hash among `partitions` (at least 1).
#[inline]
pub fn partition_of_hash(hash: u32, partitions: i32) -> i32 {
    ((hash & 0x7fff_ffff) % partitions.max(1) as u32) as i32
}
