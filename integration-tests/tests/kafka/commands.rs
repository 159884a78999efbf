//! The command-line tool on Kafka: inspecting a stateful application, replaying dead letters, and resetting.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use millstream::dsl::engine::{Handlers, LogAndContinue};
use millstream::prelude::*;
use millstream_cli::Exit;
use millstream_integration_tests::kafka::KafkaServer;

use crate::support::{TIMEOUT, command};

const APP: &str = "sums";

/// Sums numbers through a repartition topic. If `words` is set, it also parses spelled-out numbers.
fn topology(words: &Arc<AtomicBool>) -> Topology {
    let (builder, words) = (StreamsBuilder::like_kafka_streams(), words.clone());
    let read = move |text: &String| match &**text {
        "seven" if words.load(SeqCst) => Ok(7),
        digits => digits.parse::<i64>(),
    };
    let numbers = builder.stream::<String, String>("text").try_map_values(read);
    let grouped = numbers.group_by(|key, _| key.to_uppercase());
    grouped.reduce(|sum, n| sum + n).to_stream().to("totals");
    builder.build().unwrap()
}

async fn start(cluster: &KafkaCluster, topology: Topology, folder: &Path) -> KafkaStreams {
    let handlers = Handlers {
        processing: Arc::new(LogAndContinue),
        dead_letter_topic: Some("failed".into()),
        ..Handlers::default()
    };
    let builder = KafkaStreams::builder(APP)
        .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
        .state_dir(folder)
        .handlers(handlers);
    let app = builder.start_on(cluster.clone(), topology).await.unwrap();
    app.until_caught_up(TIMEOUT).await.unwrap();
    app
}

fn sums(cluster: &KafkaCluster) -> BTreeMap<String, i64> {
    BTreeMap::from_iter(cluster.read("totals", StringSerde, I64Serde).unwrap())
}

#[test]
fn application_is_inspected_repaired_and_reset() {
    let server = KafkaServer::shared().unwrap();
    let (access, folder) = (server.access(), tempfile::tempdir().unwrap());
    let cluster = access.connect().unwrap();
    cluster.create_topics(&["text", "totals", "failed"], 2).unwrap();
    let records = [("a", "1"), ("a", "seven"), ("b", "3"), ("a", "2")];
    cluster.write("text", StringSerde, StringSerde, records).unwrap();
    let words = Arc::new(AtomicBool::new(false));
    let executor = tokio::runtime::Runtime::new().unwrap();
    let run = || executor.block_on(start(&cluster, topology(&words), folder.path()));
    let close = |app: KafkaStreams| executor.block_on(app.close(CloseOptions::default())).unwrap();
    let succeed = |arguments: &[&str]| {
        let (outcome, text) = command(access, arguments);
        assert_eq!(outcome, Ok(Exit::Done), "{arguments:?}: {text}");
        text
    };

    let app = run();
    let (found, expected) = (sums(&cluster), BTreeMap::from([("A".into(), 3), ("B".into(), 3)]));
    assert_eq!(found, expected, "the lag is {:?}", executor.block_on(app.lag()));
    let described = succeed(&["describe", APP]);
    assert!(described.contains("streams group, members: 1"), "{described}");
    assert!(succeed(&["lag", APP]).contains("lag of all topics: 0"));
    let refused = command(access, &["reset", APP, "--yes"]).0.unwrap_err();
    assert_eq!(refused.exit, Exit::Refused, "{refused}");
    close(app);

    words.store(true, SeqCst);
    assert!(succeed(&["dead-letters", "list", "failed"]).contains("from text-"));
    for _ in 0..2 {
        succeed(&["dead-letters", "replay", "failed", "--yes"]);
    }
    close(run());
    assert_eq!(sums(&cluster)["A"], 10, "replayed once");

    let state = folder.path().to_str().unwrap();
    succeed(&["reset", APP, "--yes", "--state-dir", state]);
    let internal = server.observer().unwrap().topics().unwrap();
    assert!(!internal.iter().any(|topic| topic.starts_with(APP)), "{internal:?}");
    close(run());
    // The topic now has "seven" twice: the original and the replayed dead letter. After the reset, both are parsed.
    assert_eq!(sums(&cluster), BTreeMap::from([("A".into(), 17), ("B".into(), 3)]));
}
