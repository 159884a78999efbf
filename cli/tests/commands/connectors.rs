//! Tests of `list` and `reset` for an application with a source and a sink.

#[expect(dead_code, reason = "the tests of the runtime use the rest")]
#[path = "../../../tests/applications/connect/fakes.rs"]
mod fakes;

use std::path::Path;

use millstream::{connect::Recovery, internal::dsl::HistoryPlan, prelude::*};
use serde_json::{Value, json};

use self::fakes::{Broker, Target, message, now_ms};
use crate::support::{APP, TIMEOUT, cluster, counts, succeed, topology};

fn source_and_sink() -> (Broker, Target) {
    let (log, mut line) = (Broker::new(Recovery::Position, 1), message(0));
    line.value = Some("a b".into());
    log.publish([line]);
    (log, Target::default())
}

async fn run(cluster: &MemoryCluster, dir: &Path, system: &(Broker, Target)) {
    let app = KafkaStreams::builder(APP)
        .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
        .state_dir(dir)
        .source("lines", system.0.clone())
        .sink("counts", system.1.clone());
    let app = app.start_on(cluster.clone(), topology()).await.unwrap();
    app.until_caught_up(TIMEOUT).await.unwrap();
    app.close(CloseOptions::default()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reset_keeps_source_positions_and_sink_offsets() {
    let (cluster, dir, system) = (cluster(), tempfile::tempdir().unwrap(), source_and_sink());
    run(&cluster, dir.path(), &system).await;
    let positions = HistoryPlan::positions_topic(APP);
    let history = [("lines", "loaded")];
    cluster.write(&positions, StringSerde, StringSerde, history).unwrap();

    let state = dir.path().to_str().unwrap();
    let text = succeed(&cluster, &["reset", APP, "--yes", "--state-dir", state]);
    for part in ["of the history", "of the source lines", "count-sink-counts"] {
        assert!(text.contains(part), "{text}");
    }
    let stored = cluster.read(&positions, StringSerde, OptionSerde::new(BytesSerde));
    assert_eq!(stored.unwrap().pop(), Some(("lines".to_owned(), None)));
    run(&cluster, dir.path(), &system).await;
    assert_eq!(counts(&cluster), [("a".to_owned(), 1), ("b".to_owned(), 1)].into());
    assert_eq!(system.1.lock().values.len(), 4, "each run should publish two results");
}

#[test]
fn positions_without_a_source_are_deleted() {
    let (cluster, positions) = (cluster(), HistoryPlan::positions_topic(APP));
    cluster.create_topics(&[&positions], 1).unwrap();
    let history = [("lines", "loaded")];
    cluster.write(&positions, StringSerde, StringSerde, history).unwrap();
    succeed(&cluster, &["reset", APP, "--yes"]);
    assert!(!cluster.topics().contains(&positions));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn list_shows_the_last_commit_of_a_source_and_the_lag_of_a_sink() {
    let (cluster, dir, system) = (cluster(), tempfile::tempdir().unwrap(), source_and_sink());
    let start_ms = now_ms();
    run(&cluster, dir.path(), &system).await;
    let unpublished = [("c", 1), ("d", 1), ("e", 1)];
    cluster.write("counts", StringSerde, I64Serde, unpublished).unwrap();

    let listed: Value = serde_json::from_str(&succeed(&cluster, &["--json", "list"])).unwrap();
    let sink = json!({"name": "counts", "group": "count-sink-counts", "lag": 3});
    assert_eq!(
        (&listed["sinks"], &listed["sources"][0]["name"]),
        (&json!([sink]), &json!("lines"))
    );
    assert!(listed["sources"][0]["last_commit_ms"].as_i64() >= Some(start_ms - 1000));
    let text = succeed(&cluster, &["list"]);
    assert!(text.contains("last commit 20") && text.ends_with("lag 3\n"), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn list_shows_the_sink_of_a_service_with_its_live_version() {
    let (cluster, dir, mut apps) = (cluster(), tempfile::tempdir().unwrap(), Vec::new());
    cluster.write("lines", StringSerde, I64Serde, [("a", 1)]).unwrap();
    for app in [KafkaStreams::builder("v1"), KafkaStreams::builder("v2").follow("v1")] {
        let builder = StreamsBuilder::exact();
        builder.stream::<String, i64>("lines").to("counts");
        let app = app
            .state_dir(dir.path())
            .journal(days(1))
            .sink("counts", Target::default());
        let app = app.start_on(cluster.clone(), builder.build().unwrap()).await.unwrap();
        app.until_caught_up(TIMEOUT).await.unwrap();
        apps.push(app);
    }
    succeed(&cluster, &["promote", "v2", "--yes"]);
    let text = succeed(&cluster, &["--json", "list"]);
    let owners = Vec::from_iter(text.lines().filter(|line| line.contains(r#""group":"v1-sink-counts""#)));
    assert!(
        owners.len() == 1 && owners[0].contains(r#""application":"v2""#),
        "{text}"
    );
}
