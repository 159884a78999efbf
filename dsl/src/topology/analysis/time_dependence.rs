//! Finds the sources whose relative order affects results, so that a stream thread can interleave them by timestamp.
use std::collections::BTreeSet;

use millstream_state::{StoreKind, internal::StoreIndex};

use crate::topology::{
    Subtopology, TopicRef, TopologyData,
    node::{Node, dependents, descendants, is_internal, reachable, store_owner, timing, topic_readers},
    operator::Order,
};

/// The rules for a sub-topology whose input is interleaved by timestamp instead of round-robin.
#[derive(Debug)]
pub struct InterleavingPlan {
    pub subtopology: u32,
    /// Whether the sub-topology writes a topic that leads to a time-dependent operator, such as a window. If so, its
    /// tasks are interleaved with each other. If not, each task interleaves only its own inputs.
    pub across_tasks: bool,
    /// For each source, the indices of the sources of this sub-topology that it must not overtake.
    pub waits_for: Vec<Vec<usize>>,
    /// For each source, the sources that feed it, as pairs of a sub-topology ID and a source index.
    pub upstream: Vec<Vec<(u32, usize)>>,
    /// The stores whose record cache delays writes to a topic that leads to a time-dependent operator. The flag says
    /// whether a delayed record could be dropped as late.
    pub caches: Vec<(StoreIndex, bool)>,
}

pub(super) fn plan(data: &TopologyData) -> Vec<InterleavingPlan> {
    let (graph, is_ordered) = (Reachability::new(data), data.event_time.ordered);
    // With `EventTime::ordered()`, each task merges its inputs by time itself, so results need no interleaving.
    // Sub-topologies that read a single external topic are still interleaved, to keep downstream buffers small.
    let subtopologies = data.subtopologies.iter();
    let subtopologies = subtopologies.filter(|s| !is_ordered || matches!(s.sources[..], [TopicRef::External(_)]));
    subtopologies.filter_map(|s| graph.plan(s, is_ordered)).collect()
}

impl TopologyData {
    /// Whether the node has a store that expires or releases rows by stream time.
    fn expires_rows(&self, node: &Node) -> bool {
        if timing(node).is_some() {
            return true;
        }
        let mut stores = self.stores.iter().filter(|store| node.uses(store));
        stores.any(|store| {
            store.has_deadlines()
                || !matches!(
                    store.spec.kind,
                    StoreKind::KeyValue { .. } | StoreKind::Lru { .. } | StoreKind::Raw
                )
        })
    }

    pub(crate) fn depends_on_time(&self, node: &Node) -> bool {
        let observes_order = node.operator.order == Order::Input;
        !node.stores.is_empty() && !node.stores_replies() && (observes_order || self.expires_rows(node))
    }

    fn source_node_of(&self, topic: &TopicRef) -> Option<usize> {
        topic_readers(&self.nodes, topic).find(|n| !self.nodes[*n].is_global_source())
    }
}

/// The nodes that each node affects through forwarding, stores and topics, including itself.
struct Reachability<'a> {
    data: &'a TopologyData,
    affected: Vec<BTreeSet<usize>>,
}

impl<'a> Reachability<'a> {
    fn new(data: &'a TopologyData) -> Self {
        let next = |n: usize| {
            let reader = data.nodes[n].sink_topic().and_then(|topic| data.source_node_of(topic));
            dependents(&data.nodes, n).into_iter().chain(reader).collect()
        };
        let edges: Vec<Vec<usize>> = (0..data.nodes.len()).map(next).collect();
        let closure = |start: usize| {
            let mut found = reachable(start, |node| edges[node].clone());
            found.insert(start);
            found
        };
        let affected = (0..edges.len()).map(closure).collect();
        Self { data, affected }
    }

    fn affects(&self, from: usize, to: usize) -> bool {
        self.affected[from].contains(&to)
    }

    fn affects_any(&self, from: usize, predicate: fn(&TopologyData, &Node) -> bool) -> bool {
        self.affected[from]
            .iter()
            .any(|node| predicate(self.data, &self.data.nodes[*node]))
    }

    fn is_sink_upstream_of(&self, node: usize, predicate: fn(&TopologyData, &Node) -> bool) -> bool {
        self.data.nodes[node].is_sink() && self.affects_any(node, predicate)
    }

    fn plan(&self, subtopology: &Subtopology, is_ordered: bool) -> Option<InterleavingPlan> {
        let nodes: Vec<usize> = subtopology
            .sources
            .iter()
            .map(|topic| self.data.source_node_of(topic))
            .collect::<Option<_>>()?;
        let across_tasks = (is_ordered && subtopology.sinks.iter().any(is_internal))
            || subtopology
                .nodes
                .iter()
                .any(|node| self.is_sink_upstream_of(*node, TopologyData::depends_on_time));
        let must_wait = |source: usize, other: usize| {
            if source == other || !is_internal(&subtopology.sources[other]) {
                return across_tasks;
            }
            // A task must not wait for a topic that it feeds. Each record would then need a round trip through Kafka.
            let is_own_output = nodes
                .iter()
                .any(|node| *node != nodes[other] && self.affects(*node, nodes[other]));
            !is_own_output && self.affects_any(nodes[other], TopologyData::depends_on_time)
        };
        let waits_for: Vec<Vec<usize>> = (0..nodes.len())
            .map(|source| (0..nodes.len()).filter(|other| must_wait(source, *other)).collect())
            .collect();
        waits_for
            .iter()
            .any(|others| !others.is_empty())
            .then(|| InterleavingPlan {
                subtopology: subtopology.id,
                across_tasks,
                waits_for,
                upstream: nodes.iter().map(|node| self.upstream(*node)).collect(),
                caches: if is_ordered {
                    Vec::new()
                } else {
                    self.caches(subtopology)
                },
            })
    }

    fn upstream(&self, node: usize) -> Vec<(u32, usize)> {
        let mut found = Vec::new();
        for subtopology in &self.data.subtopologies {
            for (source, topic) in subtopology.sources.iter().enumerate() {
                let reader = self.data.source_node_of(topic);
                if reader.is_some_and(|reader| self.affects(reader, node) && !self.affects(node, reader)) {
                    found.push((subtopology.id, source));
                }
            }
        }
        found
    }

    fn caches(&self, subtopology: &Subtopology) -> Vec<(StoreIndex, bool)> {
        let cached = (0..).zip(&subtopology.stores).filter(|(_, store)| store.spec.caching);
        let delaying_caches = cached.filter_map(|(index, store)| {
            let forwarded = descendants(&self.data.nodes, store_owner(&self.data.nodes, &store.spec.name)?);
            let feeds = |predicate: fn(&TopologyData, &Node) -> bool| {
                forwarded.iter().any(|node| self.is_sink_upstream_of(*node, predicate))
            };
            feeds(TopologyData::depends_on_time).then(|| (StoreIndex(index), feeds(TopologyData::expires_rows)))
        });
        delaying_caches.collect()
    }
}
