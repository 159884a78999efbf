//! Moves the stored request IDs and replies when partitions are added.
use std::sync::Arc;

use crate::{
    serde::{SharedSerde, framing::Reader},
    topology::growth::{Destination, OpenMover, by_key},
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

/// Returns the mover for replies that are stored in the same task as their request ID. A stored reply does not contain
/// the request's key, so it is copied to every new partition that takes keys from the old partition.
pub(super) fn local_replies() -> OpenMover {
    Arc::new(|_, _| Ok(by_key(|_, _| Ok(Destination::Successors))))
}
