//! Validates StreamsGroupHeartbeat requests as a broker does.
use std::collections::BTreeSet;

use millstream_cluster::{
    Result,
    internal::{
        HeartbeatRequest, SubtopologyDescription, TopologyDescription,
        codes::{INVALID_REQUEST, STREAMS_INVALID_TOPOLOGY, UNKNOWN_SERVER_ERROR},
    },
};

use crate::{errors::ToError, topics::is_legal_name};

/// Validates a joining heartbeat (epoch 0), and returns its topology.
pub(super) fn join(request: &HeartbeatRequest) -> Result<&TopologyDescription> {
    let invalid = |text: &str| Err(INVALID_REQUEST.error(text));
    if request.member_id.is_empty() {
        return invalid("MemberId can't be empty.");
    }
    if request.rebalance_timeout_ms < 0 {
        return invalid("RebalanceTimeoutMs must be provided in first request.");
    }
    match &request.owned {
        Some(lists) if lists.active.is_empty() => {
            if !lists.standby.is_empty() {
                return invalid("StandbyTasks must be empty when (re-)joining.");
            }
            if !lists.warmup.is_empty() {
                return invalid("WarmupTasks must be empty when (re-)joining.");
            }
        }
        _ => return invalid("ActiveTasks must be empty when (re-)joining."),
    }
    let Some(described) = &request.topology else {
        return invalid("Topology must be non-null when (re-)joining.");
    };
    topology(described)?;
    Ok(described)
}

/// Validates the heartbeat of an existing member.
pub(super) fn existing_member(request: &HeartbeatRequest, topology: &TopologyDescription) -> Result<()> {
    if request.topology.is_some() {
        return Err(INVALID_REQUEST.error("Topology can only be provided when (re-)joining."));
    }
    let known: BTreeSet<u32> = topology
        .subtopologies
        .iter()
        .filter_map(|s| s.id.parse().ok())
        .collect();
    let lists = request
        .owned
        .iter()
        .flat_map(|l| l.active.iter().chain(&l.standby).chain(&l.warmup));
    match lists.into_iter().find(|t| !known.contains(&t.subtopology)) {
        Some(task) => Err(INVALID_REQUEST.error(format!("Subtopology {} does not exist.", task.subtopology))),
        None => Ok(()),
    }
}

fn topology(topology: &TopologyDescription) -> Result<()> {
    let mut ids = BTreeSet::new();
    let sink_topics: BTreeSet<&str> = topology
        .subtopologies
        .iter()
        .flat_map(|s| s.repartition_sink_topics.iter().map(String::as_str))
        .collect();
    for s in &topology.subtopologies {
        // A broker accepts any string, but task IDs here are numeric, as Kafka Streams sends them.
        if s.id.parse::<u32>().is_err() || !ids.insert(s.id.as_str()) {
            return Err(UNKNOWN_SERVER_ERROR.error(format!("subtopology id {} is not a number or is used twice", s.id)));
        }
        subtopology(s, &sink_topics)?;
    }
    Ok(())
}

fn subtopology(s: &SubtopologyDescription, sink_topics: &BTreeSet<&str>) -> Result<()> {
    let invalid = |text: String| Err(STREAMS_INVALID_TOPOLOGY.error(text));
    if s.source_topics.is_empty() && s.repartition_source_topics.is_empty() {
        return invalid(format!("No source topics found for subtopology {}", s.id));
    }
    if let Some(changelog) = s.state_changelog_topics.iter().find(|t| t.partitions != 0) {
        return invalid(format!(
            "Changelog topic {} must have an undefined partition count, but it is set to {}.",
            changelog.name, changelog.partitions
        ));
    }
    let orphan = |t: &&millstream_cluster::TopicInfo| t.partitions == 0 && !sink_topics.contains(t.name.as_str());
    if let Some(topic) = s.repartition_source_topics.iter().find(orphan) {
        return invalid(format!(
            "Repartition topic {} is written by no subtopology.",
            topic.name
        ));
    }
    let names = s
        .internal_topics()
        .map(|t| &t.name)
        .chain(&s.source_topics)
        .chain(&s.repartition_sink_topics);
    if let Some(name) = names.into_iter().find(|n| !is_legal_name(n)) {
        return invalid(format!("Topic names {name} are not valid topic names."));
    }
    let in_range = |at: &i16, len: usize| usize::try_from(*at).is_ok_and(|at| at < len);
    let fits = s.copartition_groups.iter().all(|g| {
        g.source_topics.iter().all(|at| in_range(at, s.source_topics.len()))
            && g.repartition_source_topics
                .iter()
                .all(|at| in_range(at, s.repartition_source_topics.len()))
    });
    if !fits {
        return Err(UNKNOWN_SERVER_ERROR.error(format!("subtopology {}: co-partition index out of range", s.id)));
    }
    Ok(())
}

/// Compares topologies, ignoring the order of sub-topologies but not the order within their lists.
pub(super) fn same_topology(a: &TopologyDescription, b: &TopologyDescription) -> bool {
    let sorted = |t: &TopologyDescription| {
        let mut list = t.subtopologies.clone();
        list.sort_by(|x, y| x.id.cmp(&y.id));
        list
    };
    a == b || sorted(a) == sorted(b)
}
