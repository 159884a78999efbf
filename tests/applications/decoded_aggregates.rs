//! JSON aggregates stay decoded in the record cache, without any change to the results.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicUsize, Ordering::SeqCst},
};

use millstream::{prelude::*, testing::Simulator};
use serde::{Deserialize, Serialize};

use crate::support::{cluster_with, drain, skip_failed, start_app, until, write_numbers};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct List(Vec<i64>);

#[derive(Clone, Copy, Debug)]
enum Kind {
    Plain,
    Hopping,
    Sessions,
}

const KINDS: [Kind; 3] = [Kind::Plain, Kind::Hopping, Kind::Sessions];
/// When the aggregator receives this value, it adds the value to the list and then panics.
const POISON: i64 = -1;

fn add(value: i64, mut list: List) -> List {
    list.0.push(value);
    assert_ne!(value, POISON);
    list
}

/// Returns a topology that collects the values into a list for each key, or for each key and window.
fn list_topology(kind: Kind) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.default_serde::<List>(json());
    let grouped = builder.stream::<i64, i64>("in").group_by_key();
    let add = |_: &i64, v: &i64, l| add(*v, l);
    let name = |key: &Windowed<i64>, _: &Option<List>| format!("{} {:?}", key.key, key.window);
    let named = match kind {
        Kind::Plain => grouped
            .aggregate(List::default, add)
            .to_stream()
            .select_key(|key, _| key.to_string()),
        Kind::Hopping => {
            let windows = TimeWindows::of(seconds(20)).advance_by(seconds(10)).grace(days(1));
            grouped
                .windowed_by(windows)
                .aggregate(List::default, add)
                .to_stream()
                .select_key(name)
        }
        Kind::Sessions => {
            let merge = |_: &i64, a: List, b: List| List([a.0, b.0].concat());
            let sessions = grouped.windowed_by(SessionWindows::of(millis(600)).grace(days(1)));
            sessions
                .aggregate(List::default, add, merge)
                .to_stream()
                .select_key(name)
        }
    };
    named.to("out");
    builder.build().unwrap()
}

/// Returns (key, value, timestamp) records. The timestamps are out of order, so that sessions merge.
fn input(records: i64, poisoned: bool) -> Vec<(i64, i64, i64)> {
    let record = |n: i64| {
        let random = (n * 48_271 % 0x7fff_ffff) * 48_271 % 0x7fff_ffff;
        let value = if poisoned && n % 17 == 16 { POISON } else { n };
        (random % 7, value, 1_000_000 + n * 40 + random % 3_000)
    };
    (0..records).map(record).collect()
}

fn latest_lists(updates: Vec<(String, Option<List>)>) -> BTreeMap<String, List> {
    let rows = BTreeMap::from_iter(updates).into_iter();
    rows.filter_map(|(key, list)| Some((key, list?))).collect()
}

/// Computes the reference results with the test driver, which encodes every update.
fn expected(kind: Kind, input: &[(i64, i64, i64)]) -> BTreeMap<String, List> {
    let driver = TopologyTestDriver::new(&list_topology(kind)).unwrap();
    let topic = driver.input("in", I64Serde, I64Serde).unwrap();
    for (key, value, timestamp) in input.iter().filter(|(_, value, _)| *value != POISON) {
        topic.at_ms(*timestamp).pipe(*key, *value).unwrap();
    }
    let output = driver.output("out", StringSerde, OptionSerde::new(json::<List>()));
    latest_lists(output.unwrap().read_key_values().unwrap())
}

fn cluster(input: &[(i64, i64, i64)]) -> MemoryCluster {
    let cluster = cluster_with(&["in", "out"], 3);
    write_numbers(&cluster, "in", input.iter().copied());
    cluster
}

fn config(dir: &tempfile::TempDir) -> StreamsConfig {
    StreamsConfig::new("lists")
        .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
        .state_dir(dir.path())
        .commit_interval(minutes(10))
}

async fn run(config: StreamsConfig, cluster: &MemoryCluster, topology: Topology, records: usize) {
    let app = start_app(KafkaStreams::with_config(config), cluster, topology).await;
    until("the input is processed", || {
        app.metrics().records_processed == records as u64
    })
    .await;
    drain(app).await;
}

