//! Moves the stored request IDs and replies when partitions are added.
use std::sync::Arc;

use crate::{
    serde::{SharedSerde, framing::Reader},
    topology::growth::{Destination, OpenMover, by_key},
};

/// Returns the mover for request IDs. Each ID follows the key of its request.
pub(super) fn ids<K: 'static>(key: SharedSerde<K>) -> OpenMover {
    Arc::new(move |router, _| {
        let key = key.clone();
        Ok(by_key(move |from, row| {
            let mut row = Reader(row);
            row.bytes()?;
            match row.0 {
                // The key may have been null, which selects no partition.
                [] => Ok(Destination::Successors),
                stored => router.route(&key, from, stored),
            }
        }))
    })
}

/// Returns the mover for replies that are stored in the task of their ID. They lack the key of their request, so each
/// successor partition gets a copy.
pub(super) fn local_replies() -> OpenMover {
    Arc::new(|_, _| Ok(by_key(|_, _| Ok(Destination::Successors))))
}
