//! State that moves from 4 to 6 partitions, while two new instances start together.
use std::time::UNIX_EPOCH;

use millstream::prelude::*;
use millstream_integration_tests::kafka::KafkaServer;

use crate::support::{TIMEOUT, unique, until};

/// Writes the final count of each key and minute, and a running count behind a repartition topic.
fn topology(input: &str, output: &str) -> Topology {
    let builder = StreamsBuilder::new();
    let events = builder.stream::<String, i64>(input);
    let windows = events.group_by_key().windowed_by(TimeWindows::of(minutes(1)));
    let closed = windows.emit(EmitStrategy::OnWindowClose).count().to_stream();
    closed
        .map(|window, count| (window.key.clone(), count.unwrap_or(-1)))
        .to(output);
    events
        .group_by(|key, _| format!("all {key}"))
        .count()
        .to_stream()
        .to(output);
    builder.build().unwrap()
}

#[test]
fn counts_and_open_windows_continue_with_more_partitions() {
    let (server, name) = (KafkaServer::shared().unwrap(), unique("growth"));
    let [input, output, old, new] = ["in", "out", "old", "new"].map(|part| format!("{name}-{part}"));
    let (cluster, observer) = (server.access().connect().unwrap(), server.observer().unwrap());
    cluster.create_topics(&[&input, &output], 4).unwrap();
    let (runtime, dir) = (tokio::runtime::Runtime::new().unwrap(), tempfile::tempdir().unwrap());
    let application = |id: &String, instance: &str| {
        let app = server.access().application(id).state_dir(dir.path().join(instance));
        app.processing_guarantee(ProcessingGuarantee::ExactlyOnce)
            .record_cache_bytes(0)
    };
    let origin = UNIX_EPOCH.elapsed().unwrap().as_millis() as i64 - 3_600_000;
    // A new client has the current partition count.
    let write = |minute: i64| {
        let client = server.access().connect().unwrap();
        let mut writer = client.writer(&input, StringSerde, I64Serde).unwrap();
        (0..60_i64).for_each(|n| writer.send_at(format!("k{n}"), n, origin + minute * 60_000).unwrap());
        writer.flush().unwrap();
    };

    write(0);
    write(1);
    runtime.block_on(async {
        let app = application(&old, "a").start(topology(&input, &output)).await.unwrap();
        app.until_caught_up(TIMEOUT).await.unwrap();
        app.close(CloseOptions::default()).await.unwrap();
    });
    observer.add_partitions(&input, 6).unwrap();
    write(1);
    write(2);
    runtime.block_on(async {
        let start = |instance: &str| {
            application(&new, instance)
                .move_state_from(&old)
                .start(topology(&input, &output))
        };
        let (a, b) = tokio::join!(start("a"), start("b"));
        for app in [a.unwrap(), b.unwrap()] {
            app.until_caught_up(TIMEOUT).await.unwrap();
            app.close(CloseOptions::default()).await.unwrap();
        }
    });

    let read = || -> Vec<(String, i64)> { cluster.read(&output, StringSerde, I64Serde).unwrap() };
    until("the last transaction is visible", || read().len() >= 60 * 6);
    let results = read();
    let values = |key: String| Vec::from_iter(results.iter().filter(|row| row.0 == key).map(|row| row.1));
    for n in 0..60 {
        assert_eq!(values(format!("k{n}")), [1, 2]);
        assert_eq!(values(format!("all k{n}")), [1, 2, 3, 4]);
    }
}