#[tokio::test]
async fn results_do_not_depend_on_the_size_of_the_cache_or_on_skipped_records() {
    for kind in KINDS {
        for (cache_bytes, poisoned) in [(3_000, false), (30_000, false), (10 << 20, false), (10 << 20, true)] {
            let (input, dir) = (input(600, poisoned), tempfile::tempdir().unwrap());
            let handlers = if poisoned { skip_failed() } else { Handlers::default() };
            let (config, cluster) = (config(&dir).record_cache_bytes(cache_bytes), cluster(&input));
            run(config.handlers(handlers), &cluster, list_topology(kind), input.len()).await;
            let updates = cluster.read("out", StringSerde, OptionSerde::new(json::<List>()));
            assert_eq!(
                latest_lists(updates.unwrap()),
                expected(kind, &input),
                "{kind:?}, {cache_bytes}, {poisoned}"
            );
        }
    }
}

#[test]
fn results_survive_faults() {
    for (seed, kind) in (0..12).zip(KINDS.into_iter().cycle()) {
        let input = input(300, false);
        let config = StreamsConfig::new("lists").processing_guarantee(ProcessingGuarantee::ExactlyOnce);
        let simulator = Simulator::new(config, list_topology(kind))
            .instances(2)
            .topic("in", 3)
            .topic("out", 3);
        let run = simulator
            .timed_records("in", I64Serde, I64Serde, input.clone())
            .run(seed)
            .unwrap();
        let updates = run.read("out", StringSerde, OptionSerde::new(json::<List>()));
        assert_eq!(
            latest_lists(updates.unwrap()),
            expected(kind, &input),
            "{kind:?}, seed {seed}"
        );
    }
}

static SERDE_CALLS: AtomicUsize = AtomicUsize::new(0);

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(from = "i64", into = "i64")]
struct SerdeCallCounter(i64);

impl From<i64> for SerdeCallCounter {
    fn from(number: i64) -> Self {
        SERDE_CALLS.fetch_add(1, SeqCst);
        Self(number)
    }
}

impl From<SerdeCallCounter> for i64 {
    fn from(counted: SerdeCallCounter) -> Self {
        SERDE_CALLS.fetch_add(1, SeqCst);
        counted.0
    }
}

#[tokio::test]
async fn an_aggregate_is_not_serialized_for_each_record() {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.default_serde::<SerdeCallCounter>(json());
    let grouped = builder.stream::<i64, i64>("in").group_by_key();
    let counts = grouped.aggregate(SerdeCallCounter::default, |_, _, count| SerdeCallCounter(count.0 + 1));
    counts.to_stream().to("out");
    let (cluster, dir) = (cluster(&input(2_000, false)), tempfile::tempdir().unwrap());
    run(config(&dir), &cluster, builder.build().unwrap(), 2_000).await;
    let counts = BTreeMap::from_iter(cluster.read("out", I64Serde, json::<i64>()).unwrap());
    assert_eq!(counts.values().sum::<i64>(), 2_000);
    // Each of the seven aggregates is serialized twice: once for its first value, and once when the cache is flushed.
    // The sink reuses the bytes from the flush.
    assert_eq!(SERDE_CALLS.load(SeqCst), 14);
}

#[tokio::test]
async fn an_aggregate_that_cannot_be_stored_stops_the_application_and_names_its_last_record() {
    type Sum = (f64, String);
    let not_a_number = |sum: Sum, _| (sum.0 / 0.0, sum.1);
    let too_large = |sum: Sum, size| (sum.0, "x".repeat(size));
    let steps: [fn(Sum, usize) -> Sum; 2] = [not_a_number, too_large];
    for (step, kind) in steps
        .into_iter()
        .zip([millstream::ErrorKind::Processing, millstream::ErrorKind::Production])
    {
        let builder = StreamsBuilder::like_kafka_streams();
        builder.default_serde::<(f64, String)>(json());
        let grouped = builder.stream::<i64, i64>("in").group_by_key();
        let add = move |_: &i64, size: &i64, sum| if *size == 0 { sum } else { step(sum, *size as usize) };
        grouped.aggregate(Default::default, add).to_stream().to("out");
        let (cluster, dir) = (cluster(&[]), tempfile::tempdir().unwrap());
        let app = KafkaStreams::with_config(config(&dir).commit_interval(millis(100)));
        let app = start_app(app, &cluster, builder.build().unwrap()).await;
        cluster
            .write("in", I64Serde, I64Serde, [(1, 0), (1, 0), (1, 2 << 20)])
            .unwrap();
        until("the application has failed", || app.error().is_some()).await;
        let error = app.error().unwrap();
        assert_eq!((error.kind(), error.context().offset), (kind, Some(2)), "{error}");
    }
}
