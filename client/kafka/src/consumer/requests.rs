//! Builds Fetch and ListOffsets requests.
use std::{borrow::Borrow, time::Duration};

use kafka_protocol::messages::{
    BrokerId, FetchRequest, ListOffsetsRequest,
    fetch_request::{FetchPartition, FetchTopic, ForgottenTopic},
    list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic},
};
use millstream_cluster::{Isolation, TopicPartition};
use uuid::Uuid;

use super::{
    Settings,
    fetch_response::{FIRST_VERSION_WITH_SESSIONS, FIRST_VERSION_WITH_TOPIC_IDS},
    session::{Listing, NO_SESSION},
};
use crate::connection::metadata::topic_name;

/// The lowest and highest supported version of Fetch. Version 13 and later identify topics by ID.
const FETCH: (i16, i16) = (4, 17);
/// The first version in which the broker detects log divergence.
pub(super) const FIRST_VERSION_WITH_DIVERGENCE: i16 = 12;
pub(super) const LIST_OFFSETS: (i16, i16) = (2, 9);

/// A partition in a request, kept to match it with the response.
#[derive(Clone, Debug)]
pub(super) struct FetchPosition {
    pub(super) partition: TopicPartition,
    pub(super) topic_id: Uuid,
    pub(super) assignment_id: u64,
    /// The fetch offset, or the timestamp for ListOffsets.
    pub(super) offset: i64,
    pub(super) last_epoch: i32,
    pub(super) leader_epoch: i32,
    /// Whether an incremental response may omit the partition, as [`super::session`] explains.
    pub(super) is_settled: bool,
    pub(super) is_at_end: bool,
}

/// Groups adjacent partitions of the same topic, keeping their order.
fn by_topic<P: Borrow<FetchPosition>>(requested: &[P]) -> impl Iterator<Item = &[P]> {
    requested.chunk_by(|a, b| {
        let (a, b) = (a.borrow(), b.borrow());
        (a.topic_id, &a.partition.topic) == (b.topic_id, &b.partition.topic)
    })
}

/// Returns the lowest and highest usable Fetch version. If a topic has no ID, the versions that need topic IDs are
/// excluded. Brokers offer those versions even while their `inter.broker.protocol.version` is too old for topic IDs.
pub(super) fn fetch_versions(requested: &[FetchPosition]) -> (i16, i16) {
    if requested.iter().any(|requested| requested.topic_id.is_nil()) {
        (FETCH.0, FIRST_VERSION_WITH_TOPIC_IDS - 1)
    } else {
        FETCH
    }
}

pub(super) fn fetch(
    listing: &Listing<'_>,
    isolation: Isolation,
    settings: &Settings,
    partition_bytes: usize,
    wait: Duration,
) -> FetchRequest {
    let bytes = |bytes: usize| i32::try_from(bytes).unwrap_or(i32::MAX);
    let topics = by_topic(&listing.partitions).filter_map(|partitions| {
        let first = partitions.first()?;
        let partitions = partitions.iter().map(|requested| {
            FetchPartition::default()
                .with_partition(requested.partition.partition)
                .with_current_leader_epoch(requested.leader_epoch)
                .with_fetch_offset(requested.offset)
                .with_last_fetched_epoch(requested.last_epoch)
                .with_log_start_offset(-1)
                .with_partition_max_bytes(bytes(partition_bytes))
        });
        let topic = FetchTopic::default()
            .with_topic_id(first.topic_id)
            .with_topic(topic_name(&first.partition.topic));
        Some(topic.with_partitions(partitions.collect()))
    });
    let forgotten = by_topic(&listing.forgotten).filter_map(|partitions| {
        let first = partitions.first()?;
        let topic = ForgottenTopic::default()
            .with_topic_id(first.topic_id)
            .with_topic(topic_name(&first.partition.topic));
        Some(topic.with_partitions(partitions.iter().map(|old| old.partition.partition).collect()))
    });
    FetchRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_max_wait_ms(i32::try_from(wait.as_millis()).unwrap_or(i32::MAX))
        .with_min_bytes(settings.min_bytes)
        .with_isolation_level(i8::from(isolation == Isolation::ReadCommitted))
        .with_session_id(listing.session_id)
        .with_session_epoch(listing.epoch)
        .with_forgotten_topics_data(forgotten.collect())
        .with_topics(topics.collect())
        .with_rack_id(settings.rack.clone())
}

/// Returns the request that closes a fetch session, and its lowest and highest version.
pub(super) fn close_session(id: i32) -> (FetchRequest, (i16, i16)) {
    let request = FetchRequest::default().with_replica_id(BrokerId(-1));
    let request = request.with_session_id(id).with_session_epoch(NO_SESSION);
    (request, (FIRST_VERSION_WITH_SESSIONS, FETCH.1))
}

/// Clears the last fetched epochs, for brokers that cannot check them.
pub(super) fn clear_epochs(request: &mut FetchRequest) {
    let partitions = request.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
    partitions.for_each(|partition| partition.last_fetched_epoch = -1);
}

pub(super) fn list_offsets(requested: &[FetchPosition], isolation: Isolation) -> ListOffsetsRequest {
    let topics = by_topic(requested).filter_map(|partitions| {
        let first = partitions.first()?;
        let partitions = partitions.iter().map(|requested| {
            ListOffsetsPartition::default()
                .with_partition_index(requested.partition.partition)
                .with_current_leader_epoch(requested.leader_epoch)
                .with_timestamp(requested.offset)
        });
        let topic = ListOffsetsTopic::default().with_name(topic_name(&first.partition.topic));
        Some(topic.with_partitions(partitions.collect()))
    });
    ListOffsetsRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_isolation_level(i8::from(isolation == Isolation::ReadCommitted))
        .with_topics(topics.collect())
}
