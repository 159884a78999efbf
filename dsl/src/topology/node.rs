//! The graph of a topology: sources, processors and sinks, and the walks along their edges, stores and topics.
use std::{collections::BTreeSet, sync::Arc};

use crate::engine::{Holding, NodeFactory, SourceFactory, Timing};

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

pub(super) fn internal_sink(node: &Node) -> Option<TopicRef> {
    node.sink_topic().filter(is_internal)
}

pub(super) fn is_internal(topic: &TopicRef) -> bool {
    matches!(topic, TopicRef::Internal(_))
}

/// Only the internal topics of a foreign-key join end in `-topic`.
pub(super) fn is_foreign_key_topic(topic: &TopicRef) -> bool {
    is_internal(topic) && topic.name().ends_with("-topic")
}

pub(super) fn timing(node: &Node) -> Option<&Timing> {
    node.processor()?.timing()
}

/// Returns the ordering settings of an async operator, or `None` if the node is not an async operator.
pub(super) fn async_settings(node: &Node) -> Option<Holding> {
    node.processor()?.holding()
}

/// Whether the node is a `suppress` that waits for windows to close. It has no span, because the windows define it.
pub(super) fn is_window_suppression(node: &Node) -> bool {
    timing(node).is_some_and(|timing| timing.span_ms.is_none())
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

    /// Whether the node emits results later with their old timestamps, as `suppress` does.
    pub(super) fn holds_results(&self) -> bool {
        timing(self).is_some_and(|timing| timing.holds)
    }

    /// Whether the node has a store other than the one in which an async operator holds records.
    pub(super) fn has_state(&self) -> bool {
        self.stores.len() > usize::from(async_settings(self).is_some())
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
    /// Filters a stream or changes its keys, so that the last record of a key may not be its last result.
    Selects,
    /// Collects the rows for `join_many`. Its store has no keys of the user.
    JoinMany,
    /// The sink of the keys of `join_many`. The record itself takes another topic.
    JoinManyKeys,
    /// Computes rolling features.
    Rolling,
    /// Stores the IDs or the replies of requests. Their expiry does not depend on the order of records.
    Requests,
    /// A custom processor, with its [`hold`](crate::operators::Processing::hold) in milliseconds.
    Processor(Option<i64>),
    /// The source of a repartition topic that has a custom partitioner.
    CustomPartitioner,
    /// The source of the topic that `Consumed::repartition` adds.
    InputRepartition,
    /// The source of the topic of a table's `group_by` or `top_n`, or of the subscriptions of a foreign-key join.
    TableUpdates,
    /// The source of the responses of a foreign-key join.
    ForeignKeyResponses,
    /// A repartition sink that hashes keys with several encodings, and writes them with the serde that has read them.
    KeyPreservingSink,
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

/// Returns the parents of a node. For a repartition source, these are the sinks of its topic.
pub(super) fn parents(nodes: &[Node], index: usize) -> Vec<usize> {
    let read = nodes[index].source_topics();
    let writes = |n: &usize| internal_sink(&nodes[*n]).is_some_and(|topic| read.contains(&topic));
    match read.is_empty() {
        true => nodes[index].parents.clone(),
        false => (0..nodes.len()).filter(writes).collect(),
    }
}

/// Returns the children of a node. For a repartition sink, these are the sources of its topic.
pub(super) fn children(nodes: &[Node], index: usize) -> Vec<usize> {
    match internal_sink(&nodes[index]) {
        Some(topic) => topic_readers(nodes, &topic).collect(),
        None => nodes[index].children.clone(),
    }
}

/// Returns the nodes downstream, also through repartition topics.
pub(super) fn reachable_from(nodes: &[Node], index: usize) -> BTreeSet<usize> {
    reachable(index, |n| children(nodes, n))
}

/// Returns a node and the nodes upstream of it, also through repartition topics.
pub(super) fn with_upstream(nodes: &[Node], index: usize) -> BTreeSet<usize> {
    let upstream = reachable(index, |n| parents(nodes, n));
    upstream.into_iter().chain([index]).collect()
}

/// Returns the children of a node in its task, and all users of the stores that it writes.
pub(super) fn dependents(nodes: &[Node], index: usize) -> Vec<usize> {
    let users = owned_stores(nodes, index).flat_map(|store| store_users(nodes, store));
    users.chain(nodes[index].children.clone()).collect()
}

/// Returns the stores that a node writes.
pub(super) fn owned_stores(nodes: &[Node], index: usize) -> impl Iterator<Item = &Arc<str>> {
    let stores = nodes[index].stores.iter();
    stores.filter(move |store| store_owner(nodes, store) == Some(index))
}

pub(super) fn topic_readers(nodes: &[Node], topic: &TopicRef) -> impl Iterator<Item = usize> {
    (0..nodes.len()).filter(move |n| nodes[*n].source_topics().contains(topic))
}

/// Returns the topics of the sources among `indices`.
pub(super) fn topics_read(nodes: &[Node], indices: impl IntoIterator<Item = usize>) -> Vec<TopicRef> {
    indices.into_iter().flat_map(|n| nodes[n].source_topics()).collect()
}

/// Returns a node and those that share its clock, in topology order.
pub(super) fn clock_users(nodes: &[Node], index: usize) -> impl Iterator<Item = usize> {
    let clock = move |n: usize| timing(&nodes[n]).map(|timing| &timing.store);
    (0..nodes.len()).filter(move |n| *n == index || (clock(index).is_some() && clock(*n) == clock(index)))
}

/// Returns the nodes of the same operator, including this one: the sides of a join or the parts of a cogroup.
pub(super) fn operator_parts(nodes: &[Node], index: usize) -> impl Iterator<Item = usize> {
    let own = &nodes[index];
    if timing(own).is_some() || own.stores.is_empty() || own.children.is_empty() {
        return Vec::from_iter(clock_users(nodes, index)).into_iter();
    }
    // Without windows, the parts of a cogroup have only their store and their output in common.
    let is_part = |n: &usize| nodes[*n].stores.first() == own.stores.first() && nodes[*n].children == own.children;
    Vec::from_iter((0..nodes.len()).filter(is_part)).into_iter()
}
