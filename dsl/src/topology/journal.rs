//! Adapts a topology to run as a *version* of a service, which keeps a journal of its input and can follow another's.
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{
    Lane, OrderPlan, TopicRef, Topology, TopologyData, TopologyPlan,
    node::{Node, is_internal, reachable_from, topic_readers},
    operator::History,
};
use crate::engine::following::{RawCorrector, RawExtractor, Repeat};

/// What the sources declare about their journals. Not a stable interface.
#[derive(Clone, Default)]
pub struct JournalSources {
    /// The topics that are read as tables.
    pub tables: BTreeSet<Arc<str>>,
    /// The topics whose event time a function extracts.
    pub extracted_times: BTreeMap<Arc<str>, RawExtractor>,
    pub corrections: BTreeMap<Arc<str>, RawCorrector>,
    /// The stores of the request IDs and of the replies, for each topic of requests.
    pub request_stores: Vec<[Arc<str>; 2]>,
    /// The operators whose input a follower keeps instead of making their calls.
    pub repeats: BTreeMap<Arc<str>, Repeat>,
    /// The first nodes of the streams of late records.
    pub late_streams: BTreeSet<Arc<str>>,
    /// The outputs with a custom partitioner.
    pub partitioned_outputs: BTreeSet<Arc<str>>,
}

impl std::fmt::Debug for JournalSources {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("JournalSources").finish_non_exhaustive()
    }
}

pub(super) struct VersionPlan {
    /// Has a lane for every input, because a promotion stops all of them at one time.
    pub(super) order: OrderPlan,
    inherited: BTreeMap<String, i64>,
}

impl TopologyPlan<'_> {
    /// `inherited` has the sources that begin in another version's journal, each with the time since which that is whole.
    #[must_use]
    pub fn as_version(self, inherited: BTreeMap<String, i64>) -> Topology {
        let mut order = self.order_plan().clone();
        for part in self.0.subtopologies() {
            if order.lanes.iter().all(|lane| lane.subtopology != part.id) {
                order.sources.extend_from_slice(&part.sources);
                order.lanes.push(Lane {
                    subtopology: part.id,
                    topics: part.sources.clone(),
                    acts_on_time: true,
                    is_separate: false,
                    is_independent: false,
                });
            }
        }
        Topology {
            version: Some(Arc::new(VersionPlan { order, inherited })),
            ..self.0.clone()
        }
    }

    pub fn is_version(self) -> bool {
        self.0.version.is_some()
    }

    /// If a source begins in another version's journal, returns the time since which that is whole.
    pub fn inherited_since(self, topic: &str) -> Option<i64> {
        self.0.version.as_ref()?.inherited.get(topic).copied()
    }

    /// Returns why the topology cannot keep a journal.
    pub fn journal_obstacle(self) -> Option<String> {
        let (data, parts) = (&*self.0.inner, self.0.subtopologies());
        if !data.event_time.exact || parts.is_empty() {
            return Some("it needs StreamsBuilder::exact(), and a stream or a table".to_owned());
        }
        if let Some(store) = data.stores.iter().find(|store| store.source_changelog.is_some()) {
            return Some(format!(
                "the read-only store {} is restored from its topic; use a table",
                store.spec.name
            ));
        }
        let mut outputs = parts
            .iter()
            .flat_map(|part| &part.sinks)
            .filter(|topic| !is_internal(topic));
        let topic = outputs.find(|topic| topic_readers(&data.nodes, topic).next().is_some())?;
        Some(format!(
            "the topology reads its own output {}; use repartition()",
            topic.name()
        ))
    }

    /// Returns why the topology would have wrong state as a follower.
    pub fn follower_obstacle(self) -> Option<String> {
        let mut missed = self.0.inner.after_skipped_calls();
        let (call, node) = missed.find(|(_, node)| node.has_state() && !node.stores_replies())?;
        Some(format!(
            "a follower does not make the async calls of {}, so {} would lack their results; if the calls may be repeated, opt in \
             with Async::with_history()",
            call.name, node.name
        ))
    }

    /// Whether a follower computes all results of an output topic.
    pub fn follower_computes(self, topic: &str) -> bool {
        let topic = Some(TopicRef::External(topic.into()));
        self.0
            .inner
            .after_skipped_calls()
            .all(|(_, node)| node.sink_topic() != topic.as_ref())
    }
}

impl Node {
    /// Whether a follower leaves the node out. The runtime withholds the output of sinks.
    pub(super) fn has_side_effect(&self) -> bool {
        self.operator.history == History::Skips && !self.is_sink()
    }
}

impl TopologyData {
    /// Whether a follower gets input for a side effect, but cannot keep it.
    pub(super) fn is_unrepeatable(&self, node: &Node) -> bool {
        let follows_call = |(call, other): (&Node, &Node)| call.name != node.name && other.name == node.name;
        !self.history.journal.repeats.contains_key(&node.name) && !self.after_skipped_calls().any(follows_call)
    }

    /// Returns pairs of a node that a follower leaves out and a node that therefore misses input.
    fn after_skipped_calls(&self) -> impl Iterator<Item = (&Node, &Node)> {
        let skipped = self.nodes.iter().enumerate().filter(|(_, node)| node.has_side_effect());
        skipped.flat_map(move |(n, call)| {
            let missed = reachable_from(&self.nodes, n).into_iter().chain([n]);
            missed.map(move |n| (call, &self.nodes[n]))
        })
    }
}
