//! The graph of a topology: sources, processors and sinks, and the walks along their edges, stores and topics.
use std::{collections::BTreeSet, sync::Arc};

use crate::engine::{NodeFactory, SourceFactory};

use super::{
    InternalTopic, Nodes, OffsetReset, StoreBuilder, TopicRef,
    operator::{CallOrdering, Operator, Span, State, Time, Timing, TopicKind, Updates},
};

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
        kind: TopicKind,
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
    /// The topics in `kind`, in a form that can be borrowed. [`Nodes`] fills it.
    pub(super) topics: Vec<TopicRef>,
    pub(crate) operator: Operator,
}

pub(super) fn internal_sink(node: &Node) -> Option<&TopicRef> {
    node.sink_topic().filter(|topic| is_internal(topic))
}

pub(super) fn is_internal(topic: &TopicRef) -> bool {
    matches!(topic, TopicRef::Internal(_))
}

pub(super) fn timing(node: &Node) -> Option<&Timing> {
    match &node.operator.time {
        Time::Clock(timing) => Some(timing),
        _ => None,
    }
}

/// Returns the ordering settings of an async operator, or `None` if the node is not an async operator.
pub(super) fn async_settings(node: &Node) -> Option<CallOrdering> {
    match node.operator.time {
        Time::Call(ordering) => Some(ordering),
        _ => None,
    }
}

/// Whether the node holds updates until the upstream windows close.
pub(super) fn is_window_suppression(node: &Node) -> bool {
    timing(node).is_some_and(|timing| timing.span == Span::UpstreamWindows)
}

impl Node {
    /// Returns the topics that the node reads. Only a source has any.
    pub(crate) fn source_topics(&self) -> &[TopicRef] {
        if self.is_sink() { &[] } else { &self.topics }
    }
    /// Returns the topic that the node writes. Only a sink with a fixed topic has one.
    pub(super) fn sink_topic(&self) -> Option<&TopicRef> {
        if self.is_sink() { self.topics.first() } else { None }
    }

    /// Returns what the node's topic is for. Only a source has a kind.
    pub(super) fn topic_kind(&self) -> Option<TopicKind> {
        match self.kind {
            NodeKind::Source { kind, .. } => Some(kind),
            _ => None,
        }
    }

    /// Whether the node stores the IDs or replies of requests.
    pub(crate) fn stores_replies(&self) -> bool {
        self.operator.state == State::Replies
    }

    /// Whether the node's results depend on more than the last record of each key.
    pub(super) fn observes_updates(&self) -> bool {
        self.operator.updates != Updates::Last || self.has_state() || self.parents.len() > 1
    }

