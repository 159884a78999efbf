//! Moves the IDs and replies of requests to more partitions.
use std::sync::Arc;

use crate::{
    serde::{SharedSerde, framing::Reader},
    topology::growth::{Destination, OpenMover, by_key},
};

/// An ID follows the key of its request.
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

/// A reply in the task of its ID lacks the key of its request, so each successor gets a copy.
pub(super) fn local_replies() -> OpenMover {
    Arc::new(|_, _| Ok(by_key(|_, _| Ok(Destination::Successors))))
}
