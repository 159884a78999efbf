//! Builds OffsetCommit and OffsetFetch requests, and reads their responses. The requests identify topics by name. They
//! identify the member by its ID and its member epoch, which in a classic group is the generation.
use std::collections::BTreeMap;

use kafka_protocol::messages::{
    GroupId, OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest, OffsetFetchResponse, TopicName,
    offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
    offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics},
    offset_fetch_response::{OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics},
};
use millstream_cluster::{OffsetToCommit, Result, TopicPartition, internal::GroupIdentity};

use crate::{
    connection::errors::malformed,
    pool::errors::{Call, broker_error, with_partition},
    protocol::text,
};

/// The lowest and highest version of both requests. Version 7 adds `require_stable`. Streams groups reject commits
/// below version 9, and versions above 9 need topic IDs.
pub(crate) const VERSIONS: (i16, i16) = (7, 9);
/// The first OffsetFetch version that takes a list of groups.
const FIRST_VERSION_WITH_GROUPS: i16 = 8;
const NO_EPOCH: i32 = -1;

pub(crate) fn commit_request(identity: &GroupIdentity, offsets: &[OffsetToCommit]) -> OffsetCommitRequest {
    let topics = by_topic(offsets, |offset| &offset.partition)
        .into_iter()
        .map(|(name, offsets)| {
            let partitions = offsets.into_iter().map(|offset| {
                OffsetCommitRequestPartition::default()
                    .with_partition_index(offset.partition.partition)
                    .with_committed_offset(offset.offset)
                    .with_committed_metadata(Some(text(&offset.metadata)))
            });
            OffsetCommitRequestTopic::default()
                .with_name(TopicName(text(name)))
                .with_partitions(partitions.collect())
        });
    OffsetCommitRequest::default()
        .with_group_id(GroupId(text(&identity.group_id)))
        .with_generation_id_or_member_epoch(identity.member_epoch)
        .with_member_id(text(&identity.member_id))
        .with_topics(topics.collect())
}

/// Checks an OffsetCommit response. One rejected partition fails the whole commit, as a stale epoch does on the broker.
pub(crate) fn commit_response(group_id: &str, response: &OffsetCommitResponse) -> Result<()> {
    let what = format!("committing an offset of group {group_id}");
    for topic in &response.topics {
        if let Some(partition) = topic.partitions.iter().find(|partition| partition.error_code != 0) {
            let error = broker_error(Call::CommitOffsets, partition.error_code, &what, None);
            return Err(with_partition(error, &topic.name, partition.partition_index));
        }
    }
    Ok(())
}

/// Builds an OffsetFetch request, for all partitions if `partitions` is `None`.
pub(crate) fn fetch_request(
    version: i16,
    group_id: &str,
    identity: Option<&GroupIdentity>,
    partitions: Option<&[TopicPartition]>,
    require_stable: bool,
) -> OffsetFetchRequest {
    let topics = partitions.map(|partitions| by_topic(partitions, |partition| partition));
    let topics = topics.map(|topics| {
        let indexes = |partitions: Vec<&TopicPartition>| partitions.iter().map(|p| p.partition).collect::<Vec<_>>();
        topics
            .into_iter()
            .map(move |(name, partitions)| (TopicName(text(name)), indexes(partitions)))
    });
    let group_id = GroupId(text(group_id));
    let request = OffsetFetchRequest::default().with_require_stable(require_stable);
    if version < FIRST_VERSION_WITH_GROUPS {
        let topics = topics.map(|topics| {
            let topic = |(name, indexes)| {
                let topic = OffsetFetchRequestTopic::default().with_name(name);
                topic.with_partition_indexes(indexes)
            };
            topics.map(topic).collect()
        });
        return request.with_group_id(group_id).with_topics(topics);
    }
    let topics = topics.map(|topics| {
        let topic = |(name, indexes)| {
            let topic = OffsetFetchRequestTopics::default().with_name(name);
            topic.with_partition_indexes(indexes)
        };
        topics.map(topic).collect()
    });
    // Set both the member ID and the epoch or neither; otherwise the broker fails with an unknown error.
    let group = OffsetFetchRequestGroup::default()
        .with_group_id(group_id)
        .with_member_id(identity.map(|identity| text(&identity.member_id)))
        .with_member_epoch(identity.map_or(NO_EPOCH, |identity| identity.member_epoch))
        .with_topics(topics);
    request.with_groups(vec![group])
}

/// Extracts the single requested group, converting older versions to the current form.
fn only_group(version: i16, response: OffsetFetchResponse) -> Option<OffsetFetchResponseGroup> {
    if version >= FIRST_VERSION_WITH_GROUPS {
        return response.groups.into_iter().next();
    }
    let topics = response.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|partition| {
            OffsetFetchResponsePartitions::default()
                .with_partition_index(partition.partition_index)
                .with_committed_offset(partition.committed_offset)
                .with_metadata(partition.metadata)
                .with_error_code(partition.error_code)
        });
        OffsetFetchResponseTopics::default()
            .with_name(topic.name)
            .with_partitions(partitions.collect())
    });
    let group = OffsetFetchResponseGroup::default().with_error_code(response.error_code);
    Some(group.with_topics(topics.collect()))
}

