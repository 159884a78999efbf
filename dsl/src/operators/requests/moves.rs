//! Moves the stored request IDs and replies when partitions are added.
use std::sync::Arc;

use super::token::unsalted_origin;
use crate::{
    engine::{murmur2, partition_of_hash},
    serde::{SharedSerde, framing::Reader},
    topology::moves::{Destination, OpenMover, by_key},
};

/// Returns the mover for request IDs. Each ID moves to the new partition of its request's key.
pub(super) fn ids<K: 'static>(key: SharedSerde<K>) -> OpenMover {
    Arc::new(move |router, _| {
        let key = key.clone();
        Ok(by_key(move |from, row| {
            let mut row = Reader(row);
            row.bytes()?;
            match row.0 {
                // The key may have been null, so copy the ID to every partition that takes keys from the old one.
                [] => Ok(Destination::Successors),
                stored => router.route(&key, from, stored),
            }
        }))
    })
}

/// Returns the mover for replies. A stored reply does not contain the request's key, so it is copied to every new
/// partition that takes keys from the old partition. That includes the partition of its token.
pub(super) fn replies(is_repartitioned: bool) -> OpenMover {
    Arc::new(move |router, _| {
        let growth = router.growth;
        Ok(by_key(move |from, token| {
            // The retry for an unsalted token goes to two partitions, and only one of them may reply.
            let hashed = |count| partition_of_hash(murmur2(token), count);
            Ok(match is_repartitioned && unsalted_origin(token).is_some() {
                true if hashed(growth.old) == from => Destination::Partition(hashed(growth.new)),
                true => Destination::Partition(from),
                false => Destination::Successors,
            })
        }))
    })
}
