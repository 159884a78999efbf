//! Ordinary events in the operation of an exact application: wrong clocks, old tables, deployments, quiet sources and backfills.

mod deployments;
mod fast_records;
mod jitter;
mod snapshots;
mod waits;

use std::time::{Duration, Instant};

use millstream::prelude::*;
use tempfile::{TempDir, tempdir};
use tokio::time::sleep;

use crate::support::{
    init_logging, log,
    site::{DAY, HOUR, MINUTE, SECOND, now_ms as now},
};

const TIMEOUT: Duration = Duration::from_secs(180);

/// The value of each record is its event time.
type Times = KStream<String, i64>;

fn card(n: i64) -> String {
    format!("card-{}", n % 31)
}

fn exact(define: impl FnOnce(&StreamsBuilder)) -> Topology {
    let builder = StreamsBuilder::exact();
    define(&builder);
    builder.build().unwrap()
}

/// Calls `is_done` ten times a second. Returns whether it became true within the limit.
async fn within(limit: Duration, mut is_done: impl FnMut() -> bool) -> bool {
    let start = Instant::now();
    while !is_done() {
        if start.elapsed() > limit {
            return false;
        }
        sleep(millis(100)).await;
    }
    true
}

/// A cluster whose topics and applications start with the name of the test, because all tests share one log.
struct Site {
    name: &'static str,
    cluster: MemoryCluster,
    dir: TempDir,
}

impl Site {
    fn new(name: &'static str, partitions: i32) -> Self {
        init_logging();
        let site = Self {
            name,
            cluster: MemoryCluster::new(),
            dir: tempdir().unwrap(),
        };
        for topic in ["payments", "refunds", "scores", "out"] {
            site.cluster
                .create_topic(&site.topic(topic), partitions, &[("retention.ms", "-1")])
                .unwrap();
        }
        site.cluster
            .create_topic(&site.topic("customers"), partitions, &[("cleanup.policy", "compact")])
            .unwrap();
        site
    }

    fn topic(&self, topic: &str) -> String {
        format!("timing-{}.{topic}", self.name)
    }

    fn source(&self, topic: &str) -> Consumed<String, i64> {
        Consumed::<String, i64>::topic(self.topic(topic)).event_time(|time: &i64| *time)
    }

    fn app(&self, id: &str) -> KafkaStreamsBuilder {
        KafkaStreams::builder(self.topic(id)).state_dir(self.dir.path())
    }

    async fn run(&self, app: KafkaStreamsBuilder, topology: Topology) -> KafkaStreams {
        let app = app.start_on(self.cluster.clone(), topology).await.unwrap();
        app.until_running(TIMEOUT).await.unwrap();
        app
    }

    async fn start(&self, topology: Topology) -> KafkaStreams {
        self.run(self.app("app"), topology).await
    }

    async fn catch_up(&self, topology: Topology) -> KafkaStreams {
        let app = self.start(topology).await;
        app.until_caught_up(TIMEOUT).await.unwrap();
        app
    }

    /// Each record has a key, an event time, and its time of arrival, which becomes the Kafka timestamp.
    fn write(&self, topic: &str, records: impl IntoIterator<Item = (String, i64, i64)>) {
        let mut writer = self
            .cluster
            .writer::<String, i64>(&self.topic(topic), StringSerde, I64Serde)
            .unwrap();
        for (key, time, arrival) in records {
            writer.send_at(key, time, arrival).unwrap();
        }
        writer.flush().unwrap();
    }

    fn output(&self) -> Vec<i64> {
        let records = self.cluster.read(&self.topic("out"), StringSerde, I64Serde).unwrap();
        records.into_iter().map(|(_, value)| value).collect()
    }

    /// Returns the lines of the log that concern this site and contain `text`.
    fn log(&self, text: &str) -> Vec<String> {
        let (log, name) = (log::captured(), self.topic(""));
        log.lines()
            .filter(|line| line.contains(&name) && line.contains(text))
            .map(str::to_owned)
            .collect()
    }

    /// Writes one final count of all records for each window.
    fn count(&self, stream: &Times, size: Duration) {
        let windows = stream
            .group_by(|_, _| String::new())
            .windowed_by(TimeWindows::of(size).grace(Duration::ZERO));
        let counts = windows.emit(EmitStrategy::OnWindowClose).count().to_stream();
        counts.to_keyed_by(self.topic("out"), |window| window.window.start.to_string());
    }

    /// Returns the number of records in those counts, once all windows are closed.
    async fn counted(&self, app: KafkaStreams) -> i64 {
        app.finish(TIMEOUT).await.unwrap();
        app.close(CloseOptions::default()).await.unwrap();
        self.output().iter().sum()
    }

    /// Writes all records under one key, in the order of their processing.
    fn list(&self, stream: &Times) {
        stream.select_key(|_, _| String::new()).to(self.topic("out"));
    }
}
