//! The *token* of a request, which is its value in the store of request IDs and its key in the reply store.
//!
//! The murmur2 hash of a token is the partition of its request ID. A reply therefore has the same partition whether or
//! not it reaches its store through a repartition topic, even if an instance of an earlier release writes that topic.
//!
//! ```text
//! ID, zeros up to a multiple of 4 | optional sorted digest(8) | digest(8) | flags(4) | offset(8) | time(8) | salt(4)
//! ID | partition(8) | offset(8) | time(8)                                                  (unsalted, up to 6b86b4da)
//! ```
use crate::{
    engine::{murmur2, partition_of_hash, salt_for_hash},
    serde::framing::Reader,
};

/// The flags are never zero, unlike the first four bytes of the partition in their place.
const SALTED: u32 = 1;
const HAS_DIGEST: u32 = 2;
const HAS_ARRIVAL: u32 = 4;
const HAS_SORTED_DIGEST: u32 = 8;

/// What a token says about the first attempt.
#[derive(Clone, Copy, Default)]
pub(super) struct FirstAttempt {
    /// The digest of the value. Without it, a retry may have any value.
    pub(super) digest: Option<u64>,
    /// The digest of the deserialized value with its sets sorted, if it has a collection without a fixed order.
    pub(super) sorted_digest: Option<u64>,
    /// The time at which the broker received it.
    pub(super) arrival: Option<i64>,
}

impl FirstAttempt {
    pub(super) fn of(token: &[u8]) -> Self {
        let read = || {
            let (head, tail) = token.split_last_chunk::<32>()?;
            let (sorted_digest, mut tail) = (head.last_chunk().copied().map(u64::from_be_bytes), Reader(tail));
            let (digest, flags) = (tail.long().ok()?, u32::from_be_bytes(tail.array().ok()?));
            let (_offset, time) = (tail.long(), tail.long().ok()?);
            Some(Self {
                digest: (flags & HAS_DIGEST != 0).then_some(digest.cast_unsigned()),
                sorted_digest: sorted_digest.filter(|_| flags & HAS_SORTED_DIGEST != 0),
                arrival: (flags & HAS_ARRIVAL != 0).then_some(time),
            })
        };
        read().unwrap_or_default()
    }

    pub(super) fn token(self, id: &[u8], partition: i32, offset: i64, timestamp: i64) -> Vec<u8> {
        let flags = SALTED | self.digest.map_or(0, |_| HAS_DIGEST) | self.arrival.map_or(0, |_| HAS_ARRIVAL);
        let flags = flags | self.sorted_digest.map_or(0, |_| HAS_SORTED_DIGEST);
        let mut token = Vec::with_capacity(id.len() + 44);
        token.extend_from_slice(id);
        token.resize(id.len().next_multiple_of(4), 0);
        token.extend(self.sorted_digest.into_iter().flat_map(u64::to_be_bytes));
        token.extend(self.digest.unwrap_or(0).to_be_bytes());
        token.extend(flags.to_be_bytes());
        token.extend(offset.to_be_bytes());
        token.extend(self.arrival.unwrap_or(timestamp).to_be_bytes());
        salt_for_hash(&mut token, partition.cast_unsigned());
        token
    }
}

/// Returns the arrival of the first attempt, or else its event time.
pub(super) fn time_of(token: &[u8]) -> Option<i64> {
    let tail = token.last_chunk::<12>().filter(|_| unsalted_origin(token).is_none())?;
    Reader(tail).long().ok()
}

/// Returns the token under which a new version keeps the reply that another has given under `first`. That is its `own`, unless
/// a correction has replaced the value: a retry still has the original one.
pub fn adopted_token(first: &[u8], own: &[u8], partition: i32) -> Vec<u8> {
    let attempt = FirstAttempt::of(first);
    match attempt.digest == FirstAttempt::of(own).digest {
        true => own.to_vec(),
        false => attempt.token(own, partition, 0, 0),
    }
}

/// Returns the partition of the request, if the token is unsalted.
pub(super) fn unsalted_origin(token: &[u8]) -> Option<i32> {
    Reader(token.last_chunk::<24>()?).long().ok()?.try_into().ok()
}

/// Returns the partitions that may have the reply, if the hash of the token does not determine that. It depends on
/// whether the version that wrote an unsalted token had a repartition topic before its reply store.
pub(super) fn possible_partitions(token: &[u8], count: i32) -> Option<Vec<i32>> {
    let origin = unsalted_origin(token)? % count.max(1);
    let hashed = partition_of_hash(murmur2(token), count);
    (origin != hashed).then(|| vec![origin, hashed])
}
