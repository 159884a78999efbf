//! Global tables, which are restored before processing starts, updated continuously and persisted on disk.

use std::{
    collections::BTreeMap,
    path::Path,
    time::{Duration, Instant},
};

use crate::support::{
    self, PARTITIONS, RawWriter, TIMEOUT, close, cluster_with, delete_records, error_of, running_app, skip_unreadable,
    start_app, visit,
};
use futures::StreamExt as _;
use millstream::{
    CloseOptions, ErrorKind, KafkaStreams, KafkaStreamsBuilder,
    ProcessingGuarantee::{self, AtLeastOnce, ExactlyOnce},
    State,
    cluster::{Isolation, TopicPartition, memory::MemoryCluster},
    dsl::{prelude::*, topology::Topology},
};

const GUARANTEES: [ProcessingGuarantee; 2] = [AtLeastOnce, ExactlyOnce];
const TIMESTAMP: i64 = 1_795_000_000_000;

/// Returns a topology that joins (visitor, city code) records with a global table of city names.
fn visit_join(materialized: Materialized<String, String>) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    let cities = builder.global_table_with("cities", materialized);
    builder
        .stream::<String, String>("visits")
        .left_join_global(
            &cities,
            |_, city| city.clone(),
            |_, name| name.cloned().unwrap_or_else(|| "?".to_owned()),
        )
        .to("out");
    builder.build().unwrap()
}

fn name_store() -> Materialized<String, String> {
    Materialized::named("names")
}

fn failing_topology() -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    let cities = builder.global_table::<String, String>("cities");
    builder
        .stream::<String, String>("visits")
        .join_global(&cities, |_, city| city.clone(), |_, name| name.clone())
        .try_map_values(|_| Err::<String, &str>("every visit fails"))
        .to("out");
    builder.build().unwrap()
}

fn app(guarantee: ProcessingGuarantee, dir: &Path) -> KafkaStreamsBuilder {
    KafkaStreams::builder("visits")
        .processing_guarantee(guarantee)
        .commit_interval(Duration::from_millis(30))
        .stream_threads(2)
        .state_dir(dir)
}

struct Fixture {
    cluster: MemoryCluster,
    cities: RawWriter,
    visits: RawWriter,
}

impl Fixture {
    fn new() -> Self {
        support::init_logging();
        let cluster = cluster_with(&["visits", "out"], PARTITIONS);
        cluster
            .create_topic("cities", 2, &[("cleanup.policy", "compact")])
            .unwrap();
        let [cities, visits] = ["cities", "visits"].map(|topic| RawWriter::new(&cluster, topic));
        Self {
            cluster,
            cities,
            visits,
        }
    }

    /// Starts an exactly-once instance.
    async fn start(&self, dir: &Path, topology: Topology) -> KafkaStreams {
        start_app(app(ExactlyOnce, dir), &self.cluster, topology).await
    }

    /// Sends a city without flushing.
    fn send_city(&mut self, partition: i32, code: &str, name: Option<&[u8]>) {
        self.cities
            .send(partition, Some(code.as_bytes()), name, Some(TIMESTAMP));
    }

    /// Writes a city and flushes. A code that ends in an odd digit goes to partition 1, any other code to partition 0.
    fn write_city(&mut self, code: &str, name: Option<&str>) {
        let partition = i32::from(code.ends_with(['1', '3', '5', '7', '9']));
        self.send_city(partition, code, name.map(str::as_bytes));
        self.cities.flush();
    }

    fn write_visit(&mut self, visitor: &str, city: &str) {
        let partition = i32::try_from(visitor.len()).unwrap() % PARTITIONS;
        let (key, value) = (Some(visitor.as_bytes()), Some(city.as_bytes()));
        self.visits.send(partition, key, value, Some(TIMESTAMP));
        self.visits.flush();
    }

    fn read_output(&self) -> BTreeMap<String, Vec<String>> {
        let mut out: BTreeMap<String, Vec<String>> = BTreeMap::new();
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        visit(&self.cluster, "out", Isolation::ReadCommitted, |key, value| {
            out.entry(text(key)).or_default().push(text(value));
        });
        out
    }

