//! Under default settings, a program gives the right result, or is refused before any wrong output.

mod backlog;
mod changes;
mod clocks;
mod duplicates;
mod guarantees;
mod lateness;
mod outputs;
mod ties;

use std::time::Duration;

use millstream::prelude::*;
use tempfile::{TempDir, tempdir};

use crate::support::site::{DAY, now_ms as now};

const TIMEOUT: Duration = Duration::from_secs(180);

/// A result, or the text of a rejection that came before any wrong output.
type Outcome<T> = Result<T, String>;

/// Asserts a rejection that names the remedy and a line of these tests.
#[track_caller]
fn assert_refused<T: std::fmt::Debug>(outcome: Outcome<T>, remedy: &str) {
    let error = outcome.unwrap_err();
    assert!(
        error.contains(remedy) && error.contains("applications/defaults/"),
        "{error}"
    );
}

fn yesterday() -> i64 {
    now() / DAY * DAY - DAY
}

fn card(n: i64) -> String {
    format!("card-{}", n % 31)
}

fn build(builder: StreamsBuilder, define: impl FnOnce(&StreamsBuilder)) -> Outcome<Topology> {
    define(&builder);
    builder.build().map_err(|error| error.to_string())
}

fn exact(define: impl FnOnce(&StreamsBuilder)) -> Outcome<Topology> {
    build(StreamsBuilder::exact(), define)
}

/// The value of each record is its event time.
fn timed(topic: &str) -> Consumed<String, i64> {
    Consumed::<String, i64>::topic(topic).event_time(|time: &i64| *time)
}

struct Site {
    cluster: MemoryCluster,
    dir: TempDir,
}

impl Site {
    fn new(partitions: i32) -> Self {
        let (cluster, dir) = (MemoryCluster::new(), tempdir().unwrap());
        for topic in ["payments", "refunds", "customers", "out", "other"] {
            cluster
                .create_topic(topic, partitions, &[("retention.ms", "-1")])
                .unwrap();
        }
        Self { cluster, dir }
    }

    fn app(&self) -> KafkaStreamsBuilder {
        KafkaStreams::builder("shop").state_dir(self.dir.path())
    }

    /// Each record has a key, a value and a Kafka timestamp.
    fn write<V: Into<Option<i64>>>(&self, topic: &str, records: impl IntoIterator<Item = (String, V, i64)>) {
        let mut writer = self
            .cluster
            .writer::<String, Option<i64>>(topic, StringSerde, OptionSerde::new(I64Serde))
            .unwrap();
        for (key, value, time) in records {
            writer.send_at(key, value.into(), time).unwrap();
        }
        writer.flush().unwrap();
    }

    fn read(&self, topic: &str) -> Vec<(String, i64)> {
        self.cluster.read(topic, StringSerde, I64Serde).unwrap()
    }

    fn output(&self) -> Vec<i64> {
        self.read("out").into_iter().map(|(_, value)| value).collect()
    }

    async fn start(&self, app: KafkaStreamsBuilder, topology: Outcome<Topology>) -> Outcome<KafkaStreams> {
        app.start_on(self.cluster.clone(), topology?)
            .await
            .map_err(|error| error.to_string())
    }

    /// Processes all input, and closes the application. A stop is a rejection only if the run has committed no output.
    async fn run_as(&self, app: KafkaStreamsBuilder, topology: Outcome<Topology>) -> Outcome<()> {
        let written = || ["out", "other"].map(|topic| self.cluster.read(topic, StringSerde, BytesSerde).unwrap().len());
        let before = written();
        let app = self.start(app, topology).await?;
        if let Err(error) = app.finish(TIMEOUT).await {
            let error = app.error().unwrap_or_else(|| panic!("the application stalls: {error}"));
            assert_eq!(written(), before, "it stops after its output: {error}");
            return Err(error.to_string());
        }
        app.close(CloseOptions::default()).await.unwrap();
        Ok(())
    }

    async fn run(&self, topology: Outcome<Topology>) -> Outcome<()> {
        self.run_as(self.app(), topology).await
    }
}