    /// Returns the stores whose present rows the node reads or writes.
    pub(super) fn current_stores(&self) -> &[Arc<str>] {
        match self.operator.state {
            State::Delayed => &[],
            _ => &self.stores,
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

/// Returns the nodes that use a store, in topology order. The first one writes it.
pub(super) fn store_users<'a>(nodes: &'a Nodes, store: &'a str) -> impl Iterator<Item = usize> + 'a {
    nodes.by_store.get(store).iter().copied()
}

/// Returns the first user of a store, which is the one that writes it.
pub(crate) fn store_owner(nodes: &Nodes, store: &str) -> Option<usize> {
    store_users(nodes, store).next()
}

/// Returns the nodes downstream of a node in its task.
pub(super) fn descendants(nodes: &Nodes, index: usize) -> BTreeSet<usize> {
    reachable(index, |n| nodes[n].children.clone())
}

/// Returns the nodes upstream of a node in its task.
pub(super) fn ancestors(nodes: &Nodes, index: usize) -> BTreeSet<usize> {
    reachable(index, |n| nodes[n].parents.clone())
}

/// Returns the nodes that can be reached from `from` in one or more steps.
pub(super) fn reachable(from: usize, next: impl Fn(usize) -> Vec<usize>) -> BTreeSet<usize> {
    with_reachable(next(from), next)
}

/// Returns the nodes in `open` and those that can be reached from them.
pub(super) fn with_reachable(mut open: Vec<usize>, next: impl Fn(usize) -> Vec<usize>) -> BTreeSet<usize> {
    let mut found = BTreeSet::new();
    while let Some(n) = open.pop() {
        if found.insert(n) {
            open.extend(next(n));
        }
    }
    found
}

/// Returns the nodes in `pending` and their ancestors in the task. The depth-first search starts at `pending.last()`.
pub(super) fn depth_first_upstream(nodes: &Nodes, mut pending: Vec<usize>) -> Vec<usize> {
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
pub(super) fn parents(nodes: &Nodes, index: usize) -> Vec<usize> {
    match nodes[index].source_topics() {
        [topic @ TopicRef::Internal(_)] => topic_writers(nodes, topic).collect(),
        _ => nodes[index].parents.clone(),
    }
}

/// Returns the parents of a node in its task. For the source of records that return, that is the node that has sent them.
pub(super) fn parents_in_task(nodes: &Nodes, index: usize) -> Vec<usize> {
    if nodes[index].topic_kind() != Some(TopicKind::Returns) {
        return nodes[index].parents.clone();
    }
    let stores = nodes[index].children.iter().filter_map(|n| nodes[*n].stores.last());
    stores.filter_map(|store| store_owner(nodes, store)).collect()
}

/// Returns the topics that decide the partition of the records of the sources among `indices`.
pub(super) fn partitioning_topics(nodes: &Nodes, indices: &BTreeSet<usize>) -> Vec<TopicRef> {
    let decides = |n: &usize| nodes[*n].topic_kind() != Some(TopicKind::Returns);
    topics_read(nodes, indices.iter().copied().filter(decides))
}

/// Returns the children of a node. For a repartition sink, these are the sources of its topic.
pub(super) fn children(nodes: &Nodes, index: usize) -> Vec<usize> {
    match internal_sink(&nodes[index]) {
        Some(topic) => topic_readers(nodes, topic).collect(),
        None => nodes[index].children.clone(),
    }
}

/// Returns the nodes downstream, also through repartition topics.
pub(super) fn reachable_from(nodes: &Nodes, index: usize) -> BTreeSet<usize> {
    reachable(index, |n| children(nodes, n))
}

/// Returns a node and the nodes upstream of it, also through repartition topics.
pub(super) fn with_upstream(nodes: &Nodes, index: usize) -> BTreeSet<usize> {
    with_reachable(vec![index], |n| parents(nodes, n))
}

/// Returns the children of a node in its task, and all users of the stores that it writes.
pub(super) fn dependents(nodes: &Nodes, index: usize) -> Vec<usize> {
    let users = owned_stores(nodes, index).flat_map(|store| store_users(nodes, store));
    users.chain(nodes[index].children.clone()).collect()
}

/// Returns the stores that a node writes.
pub(super) fn owned_stores(nodes: &Nodes, index: usize) -> impl Iterator<Item = &Arc<str>> {
    let stores = nodes[index].stores.iter();
    stores.filter(move |store| store_owner(nodes, store) == Some(index))
}

pub(super) fn topic_readers(nodes: &Nodes, topic: &TopicRef) -> impl Iterator<Item = usize> {
    let named = nodes.by_topic.get(topic.name()).iter().copied();
    named.filter(move |n| nodes[*n].source_topics().contains(topic))
}

pub(super) fn topic_writers(nodes: &Nodes, topic: &TopicRef) -> impl Iterator<Item = usize> {
    let named = nodes.by_topic.get(topic.name()).iter().copied();
    named.filter(move |n| nodes[*n].sink_topic() == Some(topic))
}

/// Returns the sinks with the topic of `sink`, including itself. Any two dynamic sinks may choose the same topic.
pub(super) fn same_topic(nodes: &Nodes, sink: usize) -> impl Iterator<Item = usize> {
    let sinks = match nodes[sink].sink_topic() {
        Some(topic) => Vec::from_iter(topic_writers(nodes, topic)),
        None => Vec::from_iter((0..nodes.len()).filter(|n| nodes[*n].is_dynamic_sink())),
    };
    sinks.into_iter()
}

/// Returns the topics of the sources among `indices`.
pub(super) fn topics_read(nodes: &Nodes, indices: impl IntoIterator<Item = usize>) -> Vec<TopicRef> {
    indices
        .into_iter()
        .flat_map(|n| nodes[n].source_topics())
        .cloned()
        .collect()
}

/// Returns a node and those that share its clock, in topology order.
pub(super) fn clock_users(nodes: &Nodes, index: usize) -> impl Iterator<Item = usize> {
    let sharing = timing(&nodes[index]).map(|timing| nodes.by_clock.get(&timing.store));
    sharing.unwrap_or(&[index]).to_vec().into_iter()
}

/// Returns the nodes of the same operator, including this one: the sides of a join or the parts of a cogroup.
pub(super) fn operator_parts(nodes: &Nodes, index: usize) -> impl Iterator<Item = usize> {
    let own = &nodes[index];
    if timing(own).is_some() || own.stores.is_empty() || own.children.is_empty() {
        return Vec::from_iter(clock_users(nodes, index)).into_iter();
    }
    // Without windows, the parts of a cogroup have only their store and their output in common.
    let is_part = |n: &usize| nodes[*n].stores.first() == own.stores.first() && nodes[*n].children == own.children;
    Vec::from_iter(store_users(nodes, &own.stores[0]).filter(is_part)).into_iter()
}
