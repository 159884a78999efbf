//! Records which global table each join reads. The description of Kafka Streams omits this.
use std::sync::Arc;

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
