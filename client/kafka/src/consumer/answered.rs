//! Routes Fetch and ListOffsets responses to their partitions.
use std::time::{Duration, Instant};

use kafka_protocol::{messages::ListOffsetsResponse, protocol::Decodable};
use millstream_cluster::{Result, TopicPartition};
use rustc_hash::FxHashMap;

use super::{
    NativeConsumer, RequestTag,
    answer::Response,
    errors::describe,
    partition::{Assigned, Next},
    requests::FetchPosition,
};
use crate::{
    connection::errors::{malformed, retry},
    polled::brokers::Event,
};

impl NativeConsumer {
    pub(super) fn answered(&mut self, event: Event<RequestTag>, now: Instant) {
        let Event { node, purpose, answer } = event;
        let (version, body) = (answer.version, answer.body);
        let outcome = match &answer.tag {
            RequestTag::Records(asked) => body.and_then(|mut body| {
                let answer = Response::read(&mut body, version).map_err(|_| malformed("Fetch"))?;
                if let Ok(throttle @ 1..) = u64::try_from(answer.throttle_ms) {
                    self.brokers
                        .throttle(node, purpose, now + Duration::from_millis(throttle));
                }
                self.take_records(asked, answer, now)
            }),
            RequestTag::Ends(asked) => body.and_then(|mut body| {
                let answer = ListOffsetsResponse::decode(&mut body, version).map_err(|_| malformed("ListOffsets"))?;
                self.take_ends(asked, &answer, now);
                Ok(())
            }),
        };
        let (RequestTag::Records(asked) | RequestTag::Ends(asked)) = answer.tag;
        // Retry the partitions that the response did not cover.
        for asked in &asked {
            if let Some(assigned) = current(&mut self.partitions, asked).filter(|assigned| assigned.is_asked) {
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

    fn take_records(&mut self, asked: &[FetchPosition], answer: Response, now: Instant) -> Result<()> {
        if answer.error != 0 {
            let message = describe("Fetch", answer.error);
            return Err(retry(i32::from(answer.error), message));
        }
        let (mut look_again, mut next) = (false, 0);
        for topic in answer.topics {
            for partition in topic.partitions {
                let is_of = |asked: &FetchPosition| {
                    let is_topic = match &topic.name {
                        Some(name) => **name == *asked.partition.topic,
                        None => topic.id == asked.topic_id,
                    };
                    is_topic && partition.index == asked.partition.partition
                };
                // A request may have thousands of partitions, and the response usually keeps their order.
                let at = Some(next).filter(|at| asked.get(*at).is_some_and(is_of));
                let Some(at) = at.or_else(|| asked.iter().position(is_of)) else {
                    continue;
                };
                next = at + 1;
                let Some(asked) = asked.get(at) else { continue };
                let Some(assigned) = current(&mut self.partitions, asked) else {
                    continue;
                };
                if assigned.next == Next::At(asked.offset) {
                    look_again |= assigned.answered(&asked.partition, self.isolation, partition, now);
                    self.has_others |= assigned.has_something() && self.fetching != Some(assigned.number);
                } else {
                    assigned.is_asked = false;
                }
            }
        }
        if look_again {
            self.brokers.refresh(now);
        }
        Ok(())
    }

    fn take_ends(&mut self, asked: &[FetchPosition], answer: &ListOffsetsResponse, now: Instant) {
        for topic in &answer.topics {
            for partition in &topic.partitions {
                let of = |asked: &&FetchPosition| {
                    *topic.name.0 == *asked.partition.topic && partition.partition_index == asked.partition.partition
                };
                let Some(asked) = asked.iter().find(of) else { continue };
                let Some(assigned) = current(&mut self.partitions, asked) else {
                    continue;
                };
                if assigned.listed(&asked.partition, partition, now) {
                    self.brokers.refresh(now);
                }
                self.has_others |= assigned.has_something();
            }
        }
    }
}

/// Returns the partition of a request, unless it has since been unassigned or repositioned.
fn current<'a>(
    partitions: &'a mut FxHashMap<TopicPartition, Assigned>,
    asked: &FetchPosition,
) -> Option<&'a mut Assigned> {
    partitions
        .get_mut(&asked.partition)
        .filter(|assigned| assigned.number == asked.number)
}
