//! Nodes of a topology: sources, processors, sinks.
use std::{collections::BTreeSet, sync::Arc};

use crate::engine::{NodeFactory, SourceFactory};

use super::{InternalTopic, OffsetReset, StoreBuilder, TopicRef};

/// The input of a source node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SourceTopics {
    /// Topics by name, in the order given.
    Names(Vec<Arc<str>>),
    /// A repartition topic.
    Internal(InternalTopic),
    /// Every topic that matches a regular expression.
    Pattern(Arc<str>),
}
impl SourceTopics {
    /// Returns the topic, if there is exactly one and it is given by name.
    pub(crate) fn single(&self) -> Option<Arc<str>> {
        match self {
            Self::Names(names) if names.len() == 1 => names.first().cloned(),
            _ => None,
        }
    }
    pub(crate) fn refs(&self) -> Vec<TopicRef> {
        match self {
            Self::Names(names) => names.iter().cloned().map(TopicRef::External).collect(),
            Self::Internal(topic) => vec![TopicRef::Internal(topic.clone())],
            Self::Pattern(pattern) => vec![TopicRef::Pattern(pattern.clone())],
        }
    }
}

/// The destination of a sink node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SinkTarget {
    /// A user-managed topic.
    Topic(Arc<str>),
    /// A repartition topic.
    Internal(InternalTopic),
    /// A topic chosen per record. The string is the text that `describe` shows.
    Dynamic(Arc<str>),
}
impl SinkTarget {
    pub(crate) fn topic(&self) -> Option<TopicRef> {
        match self {
            Self::Topic(name) => Some(TopicRef::External(name.clone())),
            Self::Internal(topic) => Some(TopicRef::Internal(topic.clone())),
            Self::Dynamic(_) => None,
        }
    }
}

#[derive(Clone)]
pub(crate) enum NodeKind {
    Source {
        topics: SourceTopics,
        reset: Option<OffsetReset>,
        factory: Arc<dyn SourceFactory>,
        global: bool,
    },
    Processor {
        factory: Arc<dyn NodeFactory>,
    },
    Sink {
        target: SinkTarget,
        factory: Arc<dyn NodeFactory>,
    },
}

#[derive(Clone)]
pub(crate) struct Node {
    pub(crate) name: Arc<str>,
    pub(crate) kind: NodeKind,
    pub(crate) parents: Vec<usize>,
    pub(crate) children: Vec<usize>,
    pub(crate) stores: Vec<Arc<str>>,
    pub(crate) role: Role,
}

/// Returns the nodes that use a store, in topology order. The first one writes it.
pub(crate) fn store_users<'a>(nodes: &'a [Node], store: &'a str) -> impl Iterator<Item = usize> + 'a {
    (0..nodes.len()).filter(move |n| nodes[*n].stores.iter().any(|name| **name == *store))
}

/// Returns the first user of a store, which is the one that writes it.
pub(super) fn store_owner(nodes: &[Node], store: &str) -> Option<usize> {
    store_users(nodes, store).next()
}

/// Returns the nodes downstream of a node in its task.
pub(super) fn descendants(nodes: &[Node], index: usize) -> BTreeSet<usize> {
    reachable(index, |n| nodes[n].children.clone())
}

/// Returns the nodes upstream of a node in its task.
pub(super) fn ancestors(nodes: &[Node], index: usize) -> BTreeSet<usize> {
    reachable(index, |n| nodes[n].parents.clone())
}

/// Returns the nodes that can be reached from `from` in one or more steps.
pub(super) fn reachable(from: usize, next: impl Fn(usize) -> Vec<usize>) -> BTreeSet<usize> {
    let (mut found, mut open) = (BTreeSet::new(), next(from));
    while let Some(n) = open.pop() {
        if found.insert(n) {
            open.extend(next(n));
        }
    }
    found
}

/// Returns the nodes in `pending` and their ancestors in the task. The depth-first search starts at `pending.last()`.
pub(super) fn depth_first_upstream(nodes: &[Node], mut pending: Vec<usize>) -> Vec<usize> {
    let (mut seen, mut found) = (BTreeSet::new(), Vec::new());
    while let Some(index) = pending.pop() {
        if seen.insert(index) {
            pending.extend(&nodes[index].parents);
            found.push(index);
        }
    }
    found
}

pub(super) fn internal_sink(node: &Node) -> Option<TopicRef> {
    node.sink_topic().filter(is_internal)
}

pub(super) fn is_internal(topic: &TopicRef) -> bool {
    matches!(topic, TopicRef::Internal(_))
}

/// Returns the parents of a node. For a repartition source, these are the sinks of its topic.
pub(super) fn parents(nodes: &[Node], index: usize) -> Vec<usize> {
    let read = nodes[index].source_topics();
    let writes = |n: &usize| internal_sink(&nodes[*n]).is_some_and(|topic| read.contains(&topic));
    match read.is_empty() {
        true => nodes[index].parents.clone(),
        false => (0..nodes.len()).filter(writes).collect(),
    }
}

impl Node {
    /// Returns the topics that the node reads. Only a source has any.
    pub(crate) fn source_topics(&self) -> Vec<TopicRef> {
        match &self.kind {
            NodeKind::Source { topics, .. } => topics.refs(),
            _ => Vec::new(),
        }
    }
    /// Returns the topic that the node writes. Only a sink with a fixed topic has one.
    pub(super) fn sink_topic(&self) -> Option<TopicRef> {
        match &self.kind {
            NodeKind::Sink { target, .. } => target.topic(),
            _ => None,
        }
    }

    /// Returns the node's factory, unless the node is a source or a sink.
    pub(super) fn processor(&self) -> Option<&Arc<dyn NodeFactory>> {
        match &self.kind {
            NodeKind::Processor { factory } => Some(factory),
            _ => None,
        }
    }

    pub(super) fn uses(&self, store: &StoreBuilder) -> bool {
        self.stores.contains(&store.spec.name)
    }

    pub(super) fn is_sink(&self) -> bool {
        matches!(self.kind, NodeKind::Sink { .. })
    }

    pub(crate) fn is_dynamic_sink(&self) -> bool {
        self.is_sink() && self.sink_topic().is_none()
    }
    pub(crate) fn is_global_source(&self) -> bool {
        matches!(&self.kind, NodeKind::Source { global: true, .. })
    }
}

/// The kind of operator at a node. Build-time planning needs it, for example for `EventTime::ordered()`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Other,
    /// Passes the updates of a table on unchanged.
    ToStream,
    /// Converts a stream to a table, which cannot be restored from a source topic.
    ToTable,
    /// Can forward several records for one input record, all with its key.
    FlatMapValues,
    /// Computes rolling features.
    Rolling,
    /// Stores the IDs or the replies of requests. Their expiry does not depend on the order of records.
    Requests,
    /// A custom processor, with its [`hold`](crate::operators::Processing::hold) in milliseconds.
    Processor(Option<i64>),
    /// The source of a repartition topic that has a custom partitioner.
    CustomPartitioner,
}
