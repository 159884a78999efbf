//! Records which global table each join reads. The description of Kafka Streams omits this.
use std::{sync::Arc, time::Duration};

use super::Topology;
use crate::engine::{AnyPort, NodeFactory, NodeScope, ProcessError};

/// A global store's name and the factory of a join that reads it. [`NodeFactory::global_store`] returns the name.
pub(crate) struct ReadsGlobal(pub(crate) Arc<str>, pub(crate) Arc<dyn NodeFactory>);

impl NodeFactory for ReadsGlobal {
    fn instantiate(&self, scope: &mut NodeScope<'_>) -> Result<AnyPort, Box<ProcessError>> {
        self.1.instantiate(scope)
    }

    fn global_store(&self) -> Option<&str> {
        Some(&self.0)
    }
}

impl Topology {
    /// Returns the topic of each versioned global table, and its lead time: the delay until a new version takes effect.
    #[doc(hidden)]
    pub fn versioned_global_topics(&self) -> Vec<(Arc<str>, Duration)> {
        let stores = self.inner.global_store_builders.iter();
        let tables = stores.filter_map(|store| store.source_changelog.clone().zip(store.lead_ms));
        tables
            .map(|(topic, ms)| (topic, Duration::from_millis(ms.unsigned_abs())))
            .collect()
    }

    /// Returns the operator and the store of each join with a global table.
    #[doc(hidden)]
    pub fn global_joins(&self) -> Vec<(&str, &str)> {
        let nodes = self.inner.nodes.iter();
        let joins = nodes.filter_map(|node| Some((&*node.name, node.processor()?.global_store()?)));
        joins.collect()
    }
}
