//! StreamsGroupHeartbeat (key 88), version 0.
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use millstream_cluster::{
    QueryEndpoint, TaskId, TopicInfo, TopicPartition,
    internal::{
        CopartitionGroup, HeartbeatRequest, HeartbeatResponse, SubtopologyDescription, TaskLists, TopologyDescription,
    },
};

use super::primitives::{
    Decoded, Malformed, get_array, get_i8, get_i16, get_i32, get_nullable_array, get_nullable_string, get_string,
    get_u16, put_array, put_nullable_string, put_string, put_tags, put_varint, skip_tags,
};
use crate::connection::Frame;

pub(crate) const KEY: i16 = 88;
pub(crate) const FRAME: Frame = Frame {
    key: KEY,
    version: 0,
    request_header: 2,
    response_header: 1,
};
const NULL: i8 = -1;
const PRESENT: i8 = 1;
/// The epoch is constant, because brokers do not support topology updates yet.
const TOPOLOGY_EPOCH: i32 = 0;

/// A task, the sum of its changelog offsets, and that of the end offsets.
pub(crate) type TaskOffsets = (TaskId, i64, Option<i64>);

/// Without `offsets`, the broker keeps those that it has.
pub(crate) fn encode_request(
    group_id: &str,
    request: &HeartbeatRequest,
    offsets: Option<&[TaskOffsets]>,
    out: &mut BytesMut,
) {
    put_string(out, group_id);
    put_string(out, &request.member_id);
    out.put_i32(request.member_epoch);
    out.put_i32(request.endpoint_epoch);
    put_nullable_string(out, None); // instance id: brokers before 4.4 reject static members
    put_nullable_string(out, None); // rack id
    out.put_i32(request.rebalance_timeout_ms);
    match &request.topology {
        Some(topology) => put_topology(out, topology),
        None => out.put_i8(NULL),
    }
    put_task_lists(out, request.owned.as_ref());
    put_nullable_string(out, request.process_id.as_deref());
    match &request.user_endpoint {
        Some((host, port)) => {
            out.put_i8(PRESENT);
            put_string(out, host);
            out.put_u16(*port);
            put_tags(out);
        }
        None => out.put_i8(NULL),
    }
    match &request.client_tags {
        Some(tags) => put_array(out, tags, put_pair),
        None => put_varint(out, 0),
    }
    match offsets {
        Some(offsets) => {
            put_task_offsets(out, offsets.iter().map(|(task, offset, _)| (*task, *offset)));
            put_task_offsets(out, offsets.iter().filter_map(|(task, _, end)| Some((*task, (*end)?))));
        }
        None => out.put_slice(&[0, 0]),
    }
    out.put_u8(u8::from(request.shutdown_application));
    put_tags(out);
}

fn put_task_offsets(out: &mut BytesMut, offsets: impl Iterator<Item = (TaskId, i64)>) {
    put_array(out, &Vec::from_iter(offsets), |out, (task, offset)| {
        put_string(out, &task.subtopology.to_string());
        out.put_i32(task.partition);
        out.put_i64(*offset);
        put_tags(out);
    });
}

fn put_topology(out: &mut BytesMut, topology: &TopologyDescription) {
    out.put_i8(PRESENT);
    out.put_i32(TOPOLOGY_EPOCH);
    put_array(out, &topology.subtopologies, put_subtopology);
    put_tags(out);
}

fn put_subtopology(out: &mut BytesMut, part: &SubtopologyDescription) {
    put_string(out, &part.id);
    put_array(out, &part.source_topics, |out, name| put_string(out, name));
    put_varint(out, 1); // source topic patterns: rejected by brokers
    put_array(out, &part.state_changelog_topics, put_topic);
    put_array(out, &part.repartition_sink_topics, |out, name| put_string(out, name));
    put_array(out, &part.repartition_source_topics, put_topic);
    put_array(out, &part.copartition_groups, put_copartition_group);
    put_tags(out);
}

fn put_copartition_group(out: &mut BytesMut, group: &CopartitionGroup) {
    put_array(out, &group.source_topics, |out, index| out.put_i16(*index));
    put_varint(out, 1); // source topic patterns: an empty array
    put_array(out, &group.repartition_source_topics, |out, index| out.put_i16(*index));
    put_tags(out);
}

