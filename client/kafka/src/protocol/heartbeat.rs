//! StreamsGroupHeartbeat (key 88), version 0.
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use kafka_protocol::{
    messages::{
        GroupId, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, TopicName,
        streams_group_heartbeat_request as sent, streams_group_heartbeat_response as received,
    },
    protocol::Decodable,
};
use millstream_cluster::{
    QueryEndpoint, Result, TaskId, TopicInfo, TopicPartition,
    internal::{CopartitionGroup, HeartbeatRequest, HeartbeatResponse, SubtopologyDescription, TaskLists},
};

use super::{
    primitives::{Decoded, Malformed},
    text,
};
use crate::connection::{Frame, frame::encode};

pub(crate) const KEY: i16 = 88;
pub(crate) const FRAME: Frame = Frame {
    key: KEY,
    version: 0,
    request_header: 2,
    response_header: 1,
};

/// A task, the sum of its changelog offsets, and that of the end offsets.
pub(crate) type TaskOffsets = (TaskId, i64, Option<i64>);

/// Without `offsets`, the broker keeps those that it has.
pub(crate) fn encode_request(
    group_id: &str,
    request: &HeartbeatRequest,
    offsets: Option<&[TaskOffsets]>,
    out: &mut BytesMut,
) -> Result<()> {
    // The topology's epoch stays 0, because brokers do not support topology updates yet.
    let topology = request.topology.as_ref().map(|topology| {
        sent::Topology::default().with_subtopologies(topology.subtopologies.iter().map(subtopology).collect())
    });
    let endpoint = (request.user_endpoint.as_ref())
        .map(|(host, port)| sent::Endpoint::default().with_host(text(host)).with_port(*port));
    // The broker requires all three lists of tasks to be present, or all to be null.
    let owned = request.owned.as_ref();
    // There is no instance ID, because brokers before 4.4 reject static members.
    let message = StreamsGroupHeartbeatRequest::default()
        .with_group_id(GroupId(text(group_id)))
        .with_member_id(text(&request.member_id))
        .with_member_epoch(request.member_epoch)
        .with_endpoint_information_epoch(request.endpoint_epoch)
        .with_rebalance_timeout_ms(request.rebalance_timeout_ms)
        .with_topology(topology)
        .with_active_tasks(owned.map(|lists| task_ids(&lists.active)))
        .with_standby_tasks(owned.map(|lists| task_ids(&lists.standby)))
        .with_warmup_tasks(owned.map(|lists| task_ids(&lists.warmup)))
        .with_process_id(request.process_id.as_deref().map(text))
        .with_user_endpoint(endpoint)
        .with_client_tags(request.client_tags.as_deref().map(pairs))
        .with_task_offsets(offsets.map(|all| task_offsets(all, |(_, offset, _)| Some(*offset))))
        .with_task_end_offsets(offsets.map(|all| task_offsets(all, |(.., end)| *end)))
        .with_shutdown_application(request.shutdown_application);
    encode(&message, out, FRAME.version)
}

fn task_offsets(all: &[TaskOffsets], offset: fn(&TaskOffsets) -> Option<i64>) -> Vec<sent::TaskOffset> {
    let convert = |entry @ (task, ..): &TaskOffsets| {
        let named = sent::TaskOffset::default().with_subtopology_id(task.subtopology.to_string().into());
        Some(named.with_partition(task.partition).with_offset(offset(entry)?))
    };
    all.iter().filter_map(convert).collect()
}

/// There are no source topic patterns, because brokers reject them.
fn subtopology(part: &SubtopologyDescription) -> sent::Subtopology {
    let names = |topics: &[String]| topics.iter().map(|name| TopicName(text(name))).collect();
    let copartitioned = |group: &CopartitionGroup| {
        sent::CopartitionGroup::default()
            .with_source_topics(group.source_topics.clone())
            .with_repartition_source_topics(group.repartition_source_topics.clone())
    };
    sent::Subtopology::default()
        .with_subtopology_id(text(&part.id))
        .with_source_topics(names(&part.source_topics))
        .with_state_changelog_topics(part.state_changelog_topics.iter().map(topic).collect())
        .with_repartition_sink_topics(names(&part.repartition_sink_topics))
        .with_repartition_source_topics(part.repartition_source_topics.iter().map(topic).collect())
        .with_copartition_groups(part.copartition_groups.iter().map(copartitioned).collect())
}

