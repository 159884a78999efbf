//! The admin client: creates, describes and deletes topics, lists offsets and purges records.
//!
//! Calls block, so they must stay off the record path.
mod auto_create;
pub(crate) mod groups;
#[cfg(feature = "rdkafka")]
pub(crate) mod lookup;
mod topic_configs;
mod topic_ids;

use std::{
    collections::BTreeMap,
    sync::{Arc, mpsc},
    time::{Duration, Instant},
};

use futures::{FutureExt, future::BoxFuture};
use kafka_protocol::{
    messages::{
        BrokerId, CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest, ListOffsetsRequest, MetadataResponse,
        create_topics_request::{CreatableTopic, CreatableTopicConfig},
        delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic},
        delete_topics_request::DeleteTopicState,
        list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic},
    },
    protocol::StrBytes,
};
use millstream_cluster::{
    Admin, ErrorClass, Isolation, Replication, Result, TopicId, TopicInfo, TopicPartition,
    internal::{Throttling, codes::*},
};
use tokio::sync::Mutex;

use crate::{
    connection::{
        Shared,
        codes::warn_of_retry,
        errors::{malformed, retry},
        metadata::{self, topic_name},
    },
    pool::{
        Pool,
        errors::{Call, broker_error, with_partition},
        leaders::Leaders,
    },
};

// The lowest and highest supported version of each API. All these versions identify topics by name.
const CREATE_TOPICS: (i16, i16) = (2, 7);
const DELETE_TOPICS: (i16, i16) = (1, 6);
/// The first DeleteTopics version that takes `DeleteTopicState` entries instead of names.
const FIRST_VERSION_WITH_STATES: i16 = 6;
const LIST_OFFSETS: (i16, i16) = (2, 7);
const DELETE_RECORDS: (i16, i16) = (1, 2);

const EARLIEST: i64 = -2;
const LATEST: i64 = -1;
const CONSUMER: BrokerId = BrokerId(-1);
/// The replica ID of a client that also sees the offsets beyond the high watermark.
const DEBUGGING_CONSUMER: BrokerId = BrokerId(-2);
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

pub(crate) struct WireAdmin {
    pool: Arc<Mutex<Pool>>,
    leaders: Arc<Leaders>,
    shared: Arc<Shared>,
    /// The delays of this client alone. Those of a busy consumer must not keep a call to a dead broker from ending.
    throttling: Throttling,
}

impl WireAdmin {
    pub(crate) fn new(shared: Arc<Shared>, client_id: &str) -> Self {
        let mut settings = shared.settings.clone();
        settings.throttling = settings.throttling.part();
        let (throttling, pool) = (settings.throttling.clone(), Pool::new(settings, client_id));
        Self {
            throttling,
            leaders: pool.leaders.clone(),
            pool: Arc::new(Mutex::new(pool)),
            shared,
        }
    }

    /// Runs `operation` on the I/O thread, and retries transient errors until `limit` has elapsed. Throttled time does
    /// not count, except that THROTTLING_QUOTA_EXCEEDED is returned after `limit` in real time: a quota can take hours
    /// to admit all topics, so the caller must get the chance to stop.
    pub(crate) fn run<A: Send + Sync + 'static, T: Send + 'static>(
        &self,
        limit: Duration,
        arguments: A,
        operation: impl for<'a> Fn(&'a mut Pool, &'a A) -> BoxFuture<'a, Result<T>> + Send + 'static,
    ) -> Result<T> {
        let (sender, receiver) = mpsc::sync_channel(1);
        let pool = self.pool.clone();
        let (began, stopwatch) = (Instant::now(), self.throttling.stopwatch());
        let own = stopwatch.clone();
        let has_time = move |code| match code {
            THROTTLING_QUOTA_EXCEEDED => began.elapsed() + RETRY_BACKOFF < limit,
            _ => own.elapsed() + RETRY_BACKOFF < limit,
        };
        self.shared.spawn(async move {
            let mut pool = pool.lock().await;
            let response = loop {
                match operation(&mut pool, &arguments).await {
                    Err(error) if error.class == ErrorClass::Retry && has_time(error.code) => {
                        if error.code == UNKNOWN_SERVER_ERROR {
                            warn_of_retry(&error.message);
                        }
                        tokio::time::sleep(RETRY_BACKOFF).await;
                    }
                    response => break response,
                }
            };
            // The caller may have timed out.
            let _ = sender.send(response);
        });
        // Wait 200 ms longer than `limit`, so that the operation can return its own, more specific error.
        while let Some(left) = (limit + Duration::from_millis(200)).checked_sub(stopwatch.elapsed()) {
            match receiver.recv_timeout(left.max(RETRY_BACKOFF)) {
                Ok(response) => return response,
                Err(mpsc::RecvTimeoutError::Timeout) => {}
                Err(mpsc::RecvTimeoutError::Disconnected) => break,
            }
        }
        let timed_out = |_| {
            Err(retry(
                TIMED_OUT,
                format!("the cluster did not respond within {limit:?}"),
            ))
        };
        receiver.try_recv().unwrap_or_else(timed_out)
    }
}

