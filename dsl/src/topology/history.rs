//! Plans a warm start: which sources have history, and which operators skip it.
//!
//! In a warm start, a source first processes its *history*, the records from before the *cut-over* time, from separate
//! input. The plan adds no node, store or topic to the topology, so names and fingerprints are the same with and
//! without it.
use std::{collections::BTreeSet, sync::Arc};

use super::{
    Builder, Hazard, Risk, SinkTarget, TopicRef, Topology, TopologyWriter,
    node::{
        Node, NodeKind, Role, ancestors, async_settings, descendants, reachable_from, store_owner, topic_readers,
        topics_read,
    },
};

const DROPPED_HISTORY_WARNING: &str =
    "drops the history from before the first version of its table; use left_join_global to keep those records";

/// The warm-start plan of a topology, which is empty if no source has history. Not a stable interface.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct HistoryPlan {
    /// The first event time that is taken from the source topics.
    pub cut_over: Option<i64>,
    /// The source topics that have history.
    pub topics: BTreeSet<Arc<str>>,
    /// The sinks and async operators that have opted in to receiving history.
    pub(super) opted_in: BTreeSet<Arc<str>>,
    /// The processors that exist for their side effect.
    pub(crate) side_effect_processors: BTreeSet<Arc<str>>,
    /// The inner joins with a versioned global table.
    pub(crate) versioned_joins: BTreeSet<Arc<str>>,
    stateful_topics: Vec<TopicRef>,
    pub journal: super::JournalSources,
    pub(super) skipping: BTreeSet<Arc<str>>,
}

impl HistoryPlan {
    /// Returns the prefix of an application's history topics. The name of the source topic follows it.
    pub fn prefix(application_id: &str) -> String {
        format!("{application_id}-millstream-history-")
    }

    /// Returns the topic that records how far each history input has been loaded.
    pub fn positions_topic(application_id: &str) -> String {
        format!("{application_id}-millstream-positions")
    }

    /// Returns the topic that holds the history of a source topic, if it has any.
    pub fn topic_of(&self, application_id: &str, source: &str) -> Option<String> {
        self.topics
            .contains(source)
            .then(|| Self::prefix(application_id) + source)
    }

    /// Returns all history topics.
    pub fn history_topics(&self, application_id: &str) -> impl Iterator<Item = String> {
        self.topics
            .iter()
            .map(move |source| Self::prefix(application_id) + source)
    }

    /// Whether the history of a source topic reaches a store before any repartition, so that its partition matters.
    pub fn keeps_state_by_partition(&self, topic: &Arc<str>) -> bool {
        self.stateful_topics.contains(&TopicRef::External(topic.clone()))
    }

    pub(super) fn covers(&self, topic: &TopicRef) -> bool {
        matches!(topic, TopicRef::External(name) if self.topics.contains(name))
    }
}

#[doc(hidden)]
impl Topology {
    /// Whether start-up fails if it finds that old records are missing.
    pub fn refuses_missing_history(&self) -> bool {
        self.inner.analysis.exact_rules.refuses_missing_history
    }
}

impl Builder {
    /// Records whether a sink or an async operator receives history.
    pub(crate) fn opt_in(&mut self, name: &Arc<str>, takes_history: bool) {
        self.history.opted_in.extend(takes_history.then(|| name.clone()));
    }
}

