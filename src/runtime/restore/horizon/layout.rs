//! The partitions of an ordered topology, and which of them an instance reads.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::REQUEST_TIMEOUT;
use crate::{
    cluster::{self, Admin, TaskId, TopicPartition},
    dsl::engine::{TopicRef, Topology},
};

/// The source and repartition topics, by full name.
pub(super) type Layout = BTreeMap<Arc<str>, Input>;

#[derive(PartialEq)]
pub(super) struct Input {
    pub(super) partitions: i32,
    /// The index of the lane that reads it, unless the topic needs no ordering.
    pub(super) lane: Option<usize>,
    /// The partitions that this instance's tasks read in that lane.
    pub(super) own: Vec<TopicPartition>,
    /// For a repartition topic, the number of tasks of each writer.
    pub(super) writers: Option<Vec<i32>>,
}

/// Returns `None` if a topic is missing. Its tasks report that.
pub(super) fn look_up(
    admin: &mut dyn Admin,
    (topology, application_id): (&Topology, &str),
    tasks: &BTreeSet<TaskId>,
) -> cluster::Result<Option<Layout>> {
    let plan = topology.order_plan();
    let names = Vec::from_iter(plan.sources.iter().map(|topic| topic.full_name(application_id)));
    let counts = BTreeMap::from_iter(admin.partition_counts(&names, REQUEST_TIMEOUT)?);
    let count = |topic: &TopicRef| counts.get(&topic.full_name(application_id)).copied().filter(|n| *n > 0);
    let input = |(topic, name): (&TopicRef, String)| {
        let (name, partitions, lane) = (Arc::<str>::from(name), count(topic)?, plan.lane_of(topic));
        let subtopology = lane.map(|lane| plan.lanes[lane].subtopology);
        let own = (tasks.iter()).filter(|task| Some(task.subtopology) == subtopology && task.partition < partitions);
        let writers = plan.writers_of(topic).map(|(_, writer)| {
            let inputs = writer.lanes.iter().flat_map(|lane| &plan.lanes[*lane].topics);
            inputs.filter_map(count).max().unwrap_or(0)
        });
        let input = Input {
            partitions,
            lane,
            own: own
                .map(|task| TopicPartition::new(name.clone(), task.partition))
                .collect(),
            writers: matches!(topic, TopicRef::Internal(_)).then(|| writers.collect()),
        };
        Some((name, input))
    };
    Ok(plan.sources.iter().zip(names).map(input).collect())
}

pub(super) fn partitions(layout: &Layout) -> impl Iterator<Item = TopicPartition> {
    let topics = layout.iter();
    topics.flat_map(|(name, input)| (0..input.partitions).map(|n| TopicPartition::new(name.clone(), n)))
}
