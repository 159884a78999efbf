//! Converts a topology into the group protocol's description, with sorted lists and explicit copartition groups.

use std::sync::Arc;

use crate::{
    cluster::{
        TopicInfo,
        internal::{CopartitionGroup, SubtopologyDescription, TopologyDescription},
    },
    config::StreamsConfig,
    dsl::{
        engine::{InternalTopic, TopicRef},
        topology::{Subtopology, Topology},
    },
};

/// Returns the description that a member sends when it joins.
pub(crate) fn describe(topology: &Topology, config: &StreamsConfig) -> Arc<TopologyDescription> {
    let subtopologies = topology.subtopologies().iter();
    Arc::new(TopologyDescription {
        subtopologies: subtopologies.map(|s| subtopology(s, config)).collect(),
    })
}

/// Returns the ID of the group that keeps a copy of the committed offsets while the application's group is recreated.
pub(in crate::runtime) fn backup_group(config: &StreamsConfig) -> String {
    format!("{}-topology-change", config.application_id)
}

pub(crate) fn repartition_topics(topology: &Topology, application_id: &str) -> impl Iterator<Item = String> {
    internal_names(topology.subtopologies().iter().flat_map(|s| &s.sources), application_id)
}

/// Returns the full names of the internal topics among `topics`.
pub(in crate::runtime) fn internal_names<'a>(
    topics: impl IntoIterator<Item = &'a TopicRef>,
    application_id: &str,
) -> impl Iterator<Item = String> {
    let internal = topics.into_iter().filter(|t| matches!(t, TopicRef::Internal(_)));
    internal.map(move |topic| topic.full_name(application_id))
}

/// Returns the names of those `topics` that are neither internal nor a pattern.
pub(in crate::runtime) fn external_names<'a>(
    topics: impl IntoIterator<Item = &'a TopicRef>,
) -> impl Iterator<Item = String> {
    topics.into_iter().filter_map(|topic| match topic {
        TopicRef::External(name) => Some(name.to_string()),
        TopicRef::Internal(_) | TopicRef::Pattern(_) => None,
    })
}

pub(crate) fn find_subtopology(topology: &Topology, id: u32) -> Option<&Subtopology> {
    topology.subtopologies().iter().find(|s| s.id == id)
}

fn subtopology(s: &Subtopology, config: &StreamsConfig) -> SubtopologyDescription {
    let application_id = &config.application_id;
    let mut source_topics = Vec::new();
    let mut repartition_sources = Vec::new();
    for source in &s.sources {
        match source {
            TopicRef::External(name) => source_topics.push(name.to_string()),
            TopicRef::Internal(topic) => repartition_sources.push(topic_info(topic, config)),
            // Resolved by the leader of a classic group, and rejected at start-up otherwise.
            TopicRef::Pattern(_) => {}
        }
    }
    source_topics.sort();
    source_topics.dedup();
    sort_and_dedup(&mut repartition_sources);
    let groups = s.copartition_groups.iter().map(|group| {
        let names: Vec<String> = group
            .iter()
            .filter_map(|i| s.sources.get(*i))
            .map(|t| t.full_name(application_id))
            .collect();
        CopartitionGroup {
            source_topics: indices(source_topics.iter(), &names),
            repartition_source_topics: indices(repartition_sources.iter().map(|t| &t.name), &names),
        }
    });
    let mut copartition_groups: Vec<CopartitionGroup> = groups.collect();
    copartition_groups.sort_by(|a, b| {
        (&a.source_topics, &a.repartition_source_topics).cmp(&(&b.source_topics, &b.repartition_source_topics))
    });
    let mut changelogs: Vec<TopicInfo> = s
        .stores
        .iter()
        .filter_map(|store| store.changelog.as_ref())
        // The broker derives a changelog's partition count and rejects an explicit one.
        .map(|topic| TopicInfo {
            partitions: 0,
            ..topic_info(topic, config)
        })
        .collect();
    sort_and_dedup(&mut changelogs);
    let mut sinks: Vec<String> = internal_names(&s.sinks, application_id).collect();
    sinks.sort();
    sinks.dedup();
    SubtopologyDescription {
        id: s.id.to_string(),
        source_topics,
        state_changelog_topics: changelogs,
        repartition_sink_topics: sinks,
        repartition_source_topics: repartition_sources,
        copartition_groups,
    }
}

fn topic_info(topic: &InternalTopic, config: &StreamsConfig) -> TopicInfo {
    let mut configs = topic.config.clone();
    configs.sort();
    TopicInfo {
        name: topic.full_name(&config.application_id),
        partitions: topic.partitions.unwrap_or(0),
        // A streams group compares this, so it omits the default, which depends on the brokers that run. Start-up creates
        // the topics before it joins.
        replication_factor: config.replication_factor.unwrap_or(-1),
        configs,
    }
}

fn sort_and_dedup(topics: &mut Vec<TopicInfo>) {
    topics.sort_by(|a, b| a.name.cmp(&b.name));
    topics.dedup_by(|a, b| a.name == b.name);
}

fn indices<'a>(all: impl Iterator<Item = &'a String>, wanted: &[String]) -> Vec<i16> {
    all.enumerate()
        .filter(|(_, name)| wanted.contains(name))
        .filter_map(|(i, _)| i16::try_from(i).ok())
        .collect()
}
