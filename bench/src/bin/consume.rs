//! Reads a topic to its end without processing it, to measure each client's cost per record.
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use clap::Parser;
use millstream::cluster::kafka::KafkaCluster;
use millstream::cluster::{
    Cluster, Consumer, ConsumerConfig, Fetched, Isolation, RecordBatch, StartOffset, TopicPartition, Waker,
};
use millstream_bench::BoxError;
use millstream_bench::input::{Choice, extent};
use millstream_bench::measure::{Results, Stopwatch};

#[derive(Parser)]
#[command(about = "Reads a topic to its end, with either client")]
struct Arguments {
    topic: String,
    #[arg(long, value_enum, default_value = "native")]
    client: Choice,
    #[arg(long, default_value = "127.0.0.1:19092")]
    bootstrap: String,
}

/// The number of records that a task takes per batch.
const BATCH: usize = 1000;
const LIMIT: Duration = Duration::from_secs(20);

/// Wakes the reading thread. Buffers one wake-up.
struct ReaderWaker(SyncSender<()>);

impl Waker for ReaderWaker {
    fn wake(&self) {
        // If the channel is full, a wake-up is already pending.
        let _ = self.0.try_send(());
    }
}

/// A checksum of the records that does not depend on the order of partitions.
#[derive(Default)]
struct Digest(u64);

impl Digest {
    fn add(&mut self, batch: &dyn RecordBatch) {
        for index in 0..batch.len() {
            let record = batch.get(index);
            let length = |part: Option<&[u8]>| part.map_or(1, |part| part.len() as u64 + 2);
            let last = record.value.and_then(<[u8]>::last).copied().unwrap_or_default();
            let one =
                length(record.key) ^ length(record.value) << 8 ^ (record.timestamp as u64) << 20 ^ u64::from(last);
            self.0 = self.0.wrapping_add(one.wrapping_mul(record.offset as u64 | 1));
        }
    }
}

fn main() -> Result<(), BoxError> {
    let arguments = Arguments::parse();
    let cluster = KafkaCluster::connect_with(arguments.client.into(), &arguments.bootstrap, &[])?;
    let (partitions, total) = extent(&cluster, std::slice::from_ref(&arguments.topic))?;
    let (sender, bell) = sync_channel(1);
    let config = ConsumerConfig {
        client_id: "consume".to_owned(),
        isolation: Isolation::ReadCommitted,
    };
    let mut stopwatch = Stopwatch::start(total)?;
    let mut consumer = cluster.consumer(&config, Arc::new(ReaderWaker(sender)))?;
    for partition in &partitions {
        consumer.assign(partition, StartOffset::Earliest)?;
    }
    let digest = read(consumer.as_mut(), &partitions, &bell, &mut stopwatch)?;
    drop(consumer);
    let mut results = Results::default();
    stopwatch.finish(&mut results)?;
    results.put("digest", format!("{:016x}", digest.0));
    results.print()
}

fn read(
    consumer: &mut dyn Consumer,
    partitions: &[TopicPartition],
    bell: &Receiver<()>,
    stopwatch: &mut Stopwatch,
) -> Result<Digest, BoxError> {
    let mut digest = Digest::default();
    let mut done = 0;
    while stopwatch.record_progress(done)? {
        let before = done;
        for partition in partitions {
            if let Fetched::Records(batch) = consumer.fetch(partition, BATCH)? {
                digest.add(batch.as_ref());
                done += batch.len() as u64;
            }
        }
        consumer.serve()?;
        if done == before && bell.recv_timeout(LIMIT).is_err() {
            return Err(format!("no record has arrived for {LIMIT:?}, after {done} records").into());
        }
    }
    Ok(digest)
}
