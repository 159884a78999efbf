//! Topology upgrades on Kafka. A new release resumes where the previous one stopped, the group survives a coordinator
//! restart, and repartition topics are purged.

use std::path::Path;
use std::time::Duration;

use millstream::ErrorKind;
use millstream::prelude::*;
use millstream_integration_tests::kafka::{KafkaServer, NewRecord, Observer, ServerConfig};

use crate::support::{TIMEOUT, committed_counts, exactly_once, until};

const KEYS: usize = 50;

/// Counts records by key. If `store_retention` is set, adds a windowed count whose store has that retention.
fn counting(store_retention: Option<Duration>) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    let input = builder.stream::<String, String>("in");
    if let Some(store_retention) = store_retention {
        let by_value = input.group_by_with(|_, value| value.clone(), Grouped::named("values"));
        let _ = by_value
            .windowed_by(TimeWindows::of(minutes(1)))
            .count_with(Materialized::named("per-minute").retention(store_retention));
    }
    input
        .group_by_with(|key, _| key.clone(), Grouped::named("keys"))
        .count_with(Materialized::named("counts"))
        .to_stream()
        .to("out");
    builder.build().unwrap()
}

fn app(server: &KafkaServer, dir: &Path) -> KafkaStreamsBuilder {
    exactly_once(server.access(), "shop", dir)
        .repartition_purge_interval(Duration::from_secs(1))
        .record_cache_bytes(0)
}

fn written(observer: &Observer) -> usize {
    observer.read_committed("out").unwrap().len()
}

#[test]
fn state_without_a_group_is_not_reused() {
    let server = KafkaServer::start(1).unwrap();
    let observer = server.observer().unwrap();
    observer.create_topics(&["in", "out"], 1).unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let running = runtime
        .block_on(app(&server, dir.path()).start(counting(None)))
        .unwrap();
    observer.produce("in", &[NewRecord::new("k", "x")]).unwrap();
    until("the record is counted", || written(&observer) == 1);
    runtime.block_on(running.close(CloseOptions::default())).unwrap();
    let cluster = server.access().connect().unwrap();
    let mut groups = millstream::cluster::Cluster::group_admin(&cluster, "operator").unwrap();
    groups.delete("shop", TIMEOUT).unwrap();
    let refused = runtime.block_on(app(&server, dir.path()).start(counting(None)));
    assert_eq!(refused.unwrap_err().kind(), ErrorKind::OffsetsLost);
}

mod extended {
    use super::*;

    #[test]
    fn counts_continue_across_releases() {
        let config = ServerConfig::new(1).property("group.streams.initial.rebalance.delay.ms", 0);
        let mut server = KafkaServer::start_with(&config).unwrap();
        let observer = server.observer().unwrap();
        observer.create_topics(&["in", "out"], 3).unwrap();
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let dir = tempfile::tempdir().unwrap();
        let releases = [None, Some(hours(1)), Some(hours(2)), None];
        for (round, store_retention) in (1..).zip(releases) {
            let running = runtime.block_on(app(&server, dir.path()).start(counting(store_retention)));
            let running = running.unwrap();
            let records = (0..KEYS).map(|n| NewRecord::new(format!("k{n}"), "x"));
            observer.produce("in", &records.collect::<Vec<_>>()).unwrap();
            until("every record is counted", || written(&observer) >= round * KEYS);
            until("what was processed is deleted", || {
                let kept = observer.watermarks("shop-keys-repartition").unwrap();
                kept.iter().map(|(first, _)| *first).sum::<i64>() >= (round * KEYS) as i64
            });
            runtime.block_on(running.close(CloseOptions::default())).unwrap();
            // The coordinator must reload the group by replaying its whole history.
            server.stop_broker(0).unwrap();
            server.start_broker(0).unwrap();
        }
        let counts = committed_counts(&observer, "out");
        assert_eq!(counts.len(), KEYS);
        assert!(counts.values().all(|counts| *counts == [1, 2, 3, 4]), "{counts:?}");
    }
}
