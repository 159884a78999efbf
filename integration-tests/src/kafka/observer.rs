//! The `Observer`: a Kafka client, independent of Millstream, that creates topics, produces and inspects the cluster.
use std::time::{Duration, Instant};

use rdkafka::admin::{
    AdminClient, AdminOptions, AlterConfig, NewPartitions, NewTopic, ResourceSpecifier, TopicReplication,
};
use rdkafka::client::DefaultClientContext;
use rdkafka::config::ClientConfig;
use rdkafka::consumer::BaseConsumer;
use rdkafka::error::RDKafkaErrorCode;
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::metadata::Metadata;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Offset, TopicPartitionList};

use millstream_test_broker::{Context, HarnessError, Result};

const LIMIT: Duration = Duration::from_secs(30);

/// A record to produce.
#[derive(Clone, Debug, Default)]
pub struct NewRecord {
    /// The partition. If `None`, it is chosen by the murmur2 hash of the key, as in the Java client.
    pub partition: Option<i32>,
    /// Key.
    pub key: Option<Vec<u8>>,
    /// Value; `None` is a tombstone.
    pub value: Option<Vec<u8>>,
    /// The timestamp in milliseconds since the epoch, or `None` for the current time.
    pub timestamp_ms: Option<i64>,
    /// Headers in order.
    pub headers: Vec<(String, Option<Vec<u8>>)>,
}

impl NewRecord {
    /// A record with a key and a value.
    pub fn new(key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> Self {
        Self {
            key: Some(key.into()),
            value: Some(value.into()),
            ..Self::default()
        }
    }

    /// Sets the timestamp, in milliseconds since the epoch.
    #[must_use]
    pub fn at_ms(mut self, timestamp_ms: i64) -> Self {
        self.timestamp_ms = Some(timestamp_ms);
        self
    }

    /// Sets the partition.
    #[must_use]
    pub fn to_partition(mut self, partition: i32) -> Self {
        self.partition = Some(partition);
        self
    }
}

/// A client based on the `rdkafka` crate. Every call blocks, for at most 30 s unless documented otherwise.
pub struct Observer {
    bootstrap: String,
    admin: AdminClient<DefaultClientContext>,
    runtime: tokio::runtime::Runtime,
}

impl Observer {
    /// Creates a client, which connects on first use.
    pub fn new(bootstrap: &str) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .context(|| "making a runtime".to_owned())?;
        // Creating the admin client requires a runtime context.
        let _entered = runtime.enter();
        let admin = base_config(bootstrap)
            .create()
            .context(|| "making an admin client".to_owned())?;
        drop(_entered);
        Ok(Self {
            bootstrap: bootstrap.to_owned(),
            admin,
            runtime,
        })
    }

    pub(super) fn config(&self) -> ClientConfig {
        base_config(&self.bootstrap)
    }

    pub(super) fn consumer(&self, committed: bool, group: &str) -> Result<BaseConsumer> {
        self.config()
            .set("group.id", group)
            .set(
                "isolation.level",
                if committed {
                    "read_committed"
                } else {
                    "read_uncommitted"
                },
            )
            .set("enable.auto.commit", "false")
            .set("enable.partition.eof", "true")
            .set("auto.offset.reset", "earliest")
            .set("fetch.wait.max.ms", "50")
            .create()
            .context(|| "making a consumer".to_owned())
    }

