//! Stores that hold the records of one source topic, and can therefore be rebuilt from it.
use std::sync::Arc;

use super::Topology;

/// The topic that fills a store. `nodes` names the source that reads the topic and the processor that writes the store.
#[derive(Clone)]
pub(crate) struct StoreSource {
    pub(crate) topic: Arc<str>,
    pub(crate) nodes: [Arc<str>; 2],
}

impl Topology {
    fn table_source(&self, store: &str) -> Option<&StoreSource> {
        self.store_named(store)?.table_source.as_ref()
    }
}