async fn partition_counts(pool: &mut Pool, topics: &[String]) -> Result<Vec<(String, i32)>> {
    let metadata = pool.metadata(topics.iter().map(String::as_str)).await?;
    let mut counts = Vec::new();
    for topic in &metadata.topics {
        let name = topic.name.as_ref().map(|name| name.to_string()).unwrap_or_default();
        match i32::from(topic.error_code) {
            // The topic is being created, and its partition count is not known yet.
            LEADER_NOT_AVAILABLE if topic.partitions.is_empty() => {
                return Err(retry(LEADER_NOT_AVAILABLE, format!("topic {name} has no leaders yet")));
            }
            0 | LEADER_NOT_AVAILABLE => counts.push((name, i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX))),
            UNKNOWN_TOPIC_OR_PARTITION => {}
            code => return Err(broker_error(Call::DescribeTopics, code, &format!("topic {name}"), None)),
        }
    }
    Ok(counts)
}

async fn replication(pool: &mut Pool, topics: &[String]) -> Result<Replication> {
    let metadata = pool.metadata(topics.iter().map(String::as_str)).await?;
    let replicas = metadata.topics.iter().filter_map(|topic| {
        let fewest = topic.partitions.iter().map(|p| p.replica_nodes.len()).min()?;
        Some((topic.name.as_ref()?.to_string(), fewest))
    });
    Ok(Replication {
        brokers: metadata.brokers.len(),
        replicas: replicas.collect(),
    })
}

async fn unwritable_topics(pool: &mut Pool, topics: &[String]) -> Result<Vec<String>> {
    /// The bits of ACL operations.
    const WRITE: i32 = 1 << 4;
    const DESCRIBE: i32 = 1 << 8;
    let request = metadata::request(topics.iter().map(String::as_str)).with_include_topic_authorized_operations(true);
    let mut found = pool.request_metadata(request).await?.topics;
    // A broker that describes a topic but omits `DESCRIBE` does not report operations.
    found.retain(|topic| {
        i32::from(topic.error_code) == TOPIC_AUTHORIZATION_FAILED
            || topic.topic_authorized_operations & (WRITE | DESCRIBE) == DESCRIBE
    });
    Ok(found
        .into_iter()
        .filter_map(|topic| Some(topic.name?.to_string()))
        .collect())
}

fn create_topics_request(topics: &[TopicInfo], limit: Duration) -> CreateTopicsRequest {
    let topics = topics.iter().map(|topic| {
        let configs = topic.configs.iter().map(|(name, value)| {
            CreatableTopicConfig::default()
                .with_name(StrBytes::from_string(name.clone()))
                .with_value(Some(StrBytes::from_string(value.clone())))
        });
        CreatableTopic::default()
            .with_name(topic_name(&topic.name))
            // -1 selects the broker's default.
            .with_num_partitions(if topic.partitions > 0 { topic.partitions } else { -1 })
            .with_replication_factor(if topic.replication_factor > 0 { topic.replication_factor } else { -1 })
            .with_configs(configs.collect())
    });
    CreateTopicsRequest::default()
        .with_topics(topics.collect())
        .with_timeout_ms(millis(limit))
}

