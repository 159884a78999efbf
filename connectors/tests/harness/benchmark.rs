//! Compares an adapter's throughput in the runtime with a *bare loop*: its client alone, on the same server, without
//! Kafka.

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
    instances::{INPUT, Kafka, OUTPUT, POLL_INTERVAL, TIMEOUT},
    record, source_options,
};

/// The first round warms up the servers, and the result is the median of the others.
const ROUNDS: usize = 4;
/// How long the server needs to notice that a reader has closed.
const DISCONNECT_DELAY: Duration = Duration::from_millis(1500);

fn median<T: Ord>(mut times: Vec<T>) -> T {
    times.sort();
    times.swap_remove(times.len() / 2)
}

fn messages<S: Server>() -> usize {
    std::env::var("MILLSTREAM_BENCH_MESSAGES").map_or(S::BACKLOG, |count| count.parse().unwrap())
}

/// Returns the records of a round. Each round has its own keys, so that it overwrites no rows of another.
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
        b.source(
            INPUT,
            source_options(Metered(Arc::new(S::source(system.url())), meter.clone())),
        )
    })
    .await;
    // Publish all messages of a round before the source reads any, so that the publisher does not limit the rate.
    let (mut runtime, mut bare) = (Vec::new(), Vec::new());
    for round in 0..ROUNDS {
        let gate = meter.gate.write().await;
        tokio::time::sleep(DISCONNECT_DELAY).await;
        system.publish(values(round)).await;
        drop(gate);
        runtime.push(meter.wait_for_round::<S>(&app).await);
    }
    app.close(CloseOptions::default()).await.unwrap();
    drop(kafka);

    for round in ROUNDS + 1..2 * ROUNDS {
        tokio::time::sleep(DISCONNECT_DELAY).await;
        system.publish(values(round)).await;
        bare.push(system.bare_read(messages::<S>()).await);
    }
    report::<S>(name, median(runtime.split_off(1)), median(bare));
}

pub(crate) async fn sink<S: SinkSystem>(name: &str) {
    let kafka = Kafka::start(ServerConfig::new(1), 1);
    let mut system = S::start().await;
    let meter = Arc::new(Meter::default());
    let app = start(&kafka, |b| {
        b.sink(OUTPUT, Metered(S::sink(system.url()), meter.clone()))
    })
    .await;
    let (mut runtime, mut bare) = (Vec::new(), Vec::new());
    for round in 0..ROUNDS {
        let gate = meter.gate.write().await;
        let written = kafka
            .client
            .write(OUTPUT, StringSerde, StringSerde, records::<S>(2 * round));
        written.unwrap();
        drop(gate);
        runtime.push(meter.wait_for_round::<S>(&app).await);
        bare.push(system.bare_write(&records::<S>(2 * round + 1)).await);
    }
    app.close(CloseOptions::default()).await.unwrap();
    report::<S>(name, median(runtime.split_off(1)), median(bare.split_off(1)));
}

async fn start(kafka: &Kafka, attach: impl FnOnce(KafkaStreamsBuilder) -> KafkaStreamsBuilder) -> KafkaStreams {
    let topology = StreamsBuilder::like_kafka_streams();
    let input = topology.stream::<Option<Vec<u8>>, Vec<u8>>(INPUT);
    input.filter(|_, _| false).to(OUTPUT);
    let builder = KafkaStreams::builder("benchmark")
        .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
        .bootstrap_servers(kafka.servers.bootstrap())
        .state_dir(kafka.dir.path())
        .read_committed(true);
    attach(builder).start(topology.build().unwrap()).await.unwrap()
}

/// `cargo xtask bench connectors` collects these lines.
#[expect(clippy::print_stdout, reason = "the result of the benchmark")]
fn report<S: Server>(name: &str, runtime: Duration, client: Option<Duration>) {
    let Some(client) = client else { return };
    let rate = |time: Duration| format!("{:.0}", messages::<S>() as f64 / time.as_secs_f64());
    let share = 100.0 * client.as_secs_f64() / runtime.as_secs_f64();
    let name = name
        .split_once("::")
        .map_or(name, |(_, path)| path)
        .trim_start_matches("extended::");
    println!("\n| {name} | {} | {} | {share:.0} % |", rate(runtime), rate(client));
}

/// Blocks the adapter while a backlog is prepared, and then times it until its last acknowledgement or write.
#[derive(Default)]
struct Meter {
    gate: tokio::sync::RwLock<()>,
    /// When the round's first reader connected. Connection time is excluded, as it is for the bare loop.
    connected_at: Mutex<Option<Instant>>,
    /// The number of messages that were acknowledged or written in this round, and the time of the last one.
    done: Mutex<(usize, Option<Instant>)>,
}

impl Meter {
    fn count(&self, messages: usize) {
        let mut done = self.done.lock().unwrap();
        *done = (done.0 + messages, Some(Instant::now()));
    }

    async fn wait_for_round<S: Server>(&self, app: &KafkaStreams) -> Duration {
        let start = Instant::now();
        while self.done.lock().unwrap().0 < messages::<S>() {
            assert!(
                app.error().is_none() && start.elapsed() < TIMEOUT * 5,
                "{:?}",
                app.error()
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let start = self
            .connected_at
            .lock()
            .unwrap()
            .take()
            .map_or(start, |connected_at| connected_at.max(start));
        std::mem::take(&mut *self.done.lock().unwrap()).1.unwrap() - start
    }
}

struct Metered<A>(A, Arc<Meter>);

#[async_trait]
impl<S: Source> Source for Metered<Arc<S>> {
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
        Ok(Box::new(MeteredReader {
            source: self.0.clone(),
            meter: self.1.clone(),
            split: split.to_owned(),
            position: position.map(<[u8]>::to_vec),
            reader: None,
            unacknowledged: Vec::new(),
        }))
    }
}

/// A reader that disconnects while a backlog is published, because the client would prefetch it before the round
/// starts.
struct MeteredReader {
    source: Arc<dyn Source>,
    meter: Arc<Meter>,
    split: String,
    position: Option<Vec<u8>>,
    reader: Option<Box<dyn SourceReader>>,
    /// The sizes of the batches.
    unacknowledged: Vec<usize>,
}

#[async_trait]
impl SourceReader for MeteredReader {
    async fn read(&mut self, limit: Limit) -> Result<Batch, ConnectError> {
        self.reader.take_if(|_| self.meter.gate.try_read().is_err());
        if self.reader.is_none() {
            drop(self.meter.gate.read().await);
            self.reader = Some(self.source.open(&self.split, self.position.as_deref()).await?);
            self.meter.connected_at.lock().unwrap().get_or_insert_with(Instant::now);
        }
        let batch = self.reader.as_mut().unwrap().read(limit).await?;
        self.unacknowledged
            .extend(Some(batch.messages.len()).filter(|size| *size > 0));
        self.position = batch.position.clone().or(self.position.take());
        Ok(batch)
    }

    async fn acknowledge(&mut self) -> Result<(), ConnectError> {
        self.reader.as_mut().unwrap().acknowledge().await?;
        self.meter.count(self.unacknowledged.remove(0));
        Ok(())
    }

    async fn keep_alive(&mut self) -> Result<(), ConnectError> {
        self.reader.as_mut().unwrap().keep_alive().await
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
