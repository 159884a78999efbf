//! A test environment that runs successive versions of one application on the same cluster, and building blocks for
//! the topologies of those versions.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use millstream::{ErrorKind, prelude::*};
use tempfile::{TempDir, tempdir};

use super::{cluster_with_heartbeat, delete_topic, start_app, write_timed};

pub const SECOND: i64 = 1_000;
pub const MINUTE: i64 = 60 * SECOND;
pub const HOUR: i64 = 60 * MINUTE;
pub const DAY: i64 = 24 * HOUR;

pub fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64
}

/// Returns the timestamp `ms` milliseconds ago, rounded down to a full hour.
pub fn ago(ms: i64) -> i64 {
    (now_ms() - ms) / HOUR * HOUR
}

/// A cluster and a state directory for successive versions of the application `shop`. All waits share `deadline`, which
/// is 25 seconds after the call to `new` unless a test changes it.
pub struct TestEnv {
    pub cluster: MemoryCluster,
    pub dir: TempDir,
    pub deadline: Instant,
}

impl TestEnv {
    pub fn new(topics: &[&str], partitions: i32) -> Self {
        let cluster = cluster_with_heartbeat(200, topics, partitions);
        Self {
            cluster,
            dir: tempdir().unwrap(),
            deadline: Instant::now() + seconds(25),
        }
    }

    pub fn time_left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now()).max(millis(500))
    }

    pub fn app(&self) -> KafkaStreamsBuilder {
        KafkaStreams::builder("shop")
            .state_dir(self.dir.path())
            .startup_timeout(self.time_left())
            .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
    }

    pub async fn start(&self, app: KafkaStreamsBuilder, topology: Topology) -> KafkaStreams {
        start_app(app, &self.cluster, topology).await
    }

    /// Starts, emits all pending results with [`KafkaStreams::finish`], and closes.
    pub async fn finish(&self, app: KafkaStreamsBuilder, topology: Topology) {
        let app = self.start(app, topology).await;
        app.finish(self.time_left()).await.unwrap();
        self.close(app).await.unwrap();
    }

    /// Starts, processes all input, and closes.
    pub async fn run_as(&self, app: KafkaStreamsBuilder, topology: Topology) -> millstream::Result<()> {
        let app = app.start_on(self.cluster.clone(), topology).await?;
        let result = match app.until_running(self.time_left()).await {
            Ok(()) => app.until_caught_up(self.time_left()).await,
            failed => failed,
        };
        let result = app.error().map_or(result, Err);
        result.and(self.close(app).await)
    }

    pub async fn run(&self, topology: Topology) -> millstream::Result<()> {
        self.run_as(self.app(), topology).await
    }

    pub async fn close(&self, app: KafkaStreams) -> millstream::Result<()> {
        app.close(CloseOptions::default().timeout(self.time_left())).await
    }

    pub async fn until(&self, what: &str, mut done: impl FnMut() -> bool) {
        while !done() {
            assert!(Instant::now() < self.deadline, "timed out waiting until {what}");
            tokio::time::sleep(millis(20)).await;
        }
    }

    /// Writes (key, value, timestamp) records.
    pub fn write<K: Into<String>>(&self, topic: &str, records: impl IntoIterator<Item = (K, i64, i64)>) {
        write_timed(&self.cluster, topic, records);
    }

    pub fn delete(&self, topic: &str) {
        delete_topic(&self.cluster, topic);
    }

    pub fn read(&self, topic: &str) -> Vec<(String, i64)> {
        self.cluster.read(topic, StringSerde, I64Serde).unwrap()
    }

    pub fn values(&self, topic: &str, key: &str) -> Vec<i64> {
        self.read(topic)
            .into_iter()
            .filter(|(k, _)| k == key)
            .map(|(_, value)| value)
            .collect()
    }

    /// Counts the changelog records that compaction would keep and whose key or value contains `text`.
    pub fn count_rows_with(&self, changelog: &str, text: &str) -> usize {
        let records = self
            .cluster
            .read(changelog, BytesSerde, OptionSerde::new(BytesSerde))
            .unwrap();
        let rows: BTreeMap<Vec<u8>, Option<Vec<u8>>> = records.into_iter().collect();
        let has = |bytes: &[u8]| bytes.windows(text.len()).any(|part| part == text.as_bytes());
        rows.iter()
            .filter(|(key, value)| value.as_ref().is_some_and(|value| has(key) || has(value)))
            .count()
    }
}