    /// Waits until the cluster metadata lists `count` brokers.
    pub fn wait_for_brokers(&self, count: usize, limit: Duration) -> Result<()> {
        let start = Instant::now();
        while start.elapsed() < limit {
            let response = self.admin.inner().fetch_metadata(None, Duration::from_secs(2));
            if response.is_ok_and(|m| m.brokers().len() >= count) {
                return Ok(());
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        Err(HarnessError::TimeOut {
            what: format!("no cluster of {count} brokers at {}", self.bootstrap),
            seconds: limit.as_secs(),
        })
    }

    fn metadata(&self, topic: Option<&str>, what: impl FnOnce() -> String) -> Result<Metadata> {
        self.admin.inner().fetch_metadata(topic, LIMIT).context(what)
    }

    /// Returns the node IDs, starting at 1, of the brokers that the cluster considers alive.
    pub fn live_brokers(&self) -> Result<Vec<i32>> {
        let metadata = self.metadata(None, || "listing brokers".to_owned())?;
        Ok(metadata.brokers().iter().map(|b| b.id()).collect())
    }

    /// Creates a topic. Fails if it already exists.
    pub fn create_topic(&self, name: &str, partitions: i32) -> Result<()> {
        self.create_topic_with(name, partitions, &[])
    }

    /// Creates topics with the same number of partitions, and waits until every partition has a leader.
    pub fn create_topics(&self, names: &[impl AsRef<str>], partitions: i32) -> Result<()> {
        names
            .iter()
            .try_for_each(|name| self.create_topic(name.as_ref(), partitions))
    }

    /// Creates a topic with settings such as `cleanup.policy`, and waits until every partition has a leader.
    pub fn create_topic_with(&self, name: &str, partitions: i32, settings: &[(&str, &str)]) -> Result<()> {
        let mut topic = NewTopic::new(name, partitions, TopicReplication::Fixed(-1));
        for (key, value) in settings {
            topic = topic.set(key, value);
        }
        self.create(&topic)
    }

    /// Creates a topic whose partitions all have these replicas (node IDs), the leader first.
    pub fn create_topic_on(&self, name: &str, partitions: i32, replicas: &[i32]) -> Result<()> {
        let assignment: Vec<&[i32]> = (0..partitions).map(|_| replicas).collect();
        self.create(&NewTopic::new(
            name,
            partitions,
            TopicReplication::Variable(&assignment),
        ))
    }

    fn create(&self, topic: &NewTopic<'_>) -> Result<()> {
        let (name, partitions) = (topic.name, topic.num_partitions);
        let options = AdminOptions::new()
            .operation_timeout(Some(LIMIT))
            .request_timeout(Some(LIMIT));
        let what = || format!("creating topic {name}");
        let responses = self
            .runtime
            .block_on(self.admin.create_topics([topic], &options))
            .context(what)?;
        per_topic(responses).context(what)?;
        self.wait_for_leaders(name, partitions)
    }

    /// Increases a topic's partition count to `partitions`, and waits until every partition has a leader.
    pub fn add_partitions(&self, name: &str, partitions: i32) -> Result<()> {
        let what = || format!("adding partitions to {name}");
        let wanted = NewPartitions::new(name, usize::try_from(partitions).unwrap_or(0));
        let responses = self
            .runtime
            .block_on(self.admin.create_partitions([&wanted], &AdminOptions::new()))
            .context(what)?;
        per_topic(responses).context(what)?;
        self.wait_for_leaders(name, partitions)
    }

    fn wait_for_leaders(&self, name: &str, partitions: i32) -> Result<()> {
        let start = Instant::now();
        while start.elapsed() < LIMIT {
            if self.leaders(name)?.iter().filter(|leader| **leader >= 0).count()
                == usize::try_from(partitions).unwrap_or(0)
            {
                return Ok(());
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        Err(HarnessError::TimeOut {
            what: format!("no leader for every partition of {name}"),
            seconds: LIMIT.as_secs(),
        })
    }

    /// Returns the node ID (starting at 1) of each partition's leader, or -1 if it has none.
    pub fn leaders(&self, name: &str) -> Result<Vec<i32>> {
        let metadata = self.metadata(Some(name), || format!("asking for topic {name}"))?;
        let topics = metadata
            .topics()
            .iter()
            .filter(|t| t.name() == name && t.error().is_none());
        Ok(topics.flat_map(|t| t.partitions().iter().map(|p| p.leader())).collect())
    }

    /// Returns whether at least `replicas` brokers are alive, and all replicas of every partition are in sync,
    /// including those of Kafka's internal topics.
    pub fn all_in_sync(&self, replicas: usize) -> Result<bool> {
        let metadata = self.metadata(None, || "listing topics".to_owned())?;
        let mut partitions = metadata.topics().iter().flat_map(|t| t.partitions());
        Ok(metadata.brokers().len() >= replicas && partitions.all(|p| p.isr().len() == p.replicas().len()))
    }

    /// Deletes a topic. Fails if it does not exist.
    pub fn delete_topic(&self, name: &str) -> Result<()> {
        let what = || format!("deleting topic {name}");
        let options = AdminOptions::new()
            .operation_timeout(Some(LIMIT))
            .request_timeout(Some(LIMIT));
        let responses = self
            .runtime
            .block_on(self.admin.delete_topics(&[name], &options))
            .context(what)?;
        per_topic(responses).context(what)
    }

    /// Replaces all settings of a topic.
    pub fn configure_topic(&self, name: &str, settings: &[(&str, &str)]) -> Result<()> {
        let what = || format!("configuring topic {name}");
        let config = AlterConfig::new(ResourceSpecifier::Topic(name));
        let config = settings
            .iter()
            .fold(config, |config, (key, value)| config.set(key, value));
        let options = AdminOptions::new().request_timeout(Some(LIMIT));
        let responses = self.runtime.block_on(self.admin.alter_configs([&config], &options));
        for response in responses.context(what)? {
            response
                .map_err(|(_, code)| rdkafka::error::KafkaError::AdminOp(code))
                .context(what)?;
        }
        Ok(())
    }

    /// Deletes the records of partition `i` below the offset `before[i]`, as retention does. Fails unless the topic's
    /// `cleanup.policy` includes `delete`.
    pub fn delete_records(&self, topic: &str, before: &[i64]) -> Result<()> {
        let what = || format!("deleting records of {topic}");
        let mut list = TopicPartitionList::new();
        for (partition, offset) in (0..).zip(before) {
            list.add_partition_offset(topic, partition, Offset::Offset(*offset))
                .context(what)?;
        }
        let options = AdminOptions::new().operation_timeout(Some(LIMIT));
        let response = self.runtime.block_on(self.admin.delete_records(&list, &options));
        for partition in response.context(what)?.elements() {
            partition.error().context(what)?;
        }
        Ok(())
    }

    /// Returns the sorted topic names, excluding Kafka's internal topics (`__...`).
    pub fn topics(&self) -> Result<Vec<String>> {
        let metadata = self.metadata(None, || "listing topics".to_owned())?;
        let names = metadata.topics().iter().map(|t| t.name().to_owned());
        let mut names: Vec<String> = names.filter(|n| !n.starts_with("__")).collect();
        names.sort();
        Ok(names)
    }

    /// Returns the number of partitions of a topic, or 0 if the topic does not exist.
    pub fn partitions(&self, name: &str) -> Result<i32> {
        Ok(i32::try_from(self.leaders(name)?.len()).unwrap_or(i32::MAX))
    }

    /// Produces and waits until everything is acknowledged by all in-sync replicas.
    pub fn produce(&self, topic: &str, records: &[NewRecord]) -> Result<()> {
        let producer = self.producer(None)?;
        send_all(&producer, topic, records)?;
        producer.flush(LIMIT).context(|| format!("producing to {topic}"))
    }

    /// Produces in one transaction, which is committed or aborted.
    pub fn produce_in_transaction(
        &self,
        transactional_id: &str,
        topic: &str,
        records: &[NewRecord],
        commit: bool,
    ) -> Result<()> {
        let producer = self.producer(Some(transactional_id))?;
        producer
            .init_transactions(LIMIT)
            .context(|| "init_transactions".to_owned())?;
        producer
            .begin_transaction()
            .context(|| "begin_transaction".to_owned())?;
        send_all(&producer, topic, records)?;
        producer.flush(LIMIT).context(|| format!("producing to {topic}"))?;
        if commit {
            producer
                .commit_transaction(LIMIT)
                .context(|| "commit_transaction".to_owned())
        } else {
            producer
                .abort_transaction(LIMIT)
                .context(|| "abort_transaction".to_owned())
        }
    }

    /// Returns an idempotent producer with Java's partitioner, for tests that produce in the background.
    pub fn producer(&self, transactional_id: Option<&str>) -> Result<BaseProducer> {
        producer_config(&self.bootstrap, transactional_id)
            .create()
            .context(|| "making a producer".to_owned())
    }
}

/// Returns the settings of a librdkafka producer that writes each record once, with Java's partitioner.
pub fn producer_config(bootstrap: &str, transactional_id: Option<&str>) -> ClientConfig {
    let mut config = base_config(bootstrap);
    config
        .set("enable.idempotence", "true")
        .set("partitioner", "murmur2_random")
        // Raise the client's size limit above the broker's, so that the broker decides what is too large.
        .set("message.max.bytes", "2000000")
        .set("linger.ms", "5");
    match transactional_id {
        Some(id) => config.set("transactional.id", id),
        // A request that follows a failed one gets OUT_OF_ORDER_SEQUENCE_NUMBER. librdkafka then bumps its epoch, so
        // brokers no longer recognize retries of unacknowledged batches, in any partition (librdkafka#4953).
        None => config.set("max.in.flight.requests.per.connection", "1"),
    };
    config
}

fn base_config(bootstrap: &str) -> ClientConfig {
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", bootstrap)
        .set("client.id", "observer")
        .set("reconnect.backoff.ms", "50")
        .set("reconnect.backoff.max.ms", "500")
        .set("topic.metadata.propagation.max.ms", "10000");
    config
}

fn per_topic(responses: Vec<rdkafka::admin::TopicResult>) -> rdkafka::error::KafkaResult<()> {
    for response in responses {
        response.map_err(|(_, code)| rdkafka::error::KafkaError::AdminOp(code))?;
    }
    Ok(())
}

fn send_all(producer: &BaseProducer, topic: &str, records: &[NewRecord]) -> Result<()> {
    for record in records {
        let mut send = BaseRecord::<[u8], [u8]>::to(topic);
        send.key = record.key.as_deref();
        send.payload = record.value.as_deref();
        send.partition = record.partition;
        send.timestamp = record.timestamp_ms;
        if !record.headers.is_empty() {
            let all = record.headers.iter().fold(OwnedHeaders::new(), |all, (key, value)| {
                all.insert(Header {
                    key,
                    value: value.as_ref(),
                })
            });
            send.headers = Some(all);
        }
        while let Err((error, back)) = producer.send(send) {
            if error.rdkafka_error_code() != Some(RDKafkaErrorCode::QueueFull) {
                return Err(error).context(|| format!("producing to {topic}"));
            }
            producer.poll(Duration::from_millis(10));
            send = back;
        }
        producer.poll(Duration::ZERO);
    }
    Ok(())
}
