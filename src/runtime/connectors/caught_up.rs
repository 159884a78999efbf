//! Checks whether the sources or the sinks of all instances have caught up.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};

use super::{
    position::Position,
    sink_offset::{SinkOffset, is_of_another_target, topic_id},
};
use crate::{
    cluster::{
        Admin, Cluster, Isolation, TopicPartition,
        internal::{GroupClient, GroupRequest, GroupResponse},
    },
    connect::status::{Activity, Role, StatusKey, Statuses},
    dsl::internal::IntoOrdered,
    error::Result,
    runtime::{
        REQUEST_TIMEOUT,
        io::{
            positions::PositionReader,
            retry::{AttemptResult, Failure, pending},
            wake::{Park, ThreadWaker},
        },
        shared::connectors::{Connectors, SinkPlan},
    },
};

/// The state of one wait for the sources or sinks to catch up. Its methods block.
pub(crate) struct CatchUp {
    connectors: Arc<Connectors>,
    statuses: Statuses,
    cluster: Arc<dyn Cluster>,
    application_id: String,
    /// When the wait began.
    since_ms: i64,
    admin: Box<dyn Admin>,
    positions: PositionReader,
    /// When each split (a partition of a source) last caught up, by the split's key in the positions topic.
    caught_up_times: BTreeMap<Vec<u8>, Option<i64>>,
    /// The (start, end) offsets of each partition. They are fetched once, so that new input cannot prolong the wait.
    ends: Option<Vec<(TopicPartition, (i64, i64))>>,
    groups: BTreeMap<String, Box<dyn GroupClient>>,
    waker: Arc<ThreadWaker>,
}

impl CatchUp {
    pub(crate) fn new(
        connectors: Arc<Connectors>,
        statuses: Statuses,
        (cluster, application_id): (Arc<dyn Cluster>, String),
        since_ms: i64,
    ) -> Result<Self> {
        Ok(Self {
            connectors,
            statuses,
            admin: cluster.admin(&format!("{application_id}-progress"))?,
            cluster,
            positions: PositionReader::new(&application_id, ""),
            application_id,
            since_ms,
            caught_up_times: BTreeMap::new(),
            ends: None,
            groups: BTreeMap::new(),
            waker: Arc::default(),
        })
    }

    /// Returns a description of what is still behind, or `None` if everything has caught up.
    pub(crate) fn poll(&mut self, role: Role) -> Result<Option<String>> {
        let polled = match role {
            Role::Source => self.check_sources(),
            Role::Sink => self.check_sinks(),
        };
        match polled {
            Ok(()) => Ok(None),
            Err(Failure::Pending(error) | Failure::Retriable(error)) => Ok(Some(error.message().to_owned())),
            Err(Failure::Unfinished(_)) => Ok(Some("the positions of the sources have not been read".to_owned())),
            Err(Failure::Fatal(error)) => Err(error),
        }
    }

    fn check_sources(&mut self) -> AttemptResult {
        let connectors = self.connectors.clone();
        for source in &connectors.sources {
            for split in &source.splits {
                let key = StatusKey::new(Role::Source, &source.endpoint.name, split);
                let local = self.statuses.lock().get(&key).map(|status| status.caught_up_ms);
                let caught_up_ms = match local {
                    Some(time) => time,
                    None => self.stored_time(&source.key(split))?,
                };
                if caught_up_ms <= Some(self.since_ms) {
                    return Err(self.not_caught_up(&key));
                }
            }
        }
        // Brokers acknowledge a transaction's commit before its records are readable. A lag check that ran now could
        // miss these records, so wait until the last stable offsets have reached the end offsets.
        let topics = connectors.sources.iter().map(|source| source.endpoint.topic.clone());
        let (partitions, ends): (Vec<_>, Vec<_>) =
            self.fetch_ends(topics, Isolation::ReadUncommitted)?.into_iter().unzip();
        let stable = self
            .admin
            .offsets(&partitions, Isolation::ReadCommitted, REQUEST_TIMEOUT)?;
        match stable.iter().zip(ends).all(|(stable, end)| stable.1 >= end.1) {
            true => Ok(()),
            false => Err(pending("the topic of a source has an open transaction")),
        }
    }

