//! A key struct gains a field. Each test deploys that change through another path of start-up.
use std::collections::BTreeMap;

use millstream::{
    ErrorKind,
    prelude::*,
    testing::{Faults, Simulator},
};
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize)]
struct Merchant {
    id: String,
    /// Only the second version has this field.
    #[serde(default)]
    region: Option<String>,
}

#[derive(Clone, Serialize, Deserialize)]
struct OldMerchant {
    id: String,
}

#[derive(Clone, Copy, Default)]
struct Shape {
    exact: bool,
    ordered: bool,
    rolling: bool,
    second_store: bool,
    table_aggregate: bool,
}

fn topology<K>(shape: Shape, key: fn(String) -> K) -> Topology
where
    K: Clone + Serialize + serde::de::DeserializeOwned + Send + Sync + 'static,
{
    let builder = if shape.exact {
        StreamsBuilder::exact()
    } else {
        StreamsBuilder::like_kafka_streams()
    };
    if shape.ordered {
        builder.event_time(EventTime::ordered());
    }
    let payments = builder.stream::<String, String>("in");
    let groups = payments.group_by_with(
        move |_, id| key(id.clone()),
        Grouped::named("by-merchant").key_serde(json()),
    );
    let counts = groups.count_with("counts");
    counts
        .to_stream()
        .select_key(|key, _| serde_json::to_value(key).unwrap()["id"].to_string())
        .to("out");
    if shape.rolling {
        let mut features = Rolling::<String>::named("recent");
        let [count] = features.count("count", [minutes(5)]);
        groups.rolling(features, move |_, values| values[count]).to("other");
    }
    if shape.second_store {
        let _ = groups.count_with("second");
    }
    if shape.table_aggregate {
        let _ = counts
            .group_by_with(|_, n| ("all".to_owned(), *n), Grouped::named("all"))
            .count_with("total");
    }
    builder.build().unwrap()
}

fn old(shape: Shape) -> Topology {
    topology(shape, |id| OldMerchant { id })
}

fn new(shape: Shape) -> Topology {
    topology(shape, |id| Merchant { id, region: None })
}

fn config() -> StreamsConfig {
    StreamsConfig::new("app").processing_guarantee(ProcessingGuarantee::ExactlyOnce)
}

fn payments() -> impl Iterator<Item = (String, String)> {
    (0..20).map(|n| (format!("card-{n}"), format!("merchant-{n}")))
}

/// Each version gets one payment per merchant. The second must count two, or be rejected before it writes a manifest.
/// `rejection` is a part of the expected error. After it, the first version must count two.
async fn assert_outcome(first: Topology, second: Topology, rejection: Option<&str>) {
    let (cluster, dir) = (MemoryCluster::new(), tempfile::tempdir().unwrap());
    cluster.create_topics(&["in", "out", "other"], 3).unwrap();
    let pay = || cluster.write("in", StringSerde, StringSerde, payments()).unwrap();
    let run = async |topology| {
        let app = KafkaStreams::with_config(config().state_dir(dir.path()))
            .start_on(cluster.clone(), topology)
            .await?;
        let caught_up = app.until_caught_up(seconds(60)).await;
        let result = app.error().map_or(caught_up, Err);
        result.and(app.close(CloseOptions::default()).await)
    };
    let bytes = || OptionSerde::new(BytesSerde);
    let manifests = || cluster.read("app-millstream-manifest", bytes(), bytes()).unwrap().len();
    pay();
    run(first.clone()).await.unwrap();
    pay();
    let (before, outcome) = (manifests(), run(second).await);
    match rejection {
        None => outcome.unwrap(),
        Some(text) => {
            crate::support::assert_error(&outcome.unwrap_err(), ErrorKind::TopologyChanged, text);
            assert_eq!(manifests(), before, "a rejected version wrote its manifest");
            run(first).await.unwrap();
        }
    }
    let counts: BTreeMap<_, _> = cluster
        .read("out", StringSerde, I64Serde)
        .unwrap()
        .into_iter()
        .collect();
    assert_eq!(Vec::from_iter(counts.into_values()), [2; 20]);
}

