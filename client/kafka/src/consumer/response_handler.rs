//! Routes Fetch and ListOffsets responses to their partitions.
use std::time::Instant;

use kafka_protocol::{messages::ListOffsetsResponse, protocol::Decodable};
use millstream_cluster::{Result, TopicPartition};
use rustc_hash::FxHashMap;
use uuid::Uuid;

use super::{
    NativeConsumer, RequestTag,
    errors::describe,
    fetch_response::Response,
    partition::{AssignedPartition, NextFetch},
    requests::FetchPosition,
    session::Omission,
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
        let mut omission = Omission::Unexpected;
        let outcome = match &response.tag {
            RequestTag::Fetch(requested, lane) => {
                let read = |mut body| Response::read(&mut body, version).map_err(|_| malformed("Fetch"));
                let response = body.and_then(read);
                if let Some(session) = lane.and_then(|lane| self.sessions.get_mut(&(node, lane))) {
                    omission = session.finish(response.as_ref().ok(), now);
                }
                response.and_then(|response| self.handle_fetch(requested, response, now))
            }
            RequestTag::ListOffsets(requested) => body.and_then(|mut body| {
                let response = ListOffsetsResponse::decode(&mut body, version).map_err(|_| malformed("ListOffsets"))?;
                self.handle_list_offsets(requested, &response, now);
                Ok(())
            }),
        };
        let (RequestTag::Fetch(requested, _) | RequestTag::ListOffsets(requested)) = response.tag;
        // Handle the partitions that the response did not cover.
        for requested in &requested {
            if let Some(assigned) =
                current_assignment(&mut self.partitions, requested).filter(|assigned| assigned.is_in_flight)
            {
                match (&outcome, throttled_until, omission) {
                    // A broker responds to a throttled fetch without any partition.
                    (Ok(()), Some(until), _) => assigned.await_quota(until),
                    (_, _, Omission::Unchanged) if assigned.is_settled => assigned.handle_unchanged(),
                    (_, _, Omission::SessionLost) => assigned.is_in_flight = false,
                    (Ok(()), ..) => assigned.retry(format!("broker {node}: the response omits the partition"), now),
                    (Err(error), ..) => assigned.retry(format!("broker {node}: {}", error.message), now),
                }
            }
        }
        if let Err(error) = outcome {
            tracing::debug!(%error, node, "a request of the consumer failed");
            self.brokers.refresh(now);
        }
    }

    fn handle_fetch(&mut self, requested: &[FetchPosition], response: Response, now: Instant) -> Result<()> {
        self.sizes.observe(&response);
        if response.error != 0 {
            let message = describe("Fetch", response.error);
            return Err(retry(i32::from(response.error), message));
        }
        let Some(first) = response.topics.first() else {
            return Ok(());
        };
        // A response identifies topics either by name or by ID, and has the partitions in the order of the session.
        let has_names = first.name.is_some();
        let by_key = requested.iter().map(|requested| {
            let topic = match has_names {
                true => (Some(&*requested.partition.topic), Uuid::nil()),
                false => (None, requested.topic_id),
            };
            ((topic, requested.partition.partition), requested)
        });
        let by_key: FxHashMap<_, _> = by_key.collect();
        let mut needs_refresh = false;
        for topic in response.topics {
            for partition in topic.partitions {
                let Some(requested) = by_key.get(&((topic.name.as_deref(), topic.id), partition.index)) else {
                    continue;
                };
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