fn put_topic(out: &mut BytesMut, topic: &TopicInfo) {
    put_string(out, &topic.name);
    out.put_i32(topic.partitions);
    out.put_i16(topic.replication_factor);
    put_array(out, &topic.configs, put_pair);
    put_tags(out);
}

fn put_pair(out: &mut BytesMut, (key, value): &(String, String)) {
    put_string(out, key);
    put_string(out, value);
    put_tags(out);
}

/// Writes the active, standby and warm-up tasks. The broker requires all three lists to be present, or all to be null.
fn put_task_lists(out: &mut BytesMut, lists: Option<&TaskLists>) {
    let Some(lists) = lists else {
        out.put_slice(&[0, 0, 0]);
        return;
    };
    for tasks in [&lists.active, &lists.standby, &lists.warmup] {
        put_tasks(out, tasks);
    }
}

fn put_tasks(out: &mut BytesMut, tasks: &[TaskId]) {
    let mut sorted: Vec<&TaskId> = tasks.iter().collect();
    sorted.sort();
    let parts: Vec<&[&TaskId]> = sorted.chunk_by(|a, b| a.subtopology == b.subtopology).collect();
    put_array(out, &parts, |out, part| {
        if let Some(first) = part.first() {
            put_string(out, &first.subtopology.to_string());
        }
        put_array(out, part, |out, task| out.put_i32(task.partition));
        put_tags(out);
    });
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

pub(crate) fn decode_response(from: &mut Bytes) -> Result<Response, Malformed> {
    let _throttle_ms = get_i32(from)?;
    let error_code = get_i16(from)?;
    let error_message = get_nullable_string(from)?;
    let _member_id = get_string(from)?;
    let member_epoch = get_i32(from)?;
    let heartbeat_interval_ms = get_i32(from)?;
    let _acceptable_lag = get_i32(from)?;
    let task_offset_interval_ms = get_i32(from)?;
    let status = get_nullable_array(from, get_status)?.unwrap_or_default();
    let active = get_nullable_array(from, get_tasks)?;
    let standby = get_nullable_array(from, get_tasks)?;
    let warmup = get_nullable_array(from, get_tasks)?;
    let endpoint_epoch = get_i32(from)?;
    let endpoints = get_nullable_array(from, get_endpoint)?;
    skip_tags(from)?;
    let assigned = (active.is_some() || standby.is_some() || warmup.is_some()).then(|| TaskLists {
        active: flatten_tasks(active),
        standby: flatten_tasks(standby),
        warmup: flatten_tasks(warmup),
    });
    let heartbeat = HeartbeatResponse {
        member_epoch,
        heartbeat_interval_ms,
        status,
        assigned,
        endpoint_epoch,
    };
    Ok(Response {
        error_code,
        error_message,
        heartbeat,
        task_offset_interval_ms,
        endpoints,
    })
}

fn get_status(from: &mut Bytes) -> Decoded<(i8, String)> {
    let status = (get_i8(from)?, get_string(from)?);
    skip_tags(from)?;
    Ok(status)
}

pub(super) fn get_tasks(from: &mut Bytes) -> Decoded<Vec<TaskId>> {
    let subtopology = get_string(from)?.parse().map_err(|_| Malformed)?;
    let tasks = get_array(from, |from| Ok(TaskId::new(subtopology, get_i32(from)?)))?;
    skip_tags(from)?;
    Ok(tasks)
}

fn get_endpoint(from: &mut Bytes) -> Decoded<QueryEndpoint> {
    let (host, port) = (get_string(from)?, get_u16(from)?);
    skip_tags(from)?;
    let (active, standby) = (
        get_array(from, get_topic_partitions)?,
        get_array(from, get_topic_partitions)?,
    );
    skip_tags(from)?;
    Ok(QueryEndpoint {
        host,
        port,
        active: active.concat(),
        standby: standby.concat(),
    })
}

fn get_topic_partitions(from: &mut Bytes) -> Decoded<Vec<TopicPartition>> {
    let topic: Arc<str> = get_string(from)?.into();
    let partitions = get_array(from, |from| Ok(TopicPartition::new(topic.clone(), get_i32(from)?)))?;
    skip_tags(from)?;
    Ok(partitions)
}

pub(super) fn flatten_tasks(lists: Option<Vec<Vec<TaskId>>>) -> Vec<TaskId> {
    lists.unwrap_or_default().into_iter().flatten().collect()
}
