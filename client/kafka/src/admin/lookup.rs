//! Non-blocking lookups of values that librdkafka does not expose: topic IDs, and end offsets of logs and leader
//! epochs.
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use kafka_protocol::messages::{
    BrokerId, ListOffsetsRequest, MetadataResponse, OffsetForLeaderEpochRequest,
    list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic},
    offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic},
};
use millstream_cluster::{ClusterError, Isolation, Result, TopicId, TopicPartition, internal::Waker};
use tokio::sync::{Mutex, oneshot};

use super::{LATEST, LIST_OFFSETS, by_leader, topic_ids};
use crate::{
    connection::{Shared, errors::malformed, metadata::topic_name},
    pool::{
        Pool,
        errors::{Call, broker_error},
    },
    wire::WireClient,
};

/// The supported versions. Before version 3, the request requires the ACLs of a broker.
const OFFSET_FOR_LEADER_EPOCH: (i16, i16) = (3, 4);
/// The delay before failed results are returned, so that the caller needs no backoff of its own.
const BACKOFF: Duration = Duration::from_millis(100);

/// An end offset to look up.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum EndOffsetQuery {
    Log(Isolation),
    /// The end of a leader epoch. The offset is negative if the leader does not know the epoch.
    Epoch(i32),
}

type Results<K, V> = Vec<(K, Result<V>)>;

/// Runs one lookup at a time on the I/O thread, and wakes the caller when it is done.
pub(crate) struct Lookup<K, V> {
    shared: Arc<Shared>,
    pool: Arc<Mutex<Pool>>,
    waker: Arc<dyn Waker>,
    pending: Option<oneshot::Receiver<Results<K, V>>>,
}

impl<K: Send + 'static, V: Send + 'static> Lookup<K, V> {
    pub(crate) fn new(wire: &WireClient, client_id: &str, waker: Arc<dyn Waker>) -> Self {
        Self {
            shared: wire.shared.clone(),
            pool: Arc::new(Mutex::new(Pool::new(wire.shared.settings.clone(), client_id))),
            waker,
            pending: None,
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.pending.is_none()
    }

    /// Takes the results, which are empty while the lookup is in flight.
    pub(crate) fn take(&mut self) -> Results<K, V> {
        match self.pending.as_mut().map(oneshot::Receiver::try_recv) {
            None | Some(Err(oneshot::error::TryRecvError::Empty)) => Vec::new(),
            Some(results) => {
                self.pending = None;
                results.unwrap_or_default()
            }
        }
    }

    fn spawn(&mut self, lookup: impl Future<Output = Results<K, V>> + Send + 'static) {
        let (sender, receiver) = oneshot::channel();
        let waker = self.waker.clone();
        self.pending = Some(receiver);
        self.shared.spawn(async move {
            let results = lookup.await;
            if results.iter().any(|(_, result)| result.is_err()) {
                tokio::time::sleep(BACKOFF).await;
            }
            if sender.send(results).is_ok() {
                waker.wake();
            }
        });
    }
}

pub(crate) type IdLookup = Lookup<TopicPartition, Option<TopicId>>;

impl IdLookup {
    pub(crate) fn start(&mut self, partitions: Vec<TopicPartition>) {
        let (pool, topics) = (self.pool.clone(), topics(partitions.iter()));
        self.spawn(async move {
            let metadata = metadata(&mut *pool.lock().await, &topics).await;
            let id = |topic: &str| topic_ids::find(metadata.as_ref().map_err(Clone::clone)?, topic);
            partitions
                .iter()
                .map(|partition| (partition.clone(), id(&partition.topic)))
                .collect()
        });
    }
}

pub(crate) type EndLookup = Lookup<(TopicPartition, EndOffsetQuery), i64>;

impl EndLookup {
    pub(crate) fn start(&mut self, wanted: Vec<(TopicPartition, EndOffsetQuery)>) {
        if wanted.is_empty() {
            return;
        }
        let (pool, topics) = (self.pool.clone(), topics(wanted.iter().map(|(partition, _)| partition)));
        self.spawn(async move {
            let mut pool = pool.lock().await;
            let metadata = metadata(&mut pool, &topics).await;
            let (mut results, mut unreachable) = (Vec::new(), BTreeMap::new());
            for one in wanted {
                let end = match &metadata {
                    Ok(metadata) => end(&mut pool, metadata, &one, &mut unreachable).await,
                    Err(error) => Err(error.clone()),
                };
                results.push((one, end));
            }
            results
        });
    }
}

fn topics<'a>(partitions: impl Iterator<Item = &'a TopicPartition>) -> BTreeSet<String> {
    partitions.map(|partition| partition.topic.to_string()).collect()
}

async fn metadata(pool: &mut Pool, topics: &BTreeSet<String>) -> Result<MetadataResponse> {
    pool.metadata(topics.iter().map(String::as_str)).await
}

/// Looks up one end offset. `unreachable` holds the brokers that have already failed in this lookup. They are not tried
/// again, so a dead broker costs one timeout instead of one per partition.
async fn end(
    pool: &mut Pool,
    metadata: &MetadataResponse,
    (partition, query): &(TopicPartition, EndOffsetQuery),
    unreachable: &mut BTreeMap<i32, ClusterError>,
) -> Result<i64> {
    let leader = by_leader(metadata, std::slice::from_ref(partition))?.into_keys().next();
    let leader = leader.ok_or_else(|| malformed("Metadata"))?;
    if let Some(error) = unreachable.get(&leader) {
        return Err(error.clone());
    }
    match request_end(pool, leader, partition, *query).await {
        Ok(Some((0, end))) => Ok(end),
        Ok(Some((code, _))) => Err(broker_error(
            Call::DescribeTopics,
            code,
            "looking up an end offset",
            None,
        )),
        Ok(None) => Err(malformed("an end offset")),
        Err(error) => Err(unreachable.entry(leader).or_insert(error).clone()),
    }
}

/// Requests one end offset from the leader. Returns the error code and the offset.
async fn request_end(
    pool: &mut Pool,
    leader: i32,
    partition: &TopicPartition,
    query: EndOffsetQuery,
) -> Result<Option<(i16, i64)>> {
    let (address, name) = (pool.broker(leader)?, topic_name(&partition.topic));
    match query {
        EndOffsetQuery::Log(isolation) => {
            let wanted = ListOffsetsPartition::default().with_partition_index(partition.partition);
            let topic = ListOffsetsTopic::default().with_name(name);
            let request = ListOffsetsRequest::default()
                .with_replica_id(BrokerId(-1))
                .with_isolation_level(i8::from(isolation == Isolation::ReadCommitted))
                .with_topics(vec![topic.with_partitions(vec![wanted.with_timestamp(LATEST)])]);
            let response = pool.request(&address, &request, LIST_OFFSETS).await?;
            let found = response.topics.first().and_then(|topic| topic.partitions.first());
            Ok(found.map(|found| (found.error_code, found.offset)))
        }
        EndOffsetQuery::Epoch(epoch) => {
            let wanted = OffsetForLeaderPartition::default().with_partition(partition.partition);
            let topic = OffsetForLeaderTopic::default().with_topic(name);
            let request = OffsetForLeaderEpochRequest::default()
                .with_replica_id(BrokerId(-1))
                .with_topics(vec![topic.with_partitions(vec![wanted.with_leader_epoch(epoch)])]);
            let response = pool.request(&address, &request, OFFSET_FOR_LEADER_EPOCH).await?;
            let found = response.topics.first().and_then(|topic| topic.partitions.first());
            Ok(found.map(|found| (found.error_code, found.end_offset)))
        }
    }
}
