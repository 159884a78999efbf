//! Tests a global table join on Kafka: initial rows, updates, transactions and restarts, under both guarantees.

use std::path::Path;
use std::time::Duration;

use millstream::prelude::*;
use millstream_integration_tests::kafka::{Access, KafkaServer, NewRecord, Observer};

use crate::support::{TIMEOUT, until, wait_for};

struct TestEnv<'a> {
    observer: Observer,
    access: &'a Access,
    guarantee: ProcessingGuarantee,
    id: &'static str,
}

impl TestEnv<'_> {
    fn topic(&self, name: &str) -> String {
        format!("{}-{name}", self.id)
    }

    fn topology(&self) -> Topology {
        let builder = StreamsBuilder::like_kafka_streams();
        let cities = builder.global_table::<String, String>(&*self.topic("cities"));
        builder
            .stream::<String, String>(&*self.topic("visits"))
            .left_join_global(
                &cities,
                |_, city| city.clone(),
                |_, name| name.cloned().unwrap_or_else(|| "?".to_owned()),
            )
            .to(&*self.topic("out"));
        builder.build().unwrap()
    }

    async fn start(&self, dir: &Path) -> KafkaStreams {
        let app = self
            .access
            .application(self.id)
            .processing_guarantee(self.guarantee)
            .read_committed(false)
            .commit_interval(Duration::from_millis(100))
            .stream_threads(2)
            .state_dir(dir)
            .start(self.topology())
            .await
            .unwrap();
        app.until_running(TIMEOUT).await.unwrap();
        app
    }

    fn read_output(&self, visitor: &str) -> Vec<String> {
        let out = self.observer.read_committed(&self.topic("out")).unwrap();
        let of_visitor = out.iter().filter(|r| r.key_text() == visitor);
        of_visitor.map(|r| r.value_text().to_owned()).collect()
    }

    /// Sends a visit and returns its join result.
    fn send_visit(&self, visitor: &str, city: &str) -> String {
        let before = self.read_output(visitor).len();
        self.observer
            .produce(&self.topic("visits"), &[NewRecord::new(visitor, city)])
            .unwrap();
        wait_for(&format!("{visitor} arrives in {city}"), || {
            self.read_output(visitor).get(before).cloned()
        })
    }

    /// Retries until the join returns `name`, because global table updates are not ordered with the stream.
    fn wait_for_join_result(&self, visitor: &str, city: &str, name: &str) {
        until(&format!("{visitor} finds {name} in {city}"), || {
            self.send_visit(visitor, city) == name
        });
    }

    fn write_cities(&self, cities: impl Iterator<Item = (String, &'static str)>) {
        let cities: Vec<NewRecord> = cities.map(|(code, name)| NewRecord::new(code, name)).collect();
        self.observer.produce(&self.topic("cities"), &cities).unwrap();
    }
}

fn scenario(env: &TestEnv<'_>) {
    for (name, partitions) in [("visits", 4), ("cities", 3), ("out", 2)] {
        env.observer.create_topic(&env.topic(name), partitions).unwrap();
    }
    let dir = tempfile::tempdir().unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    env.write_cities((0..5_000).map(|code| (format!("c{code}"), "old")));
    let first = runtime.block_on(env.start(dir.path()));
    assert_eq!(first.metrics().records_restored, 5_000);
    // The table is fully restored before the first record is processed.
    for (visitor, city) in [("a", "c0"), ("b", "c4999"), ("c", "c2500")] {
        assert_eq!(env.send_visit(visitor, city), "old");
    }
    env.write_cities([("c0".to_owned(), "new")].into_iter());
    for visitor in ["a", "c"] {
        env.wait_for_join_result(visitor, "c0", "new");
    }
    let tombstone = NewRecord {
        value: None,
        ..NewRecord::new("c1", "")
    };
    env.observer.produce(&env.topic("cities"), &[tombstone]).unwrap();
    env.wait_for_join_result("d", "c1", "?");
    runtime.block_on(first.close(CloseOptions::default())).unwrap();

    // Write one committed and one aborted transaction while the instance is down. The topic ends with control records.
    let write = |name: &'static str, commit| {
        let records = [NewRecord::new("c7", name)];
        env.observer
            .produce_in_transaction(&env.topic("writer"), &env.topic("cities"), &records, commit)
            .unwrap();
    };
    write("committed", true);
    write("aborted", false);
    let second = runtime.block_on(env.start(dir.path()));
    let reads_all = env.guarantee == ProcessingGuarantee::AtLeastOnce;
    assert_eq!(
        second.metrics().records_restored,
        if reads_all { 2 } else { 1 },
        "the rest is on disk"
    );
    assert_eq!(
        env.send_visit("e", "c7"),
        if reads_all { "aborted" } else { "committed" }
    );
    assert_eq!(env.send_visit("e", "c8"), "old");
    env.write_cities([("c8".to_owned(), "newer")].into_iter());
    env.wait_for_join_result("e", "c8", "newer");
    runtime.block_on(second.close(CloseOptions::default())).unwrap();
    let third = runtime.block_on(env.start(dir.path()));
    assert_eq!(third.metrics().records_restored, 0);
    runtime.block_on(third.close(CloseOptions::default())).unwrap();
}

#[test]
fn stream_joins_the_current_rows_of_a_global_table() {
    let server = KafkaServer::shared().unwrap();
    for (guarantee, id) in [
        (ProcessingGuarantee::ExactlyOnce, "once"),
        (ProcessingGuarantee::AtLeastOnce, "at-least"),
    ] {
        scenario(&TestEnv {
            observer: server.observer().unwrap(),
            access: server.access(),
            guarantee,
            id,
        });
    }
}