/// Returns the offsets in an OffsetFetch response, omitting partitions without a committed offset.
pub(crate) fn fetch_response(
    version: i16,
    group_id: &str,
    response: OffsetFetchResponse,
) -> Result<Vec<OffsetToCommit>> {
    let group = only_group(version, response).ok_or_else(|| malformed("OffsetFetch"))?;
    if group.error_code != 0 {
        let what = format!("reading committed offsets of group {group_id}");
        return Err(broker_error(Call::FetchOffsets, group.error_code, &what, None));
    }
    let mut offsets = Vec::new();
    for topic in &group.topics {
        for partition in &topic.partitions {
            if partition.error_code != 0 {
                let error = broker_error(
                    Call::FetchOffsets,
                    partition.error_code,
                    "reading a committed offset",
                    None,
                );
                return Err(with_partition(error, &topic.name, partition.partition_index));
            }
            if partition.committed_offset >= 0 {
                offsets.push(OffsetToCommit {
                    partition: TopicPartition::new(&*topic.name.0, partition.partition_index),
                    offset: partition.committed_offset,
                    metadata: partition.metadata.as_deref().unwrap_or_default().to_string(),
                });
            }
        }
    }
    Ok(offsets)
}

/// Groups items by topic, sorted by topic name and partition.
pub(crate) fn by_topic<T>(items: &[T], partition: impl Fn(&T) -> &TopicPartition) -> BTreeMap<&str, Vec<&T>> {
    let mut sorted: Vec<&T> = items.iter().collect();
    sorted.sort_by(|a, b| partition(a).cmp(partition(b)));
    let mut topics: BTreeMap<&str, Vec<&T>> = BTreeMap::new();
    for item in sorted {
        topics.entry(&*partition(item).topic).or_default().push(item);
    }
    topics
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::offset_fetch_response::{OffsetFetchResponsePartition, OffsetFetchResponseTopic};

    use super::*;
    use crate::tests::round_trip;

    fn at(partition: i32) -> TopicPartition {
        TopicPartition::new("in", partition)
    }

    #[test]
    fn commit_round_trips_in_each_version() {
        let identity = GroupIdentity::new("g", "m", 3);
        let offset = OffsetToCommit::new(at(1), 7, "more");
        let request = commit_request(&identity, &[offset]);
        for version in VERSIONS.0..=VERSIONS.1 {
            assert_eq!(round_trip(&request, version), request, "{version}");
        }
    }

    #[test]
    fn each_version_requests_the_same_partitions() {
        for version in VERSIONS.0..=VERSIONS.1 {
            let some = round_trip(&fetch_request(version, "g", None, Some(&[at(1), at(0)]), true), version);
            let all = round_trip(&fetch_request(version, "g", None, None, true), version);
            assert!(some.require_stable && all.require_stable);
            let (old, new) = (
                some.topics.unwrap_or_default(),
                some.groups.first().and_then(|g| g.topics.clone()),
            );
            let old = old.into_iter().map(|topic| (topic.name, topic.partition_indexes));
            let new = new
                .into_iter()
                .flatten()
                .map(|topic| (topic.name, topic.partition_indexes));
            let requested: Vec<_> = old.chain(new).collect();
            assert_eq!(requested, [(TopicName(text("in")), vec![0, 1])], "{version}");
            match all.groups.first() {
                Some(group) => assert_eq!(group.topics, None),
                None => assert_eq!(all.topics, None),
            }
            let ids = all.groups.iter().map(|group| &group.group_id).chain([&all.group_id]);
            assert_eq!(ids.filter(|id| ***id == *"g").count(), 1, "{version}");
        }
    }

    #[test]
    fn version_7_response_is_converted() {
        let partition = |index, offset, code| {
            OffsetFetchResponsePartition::default()
                .with_partition_index(index)
                .with_committed_offset(offset)
                .with_metadata(Some(text("more")))
                .with_error_code(code)
        };
        let decode = |partitions| {
            let topic = OffsetFetchResponseTopic::default().with_name(TopicName(text("in")));
            let response = OffsetFetchResponse::default().with_topics(vec![topic.with_partitions(partitions)]);
            fetch_response(7, "g", round_trip(&response, 7))
        };
        let expected = OffsetToCommit::new(at(0), 5, "more");
        assert_eq!(
            decode(vec![partition(0, 5, 0), partition(1, -1, 0)]).unwrap(),
            [expected]
        );
        assert_eq!(decode(vec![partition(0, -1, 88)]).unwrap_err().code, 88);
        let refused = fetch_response(7, "g", OffsetFetchResponse::default().with_error_code(30));
        assert!(refused.unwrap_err().message.contains("group g"));
    }
}
