//! The graph node of an aggregation with a store.
use std::sync::Arc;

use crate::topology::{Declared, GraphNode, Step, StoreBuilder, TopologyWriter};

/// A store, and a function that declares its operator at build time.
pub(super) type StoreAndFactory = (StoreBuilder, Box<dyn Fn() -> Declared>);

/// Creates the node of an operator and its store.
pub(super) fn operator_node(name: Arc<str>, (store, make): StoreAndFactory) -> GraphNode {
    let write = move |name: &Arc<str>, parents: &[Arc<str>], writer: &mut TopologyWriter| {
        let (operator, factory) = make();
        writer.add_processor(name, parents, operator, factory);
        writer.add_store(store.clone(), std::slice::from_ref(name));
    };
    GraphNode::new(name, Step::Other, write)
}

/// Adds the variant of a count whose input may lack values.
pub(super) fn with_variant(node: GraphNode, variant: Box<dyn Fn() -> Declared>) -> GraphNode {
    let write_operator = node.write;
    let write = move |name: &Arc<str>, parents: &[Arc<str>], writer: &mut TopologyWriter| {
        write_operator(name, parents, writer);
        writer.without_values.counts.insert(name.clone(), variant().1);
    };
    GraphNode::new(node.name, node.step, write)
}