async fn create_topics(pool: &mut Pool, topics: &[TopicInfo], limit: Duration) -> Result<()> {
    let request = create_topics_request(topics, limit);
    let controller = pool.controller().await?;
    for topic in pool.request(&controller, &request, CREATE_TOPICS).await?.topics {
        if !matches!(i32::from(topic.error_code), 0 | TOPIC_ALREADY_EXISTS) {
            let what = format!("creating topic {}", &*topic.name.0);
            let detail = topic.error_message.as_deref();
            return Err(broker_error(Call::CreateTopics, topic.error_code, &what, detail));
        }
    }
    // Brokers learn of a new topic shortly after the controller has created it.
    let names: Vec<String> = topics.iter().map(|topic| topic.name.clone()).collect();
    let seen = partition_counts(pool, &names).await?;
    for name in &names {
        if !seen.iter().any(|(found, _)| found == name) {
            let message = format!("topic {name} is not in the metadata yet");
            return Err(retry(UNKNOWN_TOPIC_OR_PARTITION, message));
        }
    }
    Ok(())
}

fn delete_topics_request(version: i16, topics: &[String], limit: Duration) -> DeleteTopicsRequest {
    let request = DeleteTopicsRequest::default().with_timeout_ms(millis(limit));
    let names = topics.iter().map(|name| topic_name(name));
    if version < FIRST_VERSION_WITH_STATES {
        return request.with_topic_names(names.collect());
    }
    let states = names.map(|name| DeleteTopicState::default().with_name(Some(name)));
    request.with_topics(states.collect())
}

async fn delete_topics(pool: &mut Pool, topics: &[String], limit: Duration) -> Result<()> {
    let controller = pool.controller().await?;
    let connection = pool.connection_to(&controller).await?;
    let version = connection.version::<DeleteTopicsRequest>(DELETE_TOPICS)?;
    let request = delete_topics_request(version, topics, limit);
    for topic in pool.request(&controller, &request, (version, version)).await?.responses {
        if !matches!(i32::from(topic.error_code), 0 | UNKNOWN_TOPIC_OR_PARTITION) {
            let name = topic.name.as_ref().map(|name| name.to_string()).unwrap_or_default();
            let what = format!("deleting topic {name}");
            let detail = topic.error_message.as_deref();
            return Err(broker_error(Call::DeleteTopics, topic.error_code, &what, detail));
        }
    }
    Ok(())
}

fn millis(limit: Duration) -> i32 {
    i32::try_from(limit.as_millis()).unwrap_or(i32::MAX)
}

/// Partition numbers by topic.
type Partitions = BTreeMap<Arc<str>, Vec<i32>>;

pub(crate) fn by_leader(
    metadata: &MetadataResponse,
    partitions: &[TopicPartition],
) -> Result<BTreeMap<i32, Partitions>> {
    let mut leaders: BTreeMap<i32, Partitions> = BTreeMap::new();
    for wanted in partitions {
        let topic = metadata
            .topics
            .iter()
            .find(|t| t.name.as_ref().is_some_and(|name| **name == *wanted.topic));
        let topic = topic.ok_or_else(|| malformed("Metadata"))?;
        let found = topic
            .partitions
            .iter()
            .find(|partition| partition.partition_index == wanted.partition);
        let failed = |code: i32, what: &str| {
            let error = broker_error(Call::DescribeTopics, code, what, None);
            with_partition(error, &wanted.topic, wanted.partition)
        };
        let leader = match (i32::from(topic.error_code), found) {
            (0 | LEADER_NOT_AVAILABLE, Some(found)) if found.leader_id.0 >= 0 => found.leader_id.0,
            (0 | LEADER_NOT_AVAILABLE, Some(_)) => return Err(failed(LEADER_NOT_AVAILABLE, "no leader")),
            (0, None) => return Err(failed(UNKNOWN_TOPIC_OR_PARTITION, "no such partition")),
            (code, _) => return Err(failed(code, "finding the leader")),
        };
        leaders
            .entry(leader)
            .or_default()
            .entry(wanted.topic.clone())
            .or_default()
            .push(wanted.partition);
    }
    Ok(leaders)
}

