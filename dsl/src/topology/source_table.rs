//! Stores that hold the records of one source topic, and can therefore be rebuilt from it.
use std::sync::Arc;

/// The topic that fills a store. `nodes` names the source that reads the topic and the processor that writes the store.
#[derive(Clone)]
pub(crate) struct StoreSource {
    pub(crate) topic: Arc<str>,
    pub(crate) nodes: [Arc<str>; 2],
}
