//! Encodes and decodes the assignment that the leader sends to a member.
use std::{collections::BTreeMap, sync::Arc};

use super::{
    Instructions, PayloadError, Result, VERSION,
    bytes::{Reader, Writer},
    envelope,
};
use crate::{
    cluster::{QueryEndpoint, TaskId, TopicPartition},
    dsl::internal::IntoOrdered,
};

/// The bytes that precede the group status, which Millstream appends to the `AssignmentInfo` of Kafka Streams.
const STATUS_PREFIX: [u8; 4] = *b"mill";

/// The bytes that are appended for `omits_endpoints`. Such an assignment has no status.
const OMISSION: [u8; 4] = *b"omit";

/// The encoded value of `join_again_ms` if no follow-up rebalance is scheduled.
const NEVER: i64 = i64::MAX;

impl Instructions {
    /// Encodes the assignment, including its envelope. Tasks without partitions are omitted.
    pub fn encode(&self) -> Result<Vec<u8>> {
        // The receiver sorts the assigned partitions and pairs them with the task IDs by index. So write one task ID
        // per partition, in sorted partition order.
        let mut active: Vec<(&TopicPartition, TaskId)> = Vec::new();
        for (task, partitions) in &self.active {
            active.extend(partitions.iter().map(|partition| (partition, *task)));
        }
        active.sort();
        let mut writer = Writer::default();
        writer.i32(VERSION);
        writer.i32(VERSION);
        writer.length(active.len())?;
        for (_, task) in &active {
            writer.task(*task);
            writer.i32(0);
        }
        writer.length(self.standby.len())?;
        for (task, partitions) in &self.standby {
            writer.task(*task);
            writer.i32(0);
            writer.length(partitions.len())?;
            for partition in partitions {
                writer.short_text(&partition.topic)?;
                writer.i32(partition.partition);
            }
        }
        write_endpoints(&mut writer, &self.endpoints)?;
        writer.i32(self.error);
        writer.put(&self.join_again_ms.unwrap_or(NEVER).to_be_bytes());
        if let Some((code, text)) = &self.status {
            writer.put(&STATUS_PREFIX);
            writer.put(&code.to_be_bytes());
            writer.long_text(text)?;
        } else if self.omits_endpoints {
            writer.put(&OMISSION);
        }
        let partitions: Vec<TopicPartition> = active.into_iter().map(|(partition, _)| partition.clone()).collect();
        envelope::write_assignment(&partitions, writer.bytes)
    }

    /// Decodes an assignment written by [`Self::encode`] or by Kafka Streams.
    pub fn decode(bytes: &[u8]) -> Result<Self> {
        let (partitions, user_data) = envelope::read_assignment(bytes)?;
        let mut reader = Reader::new(user_data);
        let version = reader.i32()?;
        if version != VERSION {
            return Err(PayloadError::Version(version));
        }
        let _commonly_supported_version = reader.i32()?;
        let tasks = reader.list(read_task)?;
        if tasks.len() != partitions.len() {
            return Err(PayloadError::Uneven {
                tasks: tasks.len(),
                partitions: partitions.len(),
            });
        }
        let mut active = BTreeMap::<TaskId, Vec<TopicPartition>>::new();
        for (task, partition) in tasks.into_iter().zip(partitions) {
            active.entry(task).or_default().push(partition);
        }
        let standby = reader.list(|r| {
            let task = read_task(r)?;
            let partitions = r.list(|r| Ok(TopicPartition::new(Arc::from(r.short_text()?), r.i32()?)))?;
            Ok((task, partitions))
        })?;
        let endpoints = read_endpoints(&mut reader)?;
        let (error, join_again_ms) = (reader.i32()?, Some(reader.i64()?).filter(|at| *at != NEVER));
        let addition = reader.slice(STATUS_PREFIX.len()).unwrap_or_default();
        Ok(Self {
            active: active.into_iter().collect(),
            standby,
            error,
            join_again_ms,
            omits_endpoints: addition == OMISSION,
            status: read_status(&mut reader).ok().filter(|_| addition == STATUS_PREFIX),
            endpoints,
        })
    }
}

fn read_task(reader: &mut Reader<'_>) -> Result<TaskId> {
    let task = reader.task()?;
    if reader.i32()? == 0 {
        Ok(task)
    } else {
        Err(PayloadError::NamedTopology)
    }
}

fn read_status(reader: &mut Reader<'_>) -> Result<(i8, String)> {
    Ok((reader.i8()?, reader.long_text()?.to_owned()))
}

/// Writes a topic dictionary, then the active and the standby partitions of each endpoint.
fn write_endpoints(writer: &mut Writer, endpoints: &[QueryEndpoint]) -> Result<()> {
    let mut topic_indexes = BTreeMap::<&str, i32>::new();
    for partition in endpoints.iter().flat_map(|e| e.active.iter().chain(&e.standby)) {
        let next = i32::try_from(topic_indexes.len()).map_err(|_| PayloadError::Long)?;
        topic_indexes.entry(&partition.topic).or_insert(next);
    }
    writer.length(topic_indexes.len())?;
    for (topic, topic_index) in &topic_indexes {
        writer.i32(*topic_index);
        writer.short_text(topic)?;
    }
    let partition_lists: [fn(&QueryEndpoint) -> &Vec<TopicPartition>; 2] = [|e| &e.active, |e| &e.standby];
    for partitions_of in partition_lists {
        writer.length(endpoints.len())?;
        for endpoint in endpoints {
            writer.short_text(&endpoint.host)?;
            writer.i32(endpoint.port.into());
            writer.length(partitions_of(endpoint).len())?;
            for partition in partitions_of(endpoint) {
                writer.i32(topic_indexes.get(&*partition.topic).copied().unwrap_or_default());
                writer.i32(partition.partition);
            }
        }
    }
    Ok(())
}

fn read_endpoints(reader: &mut Reader<'_>) -> Result<Vec<QueryEndpoint>> {
    let topics = reader.list(|r| Ok((r.i32()?, Arc::from(r.short_text()?))))?;
    let topics: BTreeMap<i32, Arc<str>> = topics.into_iter().into_map();
    let mut endpoints = BTreeMap::<(String, i32), QueryEndpoint>::new();
    for is_active in [true, false] {
        let hosts = reader.list(|r| {
            Ok((
                r.short_text()?.to_owned(),
                r.i32()?,
                r.list(|r| Ok((r.i32()?, r.i32()?)))?,
            ))
        })?;
        for (host, port, partitions) in hosts {
            // An endpoint with an invalid port cannot be queried.
            let Ok(valid_port) = u16::try_from(port) else { continue };
            let endpoint = endpoints.entry((host.clone(), port)).or_insert_with(|| QueryEndpoint {
                host,
                port: valid_port,
                ..QueryEndpoint::default()
            });
            let known = partitions.into_iter().filter_map(|(topic, partition)| {
                let topic = topics.get(&topic)?.clone();
                Some(TopicPartition { topic, partition })
            });
            match is_active {
                true => endpoint.active.extend(known),
                false => endpoint.standby.extend(known),
            }
        }
    }
    Ok(endpoints.into_values().collect())
}
