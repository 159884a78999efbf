//! The workload `filter` as a plain loop over the Kafka client, which shows the overhead of the runtime.
use std::{
    sync::{Arc, mpsc::Receiver},
    thread,
    time::Instant,
};

use millstream::{
    cluster::{Cluster, Isolation, OffsetToCommit, StartOffset, TopicPartition},
    internal::cluster::{
        ConsumerConfig, Fetched, GroupIdentity, Producer, ProducerConfig, ProducerRecord, RecordBatch, Sent, Step,
    },
    prelude::*,
};

use millstream_bench::bids::{Price, is_high};
use nexmark::event::Bid;

use crate::{
    broker::{TIMEOUT, ThreadWaker},
    engine::Job,
};

/// The maximum number of records per `fetch` call. A Millstream task uses the same limit.
const BATCH: usize = 1000;

/// Replies to the commands listed in [`crate::engine`]. All input is processed when the `finish` command arrives.
pub(crate) fn serve(job: &Job, commands: &Receiver<String>) -> Result<(), BoxError> {
    let properties = [("compression.type".to_owned(), job.compression.clone())];
    let cluster = KafkaCluster::connect_with(job.client.into(), &job.bootstrap, &properties)?;
    let config = ProducerConfig::new(&job.id, job.exactly_once.then_some(job.id.as_str()), TIMEOUT);
    let mut producer = cluster.producer(&config, Arc::new(ThreadWaker::current()))?;
    if job.exactly_once {
        poll_until_done(|| producer.poll_init_transactions())?;
    }
    println!("ok");
    for command in commands {
        if command == "finish" {
            relay(job, &cluster, producer.as_mut())?;
        }
        println!("ok");
    }
    Ok(())
}

/// Reads the input to its end.
fn read(
    job: &Job,
    cluster: &KafkaCluster,
    mut each: impl FnMut(&TopicPartition, &dyn RecordBatch) -> Result<(), BoxError>,
) -> Result<(), BoxError> {
    let (client_id, isolation) = (job.id.clone(), Isolation::ReadCommitted);
    let mut admin = cluster.admin(&client_id)?;
    let partitions = admin.partitions(&job.inputs, TIMEOUT)?;
    let bounds = admin.offsets(&partitions, isolation, TIMEOUT)?;
    let mut unread = usize::try_from(bounds.iter().map(|(start, end)| end - start).sum::<i64>())?;
    let mut consumer = cluster.consumer(
        &ConsumerConfig { client_id, isolation },
        Arc::new(ThreadWaker::current()),
    )?;
    for partition in &partitions {
        consumer.assign(partition, StartOffset::Earliest)?;
    }
    while unread > 0 {
        let before = unread;
        for partition in &partitions {
            if let Fetched::Records(batch) = consumer.fetch(partition, BATCH)? {
                each(partition, batch.as_ref())?;
                unread -= batch.len();
            }
        }
        consumer.serve()?;
        if unread == before {
            thread::park_timeout(millis(10));
        }
    }
    Ok(())
}

/// Writes the result for a value, and returns whether there is one.
fn transform(value: &[u8], out: &mut Vec<u8>) -> Result<bool, BoxError> {
    let bid: Bid = serde_json::from_str(std::str::from_utf8(value)?)?;
    out.clear();
    if is_high(&bid) {
        serde_json::to_writer(&mut *out, &Price::of(&bid))?;
    }
    Ok(!out.is_empty())
}

fn relay(job: &Job, cluster: &KafkaCluster, producer: &mut dyn Producer) -> Result<(), BoxError> {
    let topic = producer.topic(&job.output)?;
    let partitions = producer.partition_count(topic)?;
    let (mut offsets, mut committed) = (Vec::<OffsetToCommit>::new(), Instant::now());
    let mut value = Vec::new();
    read(job, cluster, |partition, batch| {
        if job.exactly_once && !offsets.is_empty() && committed.elapsed() >= millis(job.commit_ms) {
            commit(job, producer, &std::mem::take(&mut offsets))?;
            committed = Instant::now();
        }
        if job.exactly_once && offsets.is_empty() {
            producer.begin_transaction()?;
        }
        for record in (0..batch.len()).map(|index| batch.get(index)) {
            if !transform(record.value.unwrap_or_default(), &mut value)? {
                continue;
            }
            let record = ProducerRecord {
                topic,
                partition: millstream::partition_of(record.key.unwrap_or_default(), partitions),
                key: record.key,
                value: Some(&value),
                timestamp: Some(record.timestamp),
                headers: None,
            };
            while let Sent::Full = producer.send(&record)? {
                producer.serve()?;
                thread::sleep(millis(1));
            }
        }
        offsets.retain(|offset| offset.partition != *partition);
        let next = batch.get(batch.len() - 1).offset + 1;
        offsets.push(OffsetToCommit::new(partition.clone(), next, ""));
        Ok(producer.serve()?)
    })?;
    if job.exactly_once {
        commit(job, producer, &offsets)
    } else {
        poll_until_done(|| producer.poll_flush())
    }
}

/// Commits without joining the group, which has no other members.
fn commit(job: &Job, producer: &mut dyn Producer, offsets: &[OffsetToCommit]) -> Result<(), BoxError> {
    let group = GroupIdentity::non_member(&job.id);
    poll_until_done(|| producer.poll_commit(offsets, &group))
}

/// Calls `step` until it is no longer pending. There is no timeout here, because the parent process enforces one.
fn poll_until_done<E: Into<BoxError>>(mut step: impl FnMut() -> Result<Step<()>, E>) -> Result<(), BoxError> {
    while let Step::Pending = step().map_err(Into::into)? {
        thread::park_timeout(millis(1));
    }
    Ok(())
}
