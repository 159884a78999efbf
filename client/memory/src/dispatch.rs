//! [`MemoryCluster`], the handle through which every request reaches the broker state.
use std::sync::{Arc, Mutex, PoisonError};

use millstream_cluster::{ErrorClass, OffsetToCommit, Result, TopicInfo, TopicPartition};

use crate::{
    broker::Broker,
    clock::{Clock, SystemClock},
    config::MemoryClusterConfig,
    errors::NetworkError,
    request_kind::RequestKind,
    transport::{Delivery, Network},
};

/// A cluster in this process. Clones are handles to the same cluster.
#[derive(Clone)]
pub struct MemoryCluster {
    shared: Arc<Shared>,
    /// The simulated network, or `None` if requests and responses are delivered immediately.
    network: Option<Arc<dyn Network>>,
}
millstream_record::opaque_debug!(MemoryCluster);

struct Shared {
    /// The cluster ID, which is generated on first use.
    id: String,
    broker: Mutex<Broker>,
    clock: Arc<dyn Clock>,
}

/// A request that can stay in flight on a simulated network. It is applied to the cluster atomically.
pub(crate) trait Request {
    type Response;
    fn kind(&self) -> RequestKind;
    fn apply(self, broker: &mut Broker, now_ms: i64) -> Result<Self::Response>;
    /// Describes the request for traces, without payloads.
    fn describe(&self) -> String;
}

impl MemoryCluster {
    /// Creates a cluster with default settings and the system clock.
    #[must_use]
    pub fn new() -> Self {
        Self::with(MemoryClusterConfig::default(), Arc::new(SystemClock::new()))
    }

    /// Creates a cluster with the given settings and clock.
    #[must_use]
    pub fn with(config: MemoryClusterConfig, clock: Arc<dyn Clock>) -> Self {
        // Start the topic IDs at a random number, so that they differ between clusters. A sink's target, such as a
        // database, can outlive this cluster, and it identifies records by topic ID and offset.
        Self::with_topic_ids_after(uuid::Uuid::new_v4().as_u64_pair().1 >> 1, config, clock)
    }

    /// Creates a cluster with reproducible cluster and topic IDs, for simulations.
    #[doc(hidden)]
    pub fn with_topic_ids_after(last_id: u64, config: MemoryClusterConfig, clock: Arc<dyn Clock>) -> Self {
        let broker = Mutex::new(Broker::new(config, last_id, clock.now_ms()));
        MemoryCluster {
            shared: Arc::new(Shared {
                id: uuid::Builder::from_random_bytes(u128::from(last_id).to_le_bytes())
                    .into_uuid()
                    .to_string(),
                broker,
                clock,
            }),
            network: None,
        }
    }

    /// Returns a handle to the same cluster whose requests cross `network`.
    #[doc(hidden)]
    pub fn through(&self, network: Arc<dyn Network>) -> Self {
        MemoryCluster {
            shared: self.shared.clone(),
            network: Some(network),
        }
    }

    /// Returns the unique cluster ID.
    pub(crate) fn id(&self) -> &str {
        &self.shared.id
    }

    pub(crate) fn network(&self) -> Option<&dyn Network> {
        self.network.as_deref()
    }

    /// Sends a blocking request. Requests that can stay in flight use [`Link::call`](crate::transport::Link::call).
    pub(crate) fn dispatch<T>(&self, kind: RequestKind, work: impl FnOnce(&mut Broker) -> Result<T>) -> Result<T> {
        let serve = || self.serve(kind, |broker, _| work(broker));
        match self.network.as_ref().map_or(Delivery::Answered, |n| n.fate(kind)) {
            Delivery::Answered => serve(),
            Delivery::RequestLost => Err(NetworkError::TimedOut.error(ErrorClass::Retry)),
            Delivery::AnswerLost => serve().and(Err(NetworkError::TimedOut.error(ErrorClass::Retry))),
        }
    }

    /// Returns the partition count of a topic, as one admin request.
    pub(crate) fn request_partition_count(&self, topic: &str) -> Result<usize> {
        self.dispatch(RequestKind::Admin, |broker| {
            Ok(broker.topics.require_topic(topic)?.partitions.len())
        })
    }

    /// Applies a request that has arrived.
    pub(crate) fn apply<R: Request>(&self, request: R) -> Result<R::Response> {
        self.serve(request.kind(), |broker, now_ms| request.apply(broker, now_ms))
    }

    /// Counts a request, runs the timers that are due, and then calls `work` with the broker and the time.
    pub(crate) fn serve<T>(&self, kind: RequestKind, work: impl FnOnce(&mut Broker, i64) -> T) -> T {
        let now_ms = self.now_ms();
        self.with_broker(|broker| {
            *broker.requests.entry(kind).or_default() += 1;
            broker.run_timers(now_ms);
            work(broker, now_ms)
        })
    }

    /// Runs `work` under the lock. Wakers are called after the lock is released, so that they may call the cluster.
    pub(crate) fn with_broker<T>(&self, work: impl FnOnce(&mut Broker) -> T) -> T {
        let (response, to_wake) = {
            // Only a violated internal invariant panics under the lock, and the state stays readable.
            let mut broker = self.shared.broker.lock().unwrap_or_else(PoisonError::into_inner);
            let response = work(&mut broker);
            (response, std::mem::take(&mut broker.to_wake))
        };
        for waker in to_wake {
            waker.wake();
        }
        response
    }

    pub(crate) fn now_ms(&self) -> i64 {
        self.shared.clock.now_ms()
    }

