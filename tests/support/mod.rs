//! Shared helpers for tests on the in-memory cluster, and a word count.
#![allow(
    dead_code,
    unused_imports,
    unreachable_pub,
    clippy::unwrap_used,
    reason = "tests; every scenario uses its own part"
)]

pub mod end_txn;
pub mod forwarding;
mod instances;
pub mod log;
pub mod old_broker;
mod raw_writer;
pub mod site;
mod topics;

use std::{
    collections::BTreeMap,
    io::Write,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};

use millstream::dsl::{engine::RawRecord, prelude::*, topology::Topology};
use millstream::{Error, ErrorKind, KafkaStreams, KafkaStreamsBuilder};
use millstream::{
    cluster::{
        Cluster, Isolation, StartOffset, TopicPartition,
        memory::{MemoryCluster, RequestKind},
    },
    internal::cluster::{ConsumerConfig, Fetched, NoopWaker, Producer, ProducerConfig},
};

pub use instances::*;
pub use raw_writer::*;
pub use topics::*;

/// Counts the words in each line. Processing fails for the word `poison`.
pub fn word_count() -> Topology {
    word_count_with_check(|word| if word == "poison" { Err("poison") } else { Ok(()) })
}

/// A minimal word count with a record cache on its table.
pub fn cached_word_count() -> Topology {
    gated_word_count(Arc::default())
}

/// Like [`cached_word_count`]. The stream thread blocks before each line while `gate` is locked for writing.
pub fn gated_word_count(gate: Arc<tokio::sync::RwLock<()>>) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    builder
        .stream::<Option<String>, String>("lines")
        .flat_map_values(move |line| {
            while gate.try_read().is_err() {
                std::thread::sleep(Duration::from_millis(1));
            }
            line.split(' ').map(str::to_owned).collect::<Vec<_>>()
        })
        .group_by(|_, word| word.clone())
        .count()
        .to_stream()
        .to("counts");
    builder.build().unwrap()
}

/// A word count that fails `times` times on the word `flaky` before counting it.
pub fn word_count_failing(times: u32) -> Topology {
    let failures_left = AtomicU32::new(times);
    word_count_with_check(move |word| {
        let fails = word == "flaky" && failures_left.try_update(SeqCst, SeqCst, |n| n.checked_sub(1)).is_ok();
        if fails { Err("flaky") } else { Ok(()) }
    })
}

fn word_count_with_check(check: impl Fn(&str) -> Result<(), &'static str> + Send + Sync + 'static) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    builder
        .stream::<Option<String>, String>("lines")
        .try_map_values(move |line: &String| line.split(' ').try_for_each(&check).map(|()| line.clone()))
        .flat_map(|_, line| line.split(' ').map(|word| (word.to_owned(), 1i64)).collect::<Vec<_>>())
        .repartition_with(Repartitioned::named("words"))
        .process_with(
            || Count(None),
            Processing::new().with_store(Store::<String, i64>::key_value("counts")),
        )
        .to("counts");
    builder.build().unwrap()
}

struct Count(Option<KeyValueStore<String, i64>>);

impl Processor<String, i64, String, i64> for Count {
    fn init(&mut self, ctx: &ProcessorContext<'_, String, i64>) -> Result<(), BoxError> {
        self.0 = Some(ctx.store("counts")?);
        Ok(())
    }

    fn process(
        &mut self,
        ctx: &ProcessorContext<'_, String, i64>,
        record: Record<'_, String, i64>,
    ) -> Result<(), BoxError> {
        let store = self.0.as_ref().ok_or("not started")?;
        let count = store.get(record.key)?.unwrap_or(0) + 1;
        store.put(record.key, &count)?;
        ctx.forward(record.with_value(&count))?;
        Ok(())
    }
}

pub fn optimized_builder() -> StreamsBuilder {
    StreamsBuilder::like_kafka_streams_with_config(TopologyConfig {
        optimizations: Optimizations::ALL,
        ..TopologyConfig::default()
    })
}

/// Returns handlers that skip records that cannot be deserialized, and write them to `dead_letter_topic` if it is set.
pub fn skip_unreadable(dead_letter_topic: Option<&str>) -> Handlers {
    Handlers {
        deserialization: Arc::new(LogAndContinue),
        dead_letter_topic: dead_letter_topic.map(Into::into),
        ..Handlers::default()
    }
}

pub fn skip_failed() -> Handlers {
    Handlers {
        processing: Arc::new(LogAndContinue),
        ..Handlers::default()
    }
}

