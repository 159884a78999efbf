//! The nodes of a topology, indexed by the stores, clocks and topics that connect them.
use std::{
    collections::HashMap,
    ops::{Deref, DerefMut},
    sync::Arc,
};

use super::node::{Node, NodeKind, timing};

/// The nodes in topology order. Only [`connect`](Self::connect) may change the stores of a node, and only
/// [`change_topics`](Self::change_topics) its topics.
#[derive(Clone, Default)]
pub(crate) struct Nodes {
    list: Vec<Node>,
    pub(super) by_store: Index,
    pub(super) by_clock: Index,
    /// The sources and sinks. Topics of different kinds can have the same name.
    pub(super) by_topic: Index,
}

/// The nodes for each name, in topology order.
#[derive(Clone, Default)]
pub(super) struct Index(HashMap<Arc<str>, Vec<usize>>);

impl Index {
    pub(super) fn get(&self, name: &str) -> &[usize] {
        self.0.get(name).map_or(&[], Vec::as_slice)
    }

    fn insert(&mut self, name: &Arc<str>, index: usize) {
        let indices = self.0.entry(name.clone()).or_default();
        if let Err(position) = indices.binary_search(&index) {
            indices.insert(position, index);
        }
    }
}

impl Nodes {
    pub(super) fn push(&mut self, node: Node) {
        let index = self.list.len();
        if let Some(timing) = timing(&node) {
            self.by_clock.insert(&timing.store, index);
        }
        self.list.push(node);
        self.index_topics(index);
    }

    pub(super) fn connect(&mut self, index: usize, store: &Arc<str>) {
        if !self.list[index].stores.contains(store) {
            self.list[index].stores.push(store.clone());
            self.by_store.insert(store, index);
        }
    }

    /// Calls `change` for each node.
    pub(super) fn change_topics(&mut self, mut change: impl FnMut(usize, &mut NodeKind)) {
        self.by_topic = Index::default();
        for index in 0..self.list.len() {
            change(index, &mut self.list[index].kind);
            self.index_topics(index);
        }
    }

    fn index_topics(&mut self, index: usize) {
        let node = &mut self.list[index];
        node.topics = match &node.kind {
            NodeKind::Source { topics, .. } => topics.refs(),
            NodeKind::Sink { target, .. } => Vec::from_iter(target.topic()),
            NodeKind::Processor { .. } => return,
        };
        for topic in &node.topics {
            self.by_topic.insert(topic.name(), index);
        }
    }
}

impl Deref for Nodes {
    type Target = [Node];

    fn deref(&self) -> &[Node] {
        &self.list
    }
}

impl DerefMut for Nodes {
    fn deref_mut(&mut self) -> &mut [Node] {
        &mut self.list
    }
}
