//! Tests dry runs of `move_state_from`, and moves that are rejected. In both cases nothing may be written.
use millstream::{
    ErrorKind, TopologyChanges,
    cluster::TopicPartition,
    connect::{ConnectError, Recovery, Source, SourceReader},
    prelude::*,
};

use super::{counts, site::*, test_env};
use crate::support::optimized_builder;

async fn assert_rejected(env: &TestEnv, app: KafkaStreamsBuilder, topology: Topology, cause: &str) {
    let error = env
        .run_as(app, topology)
        .await
        .err()
        .unwrap_or_else(|| panic!("not rejected: {cause}"));
    assert!(error.message().contains(cause), "{cause}: {error}");
    assert_eq!(error.kind(), ErrorKind::TopologyChanged);
    assert_ne!(error.advice(), error.kind().advice());
    assert_eq!(env.topics_and_offsets_of("grown"), [""; 0]);
}

/// Runs `topology` on `old` partitions, calls `before_move`, and asserts that a move to 6 fails with `cause`.
async fn assert_no_move(old: i32, topology: Topology, before_move: impl FnOnce(&TestEnv), cause: &str) -> TestEnv {
    let env = test_env(old);
    env.write_keys(30);
    env.run(topology.clone()).await.unwrap();
    before_move(&env);
    if old < 6 {
        env.grow_inputs(6);
    }
    let before = env.topics_and_offsets_of("shop");
    assert_rejected(&env, env.grown_app(), topology, cause).await;
    assert_eq!(env.topics_and_offsets_of("shop"), before);
    env
}

fn input_topology<T>(define: impl FnOnce(KStream<String, i64>) -> T) -> Topology {
    topology(|builder| drop(define(builder.stream("in"))))
}

struct StoreUnderFixedKey;

impl Processor<String, i64, String, i64> for StoreUnderFixedKey {
    fn process(
        &mut self,
        ctx: &ProcessorContext<'_, String, i64>,
        record: Record<'_, String, i64>,
    ) -> Result<(), BoxError> {
        let store: KeyValueStore<String, i64> = ctx.store("own")?;
        Ok(store.put(&"last".to_owned(), record.value)?)
    }
}

fn own_keys() -> Topology {
    input_topology(|input| {
        input.process_with(
            || StoreUnderFixedKey,
            Processing::new().with_store(Store::<String, i64>::key_value("own")),
        )
    })
}

#[tokio::test]
async fn a_dry_run_reports_the_stores() {
    let env = assert_no_move(6, counts(), |_| {}, "no store gets more partitions").await;
    env.grow_inputs(8);
    let settings = env.dir.path().join("move.properties");
    std::fs::write(
        &settings,
        "application.id=grown\nmove_dry_run=true\nmove_state_from=shop",
    )
    .unwrap();
    StreamsConfig::from_file(&settings).unwrap();
    let dry_run = || env.grown_app().move_dry_run(true);
    let report = env.run_as(dry_run(), counts()).await.unwrap_err();
    assert!(
        report
            .message()
            .contains("store counts, 6 to 8 partitions: 30 rows in 30 records of 320 bytes"),
        "{report}"
    );
    dry_run()
        .run_on(env.cluster.clone(), counts(), CloseOptions::default())
        .await
        .unwrap();
    assert_eq!(env.topics_and_offsets_of("grown"), [""; 0]);
    for invalid in [env.app().move_dry_run(true), env.app().move_state_from("shop")] {
        assert_eq!(
            env.run_as(invalid, counts()).await.unwrap_err().kind(),
            ErrorKind::Configuration
        );
    }
}

#[tokio::test]
async fn a_running_application_cannot_move_but_a_dry_run_checks_its_rows() {
    let env = test_env(2);
    env.write_keys(30);
    let old = env.start(env.app(), own_keys()).await;
    old.until_caught_up(env.time_left()).await.unwrap();
    assert_rejected(&env, env.grown_app(), own_keys(), "still running").await;
    assert_rejected(&env, env.grown_app().move_dry_run(true), own_keys(), "keys of its own").await;
    env.close(old).await.unwrap();
}

#[tokio::test]
async fn rows_whose_partition_is_unknown_cannot_move() {
    let by_value = |_: &str, _: &String, n: &i64, count: i32| Some(vec![*n as i32 % count]);
    let custom = Repartitioned::named("custom").partitioner(by_value);
    let custom = input_topology(|input| input.repartition_with(custom).group_by_key().count());
    tokio::join!(
        assert_no_move(2, custom, |_| {}, "its input has a custom partitioner"),
        assert_no_move(2, own_keys(), |_| {}, "store own: rows are not where"),
        assert_no_move(1, own_keys(), |_| {}, "a single partition cannot show"),
    );
}

