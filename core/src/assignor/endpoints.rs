//! Tells the members which instance hosts each partition.
//!
//! Kafka Streams expects the whole list in each assignment. But Kafka stores a group as one record of at most 1 MiB, so in a
//! large group the members that can do so get only their own address, and derive the list from the group's description.
use std::collections::BTreeMap;

use super::{Instructions, Subscription, group::Group};
use crate::cluster::{QueryEndpoint, TaskId, TopicPartition};

/// The most that the copies of the list may take.
const MAX_BYTES: usize = 256 << 10;

pub(super) fn add_endpoints(assignments: &mut [Instructions], group: &Group<'_>) {
    for (member, assignment) in group.members.iter().zip(&mut *assignments) {
        assignment.omits_endpoints = true;
        assignment
            .endpoints
            .extend(member.subscription.endpoint.clone().map(|(host, port)| QueryEndpoint {
                host,
                port,
                ..QueryEndpoint::default()
            }));
    }
    let all = endpoints(assignments);
    let bytes = |e: &QueryEndpoint| 2 * (e.host.len() + 10) + 8 * (e.active.len() + e.standby.len());
    let is_small = all.iter().map(bytes).sum::<usize>() * assignments.len() <= MAX_BYTES;
    for (member, assignment) in group.members.iter().zip(assignments) {
        if is_small
            || member
                .subscription
                .tags
                .iter()
                .all(|(tag, _)| tag != Subscription::DESCRIBES_TAG)
        {
            (assignment.endpoints, assignment.omits_endpoints) = (all.clone(), false);
        }
    }
}

/// Returns the query endpoints of a group with these assignments.
pub fn endpoints(assignments: &[Instructions]) -> Vec<QueryEndpoint> {
    if let Some(whole) = assignments
        .iter()
        .find(|a| !a.omits_endpoints && !a.endpoints.is_empty())
    {
        return whole.endpoints.clone();
    }
    let mut all = BTreeMap::new();
    let partitions = |(_, inputs): &(TaskId, Vec<TopicPartition>)| inputs.clone();
    for assignment in assignments {
        let Some(own) = assignment.endpoints.first() else {
            continue;
        };
        let endpoint = all.entry((&own.host, own.port)).or_insert_with(|| own.clone());
        endpoint.active.extend(assignment.active.iter().flat_map(partitions));
        endpoint.standby.extend(assignment.standby.iter().flat_map(partitions));
    }
    all.into_values().collect()
}
