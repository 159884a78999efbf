//! Computes the layout of a topology: its tasks and internal topics, given the topics that exist. If a topic is missing
//! or has the wrong partition count, the result is the status that a group coordinator would report instead.
use std::collections::{BTreeMap, BTreeSet};

use crate::{
    TaskId, TopicInfo,
    internal::{
        TopologyDescription,
        derivation::{copartitioned, derive, fixed_partition_counts, inputs},
    },
};

/// Status codes of heartbeat responses.
pub const MISSING_SOURCE_TOPICS: i8 = 1;
pub const INCORRECTLY_PARTITIONED_TOPICS: i8 = 2;
pub const MISSING_INTERNAL_TOPICS: i8 = 3;
pub const SHUTDOWN_APPLICATION: i8 = 4;
pub const ASSIGNMENT_DELAYED: i8 = 5;

/// The tasks of a topology, or a status that describes the missing or mismatched topics.
#[derive(Debug, Default)]
pub struct Layout {
    pub tasks: Vec<TaskId>,
    /// The tasks of sub-topologies with a changelog. Only these get standby replicas.
    pub stateful: BTreeSet<TaskId>,
    pub status: Option<(i8, String)>,
    /// Internal topics to create, with their partition counts.
    pub missing: Vec<TopicInfo>,
    /// The partition count of each internal topic. Empty while `status` is set.
    pub internal: BTreeMap<String, i32>,
}

/// Computes the layout of a topology. `count` returns the partition count of a topic, if it exists.
pub fn configure(topology: &TopologyDescription, count: impl Fn(&str) -> Option<i32>) -> Layout {
    let layout_with_status = |status: i8, text: String| Layout {
        status: Some((status, text)),
        ..Layout::default()
    };
    let sources: BTreeSet<&String> = topology.subtopologies.iter().flat_map(|s| &s.source_topics).collect();
    let absent: Vec<&str> = sources
        .iter()
        .filter(|n| count(n).is_none())
        .map(|n| n.as_str())
        .collect();
    if !absent.is_empty() {
        let text = format!("Source topics {} are missing.", absent.join(", "));
        return layout_with_status(MISSING_SOURCE_TOPICS, text);
    }
    let mut known = fixed_partition_counts(topology, &count);
    derive(topology, &mut known);

    for names in copartitioned(topology) {
        let counts: BTreeMap<&str, i32> = names.into_iter().filter_map(|n| Some((n, *known.get(n)?))).collect();
        if counts.values().collect::<BTreeSet<_>>().len() > 1 {
            let list: Vec<String> = counts.iter().map(|(n, c)| format!("{n}={c}")).collect();
            let text = format!(
                "Following topics do not have the same number of partitions: [{{{}}}]",
                list.join(", ")
            );
            return layout_with_status(INCORRECTLY_PARTITIONED_TOPICS, text);
        }
    }
    with_internal_topics(topology, &known, count)
}

fn with_internal_topics(
    topology: &TopologyDescription,
    known: &BTreeMap<String, i32>,
    count: impl Fn(&str) -> Option<i32>,
) -> Layout {
    let mut layout = Layout::default();
    let mut required_topics: BTreeMap<&str, TopicInfo> = BTreeMap::new();
    for s in &topology.subtopologies {
        let tasks = inputs(s).filter_map(|n| known.get(n)).max().copied().unwrap_or(0);
        let subtopology = s.id.parse().unwrap_or_default();
        let ids = (0..tasks).map(|partition| TaskId { subtopology, partition });
        if !s.state_changelog_topics.is_empty() {
            layout.stateful.extend(ids.clone());
        }
        layout.tasks.extend(ids);
        let changelogs = s.state_changelog_topics.iter().map(|t| (t, tasks));
        let repartitions = s.repartition_source_topics.iter();
        let repartitions = repartitions.map(|t| (t, known.get(&t.name).copied().unwrap_or(0)));
        for (topic, partitions) in changelogs.chain(repartitions) {
            let required_topic = TopicInfo {
                partitions,
                ..topic.clone()
            };
            required_topics.insert(&topic.name, required_topic);
        }
    }
    layout.tasks.sort();
    layout.internal = required_topics
        .iter()
        .map(|(name, t)| ((*name).to_owned(), t.partitions))
        .collect();
    for required_topic in required_topics.into_values() {
        match count(&required_topic.name) {
            Some(found) if found != required_topic.partitions => {
                let text = format!(
                    "Existing topic {} has different number of partitions: expected {}, found {found}",
                    required_topic.name, required_topic.partitions
                );
                layout.status = Some((INCORRECTLY_PARTITIONED_TOPICS, text));
            }
            Some(_) => {}
            None => layout.missing.push(required_topic),
        }
    }
    if layout.status.is_none() && !layout.missing.is_empty() {
        let names: Vec<&str> = layout.missing.iter().map(|t| t.name.as_str()).collect();
        let text = format!("Internal topics are missing: {}", names.join(", "));
        layout.status = Some((MISSING_INTERNAL_TOPICS, text));
    }
    if layout.status.is_some() {
        layout.tasks.clear();
        layout.stateful.clear();
        layout.internal.clear();
    }
    layout
}
