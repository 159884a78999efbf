//! Three brokers with three replicas and Kafka's default group settings, observed through librdkafka.
use std::collections::BTreeMap;

use millstream::{cluster::Cluster, prelude::*};
use millstream_test_broker::{JvmCluster, ServerConfig};
use rdkafka::{
    ClientConfig, Message, Offset, TopicPartitionList,
    consumer::{BaseConsumer, Consumer},
    metadata::Metadata,
};

use crate::{
    PARTITIONS,
    service::{APPLICATION, CARDS_TOPIC, PAYMENTS_TOPIC, TOTALS_TOPIC},
    until,
};

const TRANSACTIONS: &str = "__transaction_state";
/// Where a record of that topic has its status, and the status `PrepareAbort`.
const ABORT: (usize, u8) = (16, 3);

/// Returns the settings of a client that tries another broker after a second.
pub(crate) fn impatient(bootstrap: &str) -> ClientConfig {
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", bootstrap)
        .set("socket.timeout.ms", "1100")
        .set("socket.connection.setup.timeout.ms", "1000")
        .set("topic.metadata.refresh.interval.ms", "1000")
        .set("retry.backoff.max.ms", "200")
        .set("reconnect.backoff.max.ms", "200");
    config
}

/// Returns a consumer of the committed records of these topics, from their start.
pub(crate) fn consumer(bootstrap: &str, topics: &[&str], partitions: i32) -> Result<BaseConsumer, BoxError> {
    let mut config = impatient(bootstrap);
    config.set("group.id", "observer").set("enable.auto.commit", "false");
    config
        .set("fetch.wait.max.ms", "100")
        .set("fetch.error.backoff.ms", "100");
    let (consumer, mut assigned): (BaseConsumer, _) = (config.create()?, TopicPartitionList::new());
    for topic in topics {
        (0..partitions).try_for_each(|partition| assigned.add_partition_offset(topic, partition, Offset::Beginning))?;
    }
    consumer.assign(&assigned)?;
    Ok(consumer)
}

pub(crate) struct Brokers {
    pub(crate) cluster: JvmCluster,
    client: BaseConsumer,
    aborts: usize,
}

impl Brokers {
    pub(crate) fn start() -> Result<Self, BoxError> {
        let config = ServerConfig::new(3)
            .property("group.initial.rebalance.delay.ms", 3_000)
            .property("group.streams.initial.rebalance.delay.ms", 3_000)
            .property("transaction.state.log.num.partitions", PARTITIONS)
            .property("transaction.abort.timed.out.transaction.cleanup.interval.ms", 10_000);
        let cluster = JvmCluster::start(&config)?;
        let client = impatient(&cluster.bootstrap()).create()?;
        Ok(Self {
            cluster,
            client,
            aborts: 0,
        })
    }

    pub(crate) fn bootstrap(&self) -> String {
        self.cluster.bootstrap()
    }

    pub(crate) fn create_topics(&self, rows: i64) -> Result<(), BoxError> {
        let cluster = KafkaCluster::connect(&self.bootstrap(), &[])?;
        until("all brokers are listed", || {
            Ok(self.metadata().is_some_and(|m| m.brokers().len() == 3))
        })?;
        cluster.create_topics(&[PAYMENTS_TOPIC, CARDS_TOPIC, TOTALS_TOPIC], PARTITIONS)?;
        Ok(cluster.write(CARDS_TOPIC, I64Serde, I64Serde, (0..rows).map(|card| (card, 1_i64)))?)
    }

    pub(crate) fn is_table_loaded(&self, rows: i64) -> Result<bool, BoxError> {
        let mut groups = KafkaCluster::connect(&self.bootstrap(), &[])?.group_admin("drill")?;
        let offsets = groups.last_committed(APPLICATION, seconds(30))?;
        let of_table = offsets.iter().filter(|offset| *offset.partition.topic == *CARDS_TOPIC);
        Ok(of_table.map(|offset| offset.offset).sum::<i64>() == rows)
    }

    fn metadata(&self) -> Option<Metadata> {
        self.client.fetch_metadata(None, seconds(2)).ok()
    }

    /// Returns the index of the broker that coordinates the application's group.
    pub(crate) fn coordinator(&self) -> Result<usize, BoxError> {
        let metadata = self.metadata().ok_or("no metadata")?;
        let offsets = metadata
            .topics()
            .iter()
            .find(|topic| topic.name() == "__consumer_offsets");
        let partitions = offsets.ok_or("no group")?.partitions();
        // Java's `String.hashCode`.
        let hash = APPLICATION
            .bytes()
            .fold(0_i32, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into()));
        let wanted = hash.unsigned_abs() as usize % partitions.len();
        let partition = partitions
            .iter()
            .find(|partition| usize::try_from(partition.id()) == Ok(wanted));
        Ok(usize::try_from(partition.ok_or("no partition")?.leader() - 1)?)
    }

    /// Starts the brokers that have stopped, and waits until all replicas are in sync.
    pub(crate) fn recover(&mut self) -> Result<(), BoxError> {
        self.cluster.start_all()?;
        let is_whole = |m: Metadata| {
            m.topics()
                .iter()
                .flat_map(|t| t.partitions())
                .all(|p| p.isr().len() == 3)
        };
        until("all replicas are in sync", || Ok(self.metadata().is_some_and(is_whole)))
    }

    /// Returns how many transactions the coordinators have aborted since the last call.
    pub(crate) fn aborts(&mut self) -> Result<usize, BoxError> {
        let (log, mut aborts) = (consumer(&self.bootstrap(), &[TRANSACTIONS], PARTITIONS)?, 0);
        let mut ends = BTreeMap::new();
        for partition in 0..PARTITIONS {
            until("the end of the transaction log is known", || {
                let bounds = log.fetch_watermarks(TRANSACTIONS, partition, seconds(2));
                Ok(bounds.map(|(_, end)| ends.insert(partition, end)).is_ok())
            })?;
        }
        ends.retain(|_, end| *end > 0);
        until("the transaction log is read", || {
            while let Some(Ok(record)) = log.poll(millis(100)).filter(|_| !ends.is_empty()) {
                aborts += usize::from(record.payload().and_then(|value| value.get(ABORT.0)) == Some(&ABORT.1));
                ends.retain(|partition, end| *partition != record.partition() || record.offset() + 1 < *end);
            }
            Ok(ends.is_empty())
        })?;
        Ok(aborts.saturating_sub(std::mem::replace(&mut self.aborts, aborts)))
    }
}
