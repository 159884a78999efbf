//! Tests moving state to more partitions, with `kill -9` during the move and with two instances that start together.
#[path = "../../../../tests/changes/more_partitions/scenario/mod.rs"]
mod scenario;

use std::{path::Path, process::Command, time::UNIX_EPOCH};

use millstream::{
    cluster::{Cluster, Isolation},
    prelude::*,
};
use millstream_integration_tests::kafka::{Access, KafkaServer};

use crate::support::{TIMEOUT, exactly_once, unique, until};

/// Writes the final count of each key and minute, and a running count downstream of a repartition topic.
fn topology(input: &str, output: &str) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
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
        exactly_once(server.access(), id, &dir.path().join(instance)).record_cache_bytes(0)
    };
    let origin = UNIX_EPOCH.elapsed().unwrap().as_millis() as i64 - 3_600_000;
    // Each write uses a new client, so that it sees the current partition count.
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

/// If this environment variable holds bootstrap servers, the test acts as the child process that moves the state.
const CHILD_BOOTSTRAP: &str = "MOVE_ON_BROKERS";

fn application(id: &str, directory: &Path) -> KafkaStreamsBuilder {
    let app = scenario::tuned(KafkaStreams::builder(id)).state_dir(directory);
    let app = app.processing_guarantee(ProcessingGuarantee::ExactlyOnce);
    if id == "grown" {
        app.move_state_from("shop")
    } else {
        app
    }
}

#[tokio::main]
async fn run(cluster: impl Cluster + 'static, id: &str, is_ordered: bool) {
    let directory = tempfile::tempdir().unwrap();
    let app = application(id, directory.path())
        .start_on(cluster, scenario::topology(is_ordered))
        .await
        .unwrap();
    match id {
        "shop" => app.until_caught_up(4 * TIMEOUT).await.unwrap(),
        _ => app.finish(4 * TIMEOUT).await.unwrap(),
    }
    app.close(CloseOptions::default()).await.unwrap();
}

/// Runs the state move in a child process until it is verified. Each of its transactions writes a progress record, and
/// the child is killed and restarted as soon as new progress appears. Returns the number of kills.
fn kill_until_verified(server: &KafkaServer) -> i64 {
    let (cluster, directory) = (server.access().connect().unwrap(), tempfile::tempdir().unwrap());
    let (mut admin, topic) = (
        cluster.admin("test").unwrap(),
        ["grown-millstream-positions".to_owned()],
    );
    let mut end = || {
        let partitions = admin.partitions(&topic, TIMEOUT).unwrap_or_default();
        let bounds = admin.offsets(&partitions, Isolation::ReadUncommitted, TIMEOUT);
        bounds.unwrap_or_default().first().map_or(0, |(_, end)| *end)
    };
    let is_verified = || {
        let progress = cluster.read(&topic[0], BytesSerde, BytesSerde).unwrap_or_default();
        progress
            .iter()
            .any(|(_, value)| String::from_utf8_lossy(value).contains(r#""is_verified":true"#))
    };
    let (mut kills, mut command) = (0, Command::new(std::env::current_exe().unwrap()));
    command.args(["--exact", std::thread::current().name().unwrap()]);
    command
        .env(CHILD_BOOTSTRAP, server.bootstrap())
        .current_dir(directory.path());
    while kills == 0 || !is_verified() {
        // The abort marker of the killed child, the next progress record and its commit marker take three offsets.
        let (goal, mut mover) = (end() + 3 + kills % 2, command.spawn().unwrap());
        while end() < goal && mover.try_wait().unwrap().is_none() {
            std::thread::sleep(millis(2));
        }
        mover.kill().unwrap();
        assert!(mover.wait().unwrap().code().is_none_or(|code| code == 0));
        kills += 1;
    }
    kills
}

fn move_every_store(old: i32, is_ordered: bool) {
    if let Ok(bootstrap) = std::env::var(CHILD_BOOTSTRAP) {
        let cluster = Access::plain(bootstrap).connect().unwrap();
        let app = application("grown", Path::new("state")).start_on(cluster, scenario::topology(is_ordered));
        let closed = async { app.await?.close(CloseOptions::default()).await };
        return tokio::runtime::Runtime::new().unwrap().block_on(closed).unwrap();
    }
    let (server, unmoved) = (KafkaServer::start(1).unwrap(), MemoryCluster::new());
    // Each step uses a new client, so that it sees the current partition count.
    let connect = || server.access().connect().unwrap();
    let origin = (UNIX_EPOCH.elapsed().unwrap().as_secs() as i64 / 3_600 - 1) * 3_600_000;
    for (topics, count) in [(&scenario::INPUTS[..], old), (&["out"], 1)] {
        connect().create_topics(topics, count).unwrap();
        unmoved.create_topics(topics, count).unwrap();
    }
    scenario::write(&unmoved, origin, &[scenario::BEFORE, scenario::AFTER].concat());
    run(unmoved.clone(), "unmoved", is_ordered);

    scenario::write(&connect(), origin, scenario::BEFORE);
    run(connect(), "shop", is_ordered);
    for topic in scenario::INPUTS {
        server.observer().unwrap().add_partitions(topic, 6).unwrap();
    }
    let kills = kill_until_verified(&server);
    assert!(kills >= 10, "only {kills} kills");
    scenario::write(&connect(), origin, scenario::AFTER);
    run(connect(), "grown", is_ordered);
    scenario::Results::read(&connect(), is_ordered).assert_equals(&scenario::Results::read(&unmoved, is_ordered));
}

#[test]
fn every_store_moves_from_2_to_6_partitions_between_kills() {
    move_every_store(2, false);
}

#[test]
fn every_ordered_store_moves_from_4_to_6_partitions_between_kills() {
    move_every_store(4, true);
}
