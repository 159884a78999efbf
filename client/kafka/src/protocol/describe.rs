//! StreamsGroupDescribe (key 89), version 0: the topology, members and assignments of a group.
use bytes::{Bytes, BytesMut};
use kafka_protocol::{
    messages::{
        GroupId, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse, TopicName,
        streams_group_describe_response as received,
    },
    protocol::Decodable,
};
use millstream_cluster::{
    Result, TopicInfo,
    internal::{MemberDescription, SubtopologyDescription, TaskLists, TopologyDescription},
};

use super::{
    heartbeat::tasks,
    primitives::{Decoded, Malformed},
    text,
};
use crate::connection::{Frame, frame::encode};

pub(crate) const KEY: i16 = 89;
pub(crate) const FRAME: Frame = Frame {
    key: KEY,
    version: 0,
    request_header: 2,
    response_header: 1,
};

pub(crate) fn encode_request(group_id: &str, out: &mut BytesMut) -> Result<()> {
    let request = StreamsGroupDescribeRequest::default().with_group_ids(vec![GroupId(text(group_id))]);
    encode(&request, out, FRAME.version)
}

/// The description of a group, or its error.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) error_code: i16,
    pub(crate) error_message: Option<String>,
    pub(crate) topology: Option<TopologyDescription>,
    pub(crate) members: Vec<Member>,
}

/// A member and its client host.
#[derive(Debug, PartialEq)]
pub(crate) struct Member {
    pub(crate) id: String,
    pub(crate) host: String,
    pub(crate) description: MemberDescription,
}

pub(crate) fn decode_response(from: &mut Bytes) -> Decoded<Vec<Group>> {
    let response = StreamsGroupDescribeResponse::decode(from, FRAME.version).map_err(|_| Malformed)?;
    response.groups.into_iter().map(group).collect()
}

fn group(group: received::DescribedGroup) -> Decoded<Group> {
    let parts = group.topology.and_then(|topology| topology.subtopologies);
    Ok(Group {
        error_code: group.error_code,
        error_message: group.error_message.map(|message| message.to_string()),
        topology: parts.map(|parts| TopologyDescription {
            subtopologies: parts.iter().map(subtopology).collect(),
        }),
        members: group.members.iter().map(member).collect::<Decoded<_>>()?,
    })
}

fn subtopology(part: &received::Subtopology) -> SubtopologyDescription {
    let names = |topics: &[TopicName]| topics.iter().map(|name| name.to_string()).collect();
    SubtopologyDescription {
        id: part.subtopology_id.to_string(),
        source_topics: names(&part.source_topics),
        repartition_sink_topics: names(&part.repartition_sink_topics),
        state_changelog_topics: part.state_changelog_topics.iter().map(topic).collect(),
        repartition_source_topics: part.repartition_source_topics.iter().map(topic).collect(),
        copartition_groups: Vec::new(),
    }
}

fn topic(topic: &received::TopicInfo) -> TopicInfo {
    let configs = topic.topic_configs.iter();
    TopicInfo {
        name: topic.name.to_string(),
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        configs: configs
            .map(|pair| (pair.key.to_string(), pair.value.to_string()))
            .collect(),
    }
}

fn member(member: &received::Member) -> Decoded<Member> {
    let flatten = |list: &[received::TaskIds]| tasks(list.iter().map(|ids| (&*ids.subtopology_id, &*ids.partitions)));
    let assigned = TaskLists {
        active: flatten(&member.assignment.active_tasks)?,
        standby: flatten(&member.assignment.standby_tasks)?,
        warmup: flatten(&member.assignment.warmup_tasks)?,
    };
    Ok(Member {
        id: member.member_id.to_string(),
        host: member.client_host.to_string(),
        description: MemberDescription {
            member_epoch: member.member_epoch,
            assigned,
        },
    })
}
