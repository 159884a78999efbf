//! Tests on real Kafka: a source topic that is recreated with new records, a state directory from before a reset, and a
//! committed offset that is lost.

use millstream::ErrorKind;
use millstream::cluster::{Cluster, OffsetToCommit};
use millstream::prelude::*;
use millstream_integration_tests::kafka::{KafkaServer, NewRecord, Observer};
use tempfile::{TempDir, tempdir};
use tokio::runtime::Runtime;

use crate::support::{TIMEOUT, committed_counts, count_by_key, exactly_once, until};

const PARTITIONS: i32 = 8;

struct TestEnv {
    runtime: Runtime,
    observer: Observer,
    server: KafkaServer,
}

impl TestEnv {
    fn start(&self, dir: &TempDir) -> KafkaStreams {
        let app = exactly_once(self.server.access(), "shop", dir.path()).group_protocol(GroupProtocol::Classic);
        let app = app.missing_topic_timeout(TIMEOUT).record_cache_bytes(0);
        self.runtime.block_on(app.start(count_by_key("in", "out"))).unwrap()
    }

    /// Writes `records` records to each partition, and asserts the count that each partition's key has afterwards.
    fn count(&self, app: &KafkaStreams, key: &str, records: i32, expected: i64) {
        let record = |n| NewRecord::new(format!("{key}{}", n % PARTITIONS), "x").to_partition(n % PARTITIONS);
        self.observer
            .produce("in", &(0..records * PARTITIONS).map(record).collect::<Vec<_>>())
            .unwrap();
        self.runtime.block_on(app.until_caught_up(TIMEOUT)).unwrap();
        let counts = committed_counts(&self.observer, "out");
        assert!(
            (0..PARTITIONS).all(|n| counts[&format!("{key}{n}")].last() == Some(&expected)),
            "{expected}: {counts:?}"
        );
    }

    fn close(&self, app: KafkaStreams) {
        self.runtime.block_on(app.close(CloseOptions::default())).unwrap();
    }

    fn change_offsets(&self, change: impl FnOnce(&mut Vec<OffsetToCommit>)) {
        let cluster = self.server.access().connect().unwrap();
        let mut groups = cluster.group_admin("operator").unwrap();
        let mut offsets = groups.committed("shop", TIMEOUT).unwrap();
        change(&mut offsets);
        groups.delete("shop", TIMEOUT).unwrap();
        groups.commit("shop", &offsets, TIMEOUT).unwrap();
    }
}

#[test]
fn input_is_neither_counted_twice_nor_skipped() {
    let server = KafkaServer::start(1).unwrap();
    let env = TestEnv {
        runtime: Runtime::new().unwrap(),
        observer: server.observer().unwrap(),
        server,
    };
    let (first, second) = (tempdir().unwrap(), tempdir().unwrap());
    env.observer.create_topics(&["in", "out"], PARTITIONS).unwrap();

    let app = env.start(&first);
    env.count(&app, "ann", 10, 10);
    let has_logged = crate::support::capture_warnings();
    env.observer.delete_topic("in").unwrap();
    until("the consumer reports the topic as missing", || {
        has_logged("in: a partition is unknown")
    });
    env.observer.create_topic("in", PARTITIONS).unwrap();
    env.count(&app, "ann", 25, 35);
    env.close(app);

    // Reset the application, but keep the first state directory.
    env.observer.delete_topic("shop-counts-changelog").unwrap();
    env.change_offsets(|offsets| offsets.iter_mut().for_each(|offset| offset.metadata.clear()));
    for (dir, key, records) in [(&second, "ben", 100), (&first, "ann", 1)] {
        let app = env.start(dir);
        env.count(&app, key, records, records.into());
        env.close(app);
    }

    env.change_offsets(|offsets| offsets.retain(|offset| offset.partition.partition != 5));
    let app = env.start(&first);
    until("the instance stops", || app.state().is_final());
    let error = app.error().unwrap();
    assert_eq!(error.kind(), ErrorKind::OffsetsLost, "{error}");
    assert!(error.message().contains("in-5 (last known offset 126)"), "{error}");
}
