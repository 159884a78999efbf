//! Finds the settings, stores, inputs and outputs that can give a wrong result although all records are in order.
use std::sync::Arc;

use millstream_state::StoreKind;

use crate::topology::{
    Hazard, OrderPlan, Risk, StoreBuilder, TopicRef, TopologyWriter,
    manifest::Kind,
    node::{Node, Role, descendants, is_internal, reachable, store_owner, timing, with_upstream},
};

pub(super) fn find(writer: &TopologyWriter, order: &OrderPlan) -> Vec<Hazard> {
    let mut found = Vec::new();
    if !writer.event_time.slack.is_zero() {
        let text = "slack lets records pass out of order, so results depend on processing speed";
        found.push(Hazard::if_exact(&"event_time".into(), text).unless_accepted(Risk::Slack));
    }
    for store in writer
        .stores
        .iter()
        .filter(|store| store.settings.kind() != Kind::Index)
    {
        if let Some(owner) = store_owner(&writer.nodes, &store.spec.name) {
            found.extend(lost_state(store));
            found.extend(wall_clock_ttl(store, &writer.nodes[owner]));
            found.extend(ranked_windows(&writer.nodes, store, owner));
        }
    }
    found.extend(
        writer
            .global_stores
            .iter()
            .filter_map(|store| unversioned_reads(&writer.nodes, store)),
    );
    for (index, node) in writer.nodes.iter().enumerate() {
        found.extend(
            node.source_topics()
                .iter()
                .filter_map(|topic| own_output(writer, order, node, topic)),
        );
        found.extend(super::outputs::unordered(writer, order, index));
        found.extend(custom_partitioner(writer, index));
    }
    found
}

fn lost_state(store: &StoreBuilder) -> Option<Hazard> {
    let text = if matches!(store.spec.kind, StoreKind::Lru { .. }) {
        "which rows an LRU store evicts depends on partitions and restarts; use a key-value store with `.ttl(..)`"
    } else if !store.spec.logging && store.source_changelog.is_none() {
        "a store without a changelog loses its rows when its task moves; remove `.logging(false)`"
    } else {
        return None;
    };
    Some(Hazard::if_exact(&store.spec.name, text).unless_accepted(Risk::LostState))
}

fn wall_clock_ttl(store: &StoreBuilder, owner: &Node) -> Option<Hazard> {
    let text = "its rows expire by the wall clock, so results differ on a backlog; use `.ttl(..)`";
    (store.ttl?.by_wall_clock && owner.role != Role::Requests)
        .then(|| Hazard::if_exact(&store.spec.name, text).unless_accepted(Risk::WallClock))
}

fn ranked_windows(nodes: &[Node], store: &StoreBuilder, owner: usize) -> Option<Hazard> {
    let tables = |n: usize| match nodes[n].role {
        Role::ToStream => Vec::new(),
        _ => nodes[n].parents.clone(),
    };
    // A span of 0 stands for unlimited windows.
    let expires = |n: &usize| timing(&nodes[*n]).is_some_and(|timing| timing.is_window && timing.span_ms != Some(0));
    let ranks_table = store.settings.kind() == Kind::Ranking && !store.has_scores;
    (ranks_table && reachable(owner, tables).iter().any(expires)).then(|| {
        let text = format!(
            "{} keeps and ranks windows after they have expired; before top_n, add \
             `.to_stream().to_table_opt_with(Materialized::named(..).ttl(..))`",
            store.spec.name
        );
        Hazard::new(&store.spec.name, text)
    })
}

impl TopologyWriter {
    /// Warns that a sink has inherited the serde of a ranking's store.
    pub(crate) fn warn_about_internal_format(&mut self, sink: &Arc<str>) {
        let Some(&index) = self.by_name.get(sink) else { return };
        let ranks = |node: &&Node| {
            self.stores
                .iter()
                .any(|store| store.settings.kind() == Kind::Ranking && node.uses(store))
        };
        if let Some(ranking) = with_upstream(&self.nodes, index)
            .iter()
            .map(|n| &self.nodes[*n])
            .rfind(ranks)
        {
            let text = format!(
                "{} writes the ranking {} in the format of its store; choose a value serde in `Produced`",
                self.name_with_location(index),
                ranking.name
            );
            self.hazards.push(Hazard::new(sink, text));
        }
    }
}

/// Returns a join with a global store, or else a custom processor, which can read it without declaring that.
fn global_reader<'a>(nodes: &'a [Node], store: &StoreBuilder) -> Option<&'a Node> {
    let joins = |node: &&Node| node.processor().and_then(|factory| factory.global_store()) == Some(&*store.spec.name);
    let is_custom = |node: &&Node| matches!(node.role, Role::Processor(_));
    nodes.iter().find(joins).or_else(|| nodes.iter().find(is_custom))
}

fn unversioned_reads(nodes: &[Node], store: &StoreBuilder) -> Option<Hazard> {
    let reader = global_reader(nodes, store).filter(|_| store.lead_ms.is_none())?;
    let topic = store.source_changelog.as_ref()?;
    let text = format!(
        "it sees the rows of {topic} as they are at the time of processing, so results differ on a backlog; join with \
         `builder.versioned_global_table({topic:?}, seconds(5))`"
    );
    Some(Hazard::if_exact(&reader.name, text).unless_accepted(Risk::UnversionedGlobalTable))
}

/// Checks whether the topology itself writes a topic of `source`.
fn own_output(writer: &TopologyWriter, order: &OrderPlan, source: &Node, topic: &TopicRef) -> Option<Hazard> {
    let (nodes, name) = (&writer.nodes, topic.name());
    let is_written = nodes.iter().any(|node| node.sink_topic().as_ref() == Some(topic));
    if !writer.event_time.ordered || is_internal(topic) || !is_written {
        return None;
    }
    let is_filled = |store: &&StoreBuilder| store.source_changelog.as_ref() == Some(name);
    let text = if let Some(store) = writer.global_stores.iter().find(is_filled) {
        format!(
            "the topology fills its own global table from the topic {name}, and {} does not wait for those rows, so results \
             differ on a backlog; use `stream.select_key(..).join(&table, ..)` instead",
            global_reader(nodes, store)?.name
        )
    } else if writer.event_time.exact || order.sources.contains(topic) {
        format!(
            "the topology writes and reads the topic {name}, but only repartition topics are ordered; use repartition() instead"
        )
    } else {
        return None;
    };
    Some(Hazard::new(&source.name, text).unless_accepted(Risk::Feedback))
}

/// Checks whether state or the order of output depends on a custom partitioner.
fn custom_partitioner(writer: &TopologyWriter, source: usize) -> Option<Hazard> {
    let nodes = &writer.nodes;
    let needs_whole_keys = |n: &usize| nodes[*n].has_state() || super::outputs::is_output(writer, &nodes[*n]);
    let text = "its partitioner may split the records of a key, or separate them from the rows that they join; remove `.partitioner(..)`";
    (nodes[source].role == Role::CustomPartitioner && descendants(nodes, source).iter().any(needs_whole_keys))
        .then(|| Hazard::if_exact(&nodes[source].name, text).unless_accepted(Risk::CustomPartitioner))
}
