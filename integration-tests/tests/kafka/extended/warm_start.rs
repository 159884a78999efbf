//! Tests a warm start, which loads historical rows before the live input. Both instances are killed while the history
//! is loaded, and again while it is processed. An application reset then makes them load the history once more.

use std::{
    collections::BTreeMap,
    fs::File,
    path::Path,
    process::Command,
    time::{Duration, UNIX_EPOCH},
};

use millstream::prelude::*;
use millstream_integration_tests::kafka::{Access, KafkaServer, ServerConfig};

use crate::support::{Process, command, until};

const HISTORY: &str = "warm-millstream-history-payments";
/// The number of history rows. At one per minute they span four weeks, which exceeds the retention of the brokers.
const ROWS: i64 = 40_000;
const LIVE: i64 = 50;
const CARDS: i64 = 50;

fn start(server: &KafkaServer, root: &Path, cut_over: i64, rows: Option<i64>) -> [Process; 2] {
    ["a", "b"].map(|name| {
        let log = File::options()
            .create(true)
            .append(true)
            .open(root.join(format!("{name}.log")));
        let log = log.unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_apps"));
        command.arg("warm-start");
        command.args(["--bootstrap", server.bootstrap(), "--cut-over", &cut_over.to_string()]);
        command.args(rows.map(|rows| format!("--rows={rows}")));
        command.arg("--state-dir").arg(root.join(name));
        Process(command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap())
    })
}

fn read(cluster: &KafkaCluster, topic: &str) -> Vec<(String, i64)> {
    cluster.read(topic, StringSerde, I64Serde).unwrap_or_default()
}

fn write(cluster: &KafkaCluster, cut_over: i64, numbers: std::ops::Range<i64>) {
    let mut writer = cluster.writer("payments", StringSerde, I64Serde).unwrap();
    for n in numbers {
        let card = format!("card-{}", n.rem_euclid(CARDS));
        writer.send_at(card, n, cut_over + n * 60_000).unwrap();
    }
    writer.flush().unwrap();
}

/// Waits for the results of `live` payments, and asserts that each payment was counted once.
fn assert_complete(cluster: &KafkaCluster, rows: i64, live: i64) {
    until("all payments are counted", || {
        read(cluster, "alerts").len() as i64 >= live && read(cluster, "counts").len() as i64 >= rows + live
    });
    let mut counts: BTreeMap<String, Vec<i64>> = BTreeMap::new();
    for (card, count) in read(cluster, "counts") {
        counts.entry(card).or_default().push(count);
    }
    let expected = Vec::from_iter(1..=(rows + live) / CARDS);
    assert_eq!(counts.len() as i64, CARDS);
    assert!(counts.values().all(|counts| *counts == expected));
    let mut alerts: Vec<i64> = read(cluster, "alerts").into_iter().map(|(_, n)| n).collect();
    alerts.sort_unstable();
    assert_eq!(alerts, Vec::from_iter(0..live));
}

fn reset(server: &KafkaServer) -> bool {
    let access = Access::plain(server.bootstrap());
    command(&access, &["reset", "warm", "--yes"]).0.is_ok()
}

#[test]
fn kills_during_a_warm_start_cause_no_loss_or_duplicates() {
    let config = ServerConfig::new(1).streams_session_timeout(Duration::from_secs(3));
    let server = KafkaServer::start_with(&config).unwrap();
    let (cluster, observer) = (server.access().connect().unwrap(), server.observer().unwrap());
    observer.create_topic("payments", 3).unwrap();
    let create_outputs = || {
        for topic in ["counts", "alerts"] {
            observer.create_topic_with(topic, 3, &[("retention.ms", "-1")]).unwrap();
        }
    };
    create_outputs();
    let root = tempfile::tempdir().unwrap();
    let cut_over = UNIX_EPOCH.elapsed().unwrap().as_millis() as i64 - 2 * LIVE * 60_000;
    write(&cluster, cut_over, -100..LIVE);

    let instances = start(&server, root.path(), cut_over, Some(ROWS));
    until("the load has begun", || !read(&cluster, HISTORY).is_empty());
    drop(instances);
    let loaded = read(&cluster, HISTORY).len() as i64;
    assert!(loaded < ROWS, "the load was not interrupted");

    let instances = start(&server, root.path(), cut_over, Some(ROWS));
    until("history is being processed", || !read(&cluster, "counts").is_empty());
    drop(instances);
    let counted = read(&cluster, "counts").len() as i64;
    assert!(counted < ROWS, "the processing was not interrupted");
    println!("killed after {loaded} rows were loaded, and after {counted} were counted");

    let instances = start(&server, root.path(), cut_over, None);
    write(&cluster, cut_over, LIVE..2 * LIVE);
    assert_complete(&cluster, ROWS, 2 * LIVE);
    drop(instances);

    until("the killed instances have left the group", || reset(&server));
    let topics = observer.topics().unwrap();
    assert!(!topics.iter().any(|topic| topic.starts_with("warm-")), "{topics:?}");
    for topic in ["counts", "alerts"] {
        observer.delete_topic(topic).unwrap();
    }
    create_outputs();
    let _instances = start(&server, root.path(), cut_over, Some(500));
    assert_complete(&cluster, 500, 2 * LIVE);
}