/// Lists the offset of each partition at a timestamp, or at `EARLIEST` or `LATEST`. The result is in the order of
/// `partitions`. Without an `isolation`, it includes records that are not replicated yet.
async fn list_offsets(
    pool: &mut Pool,
    partitions: &[TopicPartition],
    isolation: Option<Isolation>,
    at: i64,
) -> Result<Vec<i64>> {
    if let Some(leaders) = pool.leaders.of(partitions, Instant::now())
        && let Ok(offsets) = ask_leaders(pool, (partitions, &leaders), isolation, at).await
    {
        return Ok(offsets);
    }
    // This names the partition that has no leader, and the reason.
    by_leader(&pool.metadata(names(partitions)).await?, partitions)?;
    let leaders = pool
        .leaders
        .of(partitions, Instant::now())
        .ok_or_else(|| malformed("Metadata"))?;
    ask_leaders(pool, (partitions, &leaders), isolation, at).await
}

/// `leaders` has the node and the epoch of each partition's leader.
async fn ask_leaders(
    pool: &mut Pool,
    (partitions, leaders): (&[TopicPartition], &[(i32, i32)]),
    isolation: Option<Isolation>,
    at: i64,
) -> Result<Vec<i64>> {
    let mut requests = BTreeMap::<i32, BTreeMap<&str, Vec<_>>>::new();
    for (wanted, (node, epoch)) in partitions.iter().zip(leaders) {
        // A follower also responds to a debugging consumer. The epoch makes a former leader reject the request.
        let partition = ListOffsetsPartition::default()
            .with_partition_index(wanted.partition)
            .with_current_leader_epoch(if isolation.is_none() { *epoch } else { -1 })
            .with_timestamp(at);
        (requests.entry(*node).or_default().entry(&wanted.topic).or_default()).push(partition);
    }
    let mut offsets = BTreeMap::new();
    for (leader, topics) in requests {
        let topics = topics.into_iter().map(|(name, partitions)| {
            ListOffsetsTopic::default()
                .with_name(topic_name(name))
                .with_partitions(partitions)
        });
        let request = ListOffsetsRequest::default()
            .with_replica_id(if isolation.is_some() {
                CONSUMER
            } else {
                DEBUGGING_CONSUMER
            })
            .with_isolation_level(i8::from(isolation == Some(Isolation::ReadCommitted)))
            .with_topics(topics.collect());
        let address = pool.broker(leader)?;
        let response = pool.request(&address, &request, LIST_OFFSETS).await?;
        for topic in &response.topics {
            for partition in &topic.partitions {
                if partition.error_code != 0 {
                    let error = broker_error(Call::ListOffsets, partition.error_code, "listing offsets", None);
                    return Err(with_partition(error, &topic.name, partition.partition_index));
                }
                let key = TopicPartition::new(&*topic.name.0, partition.partition_index);
                offsets.insert(key, partition.offset);
            }
        }
    }
    let offset = |partition: &TopicPartition| offsets.get(partition).copied().ok_or_else(|| malformed("ListOffsets"));
    partitions.iter().map(offset).collect()
}

