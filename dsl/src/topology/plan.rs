//! What the runtime asks of a topology. Further methods are beside the analyses whose results they return.
use std::{collections::BTreeMap, sync::Arc};

use super::{
    Assemble, Subtopology, TopicRef, Topology, group, java_hash,
    node::timing,
    operator::{Requests, Span, State, Time},
};

/// The view of a [`Topology`] that the runtime and the tools use.
#[derive(Clone, Copy, Debug)]
pub struct TopologyPlan<'a>(pub(super) &'a Topology);

impl<'a> TopologyPlan<'a> {
    /// Returns the co-partition groups whose topics are all in `sources`, as Kafka Streams sends them to the brokers:
    /// by full name, in hash set order, and including groups of one topic.
    ///
    /// `turned` reverses the insertion order, which matters where names share a hash bucket.
    pub fn sent_copartition_groups(self, application_id: &str, sources: &[&str], turned: bool) -> Vec<Vec<String>> {
        let groups = group::java_copartition_groups(&self.0.inner.java_copartitions, application_id);
        let names = |group: Vec<TopicRef>| group.iter().map(|t| t.full_name(application_id)).collect();
        let mut groups: Vec<Vec<String>> = groups.into_iter().map(names).collect();
        groups.retain(|group| group.iter().all(|name| sources.contains(&name.as_str())));
        if turned {
            groups.iter_mut().for_each(|group| group.reverse());
            groups.reverse();
        }
        java_hash::java_order_of_sets(&groups)
    }

    /// Whether records reach the output topic after a key change without a repartition. Several tasks can then write
    /// one key, in any order.
    pub fn is_rekeyed_output(self, topic: &str) -> bool {
        self.0.inner.rekeyed_outputs.contains(topic)
    }

    /// Returns a function from a start to its window, which gives `None` unless the windows of the store vary in length.
    pub fn varying_windows(self, store: &str) -> impl Fn(i64) -> Option<crate::window::Window> + use<> {
        let windows = self.0.any_store_named(store).and_then(|store| store.windows.clone());
        move |start| windows.as_ref()?.starting_at(start)
    }

    /// Returns the assembler of a store, or `None` if the store has one row per key.
    pub fn assembler(self, store: &str) -> Option<Arc<dyn Assemble>> {
        self.0.any_store_named(store)?.assembler.clone()
    }

    /// Returns the topic of a source table or read-only store, whether or not that topic serves as its changelog.
    pub fn source_table_topic(self, store: &str) -> Option<&'a Arc<str>> {
        Some(&self.0.store_named(store)?.table_source.as_ref()?.topic)
    }

    /// Returns a lower bound for the number of clocks and emit positions that a task commits with its offsets.
    pub fn committed_entries(self, subtopology: &Subtopology) -> usize {
        let timings = subtopology
            .nodes
            .iter()
            .filter_map(|node| timing(&self.0.inner.nodes[*node]));
        let mut has_position = BTreeMap::new();
        has_position.extend(timings.map(|of| (&of.store, of.holds && matches!(of.span, Span::Windows { .. }))));
        has_position
            .values()
            .map(|has_position| 1 + usize::from(*has_position))
            .sum()
    }

    /// Returns whether anything outside the application notices when a record is processed, before its commit.
    pub fn is_awaited(self) -> bool {
        self.0.inner.nodes.iter().any(|node| {
            node.has_side_effect()
                || matches!(node.operator.time, Time::Call(_))
                || node.operator.requests == Requests::Admits
        })
    }

    /// Returns the operator and the store of each join with a global table.
    pub fn global_joins(self) -> Vec<(&'a str, &'a str)> {
        let nodes = self.0.inner.nodes.iter();
        let joins = nodes.filter_map(|node| match &node.operator.state {
            State::Global(store) => Some((&*node.name, &**store)),
            _ => None,
        });
        joins.collect()
    }
}
