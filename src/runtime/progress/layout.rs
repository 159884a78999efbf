//! The partitions of an ordered topology, and which of them an instance reads.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::REQUEST_TIMEOUT;
use crate::{
    cluster::{self, Admin, TaskId, TopicPartition},
    dsl::{engine::TopicRef, internal::IntoOrdered, topology::Topology},
};

/// The source and repartition topics, by full name.
pub(super) type Layout = BTreeMap<Arc<str>, Input>;

#[derive(PartialEq)]
pub(super) struct Input {
    pub(super) subtopology: u32,
    pub(super) partitions: i32,
    /// The index of the lane that reads it, unless the topic needs no ordering.
    pub(super) lane: Option<usize>,
    /// The partitions that this instance's tasks read.
    pub(super) own: Vec<TopicPartition>,
    /// For a repartition topic, the number of tasks of each writer.
    pub(super) writers: Option<Vec<i32>>,
}

/// Returns the topics that need a horizon, each with its sub-topology: those of the lanes, and those from which results derive
/// that another application can follow.
pub(super) fn topics(topology: &Topology) -> Vec<(u32, TopicRef)> {
    let (plan, outputs) = (topology.plan().order_plan(), topology.plan().output_plans());
    let all =
        (topology.subtopologies().iter()).flat_map(|part| part.sources.iter().map(|topic| (part.id, topic.clone())));
    all.filter(|(id, topic)| plan.lane_of(topic).is_some() || outputs.values().any(|o| o.subtopologies.contains(id)))
        .collect()
}

/// Returns `None` if a topic is missing. Its tasks report that.
pub(super) fn look_up(
    admin: &mut dyn Admin,
    (topology, application_id): (&Topology, &str),
    topics: &[(u32, TopicRef)],
    tasks: &BTreeSet<TaskId>,
) -> cluster::Result<Option<Layout>> {
    let plan = topology.plan().order_plan();
    let names = Vec::from_iter(topics.iter().map(|(_, topic)| topic.full_name(application_id)));
    let counts = admin.partition_counts(&names, REQUEST_TIMEOUT)?.into_map();
    let count = |topic: &TopicRef| counts.get(&topic.full_name(application_id)).copied().filter(|n| *n > 0);
    let input = |((subtopology, topic), name): (&(u32, TopicRef), String)| {
        let (name, partitions) = (Arc::<str>::from(name), count(topic)?);
        let own = (tasks.iter()).filter(|task| task.subtopology == *subtopology && task.partition < partitions);
        let writers = plan.writers_of(topic).map(|(_, writer)| {
            let inputs = writer.lanes.iter().flat_map(|lane| &plan.lanes[*lane].topics);
            inputs.filter_map(count).max().unwrap_or(0)
        });
        let input = Input {
            subtopology: *subtopology,
            partitions,
            lane: plan.lane_of(topic),
            own: own
                .map(|task| TopicPartition::new(name.clone(), task.partition))
                .collect(),
            writers: matches!(topic, TopicRef::Internal(_)).then(|| writers.collect()),
        };
        Some((name, input))
    };
    // A missing topic without a lane must not stall the lanes. The outputs that depend on it get no reports.
    let inputs = topics.iter().zip(names);
    let inputs = inputs.filter(|((_, topic), _)| plan.lane_of(topic).is_some() || count(topic).is_some());
    Ok(inputs.map(input).collect())
}

/// Busy partitions advance without a horizon, so they may have passed the records that a new one got before it was found.
pub(super) fn warn_of_unawaited_records(admin: &mut dyn Admin, old: &Layout, new: &Layout) {
    let is_added = |p: &TopicPartition| old.get(&p.topic).is_some_and(|input| p.partition >= input.partitions);
    let added = Vec::from_iter(partitions(new).filter(is_added));
    let Some(first) = added.first() else { return };
    let records = admin
        .high_watermarks(&added, REQUEST_TIMEOUT)
        .map(|ends| ends.iter().sum::<i64>())
        .ok();
    if records != Some(0) {
        tracing::warn!(
            topic = &*first.topic,
            records,
            "added partitions got records before the application found them, so those may be processed out of order without \
             being counted; let producers use new partitions only after a second, or add them while the application is stopped"
        );
    }
}

/// Returns all partitions that lanes read.
pub(super) fn partitions(layout: &Layout) -> impl Iterator<Item = TopicPartition> {
    let topics = layout.iter().filter(|(_, input)| input.lane.is_some());
    topics.flat_map(|(name, input)| (0..input.partitions).map(|n| TopicPartition::new(name.clone(), n)))
}