async fn delete_records(pool: &mut Pool, below: &BTreeMap<TopicPartition, i64>, limit: Duration) -> Result<()> {
    let partitions: Vec<_> = below.keys().cloned().collect();
    let metadata = pool.metadata(names(&partitions)).await?;
    for (leader, topics) in by_leader(&metadata, &partitions)? {
        let topics = topics.iter().map(|(name, indexes)| {
            let indexes = indexes.iter().filter_map(|&partition| {
                let offset = *below.get(&TopicPartition::new(name.clone(), partition))?;
                Some(
                    DeleteRecordsPartition::default()
                        .with_partition_index(partition)
                        .with_offset(offset),
                )
            });
            DeleteRecordsTopic::default()
                .with_name(topic_name(name))
                .with_partitions(indexes.collect())
        });
        let request = DeleteRecordsRequest::default()
            .with_topics(topics.collect())
            .with_timeout_ms(millis(limit));
        let address = pool.broker(leader)?;
        let response = pool.request(&address, &request, DELETE_RECORDS).await?;
        for topic in &response.topics {
            if let Some(partition) = topic.partitions.iter().find(|partition| partition.error_code != 0) {
                let error = broker_error(Call::DeleteRecords, partition.error_code, "deleting records", None);
                return Err(with_partition(error, &topic.name, partition.partition_index));
            }
        }
    }
    Ok(())
}

/// Returns the distinct topics of the partitions.
fn names(partitions: &[TopicPartition]) -> Vec<&str> {
    let mut names: Vec<&str> = partitions.iter().map(|partition| &*partition.topic).collect();
    names.sort_unstable();
    names.dedup();
    names
}

impl WireAdmin {
    fn describe_settings(
        &mut self,
        topics: &[String],
        names: &[&str],
        timeout: Duration,
    ) -> Result<Vec<Option<String>>> {
        let wanted = (topics.to_vec(), Vec::from_iter(names.iter().map(ToString::to_string)));
        let values = self.run(timeout, wanted, move |pool, wanted| {
            topic_configs::describe(pool, &wanted.0, &wanted.1).boxed()
        });
        match values {
            Err(error) if error.code == UNSUPPORTED_VERSION => {
                self.shared.settings.describe_configs_warning.call_once(|| {
                    tracing::warn!(
                        %error,
                        "the cluster does not offer DescribeConfigs, so the settings of topics are neither checked nor \
                         used, and no ACL changes that; docs/providers.md lists the effects"
                    );
                });
                Ok(vec![None; topics.len() * names.len()])
            }
            values => values,
        }
    }
}

impl Admin for WireAdmin {
    fn cluster_id(&mut self, timeout: Duration) -> Result<Option<String>> {
        self.run(timeout, (), |pool, ()| {
            async move {
                let metadata = pool.metadata([]).await?;
                Ok(metadata.cluster_id.map(|id| id.to_string()))
            }
            .boxed()
        })
    }

    fn topic_ids(&mut self, topics: &[String], timeout: Duration) -> Result<Vec<Option<TopicId>>> {
        self.run(timeout, topics.to_vec(), |pool, topics| {
            topic_ids::all(pool, topics).boxed()
        })
    }

    fn topic_setting(&mut self, topics: &[String], name: &str, timeout: Duration) -> Result<Vec<Option<String>>> {
        self.describe_settings(topics, &[name], timeout)
    }

    fn topic_settings(&mut self, topic: &str, names: &[&str], timeout: Duration) -> Result<Vec<Option<String>>> {
        self.describe_settings(&[topic.to_owned()], names, timeout)
    }

    fn partition_counts(&mut self, topics: &[String], timeout: Duration) -> Result<Vec<(String, i32)>> {
        self.run(timeout, topics.to_vec(), move |pool, topics| {
            partition_counts(pool, topics).boxed()
        })
    }

    fn auto_create_topics(&mut self, topics: &[String], timeout: Duration) -> Result<Vec<String>> {
        self.run(timeout, topics.to_vec(), |pool, topics| {
            auto_create::request(pool, topics.clone()).boxed()
        })
    }

    fn set_topic_configs(&mut self, topic: &str, configs: &[(String, String)], timeout: Duration) -> Result<()> {
        let (topic, configs) = (topic.to_owned(), configs.to_vec());
        self.run(timeout, (topic, configs), move |pool, (topic, configs)| {
            topic_configs::set(pool, topic_configs::TOPIC, topic, configs).boxed()
        })
    }