    async fn wait_for_results(&self, visitor: &str, count: usize) -> Vec<String> {
        let start = Instant::now();
        loop {
            let seen = self.read_output().remove(visitor).unwrap_or_default();
            if seen.len() >= count {
                return seen;
            }
            assert!(start.elapsed() < TIMEOUT, "too few results for {visitor}: {seen:?}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Repeats the visit until it joins with `name`, because global table updates are not ordered with the stream.
    async fn visit_until_joined(&mut self, visitor: &str, city: &str, name: &str) {
        let start = Instant::now();
        loop {
            let before = self.read_output().remove(visitor).map_or(0, |seen| seen.len());
            self.write_visit(visitor, city);
            let seen = self.wait_for_results(visitor, before + 1).await;
            if seen.last().is_some_and(|last| last == name) {
                return;
            }
            assert!(start.elapsed() < TIMEOUT, "{visitor}: expected {name}, got {seen:?}");
        }
    }
}

#[tokio::test]
async fn global_table_is_restored_before_processing_and_updated_on_every_thread() {
    for guarantee in GUARANTEES {
        for materialized in [name_store(), name_store().in_memory()] {
            let (mut fixture, dir) = (Fixture::new(), tempfile::tempdir().unwrap());
            for code in 0..3_000 {
                fixture.send_city(code % 2, &format!("c{code}"), Some(format!("city {code}").as_bytes()));
            }
            fixture.cities.flush();
            // These visitors cover every partition, and therefore both threads.
            for (visitor, city) in [("a", "c0"), ("bb", "c2999"), ("ccc", "c1500"), ("dddd", "nowhere")] {
                fixture.write_visit(visitor, city);
            }
            let app = start_app(app(guarantee, dir.path()), &fixture.cluster, visit_join(materialized)).await;
            assert_eq!(fixture.wait_for_results("a", 1).await, ["city 0"]);
            assert_eq!(fixture.wait_for_results("bb", 1).await, ["city 2999"]);
            assert_eq!(fixture.wait_for_results("ccc", 1).await, ["city 1500"]);
            assert_eq!(fixture.wait_for_results("dddd", 1).await, ["?"]);
            fixture.write_city("c0", Some("Rome"));
            fixture.write_city("c2999", None);
            fixture.write_city("nowhere", Some("Atlantis"));
            for visitor in ["a", "bb", "ccc"] {
                fixture.visit_until_joined(visitor, "c0", "Rome").await;
                fixture.visit_until_joined(visitor, "c2999", "?").await;
                fixture.visit_until_joined(visitor, "nowhere", "Atlantis").await;
            }
            assert_eq!(
                app.metrics().records_restored,
                3_000,
                "restoration must stop at the initial end offset"
            );
            close(app).await;
        }
    }
}

/// The instance is killed, and its successor reuses the state directory.
#[cfg(feature = "rocksdb")]
#[tokio::test]
async fn restart_restores_new_records_of_a_persistent_store_and_all_of_an_in_memory_store() {
    for (materialized, restored) in [(name_store as fn() -> _, 1), (|| name_store().in_memory(), 101)] {
        let (mut fixture, dir) = (Fixture::new(), tempfile::tempdir().unwrap());
        for code in 0..100 {
            fixture.write_city(&format!("c{code}"), Some("old"));
        }
        let first = fixture.start(dir.path(), visit_join(materialized())).await;
        fixture.visit_until_joined("a", "c7", "old").await;
        assert_eq!(first.metrics().records_restored, 100);
        // Simulate a kill: no flush and no leave request.
        first.close(CloseOptions::default().timeout(Duration::ZERO)).await.ok();
        fixture.write_city("c7", Some("new"));
        let second = fixture.start(dir.path(), visit_join(materialized())).await;
        let before = fixture.read_output()["a"].len();
        fixture.write_visit("a", "c7");
        fixture.write_visit("a", "c8");
        assert_eq!(
            fixture.wait_for_results("a", before + 2).await[before..],
            ["new", "old"]
        );
        assert_eq!(second.metrics().records_restored, restored);
        close(second).await;
    }
}

#[tokio::test]
async fn store_that_does_not_match_its_topic_is_rebuilt() {
    let (mut fixture, dir) = (Fixture::new(), tempfile::tempdir().unwrap());
    for code in ["c1", "c2", "c4"] {
        fixture.write_city(code, Some("old"));
    }
    let start = || app(AtLeastOnce, dir.path()).start_on(fixture.cluster.clone(), visit_join(name_store()));
    start().await.unwrap().close(CloseOptions::default()).await.unwrap();
    // Delete records beyond the checkpointed offset.
    fixture.write_city("c6", Some("gone"));
    fixture.write_city("c8", Some("new"));
    delete_records(&fixture.cluster, &[(TopicPartition::new("cities", 0), 3)]);
    let starting = app(AtLeastOnce, dir.path());
    let restarted = start_app(starting, &fixture.cluster, visit_join(name_store())).await;
    for (visitor, city, name) in [
        ("a", "c8", "new"),
        ("b", "c1", "old"),
        ("c", "c2", "?"),
        ("d", "c6", "?"),
    ] {
        fixture.write_visit(visitor, city);
        assert_eq!(fixture.wait_for_results(visitor, 1).await, [name], "{city}");
    }
    close(restarted).await;
}

#[cfg(feature = "rocksdb")]
#[tokio::test]
async fn corrupt_directory_is_rebuilt() {
    let (mut fixture, dir) = (Fixture::new(), tempfile::tempdir().unwrap());
    fixture.write_city("c1", Some("Rome"));
    close(fixture.start(dir.path(), visit_join(name_store())).await).await;
    std::fs::write(dir.path().join("visits/global/CURRENT"), "garbage").unwrap();
    let app = fixture.start(dir.path(), visit_join(name_store())).await;
    fixture.write_visit("a", "c1");
    assert_eq!(fixture.wait_for_results("a", 1).await, ["Rome"]);
    assert_eq!(app.metrics().records_restored, 1);
    close(app).await;
}

#[cfg(feature = "rocksdb")]
fn corrupt_tables(dir: &Path) -> usize {
    let files = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let tables: Vec<_> = files
        .filter(|file| file.extension().is_some_and(|e| e == "sst"))
        .collect();
    tables.iter().for_each(|table| support::corrupt(table));
    tables.len()
}

#[cfg(feature = "rocksdb")]
#[tokio::test]
async fn corruption_during_reads_stops_the_instance_and_a_restart_rebuilds_the_store() {
    let (mut fixture, dir) = (Fixture::new(), tempfile::tempdir().unwrap());
    fixture.write_city("c1", Some("Rome"));
    let cluster = fixture.cluster.clone();
    let start = || app(ExactlyOnce, dir.path()).start_on(cluster.clone(), visit_join(name_store()));
    start().await.unwrap().close(CloseOptions::default()).await.unwrap();
    let broken = start().await.unwrap();
    assert!(corrupt_tables(&dir.path().join("visits/global")) > 0);
    fixture.write_visit("a", "c1");
    let error = error_of(&broken).await;
    assert_eq!(error.kind(), ErrorKind::State, "{error}");
    let text = error.to_string();
    for part in [
        "is global and cannot be read",
        "visits/global",
        "start the application again",
        "topic visits",
        "offset 0",
    ] {
        assert!(text.contains(part), "no {part} in {text}");
    }
    drop(broken);
    let repaired = start().await.unwrap();
    assert_eq!(fixture.wait_for_results("a", 1).await, ["Rome"]);
    assert_eq!(repaired.metrics().records_restored, 1);
    close(repaired).await;
}

#[tokio::test]
async fn instance_can_restart_as_soon_as_the_final_state_is_reported() {
    let (mut fixture, dir) = (Fixture::new(), tempfile::tempdir().unwrap());
    fixture.write_city("c1", Some("Rome"));
    fixture.write_visit("a", "c1");
    for _ in 0..20 {
        let app = fixture.start(dir.path(), failing_topology()).await;
        let last = app.state_changes().collect::<Vec<_>>().await;
        assert_eq!(last.last(), Some(&State::Error));
        assert_eq!(app.error().unwrap().kind(), ErrorKind::Processing);
    }
}

/// A global table of numbers by city, in which some values cannot be deserialized.
fn numbers_by_city() -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    let cities = builder.global_table::<String, i64>("cities");
    builder
        .stream::<String, String>("visits")
        .join_global(&cities, |_, city| city.clone(), |_, n| n.to_string())
        .to("out");
    builder.build().unwrap()
}

#[tokio::test]
async fn undeserializable_rows_stop_the_instance_or_are_skipped() {
    // The bad record arrives either before start-up, so that `start` fails, or while the instance runs.
    for is_before_start in [true, false] {
        let (mut fixture, dir) = (Fixture::new(), tempfile::tempdir().unwrap());
        fixture.send_city(1, "c1", Some(&7i64.to_be_bytes()));
        fixture.cities.flush();
        if is_before_start {
            fixture.write_city("c3", Some("canary"));
        }
        let started = app(ExactlyOnce, dir.path())
            .start_on(fixture.cluster.clone(), numbers_by_city())
            .await;
        let error = match started {
            Err(error) => error,
            Ok(app) => {
                assert!(!is_before_start);
                app.until_running(TIMEOUT).await.unwrap();
                fixture.write_city("c3", Some("canary"));
                let error = error_of(&app).await;
                assert_eq!(app.state(), State::Error);
                error
            }
        };
        assert_eq!(error.kind(), ErrorKind::Processing, "{error}");
        let context = error.context();
        assert_eq!(
            (
                context.topic.as_deref(),
                context.partition,
                context.offset,
                context.task.as_deref()
            ),
            (Some("cities"), Some(1), Some(1), Some("global"))
        );
        assert!(!format!("{error} {error:?}").contains("canary"), "{error:?}");
        let skipping = skip_unreadable(None);
        let starting = app(ExactlyOnce, dir.path()).handlers(skipping);
        let app = start_app(starting, &fixture.cluster, numbers_by_city()).await;
        fixture.write_visit("a", "c1");
        assert_eq!(fixture.wait_for_results("a", 1).await, ["7"]);
        assert_eq!(app.metrics().records_dropped, 1);
        close(app).await;
    }
}

#[tokio::test]
async fn missing_global_topic_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = MemoryCluster::new();
    cluster.create_topic("visits", 1, &[]).unwrap();
    let error = app(AtLeastOnce, dir.path())
        .missing_topic_timeout(Duration::from_millis(200))
        .start_on(cluster, visit_join(name_store()))
        .await
        .unwrap_err();
    assert_eq!(error.kind(), ErrorKind::MissingSourceTopic);
    assert!(error.message().ends_with("missing: cities"), "{error}");
}

/// Keeps the longest name of each city, using only the records of its own topic.
struct LongestNameProcessor(Option<KeyValueStore<String, String>>);

impl Processor<String, String, (), ()> for LongestNameProcessor {
    fn init(&mut self, ctx: &ProcessorContext<'_, (), ()>) -> Result<(), BoxError> {
        self.0 = Some(ctx.store("longest")?);
        Ok(())
    }
    fn process(
        &mut self,
        _: &ProcessorContext<'_, (), ()>,
        record: Record<'_, String, String>,
    ) -> Result<(), BoxError> {
        let store = self.0.as_ref().ok_or("not started")?;
        if store
            .get(record.key)?
            .is_none_or(|known| known.len() < record.value.len())
        {
            store.put(record.key, record.value)?;
        }
        Ok(())
    }
}

/// Forwards all city names in the global store. For the value `write` it first writes to the store, which must fail.
struct CityLister(Option<KeyValueStore<String, String>>);

impl Processor<String, String, String, String> for CityLister {
    fn init(&mut self, ctx: &ProcessorContext<'_, String, String>) -> Result<(), BoxError> {
        self.0 = Some(ctx.store("longest")?);
        Ok(())
    }
    fn process(
        &mut self,
        ctx: &ProcessorContext<'_, String, String>,
        record: Record<'_, String, String>,
    ) -> Result<(), BoxError> {
        let store = self.0.as_ref().ok_or("not started")?;
        if record.value == "write" {
            store.put(record.key, record.value)?;
        }
        let all: Result<Vec<String>, _> = store.all().map(|row| row.map(|(_, name)| name)).collect();
        ctx.forward(record.with_value(&all?.join(" ")))?;
        Ok(())
    }
}

fn city_lister_topology() -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.add_global_store(
        Store::<String, String>::key_value("longest"),
        Consumed::<String, String>::topic("cities"),
        || LongestNameProcessor(None),
    );
    builder
        .stream::<String, String>("visits")
        .process_with(|| CityLister(None), Processing::new())
        .to("out");
    builder.build().unwrap()
}

