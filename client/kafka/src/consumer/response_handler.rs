//! Routes Fetch and ListOffsets responses to their partitions.
use std::time::Instant;

use kafka_protocol::{messages::ListOffsetsResponse, protocol::Decodable};
use millstream_cluster::{Result, TopicPartition};
use rustc_hash::FxHashMap;

use super::{
    NativeConsumer, RequestTag,
    errors::describe,
    fetch_response::Response,
    partition::{AssignedPartition, NextFetch},
    requests::FetchPosition,
};
use crate::{
    connection::errors::{malformed, retry},
    polled::brokers::BrokerResponse,
};

impl NativeConsumer {
    pub(super) fn handle_response(&mut self, event: BrokerResponse<RequestTag>, now: Instant) {
        let BrokerResponse { node, response } = event;
        let (version, body) = (response.version, response.body);
        let throttled_until = response.throttled_until;
        if let Some(until) = throttled_until {
            let known = self.throttled_until.entry(node).or_insert(until);
            *known = until.max(*known);
        }
        let outcome = match &response.tag {
            RequestTag::Fetch(requested) => body.and_then(|mut body| {
                let response = Response::read(&mut body, version).map_err(|_| malformed("Fetch"))?;
                self.sizes.observe(&response);
                self.handle_fetch(requested, response, now)
            }),
            RequestTag::ListOffsets(requested) => body.and_then(|mut body| {
                let response = ListOffsetsResponse::decode(&mut body, version).map_err(|_| malformed("ListOffsets"))?;
                self.handle_list_offsets(requested, &response, now);
                Ok(())
            }),
        };
        let (RequestTag::Fetch(requested) | RequestTag::ListOffsets(requested)) = response.tag;
        // Retry the partitions that the response did not cover.
        for requested in &requested {
            if let Some(assigned) =
                current_assignment(&mut self.partitions, requested).filter(|assigned| assigned.is_in_flight)
            {
                // A broker responds to a throttled fetch without any partition.
                if let (Ok(()), Some(until)) = (&outcome, throttled_until) {
                    assigned.await_quota(until);
                    continue;
                }
                let reason = outcome
                    .as_ref()
                    .err()
                    .map_or("the response omits the partition", |error| &error.message);
                assigned.retry(format!("broker {node}: {reason}"), now);
            }
        }
        if let Err(error) = outcome {
            tracing::debug!(%error, node, "a request of the consumer failed");
            self.brokers.refresh(now);
        }
    }

    fn handle_fetch(&mut self, requested: &[FetchPosition], response: Response, now: Instant) -> Result<()> {
        if response.error != 0 {
            let message = describe("Fetch", response.error);
            return Err(retry(i32::from(response.error), message));
        }
        let (mut needs_refresh, mut next) = (false, 0);
        for topic in response.topics {
            for partition in topic.partitions {
                let matches_partition = |requested: &FetchPosition| {
                    let is_topic = match &topic.name {
                        Some(name) => **name == *requested.partition.topic,
                        None => topic.id == requested.topic_id,
                    };
                    is_topic && partition.index == requested.partition.partition
                };
                // A request may have thousands of partitions, so a search is slow. The response usually keeps their
                // order, so first try the partition that follows the previous match.
                let at = Some(next).filter(|at| requested.get(*at).is_some_and(matches_partition));
                let Some(at) = at.or_else(|| requested.iter().position(matches_partition)) else {
                    continue;
                };
                next = at + 1;
                let Some(requested) = requested.get(at) else { continue };
                let Some(assigned) = current_assignment(&mut self.partitions, requested) else {
                    continue;
                };
                if assigned.next == NextFetch::At(requested.offset) {
                    needs_refresh |= assigned.handle_response(&requested.partition, self.isolation, partition, now);
                    self.other_partitions_ready |=
                        assigned.is_ready() && self.assignment_being_read != Some(assigned.assignment_id);
                } else {
                    assigned.is_in_flight = false;
                }
            }
        }
        if needs_refresh {
            self.brokers.refresh(now);
        }
        Ok(())
    }

    fn handle_list_offsets(&mut self, requested: &[FetchPosition], response: &ListOffsetsResponse, now: Instant) {
        for topic in &response.topics {
            for partition in &topic.partitions {
                let is_same_partition = |requested: &&FetchPosition| {
                    *topic.name.0 == *requested.partition.topic
                        && partition.partition_index == requested.partition.partition
                };
                let Some(requested) = requested.iter().find(is_same_partition) else {
                    continue;
                };
                let Some(assigned) = current_assignment(&mut self.partitions, requested) else {
                    continue;
                };
                if assigned.handle_list_offsets(&requested.partition, partition, now) {
                    self.brokers.refresh(now);
                }
                self.other_partitions_ready |= assigned.is_ready();
            }
        }
    }
}

/// Returns the partition of a request, unless it has since been unassigned or repositioned.
fn current_assignment<'a>(
    partitions: &'a mut FxHashMap<TopicPartition, AssignedPartition>,
    requested: &FetchPosition,
) -> Option<&'a mut AssignedPartition> {
    partitions
        .get_mut(&requested.partition)
        .filter(|assigned| assigned.assignment_id == requested.assignment_id)
}