fn topic(topic: &TopicInfo) -> sent::TopicInfo {
    sent::TopicInfo::default()
        .with_name(TopicName(text(&topic.name)))
        .with_partitions(topic.partitions)
        .with_replication_factor(topic.replication_factor)
        .with_topic_configs(pairs(&topic.configs))
}

fn pairs(pairs: &[(String, String)]) -> Vec<sent::KeyValue> {
    let pair = |(key, value): &(String, String)| sent::KeyValue::default().with_key(text(key)).with_value(text(value));
    pairs.iter().map(pair).collect()
}

fn task_ids(tasks: &[TaskId]) -> Vec<sent::TaskIds> {
    let mut sorted = tasks.to_vec();
    sorted.sort();
    let ids = |part: &[TaskId]| {
        sent::TaskIds::default()
            .with_subtopology_id(part[0].subtopology.to_string().into())
            .with_partitions(part.iter().map(|task| task.partition).collect())
    };
    sorted
        .chunk_by(|a, b| a.subtopology == b.subtopology)
        .map(ids)
        .collect()
}

/// A decoded response, including its error code.
#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) error_code: i16,
    pub(crate) error_message: Option<String>,
    pub(crate) heartbeat: HeartbeatResponse,
    pub(crate) task_offset_interval_ms: i32,
    /// The query endpoints and their partitions, or `None` if they are unchanged.
    pub(crate) endpoints: Option<Vec<QueryEndpoint>>,
}

pub(crate) fn decode_response(from: &mut Bytes) -> Decoded<Response> {
    let response = StreamsGroupHeartbeatResponse::decode(from, FRAME.version).map_err(|_| Malformed)?;
    let lists = [response.active_tasks, response.standby_tasks, response.warmup_tasks];
    let is_assigned = lists.iter().any(Option::is_some);
    let [active, standby, warmup] = lists.map(|list| {
        tasks(
            list.iter()
                .flatten()
                .map(|ids| (&*ids.subtopology_id, &*ids.partitions)),
        )
    });
    let assigned = TaskLists {
        active: active?,
        standby: standby?,
        warmup: warmup?,
    };
    let status = response.status.iter().flatten();
    Ok(Response {
        error_code: response.error_code,
        error_message: response.error_message.map(|message| message.to_string()),
        heartbeat: HeartbeatResponse {
            member_epoch: response.member_epoch,
            heartbeat_interval_ms: response.heartbeat_interval_ms,
            status: status
                .map(|one| (one.status_code, one.status_detail.to_string()))
                .collect(),
            assigned: is_assigned.then_some(assigned),
            endpoint_epoch: response.endpoint_information_epoch,
        },
        task_offset_interval_ms: response.task_offset_interval_ms,
        endpoints: (response.partitions_by_user_endpoint).map(|all| all.iter().map(endpoint).collect()),
    })
}

/// Flattens the partitions of each sub-topology, whose ID must be a number.
pub(super) fn tasks<'a>(lists: impl Iterator<Item = (&'a str, &'a [i32])>) -> Decoded<Vec<TaskId>> {
    let mut tasks = Vec::new();
    for (subtopology, partitions) in lists {
        let subtopology = subtopology.parse().map_err(|_| Malformed)?;
        tasks.extend(partitions.iter().map(|partition| TaskId::new(subtopology, *partition)));
    }
    Ok(tasks)
}

fn endpoint(endpoint: &received::EndpointToPartitions) -> QueryEndpoint {
    let flatten = |topics: &[received::TopicPartition]| {
        let mut partitions = Vec::new();
        for topic in topics {
            let name: Arc<str> = topic.topic.as_str().into();
            partitions.extend(topic.partitions.iter().map(|n| TopicPartition::new(name.clone(), *n)));
        }
        partitions
    };
    QueryEndpoint {
        host: endpoint.user_endpoint.host.to_string(),
        port: endpoint.user_endpoint.port,
        active: flatten(&endpoint.active_partitions),
        standby: flatten(&endpoint.standby_partitions),
    }
}