#[tokio::test(flavor = "multi_thread")]
async fn ordered_counts_survive_a_new_key_field() {
    let shape = Shape {
        ordered: true,
        ..Shape::default()
    };
    assert_outcome(old(shape), new(shape), Some("the topology is ordered")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_that_cannot_move_are_rejected_before_any_write() {
    let shape = Shape {
        rolling: true,
        ..Shape::default()
    };
    assert_outcome(
        old(shape),
        new(Shape {
            second_store: true,
            ..shape
        }),
        Some("cannot move"),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_with_a_backfill_is_rejected_before_any_write() {
    assert_outcome(
        old(Shape::default()),
        new(Shape {
            table_aggregate: true,
            ..Shape::default()
        }),
        Some("alone first"),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unordered_counts_survive_a_new_key_field() {
    assert_outcome(old(Shape::default()), new(Shape::default()), None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ordered_counts_survive_a_restart() {
    let shape = Shape {
        ordered: true,
        ..Shape::default()
    };
    assert_outcome(old(shape), old(shape), None).await;
}

#[test]
fn the_simulator_moves_rows_under_faults() {
    for protocol in super::PROTOCOLS {
        let simulator = Simulator::new(config().group_protocol(protocol), old(Shape::default())).faults(Faults::all());
        let simulator = simulator
            .topic("in", 3)
            .topic("out", 3)
            .deploy(seconds(10), new(Shape::default()));
        let simulator = simulator.records("in", StringSerde, StringSerde, payments().chain(payments()));
        for seed in 0..20 {
            let run = simulator.run(seed).unwrap_or_else(|failure| panic!("{failure}"));
            let counts = BTreeMap::from_iter(run.read("out", StringSerde, I64Serde).unwrap());
            assert_eq!(
                Vec::from_iter(counts.into_values()),
                [2; 20],
                "{protocol:?}, seed {seed}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ordered_rows_that_an_earlier_release_left_misplaced_do_not_prevent_a_start() {
    let (env, shape) = (
        super::TestEnv::new(&["in", "out"], 3),
        Shape {
            ordered: true,
            ..Shape::default()
        },
    );
    env.cluster.write("in", StringSerde, StringSerde, payments()).unwrap();
    env.run(old(shape)).await.unwrap();
    let mut changelog = crate::support::RawWriter::new(&env.cluster, "shop-counts-changelog");
    for partition in 0..3 {
        changelog.send(partition, Some(br#"{"id":"a"}"#), Some(&1_i64.to_be_bytes()), None);
    }
    changelog.flush();
    env.cluster.write("in", StringSerde, StringSerde, payments()).unwrap();
    env.run(old(shape)).await.unwrap();
    assert_eq!(
        Vec::from_iter(BTreeMap::from_iter(env.read("out")).into_values()),
        [2; 20]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_key_field_behind_a_new_topic_is_rejected_before_any_write() {
    let ordered = Shape {
        ordered: true,
        ..Shape::default()
    };
    assert_outcome(old(Shape::default()), new(ordered), Some("is new")).await;
    assert_outcome(old(ordered), new(Shape::default()), Some("is new")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rolling_features_alone_reject_a_new_key_field() {
    fn rolling<K>(key: fn(String) -> K) -> Topology
    where
        K: Clone + Serialize + serde::de::DeserializeOwned + Send + Sync + 'static,
    {
        let (builder, mut features) = (StreamsBuilder::like_kafka_streams(), Rolling::<String>::named("recent"));
        let [count] = features.count("count", [hours(5)]);
        builder
            .stream::<String, String>("in")
            .group_by_with(
                move |_, id| key(id.clone()),
                Grouped::named("by-merchant").key_serde(json()),
            )
            .rolling(features, move |_, values| values[count])
            .select_key(|key, _| serde_json::to_value(key).unwrap()["id"].to_string())
            .to("out");
        builder.build().unwrap()
    }
    let (old, new) = (
        rolling(|id| OldMerchant { id }),
        rolling(|id| Merchant { id, region: None }),
    );
    assert_outcome(old, new, Some("cannot be converted")).await;
}

/// Counts after a call that never returns, so all records stay in the async operator.
fn stalled<K>(key: fn(String) -> K) -> Topology
where
    K: Clone + Serialize + serde::de::DeserializeOwned + Send + Sync + 'static,
{
    let builder = StreamsBuilder::like_kafka_streams();
    let call = |_| std::future::pending::<Result<String, std::io::Error>>();
    let _ = builder
        .stream::<String, String>("in")
        .select_key(move |_, id| key(id.clone()))
        .repartition_with(Repartitioned::named("by-merchant").key_serde(json()))
        .map_values_async(call, Async::named("score").timeout(minutes(4)))
        .group_by_key()
        .count_with("counts");
    builder.build().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn records_held_by_an_async_operator_reveal_a_new_key_field() {
    let (cluster, dir) = (MemoryCluster::new(), tempfile::tempdir().unwrap());
    cluster.create_topics(&["in"], 3).unwrap();
    cluster.write("in", StringSerde, StringSerde, payments()).unwrap();
    let start =
        |topology| KafkaStreams::with_config(config().state_dir(dir.path())).start_on(cluster.clone(), topology);
    let bytes = || OptionSerde::new(BytesSerde);
    let held = || {
        cluster
            .read("app-score-held-records-changelog", bytes(), bytes())
            .map_or(0, |rows| rows.len())
    };
    // The second start shows that held records alone cause no rejection.
    for _ in 0..2 {
        let app = start(stalled(|id| OldMerchant { id })).await.unwrap();
        crate::support::until("all records are held", || held() >= 20).await;
        app.close(CloseOptions::default()).await.unwrap();
    }
    let error = start(stalled(|id| Merchant { id, region: None })).await.err().unwrap();
    crate::support::assert_error(&error, ErrorKind::TopologyChanged, "its rows cannot move");
}

#[tokio::test(flavor = "multi_thread")]
async fn unprocessed_records_behind_an_open_transaction_reveal_a_new_key_field() {
    const TOPIC: &str = "app-ordered-by-merchant-repartition";
    let (cluster, dir) = (MemoryCluster::new(), tempfile::tempdir().unwrap());
    cluster.create_topics(&["in", "out", TOPIC], 3).unwrap();
    let mut killed = crate::support::RawWriter::in_transaction(&cluster, TOPIC, minutes(1));
    (0..3).for_each(|partition| killed.send(partition, None, None, None));
    killed.flush();
    cluster.write("in", StringSerde, StringSerde, payments()).unwrap();
    let shape = Shape {
        ordered: true,
        ..Shape::default()
    };
    let start =
        |topology| KafkaStreams::with_config(config().state_dir(dir.path())).start_on(cluster.clone(), topology);
    let app = start(old(shape)).await.unwrap();
    crate::support::until("the input is repartitioned", || app.metrics().records_processed >= 20).await;
    app.close(CloseOptions::default()).await.unwrap();
    let (started, ()) = tokio::join!(start(new(shape)), async {
        tokio::time::sleep(millis(500)).await;
        killed.abort();
    });
    crate::support::assert_error(
        &started.err().unwrap(),
        ErrorKind::TopologyChanged,
        "its rows cannot move",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_beside_the_previous_version_names_the_rejection_that_a_stop_would_not_remove() {
    let env = crate::support::site::TestEnv::new(&["in", "out"], 3);
    env.cluster.write("in", StringSerde, StringSerde, payments()).unwrap();
    let shape = Shape {
        ordered: true,
        ..Shape::default()
    };
    let app = env.start(env.app(), old(shape)).await;
    app.until_caught_up(minutes(1)).await.unwrap();
    let (dir, changed) = (
        tempfile::tempdir().unwrap(),
        new(Shape {
            second_store: true,
            ..shape
        }),
    );
    let second = env.app().state_dir(dir.path()).startup_timeout(seconds(2));
    let error = second.start_on(env.cluster.clone(), changed).await.err().unwrap();
    crate::support::assert_error(&error, ErrorKind::TopologyChanged, "its rows cannot move");
    crate::support::close(app).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_encodings_that_start_on_empty_stores_stop_an_exact_topology() {
    let (env, dir) = (
        crate::support::site::TestEnv::new(&["in", "out"], 4),
        tempfile::tempdir().unwrap(),
    );
    let shape = Shape {
        exact: true,
        ..Shape::default()
    };
    let apps = [
        env.start(env.app(), old(shape)).await,
        env.start(env.app().state_dir(dir.path()), new(shape)).await,
    ];
    crate::support::until("an instance stops", || {
        if apps.iter().all(|app| app.metrics().tasks_restored > 0) {
            env.cluster.write("in", StringSerde, StringSerde, payments()).unwrap();
        }
        apps.iter().any(|app| app.error().is_some())
    })
    .await;
    let error = apps.iter().find_map(KafkaStreams::error).unwrap();
    crate::support::assert_error(&error, ErrorKind::TopologyChanged, "key encoding");
}
