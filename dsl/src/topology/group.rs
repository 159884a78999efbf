//! Groups nodes that share an edge or a store into sub-topologies, which are numbered in the order of their first node.
use std::sync::Arc;

use super::{
    Nodes, StoreBuilder, Subtopology, TopicKind, TopicRef, Topology, TopologyData, TopologyWriter,
    analysis::Checked,
    describe, fingerprint,
    java_hash::java_set_order,
    node::{Node, NodeKind, store_users, with_reachable},
    writer::Copartition,
};

/// Returns the nodes of each sub-topology and global store, by its ID.
pub(super) fn groups(writer: &TopologyWriter) -> Vec<Vec<usize>> {
    let mut groups = components(&writer.nodes);
    groups.sort_by_key(|members| writer.added_sources.contains(&writer.nodes[members[0]].name));
    groups.sort_by_key(|members| writer.last_sources.contains(&writer.nodes[members[0]].name));
    groups
}

pub(super) fn topology(mut writer: TopologyWriter, checked: Checked, names: super::kept_names::KeptNames) -> Topology {
    let mut subtopologies = Vec::new();
    let mut globals = Vec::new();
    for (id, members) in (0..).zip(&checked.groups) {
        if members.iter().any(|n| writer.nodes[*n].is_global_source()) {
            globals.push((id, members.clone()));
        } else {
            subtopologies.push(subtopology(id, members, &writer));
        }
    }
    let description = describe::describe(&writer.nodes, &checked.groups);
    let fingerprint = fingerprint::fingerprint(&description, &subtopologies);
    let analysis = super::Analysis::new(&mut writer, &mut subtopologies, checked);
    let counted_sources = super::counted_topics::select(&mut writer);
    let warnings = writer.warnings();
    Topology {
        merges: Arc::default(),
        by_input_key: Vec::new(),
        version: None,
        input_key_holders: Vec::new(),
        inner: Arc::new(TopologyData {
            global_stores: writer.global_stores.iter().map(StoreBuilder::define).collect(),
            java_copartitions: java_copartitions(&writer),
            analysis,
            counted_sources,
            history: writer.history,
            request_plan: Arc::new(writer.request_plan),
            nodes: writer.nodes,
            source_serdes: writer.source_serdes,
            stores: writer.stores,
            warnings,
            rekeyed_outputs: writer.rekeyed_outputs,
            global_store_builders: writer.global_stores,
            subtopologies,
            globals,
            description,
            fingerprint,
            event_time: writer.event_time,
            sites: writer.sites,
            names,
            wrapper: writer.wrapper,
        }),
    }
}

/// Returns the connected components in the order of their first nodes. The nodes of each are in ascending order.
fn components(nodes: &Nodes) -> Vec<Vec<usize>> {
    let neighbours = |n: usize| -> Vec<usize> {
        let node = &nodes[n];
        let by_edge = node.parents.iter().chain(&node.children).copied();
        let by_store = node.stores.iter().flat_map(|store| store_users(nodes, store));
        by_edge.chain(by_store).collect()
    };
    let (mut groups, mut is_grouped) = (Vec::new(), vec![false; nodes.len()]);
    for index in 0..nodes.len() {
        if !is_grouped[index] {
            let members = with_reachable(vec![index], neighbours);
            members.iter().for_each(|n| is_grouped[*n] = true);
            groups.push(members.into_iter().collect());
        }
    }
    groups
}

fn subtopology(id: u32, members: &[usize], writer: &TopologyWriter) -> Subtopology {
    let nodes = || members.iter().map(|n| &writer.nodes[*n]);
    let mut sources: Vec<_> = nodes()
        .filter_map(|n| match &n.kind {
            NodeKind::Source { topics, reset, .. } => Some(topics.refs().into_iter().map(|t| (t, *reset))),
            _ => None,
        })
        .flatten()
        .collect();
    sources.sort_by(|(a, _), (b, _)| a.name().cmp(b.name()));
    sources.dedup_by(|(a, _), (b, _)| a == b);
    let mut sinks: Vec<TopicRef> = Vec::new();
    for topic in nodes().filter_map(Node::sink_topic) {
        if !sinks.contains(topic) {
            sinks.push(topic.clone());
        }
    }
    let is_used = |store: &&StoreBuilder| nodes().any(|node| node.uses(store));
    let stores = writer.stores.iter().filter(is_used).map(StoreBuilder::define).collect();
    let is_routed = |name: &Arc<str>| {
        let kind = writer.by_name.get(name).and_then(|n| writer.nodes[*n].topic_kind());
        matches!(kind, Some(TopicKind::Returns | TopicKind::Retries))
    };
    let by_key = (writer.copartitioned.iter()).filter(|rule| !rule.sources.iter().any(is_routed));
    let joined_groups = copartition_groups(by_key, members, &sources, writer);
    let copartition_groups = copartition_groups(writer.copartitioned.iter(), members, &sources, writer);
    let (sources, resets) = sources.into_iter().unzip();
    Subtopology {
        id,
        sources,
        resets,
        sinks,
        stores,
        copartition_groups,
        joined_groups,
        nodes: members.to_vec(),
    }
}