    /// Returns whether the clock advances automatically.
    pub(crate) fn is_in_real_time(&self) -> bool {
        self.shared.clock.is_real()
    }

    pub(crate) fn downgrade(&self) -> impl Fn() -> Option<MemoryCluster> + Send + 'static {
        let shared = Arc::downgrade(&self.shared);
        move || {
            Some(MemoryCluster {
                shared: shared.upgrade()?,
                network: None,
            })
        }
    }

    pub(crate) fn allocate_client_id(&self) -> u64 {
        self.with_broker(Broker::next_client_id)
    }

    /// Returns the number of requests of a kind since the cluster was created.
    #[must_use]
    pub fn requests(&self, kind: RequestKind) -> u64 {
        self.with_broker(|broker| broker.requests.get(&kind).copied().unwrap_or(0))
    }

    /// Runs the timers that are due, as every request does. Call it after advancing a manual clock.
    pub fn run_timers(&self) {
        let now_ms = self.now_ms();
        self.with_broker(|broker| broker.run_timers(now_ms));
    }

    /// Returns the time of the next timer, in milliseconds on the cluster's clock.
    #[must_use]
    pub fn next_timer_ms(&self) -> i64 {
        self.with_broker(|broker| broker.next_timer_ms())
    }

    /// Applies retention and compaction to every partition now, and deletes groups that have neither members nor
    /// offsets.
    pub fn clean_logs(&self) {
        let now_ms = self.now_ms();
        self.with_broker(|broker| broker.clean_logs(now_ms));
    }

    /// Like `clean_logs`, but uses `latest_ms` as the time if it is earlier than the clock. Retention then does not
    /// delete records only because their timestamps are far behind the clock.
    #[doc(hidden)]
    pub fn clean_logs_as_of(&self, latest_ms: i64) {
        let now_ms = self.now_ms().min(latest_ms);
        self.with_broker(|broker| broker.clean_logs(now_ms));
    }

    /// Creates a topic, like `Admin::create_topics` but without a client.
    ///
    /// A topic without any setting has no retention, so that tests can use small timestamps. Any other has Kafka's week by default.
    pub fn create_topic(&self, name: &str, partitions: i32, configs: &[(&str, &str)]) -> Result<()> {
        let info = TopicInfo::new(name, partitions, -1, configs);
        self.with_broker(|broker| broker.topics.create(&info, broker.config.default_partitions))
    }

    /// Adds partitions to a topic until it has `count`.
    pub fn add_partitions(&self, topic: &str, count: i32) -> Result<()> {
        self.with_broker(|broker| broker.topics.add_partitions(topic, count))
    }

    /// Removes the records of a partition from offset `end` on, as an unclean leader election does. Open consumers that have
    /// read past `end` get [`LOG_TRUNCATED`](millstream_cluster::ClusterError::LOG_TRUNCATED).
    pub fn truncate(&self, topic: &str, partition: i32, end: i64) -> Result<()> {
        let partition = TopicPartition::new(topic, partition);
        self.with_broker(|broker| {
            broker.topics.log_mut(&partition)?.0.truncate(end)?;
            broker.wake_consumers(&partition, true);
            Ok(())
        })
    }

    /// Removes committed offsets of a group, as a broker does after `offsets.retention.minutes`.
    pub fn expire_offsets(&self, group: &str, partitions: &[TopicPartition]) {
        self.with_broker(|broker| broker.groups.expire_offsets(group, partitions));
    }

    /// Returns the settings of a topic sorted by name, or `None` if it does not exist.
    #[must_use]
    pub fn topic_configs(&self, topic: &str) -> Option<Vec<(String, String)>> {
        self.with_broker(|broker| {
            let topic = broker.topics.get(topic)?;
            Some(topic.config.raw.iter().map(|(k, v)| (k.clone(), v.clone())).collect())
        })
    }

    /// Returns the sorted names of all topics.
    #[must_use]
    pub fn topics(&self) -> Vec<String> {
        self.with_broker(|broker| broker.topics.names())
    }

    /// Returns the sorted transactional IDs that have an open transaction.
    #[must_use]
    pub fn open_transactions(&self) -> Vec<String> {
        self.with_broker(|broker| broker.transactions.open_ids())
    }

    /// Returns all transactional IDs that have been used, sorted.
    #[doc(hidden)]
    pub fn transactional_ids(&self) -> Vec<String> {
        self.with_broker(|broker| broker.transactions.ids())
    }

    /// Returns the last offset, producer ID and epoch of each batch of a partition, in offset order.
    #[doc(hidden)]
    pub fn writers(&self, partition: &TopicPartition) -> Result<Vec<(i64, i64, i16)>> {
        self.with_broker(|broker| {
            let entries = broker.topics.log(partition)?.entries.iter();
            Ok(entries.map(|e| (e.last_offset, e.producer_id, e.epoch)).collect())
        })
    }

    /// Returns the numbers of member sessions and of transactions that have timed out.
    #[must_use]
    pub fn timed_out(&self) -> (u64, u64) {
        self.with_broker(|broker| (broker.groups.sessions_expired, broker.transactions.timed_out))
    }

    /// Returns the group's committed offsets in partition order, excluding those of open transactions.
    #[must_use]
    pub fn committed_offsets(&self, group: &str) -> Vec<OffsetToCommit> {
        self.with_broker(|broker| broker.groups.committed(group))
    }

    /// Deletes a group with its offsets and topology. Fails if it has members.
    pub fn delete_group(&self, group: &str) -> Result<()> {
        self.with_broker(|broker| broker.groups.delete(group))
    }
}

impl Default for MemoryCluster {
    fn default() -> Self {
        Self::new()
    }
}