#[tokio::test]
async fn global_store_is_writable_only_by_its_own_processor() {
    let (mut fixture, dir) = (Fixture::new(), tempfile::tempdir().unwrap());
    for (code, name) in [("c1", "Rome"), ("c2", "Paris"), ("c1", "Roma aeterna"), ("c2", "P")] {
        fixture.write_city(code, Some(name));
    }
    let app = fixture.start(dir.path(), city_lister_topology()).await;
    fixture.write_visit("a", "all");
    assert_eq!(fixture.wait_for_results("a", 1).await, ["Roma aeterna Paris"]);
    fixture.write_visit("a", "write");
    let text = error_of(&app).await.to_string();
    for part in ["longest", "is global and only read here", "topic visits", "offset 1"] {
        assert!(text.contains(part), "no {part} in {text}");
    }
}

#[tokio::test]
async fn global_only_topology_starts_and_closes() {
    let (mut fixture, dir) = (Fixture::new(), tempfile::tempdir().unwrap());
    fixture.write_city("c1", Some("Rome"));
    let builder = StreamsBuilder::like_kafka_streams();
    builder.global_table::<String, String>("cities");
    let starting = app(ExactlyOnce, dir.path());
    let app = running_app(starting, &fixture.cluster, builder.build().unwrap()).await;
    assert_eq!(app.metrics().records_restored, 1);
    close(app).await;
}