/// Like `skip_unreadable`, for records that cannot be produced.
pub fn skip_rejected(dead_letter_topic: Option<&str>) -> Handlers {
    Handlers {
        production: Arc::new(LogAndContinue),
        dead_letter_topic: dead_letter_topic.map(Into::into),
        ..Handlers::default()
    }
}

pub const PARTITIONS: i32 = 3;
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// Returns a builder for an exactly-once word count with a short commit interval.
pub fn app(dir: &Path) -> KafkaStreamsBuilder {
    exactly_once_app("word-count", dir, millis(30)).record_cache_bytes(0)
}

/// Polls until `done` returns true, and panics after [`TIMEOUT`]. `what` describes the condition in the panic message.
pub async fn until(what: &str, mut done: impl FnMut() -> bool) {
    let start = Instant::now();
    while !done() {
        assert!(start.elapsed() < TIMEOUT, "timed out waiting: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Waits for `count` more requests of a kind. Unlike a sleep, this shows that the instances have had a chance to act.
pub async fn wait_for_requests(cluster: &MemoryCluster, kind: RequestKind, count: u64) {
    let target = cluster.requests(kind) + count;
    until(&format!("{count} {kind:?} requests"), || {
        cluster.requests(kind) >= target
    })
    .await;
}

/// Waits until the application has stopped, with or without an error.
pub async fn wait_until_stopped(app: &KafkaStreams) {
    let start = Instant::now();
    while !app.state().is_final() {
        assert!(start.elapsed() < TIMEOUT, "not stopped: {}", app.state());
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Waits until the application has failed, and returns its error.
pub async fn error_of(app: &KafkaStreams) -> Error {
    wait_until_stopped(app).await;
    app.error().unwrap()
}

/// Asserts the kind of an error and a part of its text.
#[track_caller]
pub fn assert_error(error: &Error, kind: ErrorKind, text: &str) {
    assert!(
        error.kind() == kind && error.to_string().contains(text),
        "expected {kind:?} with {text:?}: {error:?}"
    );
}

/// Inverts all bytes of a file. It writes in place, so that a process with the file open sees the change.
pub fn corrupt(file: &Path) {
    let mut bytes = std::fs::read(file).unwrap();
    bytes.iter_mut().for_each(|b| *b = !*b);
    let mut file = std::fs::OpenOptions::new().write(true).open(file).unwrap();
    file.write_all(&bytes).unwrap();
}

/// Enables the library's log for debugging, for example with `RUST_LOG=millstream=debug`. Also captures the lines that
/// say what results wait for.
pub fn init_logging() {
    use tracing_subscriber::{EnvFilter, filter::Targets, fmt::layer, prelude::*};
    let informative = [
        "millstream::metrics::waits",
        "millstream_dsl::engine::disorder",
        "millstream_core::task::input",
    ];
    let targets = Targets::new().with_targets(informative.map(|target| (target, tracing::Level::INFO)));
    let capture = layer()
        .with_ansi(false)
        .with_thread_names(true)
        .with_writer(log::LogCapture);
    tracing_subscriber::registry()
        .with(layer().with_test_writer().with_filter(EnvFilter::from_default_env()))
        .with(capture.with_filter(targets.with_default(tracing::Level::WARN)))
        .try_init()
        .ok();
}

pub fn cluster() -> MemoryCluster {
    init_logging();
    cluster_with(&["lines", "counts"], PARTITIONS)
}

/// A producer without transactions.
pub fn plain_producer(cluster: &dyn Cluster) -> Box<dyn Producer> {
    let config = ProducerConfig::new("lines", None, Duration::from_secs(10));
    cluster.producer(&config, Arc::new(NoopWaker)).unwrap()
}

/// Writes lines to the topic `lines`, round robin over the partitions. `words` counts how often each word was sent.
pub struct Lines {
    writer: RawWriter,
    sent: i32,
    pub words: BTreeMap<String, i64>,
}

impl Lines {
    pub fn new(cluster: &dyn Cluster) -> Self {
        Self {
            writer: RawWriter::new(cluster, "lines"),
            sent: 0,
            words: BTreeMap::new(),
        }
    }

    pub fn send(&mut self, line: &str) {
        let (partition, timestamp) = (self.sent % PARTITIONS, 1_795_000_000_000 + i64::from(self.sent));
        self.writer
            .send(partition, None, Some(line.as_bytes()), Some(timestamp));
        self.sent += 1;
        for word in line.split(' ') {
            *self.words.entry(word.to_owned()).or_default() += 1;
        }
    }

    /// Sends `n` lines of three words each, from a vocabulary of seven.
    pub fn send_many(&mut self, n: i32) {
        const WORDS: [&str; 7] = ["ash", "beech", "cedar", "elm", "fir", "larch", "oak"];
        for _ in 0..n {
            let word = |k: i32| WORDS[usize::try_from((self.sent * k + k) % 7).unwrap()];
            self.send(&format!("{} {} {}", word(1), word(3), word(5)));
        }
        self.flush();
    }

    /// Sends these lines, and waits until they are in the topic.
    pub fn send_all(&mut self, lines: &[&str]) {
        lines.iter().for_each(|line| self.send(line));
        self.flush();
    }

    /// Waits until all sent lines are in the topic.
    pub fn flush(&mut self) {
        self.writer.flush();
    }

    /// Waits until all sent words are counted, and asserts that each was counted exactly once.
    pub async fn assert_counted_once(&self, cluster: &dyn Cluster) {
        assert_exactly_once(&wait_for_counts(cluster, &self.words).await, &self.words);
    }
}

/// Calls `f` with the key and value of every visible record.
pub fn visit(cluster: &dyn Cluster, topic: &str, isolation: Isolation, mut f: impl FnMut(&[u8], &[u8])) {
    visit_records(cluster, topic, isolation, |r| {
        f(r.key.unwrap_or_default(), r.value.unwrap_or_default());
    });
}

/// Calls `f` with every visible record.
pub fn visit_records(cluster: &dyn Cluster, topic: &str, isolation: Isolation, mut f: impl FnMut(RawRecord<'_>)) {
    let partitions = cluster
        .admin("check")
        .unwrap()
        .partitions(&[topic.to_owned()], TIMEOUT)
        .unwrap();
    assert!(!partitions.is_empty(), "there is no topic {topic}");
    for partition in partitions {
        visit_partition(cluster, &partition, isolation, &mut f);
    }
}

/// Calls `f` with every visible record of one partition.
pub fn visit_partition(
    cluster: &dyn Cluster,
    partition: &TopicPartition,
    isolation: Isolation,
    mut f: impl FnMut(RawRecord<'_>),
) {
    let config = ConsumerConfig::new("check", isolation);
    let mut consumer = cluster.consumer(&config, Arc::new(NoopWaker)).unwrap();
    consumer.assign(partition, StartOffset::Earliest).unwrap();
    loop {
        match consumer.fetch(partition, 1000).unwrap() {
            Fetched::Records(records) => (0..records.len()).for_each(|n| f(records.get(n))),
            Fetched::End { .. } => return,
            Fetched::Nothing => {}
        }
    }
}

pub fn records_in(cluster: &dyn Cluster, topic: &str, isolation: Isolation) -> usize {
    let mut n = 0;
    visit(cluster, topic, isolation, |_, _| n += 1);
    n
}

/// Returns all committed values of the topic, grouped by key and in offset order.
pub fn committed(cluster: &dyn Cluster, topic: &str) -> BTreeMap<String, Vec<i64>> {
    let mut values: BTreeMap<String, Vec<i64>> = BTreeMap::new();
    visit(cluster, topic, Isolation::ReadCommitted, |key, value| {
        let key = String::from_utf8(key.to_vec()).unwrap();
        values
            .entry(key)
            .or_default()
            .push(i64::from_be_bytes(value.try_into().unwrap()));
    });
    values
}

/// Waits until the count of every word in the topic `counts` has reached its number in `words`. Returns all counts.
pub async fn wait_for_counts(cluster: &dyn Cluster, words: &BTreeMap<String, i64>) -> BTreeMap<String, Vec<i64>> {
    let start = Instant::now();
    loop {
        let now = committed(cluster, "counts");
        let done = words
            .iter()
            .all(|(w, n)| now.get(w).is_some_and(|v| v.iter().max() >= Some(n)));
        if done {
            return now;
        }
        let reached: Vec<_> = now.iter().map(|(w, v)| (w, v.len(), v.last())).collect();
        assert!(start.elapsed() < TIMEOUT, "expected {words:?}, got {reached:?}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Asserts that the counts of each word are 1, 2, 3 ... without gaps or duplicates.
pub fn assert_exactly_once(values: &BTreeMap<String, Vec<i64>>, words: &BTreeMap<String, i64>) {
    assert_eq!(values.keys().collect::<Vec<_>>(), words.keys().collect::<Vec<_>>());
    for (word, n) in words {
        assert_eq!(values[word], (1..=*n).collect::<Vec<_>>(), "{word}");
    }
}
