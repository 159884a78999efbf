//! Finds the record key in the key of a changelog record.
use millstream_state::StoreKind;

use super::{composite::key_of, timers::split};
use crate::{
    serde::framing::Reader,
    topology::{Topology, node::store_owner, operator::Requests},
};

/// Extracts the record key from `logged`, a key in the store's changelog. The caller uses the record key to check
/// that the row is in the correct partition.
///
/// Returns `None` if the row belongs to no record key. Also returns `None` if equal keys can have different bytes,
/// because the partitions of such keys are checked when a task opens.
pub fn record_key(topology: &Topology, store: &str, logged: &[u8]) -> Option<Vec<u8>> {
    let store = topology.store_named(store)?;
    if store.assembler.is_some() {
        return key_of(logged);
    }
    let nodes = &topology.inner.nodes;
    let owner = store_owner(nodes, &store.spec.name).map(|n| &nodes[n]);
    if let Some(owner) = owner.filter(|owner| store.mover.is_some() && owner.stores_replies()) {
        // A request ID is followed by the record key. Replies lack that key, and follow their IDs.
        let mut row = Reader(logged);
        let has_key = owner.operator.requests == Requests::Admits && row.bytes().is_ok() && !row.is_empty();
        return has_key.then(|| row.0.to_vec());
    }
    let keys = store.keys.as_ref().filter(|keys| keys.codec.is_unique())?;
    let suffix_bytes = match store.spec.kind {
        _ if store.timer_keys.is_some() => return Some(split(logged).ok()?.0.to_vec()),
        StoreKind::KeyValue { .. } | StoreKind::Lru { .. } | StoreKind::Versioned { .. } => 0,
        // The window start (8 bytes) and a sequence number (4 bytes).
        StoreKind::Window { .. } => 12,
        // The session end and the session start (8 bytes each).
        StoreKind::Session { .. } => 16,
        // The operators of these stores are always used together with another store that has the same record keys.
        // Checking the partitions of that other store is enough.
        StoreKind::Raw | StoreKind::Suppress | StoreKind::RecordBuffer => return None,
    };
    let stored = logged.get(..logged.len().checked_sub(suffix_bytes)?)?;
    keys.codec.record_key(stored).map(Vec::from)
}
