//! The graph node of an aggregation with a store.
use std::sync::Arc;

use crate::{
    engine::NodeFactory,
    topology::{GraphNode, StoreBuilder, TopologyWriter},
};

/// A store, and a function that creates its operator's factory at build time.
pub(super) type StoreAndFactory = (StoreBuilder, Box<dyn Fn() -> Arc<dyn NodeFactory>>);

/// Creates the node of an operator and its store.
pub(super) fn operator_node(name: Arc<str>, (store, make): StoreAndFactory) -> GraphNode {
    let write = move |name: &Arc<str>, parents: &[Arc<str>], writer: &mut TopologyWriter| {
        writer.add_processor(name, parents, make());
        writer.add_store(store.clone(), std::slice::from_ref(name));
    };
    GraphNode::new(name, write)
}
