//! Derives the manifest of a topology: the stores, topics and settings that its stored data depends on.
//!
//! An operator has a *clock* if it acts on event time, as windows and timers do. An operator *holds* results if it
//! emits them later with their old timestamps, as `suppress` does.
use std::collections::BTreeSet;

use millstream_state::StoreKind;

use super::{
    Changelog, Encodings, Kind, Manifest, Partitioner, Setting, Settings, Store, shift::Identity, sides::Sides,
};
use crate::{
    ordered::IntoOrdered,
    topology::{
        Nodes, StoreBuilder, Subtopology, TopicRef, Topology, TopologyData,
        analysis::time_flow::TimeFlow,
        kept_names::without_numbers,
        node::{
            NodeKind, ancestors, children, dependents, descendants, is_internal, is_window_suppression, operator_parts,
            parents, parents_in_task, partitioning_topics, reachable, reachable_from, store_owner, store_users,
            topic_readers, topics_read, with_reachable, with_upstream,
        },
        operator::{Output, TopicKind},
    },
};

pub fn manifest_of(topology: &Topology, application_id: &str) -> Manifest {
    let (data, mut manifest) = (&*topology.inner, Manifest::default());
    let topics = data.analysis.repartition_topics().values();
    manifest.repartition_topics = topics.map(|topic| topic.full_name(application_id)).into_set();
    manifest.topics_without_values = topology.plan().counted_topics(application_id);
    for store in data.stores.iter().filter(|store| store.settings.kind != Kind::Index) {
        if let Some(owner) = store_owner(&data.nodes, &store.spec.name)
            && let Some(subtopology) = data.subtopology_of(owner)
        {
            let entry = store_entry(data, subtopology, owner, store, application_id);
            if without_numbers(&store.spec.name).is_some() {
                // The rows of a source topic are the same, whatever is done with them.
                let users = store_users(&data.nodes, &store.spec.name).filter(|_| store.table_source.is_none());
                let identity = identity(data, &store.spec.name, entry.sources.clone(), users.collect());
                manifest.numbered.insert(store.spec.name.to_string(), identity);
            }
            manifest.stores.insert(store.spec.name.to_string(), entry);
        }
    }
    for topic in data.analysis.repartition_topics().values() {
        let readers = Vec::from_iter(topic_readers(&data.nodes, &TopicRef::Internal(topic.clone())));
        let before = readers.iter().flat_map(|n| with_upstream(&data.nodes, *n)).into_set();
        let after = with_reachable(readers.clone(), |n| children(&data.nodes, n));
        let sides = Sides::of(&data.nodes, before.iter().copied(), after);
        manifest.topic_sides.insert(topic.full_name(application_id), sides);
        if without_numbers(&topic.name).is_some() {
            let upstream = topics_read(&data.nodes, before);
            let sources = full_topic_names(upstream.iter().filter(|topic| !is_internal(topic)), application_id);
            let name = topic.full_name(application_id);
            let identity = identity(data, &name, sources, readers);
            manifest.numbered.insert(name, identity);
        }
    }
    for node in data.nodes.iter() {
        if let NodeKind::Sink { target, factory } = &node.kind
            && let Some((topic, serdes)) = target.topic().filter(is_internal).zip(factory.serdes())
        {
            let (key, value) = (serdes.key.encoding(), serdes.value.encoding());
            (manifest.topic_encodings).insert(topic.full_name(application_id), Encodings { key, value });
        }
    }
    manifest.table_sources = data.history.journal.tables.iter().map(ToString::to_string).into_set();
    manifest.ordered = topology.event_time().ordering_slack().is_some();
    manifest.exact = data.event_time.exact;
    let with_cut_over = |topic: &std::sync::Arc<str>| Some((topic.to_string(), data.history.cut_over?));
    manifest.history = data.history.topics.iter().filter_map(with_cut_over).into_map();
    manifest
}

/// `users` are the nodes that read the store or topic.
fn identity(data: &TopologyData, name: &str, sources: BTreeSet<String>, users: Vec<usize>) -> Identity {
    let nodes = &data.nodes;
    let downstream = with_reachable(users, |n| [children(nodes, n), dependents(nodes, n)].concat());
    let sinks = downstream.into_iter().filter_map(|n| nodes[n].sink_topic());
    let outputs = sinks.filter(|topic| !is_internal(topic));
    Identity {
        generated: data.names.as_generated(name),
        sources: Some(sources),
        outputs: Some(outputs.map(|topic| topic.name().to_string()).into_set()),
    }
}

/// Returns the full names of the topics, or an empty set if any of them is a pattern.
fn full_topic_names<'a>(topics: impl IntoIterator<Item = &'a TopicRef>, application_id: &str) -> BTreeSet<String> {
    let name = |topic: &TopicRef| (!topic.is_pattern()).then(|| topic.full_name(application_id));
    topics.into_iter().map(name).collect::<Option<_>>().unwrap_or_default()
}

