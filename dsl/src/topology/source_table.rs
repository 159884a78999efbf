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

    /// Returns the topic of a source table or read-only store, whether or not that topic serves as its changelog.
    #[doc(hidden)]
    pub fn source_table_topic(&self, store: &str) -> Option<&Arc<str>> {
        self.table_source(store).map(|source| &source.topic)
    }
}
