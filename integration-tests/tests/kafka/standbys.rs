//! Standby replicas assigned by a Kafka broker. An instance that takes over a task restores almost nothing.

use std::path::Path;
use std::time::Duration;

use millstream::prelude::*;
use millstream_integration_tests::kafka::{KafkaServer, NewRecord, ServerConfig};

use crate::support::{committed_counts, count_by_key, exactly_once, until};

const KEYS: u64 = 4_000;

#[test]
fn standby_replica_is_promoted() {
    let config = ServerConfig::new(1)
        .property("group.streams.num.standby.replicas", 1)
        .property("group.streams.initial.rebalance.delay.ms", 0)
        .streams_session_timeout(Duration::from_secs(3));
    let server = KafkaServer::start_with(&config).unwrap();
    let observer = server.observer().unwrap();
    observer.create_topics(&["in", "out"], 4).unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let start = |dir: &Path| {
        let app = exactly_once(server.access(), "standbys", dir).record_cache_bytes(0);
        runtime.block_on(app.start(count_by_key("in", "out"))).unwrap()
    };
    let [first, second] = dirs.each_ref().map(|dir| start(dir.path()));
    let feed = |rounds: u64| {
        let keys = (0..rounds * KEYS).map(|n| NewRecord::new(format!("k{}", n % KEYS), ""));
        observer.produce("in", &keys.collect::<Vec<_>>()).unwrap();
    };
    let written = |topic: &str| observer.read_committed(topic).unwrap().len() as u64;
    // The first instance can process a whole round before the second one gets a task.
    let mut rounds = 0;
    until("both have work", || {
        feed(1);
        rounds += 1;
        until("a round is counted", || written("out") >= rounds * KEYS);
        [&first, &second].iter().all(|app| app.metrics().records_processed > 0)
    });
    feed(2);
    rounds += 2;
    until("every record is counted", || written("out") >= rounds * KEYS);
    until("the copies are complete", || {
        // If a task has moved earlier, its new owner has read part of the changelog by restoration, not as a standby.
        let read = [&first, &second].map(|app| app.metrics().standby_records + app.metrics().records_restored);
        read.iter().sum::<u64>() >= written("standbys-counts-changelog")
    });
    let before = second.metrics();
    // A zero timeout stops the instance without leaving the group. The group notices after the session timeout.
    runtime
        .block_on(first.close(CloseOptions::default().timeout(Duration::ZERO)))
        .ok();
    feed(1);
    rounds += 1;
    until("the survivor counts everything", || written("out") >= rounds * KEYS);
    let after = second.metrics();
    assert!(after.tasks_restored > before.tasks_restored, "{after:?}");
    let restored = after.records_restored - before.records_restored;
    assert!(restored < before.standby_records / 20, "{restored} of {before:?}");
    let counts = committed_counts(&observer, "out");
    assert_eq!(counts.len() as u64, KEYS);
    assert!(
        counts
            .values()
            .all(|counts| counts.iter().copied().eq(1..=rounds as i64))
    );
    runtime.block_on(second.close(CloseOptions::default())).unwrap();
}
