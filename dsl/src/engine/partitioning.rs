//! The hash by which Kafka's Java producer selects the partition of a key.

const M: u32 = 0x5bd1_e995;

/// Murmur2 as Kafka's Java client computes it, seed 0x9747b28c.
#[inline]
pub fn murmur2(data: &[u8]) -> u32 {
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

/// Appends the four bytes that make `hash` the [`murmur2`] of `data`, whose length must be a multiple of four.
pub(crate) fn salt_for_hash(data: &mut Vec<u8>, hash: u32) {
    const INVERSE_OF_M: u32 = 0xe59b_19bd;
    let undo_final_mix = |h: u32| {
        let h = (h ^ (h >> 15) ^ (h >> 30)).wrapping_mul(INVERSE_OF_M);
        h ^ (h >> 13) ^ (h >> 26)
    };
    // The last word is mixed and then XORed into the state, and a word of zeros mixes to zero.
    let length = data.len();
    data.extend([0; 4]);
    let k = (undo_final_mix(murmur2(data)) ^ undo_final_mix(hash)).wrapping_mul(INVERSE_OF_M);
    data[length..].copy_from_slice(&(k ^ (k >> 24)).wrapping_mul(INVERSE_OF_M).to_le_bytes());
}

/// Returns the partition of a key's hash among `partitions` (at least 1).
#[inline]
pub fn partition_of_hash(hash: u32, partitions: i32) -> i32 {
    ((hash & 0x7fff_ffff) % partitions.max(1) as u32) as i32
}