    fn stored_time(&mut self, key: &str) -> AttemptResult<Option<i64>> {
        let known =
            |caught_up_times: &BTreeMap<Vec<u8>, Option<i64>>| caught_up_times.get(key.as_bytes()).copied().flatten();
        if known(&self.caught_up_times) <= Some(self.since_ms) {
            let visit = |key: &[u8], value: Option<&[u8]>| {
                if let Some(position) = value.filter(|_| !key.contains(&0)).and_then(Position::decode) {
                    self.caught_up_times.insert(key.to_vec(), position.caught_up_ms);
                }
            };
            (self.positions).poll_with(&*self.cluster, self.admin.as_mut(), Isolation::ReadCommitted, visit)?;
        }
        Ok(known(&self.caught_up_times))
    }

    fn check_sinks(&mut self) -> AttemptResult {
        let connectors = self.connectors.clone();
        let topics = connectors.sinks.iter().map(|sink| sink.endpoint.topic.clone());
        let ends = self.fetch_ends(topics, Isolation::ReadCommitted)?;
        for sink in &connectors.sinks {
            let topic = &sink.endpoint.topic;
            let own = || {
                ends.iter()
                    .filter(|(p, (first, end))| *p.topic == **topic && end > first)
            };
            let id = self
                .admin
                .topic_ids(std::slice::from_ref(topic), REQUEST_TIMEOUT)?
                .pop();
            let id = topic_id(id.flatten(), topic);
            let committed = self.fetch_committed(sink, own().map(|(p, _)| p.clone()).collect())?;
            for (partition, (_, end)) in own() {
                let key = StatusKey::new(Role::Sink, &sink.endpoint.name, partition.partition);
                // The group's offset says nothing about a target that the sink has not opened yet.
                let is_opening = sink.assigned_ms.load(SeqCst) <= self.since_ms
                    || (self.statuses.lock().get(&key)).is_some_and(|s| s.activity == Activity::Starting);
                if is_opening || !(committed.get(partition)).is_some_and(|o| o.belongs_to(&id) && o.next >= *end) {
                    return Err(self.not_caught_up(&key));
                }
            }
        }
        Ok(())
    }

    fn fetch_ends(
        &mut self,
        topics: impl Iterator<Item = String>,
        isolation: Isolation,
    ) -> AttemptResult<Vec<(TopicPartition, (i64, i64))>> {
        if self.ends.is_none() {
            let topics = Vec::from_iter(topics.into_set());
            let partitions = self.admin.partitions(&topics, REQUEST_TIMEOUT)?;
            let bounds = self.admin.offsets(&partitions, isolation, REQUEST_TIMEOUT)?;
            self.ends = Some(partitions.into_iter().zip(bounds).collect());
        }
        Ok(self.ends.clone().unwrap_or_default())
    }

    /// Omits the offsets of a previous target.
    fn fetch_committed(
        &mut self,
        sink: &SinkPlan,
        partitions: Vec<TopicPartition>,
    ) -> AttemptResult<BTreeMap<TopicPartition, SinkOffset>> {
        const POLL: Duration = Duration::from_millis(50);
        if partitions.is_empty() {
            return Ok(BTreeMap::new());
        }
        let group = sink.group.as_str();
        let client = match self.groups.remove(group) {
            Some(client) => client,
            None => (self.cluster).group(&format!("{}-progress", self.application_id), group, self.waker.clone())?,
        };
        let client = self.groups.entry(group.to_owned()).or_insert(client);
        let request = client.send(GroupRequest::fetch_offsets(partitions));
        for _ in 0..REQUEST_TIMEOUT.div_duration_f32(POLL) as u32 {
            match client
                .poll()
                .filter(|(id, _)| *id == request)
                .map(|(_, response)| response)
                .transpose()?
            {
                Some(GroupResponse::FetchOffsets(offsets)) => {
                    return Ok(offsets
                        .iter()
                        .filter(|o| !is_of_another_target(o, &sink.endpoint.description))
                        .map(|o| (o.partition.clone(), SinkOffset::from_committed(o)))
                        .into_map());
                }
                _ => self.waker.wait(POLL),
            }
        }
        Err(pending(&format!("the offsets of the group {group} cannot be read")))
    }

    fn not_caught_up(&self, key: &StatusKey) -> Failure {
        let error = self
            .statuses
            .lock()
            .get(key)
            .and_then(|status| status.last_error.clone());
        let cause = error.map(|error| format!(" (last error: {error})")).unwrap_or_default();
        pending(&format!("{key} has not caught up{cause}"))
    }
}