    fn broker_setting(&mut self, name: &str, timeout: Duration) -> Result<Option<String>> {
        self.run(timeout, name.to_owned(), |pool, name| {
            topic_configs::describe_broker(pool, name).boxed()
        })
    }

    fn replication(&mut self, topics: &[String], timeout: Duration) -> Result<Replication> {
        self.run(timeout, topics.to_vec(), move |pool, topics| {
            replication(pool, topics).boxed()
        })
    }

    fn unwritable_topics(&mut self, topics: &[String], timeout: Duration) -> Result<Vec<String>> {
        self.run(timeout, topics.to_vec(), move |pool, topics| {
            unwritable_topics(pool, topics).boxed()
        })
    }

    /// Leaves existing topics unchanged. Returns once every topic appears in the metadata.
    fn create_topics(&mut self, topics: &[TopicInfo], timeout: Duration) -> Result<()> {
        self.run(timeout, topics.to_vec(), move |pool, topics| {
            create_topics(pool, topics, timeout).boxed()
        })
    }

    fn topics(&mut self, timeout: Duration) -> Result<Vec<String>> {
        self.run(timeout, (), |pool, ()| {
            async move {
                let metadata = pool.all_metadata().await?;
                let names = metadata.topics.iter().filter_map(|topic| topic.name.as_ref());
                Ok(names.map(|name| name.to_string()).collect())
            }
            .boxed()
        })
    }

    /// Ignores topics that do not exist.
    fn delete_topics(&mut self, topics: &[String], timeout: Duration) -> Result<()> {
        self.run(timeout, topics.to_vec(), move |pool, topics| {
            delete_topics(pool, topics, timeout).boxed()
        })
    }

    fn offsets(
        &mut self,
        partitions: &[TopicPartition],
        isolation: Isolation,
        timeout: Duration,
    ) -> Result<Vec<(i64, i64)>> {
        self.run(timeout, partitions.to_vec(), move |pool, partitions| {
            async move {
                let first = list_offsets(pool, partitions, Some(isolation), EARLIEST).await?;
                let end = list_offsets(pool, partitions, Some(isolation), LATEST).await?;
                Ok(first.into_iter().zip(end).collect())
            }
            .boxed()
        })
    }

    fn high_watermarks(&mut self, partitions: &[TopicPartition], timeout: Duration) -> Result<Vec<i64>> {
        self.run(timeout, partitions.to_vec(), |pool, partitions| {
            list_offsets(pool, partitions, Some(Isolation::ReadUncommitted), LATEST).boxed()
        })
    }

    fn log_end_offsets(&mut self, partitions: &[TopicPartition], timeout: Duration) -> Result<Vec<i64>> {
        self.run(timeout, partitions.to_vec(), |pool, partitions| {
            list_offsets(pool, partitions, None, LATEST).boxed()
        })
    }

    fn has_new_leader(&self, partitions: &[TopicPartition], within: Duration) -> bool {
        self.leaders
            .moved_at(partitions)
            .is_some_and(|at| at.elapsed() < within)
    }

    fn offsets_since(
        &mut self,
        partitions: &[TopicPartition],
        since_ms: i64,
        timeout: Duration,
    ) -> Result<Vec<Option<i64>>> {
        let partitions = partitions.to_vec();
        // ListOffsets reserves negative timestamps for special values.
        let since_ms = since_ms.max(0);
        self.run(timeout, partitions, move |pool, partitions| {
            async move {
                let found = list_offsets(pool, partitions, Some(Isolation::ReadUncommitted), since_ms).await?;
                Ok(found
                    .into_iter()
                    .map(|offset| (offset >= 0).then_some(offset))
                    .collect())
            }
            .boxed()
        })
    }

    fn delete_records(&mut self, below: &[(TopicPartition, i64)], timeout: Duration) -> Result<()> {
        let below: BTreeMap<_, _> = below.iter().cloned().collect();
        self.run(timeout, below, move |pool, below| {
            delete_records(pool, below, timeout).boxed()
        })
    }
}