fn copartition_groups<'a>(
    rules: impl Iterator<Item = &'a Copartition>,
    members: &[usize],
    sources: &[(TopicRef, Option<super::OffsetReset>)],
    writer: &TopologyWriter,
) -> Vec<Vec<usize>> {
    merge_overlapping_groups(rules.map(|rule| {
        let topics = topics(&rule.sources, writer, |index| members.contains(&index));
        topics
            .filter_map(|topic| sources.iter().position(|(t, _)| *t == topic))
            .collect()
    }))
}

/// Returns the topics of each co-partitioning requirement of Kafka Streams, in the order it finds them. The topics of a
/// pattern are not known yet.
fn java_copartitions(writer: &TopologyWriter) -> Vec<Vec<TopicRef>> {
    let rules = writer.copartitioned.iter();
    let topics_of = |rule: &Copartition| {
        let sources: Vec<Arc<str>> = java_set_order(&rule.java_sources).into_iter().map(Arc::from).collect();
        topics(&sources, writer, |_| true).filter(|t| !t.is_pattern()).collect()
    };
    rules.map(topics_of).collect()
}

/// Combines co-partitioning requirements into groups, as Kafka Streams does.
///
/// For each requirement, it finds the first topic that is already in a group, and adds all the requirement's topics to
/// that group. If one of them was in another group, that group is not merged in. A group can have a single topic.
pub(super) fn java_copartition_groups(rules: &[Vec<TopicRef>], application_id: &str) -> Vec<Vec<TopicRef>> {
    let mut all: Vec<TopicRef> = Vec::new();
    let mut group_of: Vec<usize> = Vec::new();
    let mut groups: Vec<Vec<usize>> = Vec::new();
    for rule in rules {
        let names: Vec<String> = rule.iter().map(|topic| topic.full_name(application_id)).collect();
        let ordered = java_set_order(&names);
        let topic_index = |name: &str| all.iter().position(|topic| topic.full_name(application_id) == name);
        let found = ordered
            .iter()
            .find_map(|name| group_of.get(topic_index(name)?).copied());
        let group = found.unwrap_or(groups.len());
        if found.is_none() {
            groups.push(Vec::new());
        }
        for topic in rule {
            let index = all.iter().position(|other| other == topic).unwrap_or(all.len());
            if index == all.len() {
                all.push(topic.clone());
                group_of.push(group);
            }
            group_of[index] = group;
            groups[group].push(index);
        }
    }
    // Drop the groups that have become empty.
    let mut remaining_groups: Vec<Vec<usize>> = (0..)
        .zip(groups)
        .filter(|(group, _)| group_of.contains(group))
        .map(|(_, mut members)| {
            members.sort_unstable();
            members.dedup();
            members
        })
        .collect();
    remaining_groups.sort();
    remaining_groups.dedup();
    let named = |group: Vec<usize>| group.into_iter().filter_map(|i| all.get(i).cloned()).collect();
    remaining_groups.into_iter().map(named).collect()
}

/// Returns the topics of the named source nodes that pass `predicate`.
fn topics<'a>(
    names: &'a [Arc<str>],
    writer: &'a TopologyWriter,
    predicate: impl Fn(usize) -> bool + 'a,
) -> impl Iterator<Item = TopicRef> + 'a {
    names
        .iter()
        .filter_map(|name| writer.by_name.get(name).copied())
        .filter(move |index| predicate(*index))
        .flat_map(|index| writer.nodes[index].source_topics())
        .cloned()
}

/// Merges overlapping groups, because all their members must have the same partition count.
fn merge_overlapping_groups(all: impl Iterator<Item = Vec<usize>>) -> Vec<Vec<usize>> {
    let mut groups: Vec<Vec<usize>> = Vec::new();
    for mut group in all {
        if group.is_empty() {
            continue;
        }
        groups.retain(|other| {
            let overlaps = other.iter().any(|i| group.contains(i));
            if overlaps {
                group.extend(other.iter().copied());
            }
            !overlaps
        });
        group.sort_unstable();
        group.dedup();
        groups.push(group);
    }
    groups.retain(|g| g.len() > 1);
    groups.sort();
    groups
}