fn store_entry(data: &TopologyData, part: &Subtopology, index: usize, store: &StoreBuilder, id: &str) -> Store {
    let (nodes, time) = (&data.nodes, data.analysis.time());
    let upstream_nodes_via = |step: &dyn Fn(usize) -> Vec<usize>| -> BTreeSet<usize> {
        operator_parts(nodes, index)
            .flat_map(|part| reachable(part, step))
            .into_set()
    };
    let topics = |indices: &BTreeSet<usize>| topics_read(nodes, indices.iter().copied());
    let in_task = upstream_nodes_via(&|n| parents_in_task(nodes, n));
    let (inputs, upstream) = (
        partitioning_topics(nodes, &in_task),
        topics(&upstream_nodes_via(&|n| parents(nodes, n))),
    );
    let through_tables = upstream_nodes_via(&|n| match nodes[n].operator.output {
        Output::Stream => Vec::new(),
        _ => parents(nodes, n),
    });
    let is_parent = |other: &&StoreBuilder| {
        other.settings.kind == Kind::Table
            && store_owner(nodes, &other.spec.name).is_some_and(|n| n != index && through_tables.contains(&n))
    };
    let converted = through_tables
        .difference(&in_task)
        .filter(|n| nodes[**n].operator.output == Output::Table);
    let converted = topics(&converted.flat_map(|n| ancestors(nodes, *n)).into_set());
    let is_direct = |n: &usize| nodes[*n].topic_kind() == Some(TopicKind::DirectBranch);
    let joined = upstream_nodes_via(&|n| {
        if is_direct(&n) {
            parents(nodes, n)
        } else {
            parents_in_task(nodes, n)
        }
    });
    let (direct, others) = joined.into_iter().partition(is_direct);
    let changelog = store.define().changelog.map(|topic| {
        let policy = topic.config.iter().find(|(name, _)| name == "cleanup.policy");
        Changelog {
            topic: topic.full_name(id),
            cleanup_policy: policy.map(|(_, value)| value.clone()).unwrap_or_default(),
        }
    });
    Store {
        settings: Some(store_settings(store)),
        changelog,
        on_disk: store.spec.is_on_disk(),
        partitioner: if !inputs.iter().all(is_internal) {
            Partitioner::Producers
        } else if in_task
            .iter()
            .any(|n| nodes[*n].topic_kind() == Some(TopicKind::CustomPartitioner))
        {
            Partitioner::Custom
        } else {
            Partitioner::Default
        },
        inputs: full_topic_names(&inputs, id),
        task_inputs: full_topic_names(&part.sources, id),
        sources: full_topic_names(upstream.iter().filter(|topic| !is_internal(topic)), id),
        tables: (data.stores.iter().filter(is_parent))
            .map(|table| table.spec.name.to_string())
            .into_set(),
        converted_inputs: full_topic_names(&converted, id),
        delays_other_tasks: delays_other_tasks(time, nodes, part, index),
        delays_own_task: delays_own_task(time, nodes, index, store),
        hold_ms: hold_ms(time, nodes, index, others),
        direct_hold_ms: hold_ms(time, nodes, index, direct),
        deletes_empty_groups: store.deletes_empty_groups,
        encodings: store.encodings.as_ref().map(|find| find()),
    }
}

/// Returns how long operators in upstream tasks, such as `suppress`, delay a node's input from the repartition topics
/// among `upstream`. Returns `None` if the node has no clock, or there is no such topic.
fn hold_ms(time: &TimeFlow, nodes: &Nodes, index: usize, upstream: Vec<usize>) -> Option<i64> {
    let is_repartitioned = |n: &usize| nodes[*n].source_topics().iter().any(is_internal);
    let holds = upstream.into_iter().filter(is_repartitioned).map(|n| time.lag_ms(n));
    holds.max().filter(|_| time.has_clock(index))
}

fn delays_own_task(time: &TimeFlow, nodes: &Nodes, index: usize, store: &StoreBuilder) -> bool {
    let downstream_of = |n: usize| descendants(nodes, n).into_iter();
    let suppresses = |n: &usize| is_window_suppression(&nodes[*n]) && time.windows(*n).contains(&index);
    let holds = |n: &usize| nodes[*n].holds_results();
    // In a stream join, one node writes the store, and the node that reads it delays the results. Check both nodes.
    let own = store_users(nodes, &store.spec.name).filter(|n| *n == index || store.settings.kind != Kind::Table);
    let delaying_nodes = downstream_of(index).filter(suppresses).chain(own.filter(holds));
    delaying_nodes.flat_map(downstream_of).any(|n| time.has_clock(n))
}

fn delays_other_tasks(time: &TimeFlow, nodes: &Nodes, subtopology: &Subtopology, index: usize) -> bool {
    let (own, others): (Vec<_>, Vec<_>) = reachable_from(nodes, index)
        .into_iter()
        .partition(|n| subtopology.nodes.contains(n));
    let holds = |n: usize| nodes[n].holds_results();
    own.into_iter().chain(operator_parts(nodes, index)).any(holds) && others.into_iter().any(|n| time.has_clock(n))
}

/// Adds the settings of the store to those of its operator.
fn store_settings(store: &StoreBuilder) -> Settings {
    let (store_type, retention_ms) = match store.spec.kind {
        _ if store.assembler.is_some() => ("composite", None),
        StoreKind::KeyValue { .. } | StoreKind::Lru { .. } => ("key-value", None),
        StoreKind::Window {
            retain_duplicates: true,
            retention_ms,
            ..
        } => ("window with duplicates", Some(retention_ms)),
        StoreKind::Window { retention_ms, .. } => ("window", Some(retention_ms)),
        StoreKind::Session { retention_ms, .. } => ("session", Some(retention_ms)),
        StoreKind::Versioned {
            history_retention_ms, ..
        } => ("versioned", Some(history_retention_ms)),
        StoreKind::Raw | StoreKind::Suppress | StoreKind::RecordBuffer => ("buffer", None),
    };
    let mut settings = store.settings.clone().with(Setting::StoreType, store_type);
    if let Some(ms) = retention_ms {
        settings = settings.with_ms(Setting::Retention, ms);
    }
    match store.ttl {
        Some(ttl) if ttl.by_wall_clock => settings.with(Setting::Ttl, format_args!("{} ms by the wall clock", ttl.ms)),
        Some(ttl) => settings.with_ms(Setting::Ttl, ttl.ms),
        None => settings,
    }
}
