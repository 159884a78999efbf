//! A stream thread keeps processing while its commit is in flight, and stays exactly-once whatever the outcome of that
//! commit.

use std::sync::Arc;

use millstream::{
    internal::memory::transport::{Delivery, Message, NetworkError},
    prelude::*,
};

use crate::support::{TIMEOUT, close, end_txn::EndTxnGate, until};

const KEYS: i64 = 20;
/// An input value that makes processing fail.
const POISON: i64 = -1;

/// An application that counts by key. Each input value is also the size of a record that it writes to `padding`.
struct Fixture {
    cluster: MemoryCluster,
    app: KafkaStreams,
    commit: Option<Box<dyn Message>>,
    _dir: tempfile::TempDir,
}

impl Fixture {
    /// Starts the application, and returns while the commit of one record per key is in flight.
    async fn start() -> Self {
        let cluster = MemoryCluster::new();
        let gate = Arc::new(EndTxnGate::default());
        let dir = tempfile::tempdir().unwrap();
        cluster.create_topics(&["in", "out", "padding"], 4).unwrap();
        let builder = StreamsBuilder::like_kafka_streams();
        let sizes = builder.stream::<i64, i64>("in");
        let padding = sizes.try_map_values(|size| usize::try_from(*size).map(|size| "x".repeat(size)));
        padding.to("padding");
        let counts = Materialized::named("counts").caching(false);
        padding.group_by_key().count_with(counts).to_stream().to("out");
        let config = StreamsConfig::new("overlap")
            .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
            .transaction_timeout(minutes(1))
            .commit_interval(millis(10))
            .uncommitted_bytes(64 << 10)
            .state_dir(dir.path());
        let app = KafkaStreams::with_config(config).start_on(cluster.through(gate.clone()), builder.build().unwrap());
        let mut fixture = Self {
            app: app.await.unwrap(),
            cluster,
            commit: None,
            _dir: dir,
        };
        fixture.write(1);
        fixture.app.until_caught_up(TIMEOUT).await.unwrap();
        gate.arm();
        fixture.write(1);
        fixture.commit = Some(gate.request().await);
        fixture
    }

    fn write(&self, size: i64) {
        let records = (0..KEYS).map(|key| (key, size));
        self.cluster.write("in", I64Serde, I64Serde, records).unwrap();
    }

    async fn process_more(&self) {
        self.write(1);
        let processed = || self.app.metrics().records_processed == 3 * KEYS.unsigned_abs();
        until("records are processed during the commit", processed).await;
    }

    fn counts(&self, key: i64) -> Vec<i64> {
        let all = self.cluster.read("out", I64Serde, I64Serde).unwrap();
        all.into_iter()
            .filter(|(of, _)| *of == key)
            .map(|(_, count)| count)
            .collect()
    }

    fn deliver_commit(&mut self, delivery: Delivery) {
        let mut commit = self.commit.take().unwrap();
        if delivery != Delivery::RequestLost {
            commit.arrive().unwrap();
        }
        match delivery {
            Delivery::Answered => commit.answer(),
            _ => commit.lose(NetworkError::TimedOut),
        }
    }

    /// Checks that each record was counted exactly once. Returns the number of aborts.
    async fn assert_counted_once(self) -> u64 {
        self.app.until_caught_up(TIMEOUT).await.unwrap();
        for key in 0..KEYS {
            assert_eq!(self.counts(key), [1, 2, 3], "key {key}");
        }
        let aborts = self.app.metrics().aborts;
        close(self.app).await;
        aborts
    }
}

#[tokio::test]
async fn results_wait_for_the_commit_and_queries_see_only_what_is_committed() {
    let mut fixture = Fixture::start().await;
    fixture.process_more().await;
    let handle = fixture.app.handle();
    let store = handle.local(&handle.store::<i64, i64>("counts").unwrap()).unwrap();
    for key in 0..KEYS {
        assert_eq!(
            (fixture.counts(key), store.get(&key).unwrap().value),
            (vec![1], Some(1))
        );
    }
    fixture.deliver_commit(Delivery::Answered);
    assert_eq!(fixture.assert_counted_once().await, 0);
}

#[tokio::test]
async fn later_work_is_repeated_if_the_commit_fails_or_its_response_is_lost() {
    for delivery in [Delivery::RequestLost, Delivery::AnswerLost] {
        let mut fixture = Fixture::start().await;
        fixture.process_more().await;
        fixture.deliver_commit(delivery);
        assert_eq!(fixture.assert_counted_once().await, 1, "{delivery:?}");
    }
}

#[tokio::test]
async fn output_beyond_the_memory_limit_waits_for_the_commit() {
    for delivery in [Delivery::Answered, Delivery::RequestLost, Delivery::AnswerLost] {
        let mut fixture = Fixture::start().await;
        fixture.write(200 << 10);
        tokio::time::sleep(millis(200)).await;
        assert!(fixture.app.metrics().records_processed <= 2 * KEYS.unsigned_abs());
        fixture.deliver_commit(delivery);
        let aborts = fixture.assert_counted_once().await;
        assert_eq!(aborts, u64::from(delivery != Delivery::Answered), "{delivery:?}");
    }
}

#[tokio::test]
async fn a_failing_record_stops_the_thread_after_the_commit_of_earlier_ones() {
    let mut fixture = Fixture::start().await;
    fixture.process_more().await;
    fixture.write(POISON);
    tokio::time::sleep(millis(200)).await;
    fixture.deliver_commit(Delivery::Answered);
    until("the application has failed", || fixture.app.error().is_some()).await;
    assert_eq!(fixture.app.error().unwrap().kind(), millstream::ErrorKind::Processing);
    let counts: Vec<_> = (0..KEYS).map(|key| fixture.counts(key)).collect();
    assert!(
        counts.contains(&vec![1, 2]) && counts.iter().all(|counts| counts.len() <= 2),
        "{counts:?}"
    );
}