pub(super) fn plan(writer: &mut TopologyWriter) {
    let (nodes, history) = (&writer.nodes, &writer.history);
    let has_history = |n: &usize| nodes[*n].source_topics().iter().any(|topic| history.covers(topic));
    let sources: Vec<usize> = (0..nodes.len()).filter(has_history).collect();
    let has_effect = |node: &Node| match &node.kind {
        NodeKind::Sink { target, .. } => !matches!(target, SinkTarget::Internal(_)),
        _ => async_settings(node).is_some() || history.side_effect_processors.contains(&node.name),
    };
    let mut skipping: BTreeSet<usize> = sources
        .iter()
        .flat_map(|source| reachable_from(nodes, *source))
        .collect();
    let hazard = |n: usize, text| Hazard::new(&nodes[n].name, text).unless_accepted(Risk::MissingHistory);
    let joins = skipping
        .iter()
        .filter_map(|n| Some(hazard(*n, join_warning(writer, *n, &skipping)?)));
    let mut hazards: Vec<Hazard> = joins.collect();
    skipping.retain(|n| has_effect(&nodes[*n]) && !history.opted_in.contains(&nodes[*n].name));
    hazards.extend(
        skipping
            .iter()
            .filter_map(|n| Some(hazard(*n, missed_history_warning(writer, *n)?))),
    );
    let source_backed_stores = writer.stores.iter().filter(|store| {
        let topic = store.source_changelog.as_ref();
        topic.is_some_and(|topic| history.topics.contains(topic))
    });
    let mut violations: Vec<(Arc<str>, &str)> = source_backed_stores
        .map(|store| {
            let message = "a read-only store is restored from its topic, so history_before does not apply: use a table";
            (store.spec.name.clone(), message)
        })
        .collect();
    if let Some(source) = sources.first().filter(|_| !writer.event_time.ordered) {
        let message = "history_before requires builder.event_time(EventTime::ordered())";
        violations.push((nodes[*source].name.clone(), message));
    }
    let reaches_state = |source: &usize| descendants(nodes, *source).iter().any(|n| nodes[*n].has_state());
    writer.history.stateful_topics = topics_read(nodes, sources.into_iter().filter(reaches_state));
    writer.history.skipping = skipping.iter().map(|n| nodes[*n].name.clone()).collect();
    writer.hazards.extend(hazards);
    for (name, message) in violations {
        writer.violation(&name, message);
    }
}

/// Returns a warning if the operator at `index` joins its history with a side that is not among the nodes `with_history`.
fn join_warning(writer: &TopologyWriter, index: usize, with_history: &BTreeSet<usize>) -> Option<String> {
    let (nodes, own) = (&writer.nodes, &writer.nodes[index]);
    if writer.history.versioned_joins.contains(&own.name) {
        return Some(format!(
            "{} {DROPPED_HISTORY_WARNING}",
            writer.name_with_location(index)
        ));
    }
    let lacks_history = |owner: &usize| {
        // The parts of a cogroup only add to their store, and a global table is loaded first.
        let is_cogroup = own.stores == nodes[*owner].stores && own.children == nodes[*owner].children;
        let is_global = ancestors(nodes, *owner).iter().any(|n| nodes[*n].is_global_source());
        !with_history.contains(owner) && !is_cogroup && !is_global && own.role != Role::Requests
    };
    let other = own
        .stores
        .iter()
        .filter_map(|store| store_owner(nodes, store))
        .find(lacks_history)?;
    Some(format!(
        "{} joins history with {}, which has none, so records from before the start of that topic find no match; read that \
         topic with history_before too",
        writer.name_with_location(index),
        writer.name_with_location(other)
    ))
}

/// The operator at `index` skips history. Returns a warning if a downstream store therefore misses the history.
fn missed_history_warning(writer: &TopologyWriter, index: usize) -> Option<String> {
    let nodes = &writer.nodes;
    let (first, remedy) = match &nodes[index].kind {
        NodeKind::Sink { target, .. } => {
            let reader = topic_readers(nodes, &target.topic()?).next()?;
            (reader, "use repartition() instead of writing and reading a topic")
        }
        _ => (
            index,
            "opt in with Async::with_history(), or make the call after the store",
        ),
    };
    let downstream = reachable_from(nodes, first).into_iter().chain([first]);
    let needs_history = |n: &usize| nodes[*n].has_state() && !writer.request_plan.reply_nodes.contains(&nodes[*n].name);
    let node_without_history = downstream.filter(needs_history).min()?;
    Some(format!(
        "{} skips history, so {} starts without it; {remedy}",
        writer.name_with_location(index),
        writer.name_with_location(node_without_history)
    ))
}
