//! Shared test helpers: a small application on the in-memory cluster, and a command runner.
#![allow(
    dead_code,
    unreachable_pub,
    clippy::unwrap_used,
    reason = "tests; every scenario uses its own part"
)]

pub mod faulty;
#[path = "../../../tests/support/forwarding.rs"]
mod forwarding;

use std::{collections::BTreeMap, path::Path, sync::Arc, time::Duration};

use clap::Parser;
use millstream::{cluster::Cluster, prelude::*};
use millstream_cli::{Arguments, Exit, Failure, Terminal};

pub const TIMEOUT: Duration = Duration::from_secs(30);
pub const APP: &str = "count";

/// Counts words, through a repartition topic, in a store with a changelog.
pub fn topology() -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    builder
        .stream::<Option<String>, String>("lines")
        .flat_map_values(|line| line.split(' ').map(str::to_owned).collect::<Vec<_>>())
        .group_by(|_, word| word.clone())
        .count()
        .to_stream()
        .to("counts");
    builder.build().unwrap()
}

pub fn cluster() -> MemoryCluster {
    let cluster = MemoryCluster::new();
    cluster.create_topics(&["lines", "counts"], 3).unwrap();
    cluster
}

pub fn write(cluster: &MemoryCluster, lines: &[&str]) {
    let lines = lines.iter().map(|line| (None, *line));
    cluster
        .write("lines", OptionSerde::new(StringSerde), StringSerde, lines)
        .unwrap();
}

pub async fn start(cluster: &MemoryCluster, dir: &Path) -> KafkaStreams {
    KafkaStreams::builder(APP)
        .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
        .commit_interval(Duration::from_millis(30))
        .state_dir(dir)
        .start_on(cluster.clone(), topology())
        .await
        .unwrap()
}

/// Runs the application until it has counted everything, and stops it.
pub async fn count(cluster: &MemoryCluster, dir: &Path) {
    let app = start(cluster, dir).await;
    app.until_caught_up(TIMEOUT).await.unwrap();
    app.close(CloseOptions::default()).await.unwrap();
}

/// Returns a cluster on which the application has counted these lines and stopped, and its state directory.
pub async fn run_word_count(lines: &[&str]) -> (MemoryCluster, tempfile::TempDir) {
    let (cluster, dir) = (cluster(), tempfile::tempdir().unwrap());
    write(&cluster, lines);
    count(&cluster, dir.path()).await;
    (cluster, dir)
}

/// Runs an application with a new state directory until it has processed all input, and stops it.
pub async fn run_to_end(app: KafkaStreamsBuilder, cluster: &MemoryCluster, topology: Topology) {
    let dir = tempfile::tempdir().unwrap();
    let app = app.state_dir(dir.path());
    let app = app.start_on(cluster.clone(), topology).await.unwrap();
    app.until_caught_up(TIMEOUT).await.unwrap();
    app.close(CloseOptions::default()).await.unwrap();
}

/// Processes all input. Records that fail become dead letters in the topic `failed`.
pub async fn run_with_dead_letters(app: KafkaStreamsBuilder, cluster: &MemoryCluster, topology: Topology) {
    let handlers = Handlers {
        processing: Arc::new(LogAndContinue),
        dead_letter_topic: Some("failed".into()),
        ..Handlers::default()
    };
    run_to_end(app.handlers(handlers), cluster, topology).await;
}

/// The newest count of each word.
pub fn counts(cluster: &MemoryCluster) -> BTreeMap<String, i64> {
    BTreeMap::from_iter(cluster.read("counts", StringSerde, I64Serde).unwrap())
}

/// Runs a command non-interactively and returns its outcome and output.
pub fn command(cluster: &dyn Cluster, arguments: &[&str]) -> (Result<Exit, Failure>, String) {
    let parsed = Arguments::try_parse_from([&["millstream"], arguments].concat()).unwrap();
    let mut out = Vec::new();
    let mut terminal = Terminal::unattended(&mut out, parsed.json);
    let outcome = parsed.run_on(cluster, &mut terminal);
    (outcome, String::from_utf8(out).unwrap())
}

#[track_caller]
pub fn fail(cluster: &dyn Cluster, arguments: &[&str]) -> Failure {
    command(cluster, arguments).0.unwrap_err()
}

#[track_caller]
pub fn succeed(cluster: &dyn Cluster, arguments: &[&str]) -> String {
    let (outcome, text) = command(cluster, arguments);
    assert_eq!(outcome, Ok(Exit::Done), "{text}");
    text
}
