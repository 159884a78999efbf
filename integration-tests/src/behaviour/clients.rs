//! Blocking wrappers around the polled cluster clients, for the behaviour tests. Every wait has a timeout.
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use millstream::{
    cluster::{Admin, Cluster, ClusterError, ErrorClass, Isolation, Result, StartOffset, TopicInfo, TopicPartition},
    internal::cluster::{
        Consumer, ConsumerConfig, Fetched, GroupClient, GroupRequest, GroupResponse, Producer, ProducerConfig,
        ProducerRecord, RecordBatch, Sent, Step, Waker,
    },
};

/// The timeout of every wait. It is long enough for a loaded machine, and a passing scenario never reaches it.
pub(super) const LIMIT: Duration = Duration::from_secs(30);

/// Counts wake-ups.
#[derive(Default)]
pub(super) struct WakeCounter(AtomicU64);

impl Waker for WakeCounter {
    fn wake(&self) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

impl WakeCounter {
    pub(super) fn count(&self) -> u64 {
        self.0.load(Ordering::SeqCst)
    }
}

pub(super) fn timeout_error(what: &str) -> ClusterError {
    ClusterError {
        class: ErrorClass::Fatal,
        code: -185,
        message: format!("{what}: not within {LIMIT:?}"),
        partition: None,
    }
}

/// Calls `poll` until it returns a value or an error. `what` describes the awaited event in the timeout error.
pub(super) fn eventually<T>(what: &str, mut poll: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    let start = Instant::now();
    loop {
        if let Some(response) = poll()? {
            return Ok(response);
        }
        if start.elapsed() > LIMIT {
            return Err(timeout_error(what));
        }
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Calls `step` until it returns `Step::Done`. Errors of class `ErrorClass::Retry` are ignored.
pub(super) fn poll_until_done<T>(what: &str, mut step: impl FnMut() -> Result<Step<T>>) -> Result<T> {
    eventually(what, || match step() {
        Ok(Step::Done(value)) => Ok(Some(value)),
        Ok(Step::Pending) => Ok(None),
        Err(error) if error.class == ErrorClass::Retry => Ok(None),
        Err(error) => Err(error),
    })
}

/// Repeats a call while it fails with `ErrorClass::Retry`.
pub(super) fn with_retries<T>(what: &str, mut call: impl FnMut() -> Result<T>) -> Result<T> {
    poll_until_done(what, || call().map(Step::Done))
}

pub(super) fn admin(cluster: &dyn Cluster) -> Result<Box<dyn Admin>> {
    cluster.admin("behaviour")
}

/// Creates topics and waits until they are visible to clients.
pub(super) fn create_topics(cluster: &dyn Cluster, topics: &[(String, i32)]) -> Result<()> {
    let info = |(name, partitions): &(String, i32)| TopicInfo::new(name, *partitions, -1, &[]);
    create_topics_with(cluster, &topics.iter().map(info).collect::<Vec<_>>())
}

pub(super) fn recreate_topic(cluster: &dyn Cluster, topic: &str, partitions: i32) -> Result<()> {
    let (mut admin, names) = (admin(cluster)?, [topic.to_owned()]);
    admin.delete_topics(&names, LIMIT)?;
    eventually("the topic to be deleted", || {
        Ok(admin.partition_counts(&names, LIMIT)?.is_empty().then_some(()))
    })?;
    create_topics(cluster, &[(topic.to_owned(), partitions)])
}

pub(super) fn create_topics_with(cluster: &dyn Cluster, topics: &[TopicInfo]) -> Result<()> {
    let mut admin = admin(cluster)?;
    admin.create_topics(topics, LIMIT)?;
    let names: Vec<String> = topics.iter().map(|topic| topic.name.clone()).collect();
    eventually("topics to be created", || {
        let counts = admin.partition_counts(&names, LIMIT)?;
        Ok((counts.len() == names.len()).then_some(()))
    })
}

pub(super) fn producer(cluster: &dyn Cluster) -> Result<Box<dyn Producer>> {
    let config = ProducerConfig::new("behaviour", None, LIMIT);
    cluster.producer(&config, Arc::new(WakeCounter::default()))
}

/// Creates and initialises a transactional producer.
pub(super) fn transactional(cluster: &dyn Cluster, id: &str, timeout: Duration) -> Result<Box<dyn Producer>> {
    let config = ProducerConfig::new("behaviour", Some(id), timeout);
    let mut producer = cluster.producer(&config, Arc::new(WakeCounter::default()))?;
    poll_until_done("init_transactions", || producer.poll_init_transactions())?;
    Ok(producer)
}

/// Queues one record, without waiting for its acknowledgement.
pub(super) fn send(producer: &mut dyn Producer, to: &TopicPartition, key: &str, value: &str) -> Result<()> {
    let topic = producer.topic(&to.topic)?;
    let record = ProducerRecord::new(topic, to.partition, Some(key.as_bytes()), Some(value.as_bytes()));
    send_record(producer, &record.with_timestamp(1))
}

pub(super) fn send_record(producer: &mut dyn Producer, record: &ProducerRecord<'_>) -> Result<()> {
    eventually("room in the producer", || match producer.send(record)? {
        Sent::Queued => Ok(Some(())),
        Sent::Full => producer.serve().map(|()| None),
    })
}

pub(super) fn flush(producer: &mut dyn Producer) -> Result<()> {
    poll_until_done("flush", || producer.poll_flush())
}

/// Sends a record for each value, with the value also as its key, and waits until all records are acknowledged.
pub(super) fn produce(cluster: &dyn Cluster, to: &TopicPartition, values: &[&str]) -> Result<()> {
    let mut producer = producer(cluster)?;
    for value in values {
        send(&mut *producer, to, value, value)?;
    }
    flush(&mut *producer)
}

pub(super) fn consumer(cluster: &dyn Cluster, isolation: Isolation) -> Result<Box<dyn Consumer>> {
    consumer_with_waker(cluster, isolation, Arc::new(WakeCounter::default()))
}

pub(super) fn consumer_with_waker(
    cluster: &dyn Cluster,
    isolation: Isolation,
    waker: Arc<WakeCounter>,
) -> Result<Box<dyn Consumer>> {
    cluster.consumer(&ConsumerConfig::new("behaviour", isolation), waker)
}

/// An owned copy of a consumed record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ConsumedRecord {
    pub(super) offset: i64,
    pub(super) timestamp: i64,
    pub(super) key: Option<Vec<u8>>,
    pub(super) value: Option<Vec<u8>>,
    pub(super) headers: Vec<(String, Option<Vec<u8>>)>,
}

impl ConsumedRecord {
    pub(super) fn text(&self) -> String {
        String::from_utf8_lossy(self.value.as_deref().unwrap_or_default()).into_owned()
    }
}

fn copy_records(batch: &dyn RecordBatch, into: &mut Vec<ConsumedRecord>) {
    for index in 0..batch.len() {
        let record = batch.get(index);
        let mut headers = Vec::new();
        record
            .headers
            .for_each(|key, value| headers.push((key.to_owned(), value.map(<[u8]>::to_vec))));
        into.push(ConsumedRecord {
            offset: record.offset,
            timestamp: record.timestamp,
            key: record.key.map(<[u8]>::to_vec),
            value: record.value.map(<[u8]>::to_vec),
            headers,
        });
    }
}

/// Reads an assigned partition to its end. Returns the records and the end offset.
pub(super) fn drain(consumer: &mut dyn Consumer, partition: &TopicPartition) -> Result<(Vec<ConsumedRecord>, i64)> {
    let mut seen = Vec::new();
    let end = eventually("the end of a partition", || {
        consumer.serve()?;
        loop {
            match consumer.fetch(partition, 1_000)? {
                Fetched::Records(batch) => copy_records(&*batch, &mut seen),
                Fetched::End { position } => return Ok(Some(position)),
                Fetched::Nothing => return Ok(None),
            }
        }
    })?;
    Ok((seen, end))
}

/// Reads a whole partition at an isolation level. Returns the records and the end offset.
pub(super) fn read_all(
    cluster: &dyn Cluster,
    isolation: Isolation,
    partition: &TopicPartition,
) -> Result<(Vec<ConsumedRecord>, i64)> {
    let mut consumer = consumer(cluster, isolation)?;
    consumer.assign(partition, StartOffset::Earliest)?;
    drain(&mut *consumer, partition)
}

pub(super) fn texts(seen: &[ConsumedRecord]) -> Vec<String> {
    seen.iter().map(ConsumedRecord::text).collect()
}

/// Returns the log start offset, last stable offset and high watermark.
pub(super) fn log_offsets(cluster: &dyn Cluster, partition: &TopicPartition) -> Result<(i64, i64, i64)> {
    let mut admin = admin(cluster)?;
    let of = |admin: &mut dyn Admin, isolation| -> Result<(i64, i64)> {
        let response = admin.offsets(std::slice::from_ref(partition), isolation, LIMIT)?;
        response
            .first()
            .copied()
            .ok_or_else(|| timeout_error("a response for the partition"))
    };
    let (start, stable) = of(&mut *admin, Isolation::ReadCommitted)?;
    let (_, end) = of(&mut *admin, Isolation::ReadUncommitted)?;
    Ok((start, stable, end))
}

/// Waits until the partition's last stable offset and high watermark both equal `end`. A test must wait for this after
/// a commit or abort, because the brokers write the transaction markers after the `EndTxn` response.
pub(super) fn wait_for_end(cluster: &dyn Cluster, partition: &TopicPartition, end: i64) -> Result<()> {
    eventually(
        &format!("{}-{} to end at {end}", partition.topic, partition.partition),
        || {
            let (_, stable, high) = log_offsets(cluster, partition)?;
            Ok((stable == end && high == end).then_some(()))
        },
    )
}

pub(super) fn request_once(client: &mut dyn GroupClient, request: GroupRequest) -> Result<GroupResponse> {
    let id = client.send(request);
    eventually("a response from the coordinator", || {
        Ok(client.poll().filter(|(response_id, _)| *response_id == id))
    })?
    .1
}

/// Sends a request, retrying on `Retry` while the coordinator is unknown or loading.
pub(super) fn request_with_retries(client: &mut dyn GroupClient, request: &GroupRequest) -> Result<GroupResponse> {
    with_retries("a response that is not Retry", || request_once(client, request.clone()))
}
