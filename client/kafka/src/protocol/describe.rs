//! StreamsGroupDescribe (key 89), version 0: the topology, members and assignments of a group.
use bytes::{BufMut, Bytes, BytesMut};
use millstream_cluster::{
    TopicInfo,
    internal::{MemberDescription, SubtopologyDescription, TaskLists, TopologyDescription},
};

use super::{
    heartbeat::{flatten_tasks, get_tasks},
    primitives::{
        Decoded, Malformed, get_array, get_i8, get_i16, get_i32, get_i64, get_nullable, get_nullable_array,
        get_nullable_string, get_string, get_u16, put_array, put_string, put_tags, skip_tags,
    },
};
use crate::connection::Frame;

pub(crate) const KEY: i16 = 89;
pub(crate) const FRAME: Frame = Frame {
    key: KEY,
    version: 0,
    request_header: 2,
    response_header: 1,
};

pub(crate) fn encode_request(group_id: &str, out: &mut BytesMut) {
    put_array(out, &[group_id], |out, id| put_string(out, id));
    out.put_u8(0); // include_authorized_operations
    put_tags(out);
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

pub(crate) fn decode_response(from: &mut Bytes) -> Result<Vec<Group>, Malformed> {
    let _throttle_ms = get_i32(from)?;
    let groups = get_array(from, get_group)?;
    skip_tags(from)?;
    Ok(groups)
}

fn get_group(from: &mut Bytes) -> Decoded<Group> {
    let error_code = get_i16(from)?;
    let error_message = get_nullable_string(from)?;
    let (_group_id, _state) = (get_string(from)?, get_string(from)?);
    let (_epoch, _assignment_epoch) = (get_i32(from)?, get_i32(from)?);
    let topology = get_nullable(from, get_topology)?.flatten();
    let members = get_array(from, get_member)?;
    let _authorized_operations = get_i32(from)?;
    skip_tags(from)?;
    Ok(Group {
        error_code,
        error_message,
        topology,
        members,
    })
}

fn get_topology(from: &mut Bytes) -> Decoded<Option<TopologyDescription>> {
    let _epoch = get_i32(from)?;
    let subtopologies = get_nullable_array(from, |from| {
        let subtopology = SubtopologyDescription {
            id: get_string(from)?,
            source_topics: get_array(from, get_string)?,
            repartition_sink_topics: get_array(from, get_string)?,
            state_changelog_topics: get_array(from, get_topic)?,
            repartition_source_topics: get_array(from, get_topic)?,
            copartition_groups: Vec::new(),
        };
        skip_tags(from)?;
        Ok(subtopology)
    })?;
    skip_tags(from)?;
    Ok(subtopologies.map(|subtopologies| TopologyDescription { subtopologies }))
}

fn get_topic(from: &mut Bytes) -> Decoded<TopicInfo> {
    let topic = TopicInfo {
        name: get_string(from)?,
        partitions: get_i32(from)?,
        replication_factor: get_i16(from)?,
        configs: get_array(from, get_pair)?,
    };
    skip_tags(from)?;
    Ok(topic)
}

fn get_pair(from: &mut Bytes) -> Decoded<(String, String)> {
    let pair = (get_string(from)?, get_string(from)?);
    skip_tags(from)?;
    Ok(pair)
}

fn get_member(from: &mut Bytes) -> Decoded<Member> {
    let id = get_string(from)?;
    let member_epoch = get_i32(from)?;
    let (_instance, _rack) = (get_nullable_string(from)?, get_nullable_string(from)?);
    let (_client, host) = (get_string(from)?, get_string(from)?);
    let _topology_epoch = get_i32(from)?;
    let _process = get_string(from)?;
    get_nullable(from, |from| {
        let _address = (get_string(from)?, get_u16(from)?);
        skip_tags(from)
    })?;
    let _client_tags = get_array(from, get_pair)?;
    get_array(from, skip_task_offset)?;
    get_array(from, skip_task_offset)?;
    let assigned = get_assignment(from)?;
    let _target = get_assignment(from)?;
    let _is_classic = get_i8(from)?;
    skip_tags(from)?;
    Ok(Member {
        id,
        host,
        description: MemberDescription { member_epoch, assigned },
    })
}

fn skip_task_offset(from: &mut Bytes) -> Decoded<()> {
    let _subtopology = get_string(from)?;
    let (_partition, _offset) = (get_i32(from)?, get_i64(from)?);
    skip_tags(from)
}

fn get_assignment(from: &mut Bytes) -> Decoded<TaskLists> {
    let mut tasks = || get_array(from, get_tasks).map(|lists| flatten_tasks(Some(lists)));
    let lists = TaskLists {
        active: tasks()?,
        standby: tasks()?,
        warmup: tasks()?,
    };
    skip_tags(from)?;
    Ok(lists)
}
