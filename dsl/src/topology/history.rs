//! Plans a warm start: which sources have history, and which operators skip it.
//!
//! In a warm start, a source first processes its *history*, the records from before the *cut-over* time, from separate
//! input. The plan adds no node, store or topic to the topology, so names and fingerprints are the same with and
//! without it.
use std::{collections::BTreeSet, sync::Arc};

use super::{
    TopicKind, TopicRef, TopologyPlan, TopologyWriter,
    analysis::flow::Flow,
    node::{descendants, topics_read},
    operator::History,
};
use crate::ordered::IntoOrdered;

/// The warm-start plan of a topology, which is empty if no source has history. Not a stable interface.
#[derive(Clone, Debug, Default)]
pub struct HistoryPlan {
    /// The first event time that is taken from the source topics.
    pub cut_over: Option<i64>,
    /// The call that has set the cut-over, with the user's source line.
    pub cut_over_call: String,
    /// The source topics that have history.
    pub topics: BTreeSet<Arc<str>>,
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

impl TopologyPlan<'_> {
    /// Whether start-up fails if it finds that old records are missing.
    pub fn refuses_missing_history(self) -> bool {
        self.0.inner.analysis.exact_rules.refuses_missing_history
    }
}

pub(super) fn plan(writer: &mut TopologyWriter, flows: &[Flow]) {
    let (nodes, history) = (&writer.nodes, &writer.history);
    let with_history = (0..nodes.len()).filter(|n| flows[*n].has_history);
    let is_source = |n: &usize| nodes[*n].topic_kind() == Some(TopicKind::External);
    let sources = Vec::from_iter(with_history.clone().filter(is_source));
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
    let skipping = with_history.filter(|n| nodes[*n].operator.history == History::Skips);
    writer.history.skipping = skipping.map(|n| nodes[n].name.clone()).into_set();
    for (name, message) in violations {
        writer.violation(&name, message);
    }
}
