//! The logs and fetch sessions of the mock brokers. Each batch has one record.
use std::collections::BTreeMap;

use kafka_protocol::messages::{
    FetchRequest, FetchResponse, TopicName,
    fetch_request::FetchPartition,
    fetch_response::{FetchableTopicResponse, PartitionData},
};
use uuid::Uuid;

use crate::batch::tests::batch;

/// A partition of a session, with the high watermark that the mock last reported for it.
struct Cached {
    topic_id: Uuid,
    request: FetchPartition,
    high_watermark: i64,
}

#[derive(Default)]
pub(super) struct Session {
    node: usize,
    pub(super) epoch: i32,
    /// In the order in which they are read. Like the first brokers with sessions, the mock never rotates them.
    partitions: Vec<Cached>,
}

#[derive(Default)]
pub(super) struct Logs {
    pub(super) topic_id: Uuid,
    /// The end offset of each partition.
    pub(super) ends: Vec<i64>,
    /// The number of records that an open transaction hides at the end of each partition.
    pub(super) unstable: i64,
    pub(super) max_version: Option<i16>,
    pub(super) refuses_sessions: bool,
    pub(super) sessions: BTreeMap<i32, Session>,
    pub(super) last_session_id: i32,
    pub(super) requests: Vec<FetchRequest>,
}

impl Logs {
    /// Serves a request at the broker `node`. A throttled response has no partitions.
    pub(super) fn fetch(
        &mut self,
        node: usize,
        is_leader: bool,
        request: FetchRequest,
        is_throttled: bool,
    ) -> FetchResponse {
        self.requests.push(request.clone());
        let (mut id, is_full) = (request.session_id, request.session_epoch <= 0);
        let failure = |code| FetchResponse::default().with_error_code(code);
        match self.sessions.get(&id).filter(|session| session.node == node) {
            None if !is_full => return failure(70),
            Some(session) if !is_full && session.epoch != request.session_epoch => return failure(71),
            _ => {}
        }
        let mut session = self.sessions.remove(&id).filter(|_| !is_full).unwrap_or_default();
        session.update(node, &request);
        let mut room = request.max_bytes as usize;
        let mut topics = Vec::new();
        for cached in session.partitions.iter_mut().filter(|_| !is_throttled) {
            let data = self.read(cached, is_leader, &mut room);
            let has_records = data.records.as_ref().is_some_and(|records| !records.is_empty());
            let reported = std::mem::replace(&mut cached.high_watermark, data.high_watermark);
            if is_full || has_records || data.error_code != 0 || reported != data.high_watermark {
                let topic = FetchableTopicResponse::default().with_topic(TopicName("t".into()));
                topics.push(topic.with_topic_id(cached.topic_id).with_partitions(vec![data]));
            }
        }
        if is_full {
            let opens = request.session_epoch == 0 && !self.refuses_sessions && !is_throttled;
            self.last_session_id += i32::from(opens);
            id = if opens { self.last_session_id } else { 0 };
        }
        if id != 0 {
            self.sessions.insert(id, session);
        }
        FetchResponse::default().with_session_id(id).with_responses(topics)
    }

    fn read(&self, cached: &Cached, is_leader: bool, room: &mut usize) -> PartitionData {
        let (index, offset) = (cached.request.partition, cached.request.fetch_offset);
        let data = PartitionData::default().with_partition_index(index);
        let is_recreated = !cached.topic_id.is_nil() && cached.topic_id != self.topic_id;
        if is_recreated || !is_leader {
            return data
                .with_high_watermark(-1)
                .with_error_code(if is_recreated { 100 } else { 6 });
        }
        let (end, mut records) = (self.ends[index as usize], Vec::new());
        for offset in offset..end {
            let bytes = batch(offset, &["v"]).bytes();
            if bytes.len() > *room || records.len() + bytes.len() > cached.request.partition_max_bytes as usize {
                break;
            }
            *room -= bytes.len();
            records.extend(bytes);
        }
        data.with_high_watermark(end + self.unstable)
            .with_last_stable_offset(end)
            .with_records(Some(records.into()))
    }
}

impl Session {
    fn update(&mut self, node: usize, request: &FetchRequest) {
        (self.node, self.epoch) = (node, self.epoch + 1);
        for topic in &request.topics {
            for partition in &topic.partitions {
                let key = (topic.topic_id, partition.partition);
                match (self.partitions.iter_mut()).find(|cached| (cached.topic_id, cached.request.partition) == key) {
                    Some(cached) => cached.request = partition.clone(),
                    None => self.partitions.push(Cached {
                        topic_id: topic.topic_id,
                        request: partition.clone(),
                        high_watermark: -1,
                    }),
                }
            }
        }
        for topic in &request.forgotten_topics_data {
            let is_forgotten = |cached: &Cached| {
                cached.topic_id == topic.topic_id && topic.partitions.contains(&cached.request.partition)
            };
            self.partitions.retain(|cached| !is_forgotten(cached));
        }
    }
}
