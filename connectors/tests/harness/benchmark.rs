//! The rate of an adapter through the runtime, against loops without Kafka on the same server.

use std::{
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use millstream::{
    connect::{
        Batch, ConnectError, Limit, Recovery, Sink, SinkPartition, SinkRecord, SinkWriter, Source, SourceReader,
    },
    prelude::*,
};
use millstream_test_broker::ServerConfig;

use super::{
    Server, SinkSystem, SourceSystem,
    instances::{INPUT, Kafka, OUTPUT, TICK, TIMEOUT},
    record, source_options,
};

/// The batch size of the loop over the adapter.
const BATCH: usize = 1000;

fn messages<S: Server>() -> usize {
    std::env::var("MILLSTREAM_BENCH_MESSAGES").map_or(S::BACKLOG, |count| count.parse().unwrap())
}

/// Each round has numbers of its own, so that no round overwrites the rows of another.
fn records<S: Server>(round: usize) -> Vec<(String, String)> {
    let numbers = round * messages::<S>()..(round + 1) * messages::<S>();
    numbers.map(|number| record(number as u64)).collect()
}

pub(crate) async fn source<S: SourceSystem>(name: &str) {
    let values = |round| records::<S>(round).into_iter().map(|(_, value)| value).collect();
    let kafka = Kafka::start(ServerConfig::new(1), 1);
    let mut system = S::start().await;
    let meter = Arc::new(Meter::default());
    let app = start(&kafka, |b| {
        b.source(INPUT, source_options(Metered(S::source(system.url()), meter.clone())))
    })
    .await;
    // The first round warms up both servers. Each round is a backlog, so that the publisher does not set the rate.
    let mut runtime = Duration::ZERO;
    for round in 0..2 {
        let gate = meter.gate.write().await;
        system.publish(values(round)).await;
        drop(gate);
        runtime = meter.round::<S>(&app).await;
    }
    app.close(CloseOptions::default()).await.unwrap();
    drop(kafka);

    // The loops use the same warm server, once it has noticed that the previous reader is gone.
    tokio::time::sleep(seconds(2)).await;
    system.publish(values(2)).await;
    let adapter = read_all::<S>(&S::source(system.url())).await;
    tokio::time::sleep(seconds(2)).await;
    system.publish(values(3)).await;
    report::<S>(name, runtime, adapter, system.bare_read(messages::<S>()).await);
}

async fn read_all<S: Server>(source: &dyn Source) -> Duration {
    let mut readers = Vec::new();
    for split in source.splits().await.unwrap() {
        readers.push(source.open(&split, None).await.unwrap());
    }
    let (start, mut count) = (Instant::now(), 0);
    while count < messages::<S>() {
        assert!(start.elapsed() < TIMEOUT * 5, "only {count} messages arrived");
        for reader in &mut readers {
            let batch = reader.read(Limit::new(BATCH, 1 << 20, TICK)).await.unwrap();
            if !batch.messages.is_empty() {
                count += batch.messages.len();
                reader.acknowledge().await.unwrap();
            }
        }
    }
    start.elapsed()
}

pub(crate) async fn sink<S: SinkSystem>(name: &str) {
    let kafka = Kafka::start(ServerConfig::new(1), 1);
    let mut system = S::start().await;
    let meter = Arc::new(Meter::default());
    let app = start(&kafka, |b| {
        b.sink(OUTPUT, Metered(S::sink(system.url()), meter.clone()))
    })
    .await;
    let mut runtime = Duration::ZERO;
    for round in 0..2 {
        let gate = meter.gate.write().await;
        let written = kafka
            .client
            .write(OUTPUT, StringSerde, StringSerde, records::<S>(round));
        written.unwrap();
        drop(gate);
        runtime = meter.round::<S>(&app).await;
    }
    app.close(CloseOptions::default()).await.unwrap();
    drop(kafka);
    let adapter = write_all(&S::sink(system.url()), records::<S>(2)).await;
    report::<S>(name, runtime, adapter, system.bare_write(&records::<S>(3)).await);
}

async fn write_all(sink: &dyn Sink, records: Vec<(String, String)>) -> Duration {
    let mut partition = SinkPartition::default();
    (partition.name, partition.topic_id) = ("benchmark".into(), "benchmark".into());
    let records = records.into_iter().zip(0..).map(|((key, value), offset)| {
        let mut record = SinkRecord::default();
        (record.offset, record.key, record.value) = (offset, Some(key.into()), Some(value.into()));
        record
    });
    let records: Vec<_> = records.collect();
    let mut writer = sink.open(&partition).await.unwrap();
    let start = Instant::now();
    for batch in records.chunks(BATCH) {
        writer.write(batch).await.unwrap();
    }
    start.elapsed()
}

async fn start(kafka: &Kafka, attach: impl FnOnce(KafkaStreamsBuilder) -> KafkaStreamsBuilder) -> KafkaStreams {
    let topology = StreamsBuilder::new();
    let input = topology.stream::<Option<Vec<u8>>, Vec<u8>>(INPUT);
    input.filter(|_, _| false).to(OUTPUT);
    let builder = KafkaStreams::builder("benchmark")
        .bootstrap_servers(kafka.servers.bootstrap())
        .state_dir(kafka.dir.path())
        .read_committed(true);
    attach(builder).start(topology.build().unwrap()).await.unwrap()
}

/// `cargo xtask bench connectors` collects these lines.
#[expect(clippy::print_stdout, reason = "the result of the benchmark")]
fn report<S: Server>(name: &str, runtime: Duration, adapter: Duration, client: Option<Duration>) {
    let rate = |time: Duration| format!("{:.0}", messages::<S>() as f64 / time.as_secs_f64());
    let share = 100.0 * client.unwrap_or(adapter).as_secs_f64() / runtime.as_secs_f64();
    let name = name
        .split_once("::")
        .map_or(name, |(_, path)| path)
        .trim_start_matches("extended::");
    let client = client.map_or("-".into(), rate);
    println!(
        "\n| {name} | {} | {} | {client} | {share:.0} % |",
        rate(runtime),
        rate(adapter)
    );
}

/// Holds the adapter back while a backlog is prepared, and times it from then until its last acknowledgement or write.
#[derive(Default)]
struct Meter {
    gate: tokio::sync::RwLock<()>,
    done: Mutex<(usize, Option<Instant>)>,
}

impl Meter {
    fn count(&self, messages: usize) {
        let mut done = self.done.lock().unwrap();
        *done = (done.0 + messages, Some(Instant::now()));
    }

    async fn round<S: Server>(&self, app: &KafkaStreams) -> Duration {
        let start = Instant::now();
        while self.done.lock().unwrap().0 < messages::<S>() {
            assert!(
                app.error().is_none() && start.elapsed() < TIMEOUT * 5,
                "{:?}",
                app.error()
            );
            tokio::time::sleep(TICK).await;
        }
        std::mem::take(&mut *self.done.lock().unwrap()).1.unwrap() - start
    }
}

struct Metered<A>(A, Arc<Meter>);

#[async_trait]
impl<S: Source> Source for Metered<S> {
    fn describe(&self) -> String {
        self.0.describe()
    }

    fn recovery(&self) -> Recovery {
        self.0.recovery()
    }

    async fn splits(&self) -> Result<Vec<String>, ConnectError> {
        self.0.splits().await
    }

    async fn open(&self, split: &str, position: Option<&[u8]>) -> Result<Box<dyn SourceReader>, ConnectError> {
        let reader = self.0.open(split, position).await?;
        Ok(Box::new(Metered((reader, Vec::new()), self.1.clone())))
    }
}

/// With the sizes of its unacknowledged batches.
#[async_trait]
impl SourceReader for Metered<(Box<dyn SourceReader>, Vec<usize>)> {
    async fn read(&mut self, limit: Limit) -> Result<Batch, ConnectError> {
        drop(self.1.gate.read().await);
        let batch = self.0.0.read(limit).await?;
        self.0.1.extend(Some(batch.messages.len()).filter(|size| *size > 0));
        Ok(batch)
    }

    async fn acknowledge(&mut self) -> Result<(), ConnectError> {
        self.0.0.acknowledge().await?;
        self.1.count(self.0.1.remove(0));
        Ok(())
    }

    async fn keep_alive(&mut self) -> Result<(), ConnectError> {
        self.0.0.keep_alive().await
    }
}

#[async_trait]
impl<S: Sink> Sink for Metered<S> {
    fn describe(&self) -> String {
        self.0.describe()
    }

    async fn check(&self) -> Result<(), ConnectError> {
        self.0.check().await
    }

    async fn open(&self, partition: &SinkPartition) -> Result<Box<dyn SinkWriter>, ConnectError> {
        Ok(Box::new(Metered(self.0.open(partition).await?, self.1.clone())))
    }
}

#[async_trait]
impl SinkWriter for Metered<Box<dyn SinkWriter>> {
    fn next_offset(&self) -> Option<i64> {
        self.0.next_offset()
    }

    async fn write(&mut self, records: &[SinkRecord]) -> Result<(), ConnectError> {
        drop(self.1.gate.read().await);
        self.0.write(records).await?;
        self.1.count(records.len());
        Ok(())
    }
}
