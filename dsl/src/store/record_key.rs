//! Finds the record key in the key of a changelog record.
use millstream_state::StoreKind;

use super::{composite::key_of, timers::split};
use crate::topology::Topology;

impl Topology {
    /// Returns the record key within a key of a store's changelog. Returns `None` for other rows, and for keys with
    /// several encodings, whose partitions are checked when a task opens.
    #[doc(hidden)]
    pub fn record_key(&self, store: &str, logged: &[u8]) -> Option<Vec<u8>> {
        let store = self.store_named(store)?;
        if store.assembler.is_some() {
            return key_of(logged);
        }
        store.keys.as_ref().filter(|keys| keys.codec.is_unique())?;
        let suffix_bytes = match store.spec.kind {
            _ if store.timer_keys.is_some() => return Some(split(logged).ok()?.0.to_vec()),
            StoreKind::KeyValue { .. } | StoreKind::Lru { .. } | StoreKind::Versioned { .. } => 0,
            StoreKind::Window { .. } => 12,
            StoreKind::Session { .. } => 16,
            // These stores need no check of their own: their operators are always next to another store that has the
            // keys.
            StoreKind::Raw | StoreKind::Suppress | StoreKind::RecordBuffer => return None,
        };
        Some(logged.get(..logged.len().checked_sub(suffix_bytes)?)?.to_vec())
    }
}
