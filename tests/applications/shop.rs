//! The `Shop` fixture: a cluster and a state directory for successive runs of an application with the ID `shop`.
//! Keys are strings and values are numbers.

use millstream::prelude::*;
use tempfile::{TempDir, tempdir};

use crate::support::{TIMEOUT, cluster_with, site::now_ms, write_timed};

pub(crate) use crate::support::site::{HOUR, topology};

pub(crate) fn ago(ms: i64) -> i64 {
    now_ms() - ms
}

/// Returns a builder for the exactly-once application `shop`.
pub(crate) fn app(dir: &TempDir) -> KafkaStreamsBuilder {
    KafkaStreams::builder("shop")
        .state_dir(dir.path())
        .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
}

pub(crate) struct Shop {
    pub(crate) cluster: MemoryCluster,
    pub(crate) dir: TempDir,
}

impl Shop {
    pub(crate) fn new(topics: &[&str], partitions: i32) -> Self {
        let cluster = cluster_with(topics, partitions);
        Self {
            cluster,
            dir: tempdir().unwrap(),
        }
    }

    /// Returns a builder with the default settings, which include at-least-once.
    pub(crate) fn app(&self) -> KafkaStreamsBuilder {
        KafkaStreams::builder("shop")
            .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
            .state_dir(self.dir.path())
    }

    /// Starts, processes all input, and closes.
    pub(crate) async fn run_as(&self, app: KafkaStreamsBuilder, topology: Topology) -> millstream::Result<()> {
        let app = app.start_on(self.cluster.clone(), topology).await?;
        let result = app.until_caught_up(TIMEOUT).await;
        app.error().map_or(result, Err)?;
        app.close(CloseOptions::default()).await
    }

    pub(crate) async fn run(&self, topology: Topology) {
        self.run_as(self.app(), topology).await.unwrap();
    }

    /// Writes (key, value, timestamp) records.
    pub(crate) fn write<K: Into<String>>(&self, topic: &str, records: impl IntoIterator<Item = (K, i64, i64)>) {
        write_timed(&self.cluster, topic, records);
    }

    pub(crate) fn output(&self) -> Vec<(String, i64)> {
        self.cluster.read("out", StringSerde, I64Serde).unwrap()
    }
}

/// Counts the records of each key of `in` in the store `counts`.
pub(crate) fn counting() -> (Topology, Queryable<String, i64>) {
    let builder = StreamsBuilder::like_kafka_streams();
    let counts = builder.stream::<String, i64>("in").group_by_key().count_with("counts");
    let counts = counts.queryable();
    (builder.build().unwrap(), counts)
}