/// Returns whether the version failed with an error kind that explains a rejected deployment. Panics on other errors.
pub fn is_rejected(result: millstream::Result<()>) -> bool {
    use ErrorKind::{Configuration, IncorrectlyPartitioned, PartitionsAdded, State, Topology, TopologyChanged};
    let Err(error) = result else { return false };
    let rejection_kinds = [
        Configuration,
        IncorrectlyPartitioned,
        PartitionsAdded,
        State,
        Topology,
        TopologyChanged,
    ];
    assert!(rejection_kinds.contains(&error.kind()), "{error}");
    true
}

pub fn topology(define: impl FnOnce(&StreamsBuilder)) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    define(&builder);
    builder.build().unwrap()
}

/// Writes windowed results to `out`. The key is `key@minute`, where `minute` is the window start relative to `origin`.
pub fn write_window_counts(windows: &KTable<Windowed<String>, i64>, origin: i64) {
    let name = move |w: &Windowed<String>| format!("{}@{}", w.key, (w.window.start - origin) / MINUTE);
    windows
        .to_stream()
        .map(move |window, count| (name(window), count.unwrap_or(-1)))
        .to("out");
}

/// Returns the results of windows under their plain keys, with 0 for a deletion.
pub fn unwindowed(windows: &KTable<Windowed<String>, i64>) -> KStream<String, i64> {
    windows
        .to_stream()
        .map(|window, count| (window.key.clone(), count.unwrap_or(0)))
}

/// A nonzero amount opens a payment, and 0 confirms it. Emits the amounts not confirmed within 15
/// minutes.
pub fn unconfirmed_payments(payments: &KStream<String, i64>) -> KStream<String, i64> {
    payments.process_keyed("unconfirmed", |open: &mut i64, event, out| match event {
        KeyedEvent::Record(0) => {
            *open = 0;
            out.cancel_timer("timeout");
        }
        KeyedEvent::Record(amount) => {
            *open += amount;
            out.timer_in("timeout", minutes(15));
        }
        KeyedEvent::Timer(_) => out.emit(std::mem::take(open)),
    })
}

/// Adds an async operator that returns each value unchanged.
pub fn echo(stream: &KStream<String, i64>) -> KStream<String, i64> {
    let call = |call: Call<String, i64>| async move { Ok::<_, BoxError>(call.value) };
    stream.map_values_async(call, Async::named("echo"))
}

/// Simulates an idempotent external service: it books only the first amount that it receives for each call ID.
#[derive(Clone, Default)]
pub struct Ledger(Arc<Mutex<BTreeMap<String, i64>>>);

impl Ledger {
    pub fn topology(&self) -> Topology {
        let ledger = self.clone();
        let book = move |call: Call<String, i64>| {
            ledger
                .0
                .lock()
                .unwrap()
                .entry(call.id.to_string())
                .or_insert(call.value);
            async { Ok::<_, BoxError>(()) }
        };
        topology(|builder| {
            builder
                .stream::<String, i64>("in")
                .for_each_async(book, Async::named("book"))
        })
    }

    pub fn booked_amounts(&self) -> Vec<i64> {
        let mut amounts: Vec<i64> = self.0.lock().unwrap().values().copied().collect();
        amounts.sort_unstable();
        amounts
    }
}

/// For each record, writes the count of its key within `horizon` to `out`, or -1 if that rolling feature is incomplete.
pub fn recent(input: &KStream<String, i64>, horizon: Duration, grace: Duration) {
    let mut features = Rolling::<i64>::named("recent").grace(grace);
    let [count] = features.count("payments", [horizon]);
    let result = move |_: &i64, r: &Features| if r.is_complete(count) { r[count] } else { -1 };
    input.group_by_key().rolling(features, result).to("out");
}

/// Writes the length of the top list of each group to `out`. The group is the part of the key before the slash.
pub fn ranking(table: &KTable<String, i64>, n: usize) {
    let group = |key: &String, _: &i64| key.split('/').next().unwrap().to_owned();
    let lists = table.top_n("best", n, group, |sold| *sold).to_stream();
    lists
        .map_values(|list| list.as_ref().map_or(0, |list| list.len() as i64))
        .to("out");
}