#[tokio::test]
async fn a_store_without_a_changelog_cannot_move() {
    let unlogged = input_topology(|input| {
        input
            .group_by_key()
            .count_with(Materialized::named("local").logging(false))
    });
    let env = assert_no_move(2, unlogged.clone(), |_| {}, "store local: it has no changelog").await;
    env.run_as(env.grown_app().topology_changes(TopologyChanges::Always), unlogged)
        .await
        .unwrap();
    let builder = optimized_builder();
    builder.table_with::<String, i64>("in", "rows").to_stream().to("out");
    assert_no_move(2, builder.build().unwrap(), |_| {}, "restored from its source topic").await;
}

#[tokio::test]
async fn unprocessed_records_and_corrupt_logs_cannot_move() {
    let regrouped = input_topology(|input| {
        input
            .repartition_with(Repartitioned::named("keys"))
            .group_by_key()
            .count()
    });
    let unread = |env: &TestEnv| env.write("shop-keys-repartition", [("k", 1, ago(HOUR))]);
    let expire = |env: &TestEnv| env.cluster.expire_offsets("shop", &[TopicPartition::new("in", 1)]);
    tokio::join!(
        assert_no_move(2, regrouped, unread, "has up to 1 unprocessed records"),
        assert_no_move(
            2,
            counts(),
            |env| env.write_keys(30),
            "unprocessed records in their old partitions"
        ),
        assert_no_move(2, counts(), expire, "in-1 has no committed offset"),
    );
    // Offset metadata records the changelog positions of the previous commit, so two commits are needed.
    let env = test_env(2);
    for _ in 0..2 {
        env.write_keys(30);
        env.run(counts()).await.unwrap();
    }
    env.cluster.truncate("shop-counts-changelog", 0, 0).unwrap();
    env.grow_inputs(6);
    assert_rejected(&env, env.grown_app(), counts(), "recreated or truncated").await;
}

#[tokio::test]
async fn held_async_records_cannot_move() {
    let (called, mut calls) = tokio::sync::mpsc::unbounded_channel();
    let hangs = move |_: Call<String, i64>| {
        called.send(()).ok();
        std::future::pending::<Result<i64, BoxError>>()
    };
    let env = test_env(2);
    let topology = input_topology(|input| {
        input
            .map_values_async(hangs, Async::named("call"))
            .group_by_key()
            .count()
    });
    env.write_keys(1);
    let old = env.start(env.app(), topology.clone()).await;
    calls.recv().await;
    env.close(old).await.unwrap();
    env.grow_inputs(6);
    assert_rejected(&env, env.grown_app(), topology, "are pending").await;
}

#[tokio::test]
async fn buffered_results_that_could_become_late_need_a_multiple_of_the_old_partition_count() {
    let chained = topology(|builder| {
        let input = builder.stream::<String, i64>("in");
        let other = builder.stream::<String, i64>("other");
        let joined = input.outer_join_stream(&other, |_, _| 1_i64, JoinWindows::of(seconds(1)));
        let _ = joined.group_by_key().windowed_by(TimeWindows::of(seconds(1))).count();
    });
    let env = assert_no_move(4, chained.clone(), |_| {}, "the clocks of its partitions differ").await;
    env.grow_inputs(8);
    env.run_as(env.grown_app(), chained).await.unwrap();
}

struct UnusedSource;

#[async_trait]
impl Source for UnusedSource {
    fn describe(&self) -> String {
        "nowhere".into()
    }
    fn recovery(&self) -> Recovery {
        Recovery::Position
    }
    async fn splits(&self) -> Result<Vec<String>, ConnectError> {
        Ok(vec!["only".into()])
    }
    async fn open(&self, _: &str, _: Option<&[u8]>) -> Result<Box<dyn SourceReader>, ConnectError> {
        std::future::pending().await
    }
}

#[tokio::test]
async fn sources_history_and_other_topologies_cannot_move() {
    let requests = topology(|builder| builder.requests::<String, i64>("other", "out").reply());
    let env = test_env(2);
    env.run(requests).await.unwrap();
    env.grow_inputs(6);
    assert_rejected(&env, env.grown_app(), counts(), "the topology differs").await;
    assert_rejected(&env, env.successor("grown", "typo"), counts(), "typo has no manifest").await;
    assert_rejected(
        &env,
        env.grown_app().source("in", UnusedSource),
        counts(),
        "positions of sources",
    )
    .await;
    let warm = topology(|builder| {
        builder.event_time(EventTime::ordered());
        let _ = builder
            .stream(Consumed::<String, i64>::topic("in").history_before(1))
            .group_by_key()
            .count();
    });
    let history = millstream::replay::MemoryInput::new([("k".to_owned(), 1_i64, 0_i64)]);
    assert_rejected(&env, env.grown_app().history("in", history), warm, "warm start").await;
}

#[tokio::test]
async fn state_cannot_move_to_an_application_that_has_already_run() {
    let env = test_env(2);
    env.write_keys(30);
    env.run(counts()).await.unwrap();
    env.grow_inputs(6);
    env.run_as(KafkaStreams::builder("grown").state_dir(env.dir.path()), counts())
        .await
        .unwrap();
    let error = env.run_as(env.grown_app(), counts()).await.unwrap_err();
    assert!(error.message().contains("grown has already run"), "{error}");
}
