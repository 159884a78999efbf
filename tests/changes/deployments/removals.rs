//! Deployments that remove or rename an operator, or add a removed operator again.
use millstream::prelude::*;

use super::{PROTOCOLS, site::*};

type Define = fn(&StreamsBuilder, &KStream<String, i64>);

fn with_operator(define: Define) -> Topology {
    topology(|builder| {
        let input = builder.stream("in");
        input.to("copy");
        define(builder, &input);
    })
}

fn without_operator() -> Topology {
    with_operator(|_, _| ())
}

fn test_env() -> TestEnv {
    TestEnv::new(&["in", "other", "out", "copy"], 1)
}

fn per_minute(input: &KStream<String, i64>, emit: EmitStrategy) -> KTable<Windowed<String>, i64> {
    let windows = input.group_by_key().windowed_by(TimeWindows::of(minutes(1)));
    windows.emit(emit).count_with("clicks")
}

/// Operators that have one unemitted result after one input record. Each entry is (operator, expected error text when
/// the operator is removed, changelog topic).
const BUFFERING_OPERATORS: [(Define, &str, &str); 4] = [
    (
        |_, input| write_window_counts(&per_minute(input, EmitStrategy::OnWindowClose), 0),
        "the windowed aggregation clicks is removed: its unemitted results would be lost",
        "shop-clicks-changelog",
    ),
    (
        |_, input| {
            let until = Suppressed::until_window_closes(BufferConfig::unbounded()).named("final");
            write_window_counts(&per_minute(input, EmitStrategy::OnWindowUpdate).suppress(until), 0);
        },
        "its suppressed updates would be lost (1 are pending)",
        "shop-final-store-changelog",
    ),
    (
        |builder, input| {
            let other = builder.stream::<String, i64>("other");
            let names = StreamJoined::new().store_named("pairs");
            let windows = JoinWindows::of(minutes(1));
            input
                .try_left_join_stream_with(&other, |_, n, _| Ok::<_, BoxError>(*n), windows, names)
                .to("out");
        },
        "its unmatched records would be lost",
        "shop-pairs-left-shared-join-store-changelog",
    ),
    (
        |builder, input| {
            let rates = builder.table_with::<String, i64>("other", Materialized::named("rates").versioned(hours(1)));
            let joined = Joined::named("priced").grace(minutes(1));
            input.left_join_with(&rates, |_, n, _| *n, joined).to("out");
        },
        "its buffered records would be lost",
        "shop-priced-Buffer-changelog",
    ),
];

#[tokio::test]
async fn an_operator_with_unemitted_results_can_be_removed_after_finish() {
    for protocol in PROTOCOLS {
        for (define, message, _) in BUFFERING_OPERATORS {
            let env = test_env();
            env.write("in", [("ann", 1, ago(HOUR))]);
            env.run_with_protocol(protocol, with_operator(define)).await;
            env.assert_rejected(protocol, without_operator(), &[message, "KafkaStreams::finish"])
                .await;
            env.finish(env.app().group_protocol(protocol), with_operator(define))
                .await;
            env.run_with_protocol(protocol, without_operator()).await;
            assert_eq!(env.read("out").len(), 1, "{message}");
        }
    }
}

#[tokio::test]
async fn pending_work_is_discarded_with_its_changelog() {
    let timers: (Define, _, _) = (
        |_, input| unconfirmed_payments(input).to("out"),
        "its timers would be lost",
        "shop-unconfirmed-timers-changelog",
    );
    for (define, message, changelog) in BUFFERING_OPERATORS.into_iter().chain([timers]) {
        let env = test_env();
        env.write("in", [("ann", 1, ago(HOUR))]);
        env.run(with_operator(define)).await.unwrap();
        let remedy = format!("deleting the topic {changelog}");
        env.assert_rejected(GroupProtocol::Streams, without_operator(), &[message, &remedy])
            .await;
        env.delete(changelog);
        env.write("in", [("bob", 1, ago(0))]);
        env.run(without_operator()).await.unwrap();
        assert_eq!((env.read("out").len(), env.read("copy").len()), (0, 2));
    }
}

#[tokio::test]
async fn an_operator_with_timers_can_be_removed_once_they_have_fired_or_are_cancelled() {
    for protocol in PROTOCOLS {
        let (env, t) = (test_env(), ago(6 * HOUR));
        let timers = || with_operator(|_, input| unconfirmed_payments(input).to("out"));
        env.write("in", [("ann", 70, t), ("bob", 80, t)]);
        env.run_with_protocol(protocol, timers()).await;
        env.assert_rejected(protocol, without_operator(), &["unconfirmed-timers", "2 are pending"])
            .await;
        env.write("in", [("ann", 0, t + 1), ("cem", 0, t + HOUR)]);
        env.run_with_protocol(protocol, timers()).await;
        env.run_with_protocol(protocol, without_operator()).await;
        assert_eq!(env.read("out"), [("bob".to_owned(), 80)]);
    }
}

fn hanging_echo(input: &KStream<String, i64>) {
    let call = |_: Call<String, i64>| std::future::pending::<Result<i64, BoxError>>();
    input
        .map_values_async(call, Async::named("echo").timeout(hours(1)))
        .to("out");
}

/// Runs and closes a version whose async operator `echo` hangs, so that 5 records remain in the operator's store.
async fn run_with_hanging_calls(env: &TestEnv, app: KafkaStreamsBuilder) {
    let hanging = with_operator(|_, input| hanging_echo(input));
    env.write("in", (0..5).map(|n| ("ann", n, ago(HOUR))));
    let app = env.start(app, hanging).await;
    let is_committed = || env.cluster.committed_offsets("shop").iter().any(|o| o.offset == 5);
    env.until("the input is committed", is_committed).await;
    env.close(app).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_async_operator_can_be_removed_once_it_has_caught_up_and_can_return() {
    for protocol in PROTOCOLS {
        for guarantee in [ProcessingGuarantee::AtLeastOnce, ProcessingGuarantee::ExactlyOnce] {
            let env = test_env();
            let app = || {
                let app = env.app().group_protocol(protocol).commit_interval(millis(50));
                app.processing_guarantee(guarantee)
            };
            run_with_hanging_calls(&env, app()).await;
            let parts = [
                "async operator echo-held-records is removed",
                "5 are pending",
                "CloseOptions::drain",
            ];
            env.assert_rejected(protocol, without_operator(), &parts).await;
            let working = || with_operator(|_, input| echo(input).to("out"));
            env.run_as(app(), working()).await.unwrap();
            env.write("in", [("bob", 1, ago(0))]);
            env.run_as(app(), without_operator()).await.unwrap();
            env.run_as(app(), working()).await.unwrap();
            assert_eq!(env.values("out", "ann"), [0, 1, 2, 3, 4]);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn held_records_are_found_without_a_manifest_and_can_be_discarded() {
    let env = test_env();
    run_with_hanging_calls(&env, env.app()).await;
    env.delete(super::MANIFEST);
    let remedy = "deleting the topic shop-echo-held-records-changelog";
    env.assert_rejected(GroupProtocol::Streams, without_operator(), &[remedy])
        .await;
    env.delete("shop-echo-held-records-changelog");
    env.run(without_operator()).await.unwrap();
}

fn counting(names: &[&str]) -> Topology {
    topology(|builder| {
        let input = builder.stream::<String, i64>("in");
        input.to("copy");
        for name in names {
            input.group_by_key().count_with(*name).to_stream().to("out");
        }
    })
}

#[tokio::test]
async fn store_that_missed_input_can_only_be_added_again_empty_or_renamed() {
    for protocol in PROTOCOLS {
        for name in ["clicks", "clicks-again"] {
            let env = test_env();
            for names in [&["clicks"][..], &[]] {
                env.write("in", [("ann", 1, ago(HOUR))]);
                env.run_with_protocol(protocol, counting(names)).await;
            }
            let parts = [
                "the table clicks was removed earlier",
                "deleting the topic shop-clicks-changelog",
            ];
            env.assert_rejected(protocol, counting(&["clicks"]), &parts).await;
            if name == "clicks" {
                env.delete("shop-clicks-changelog");
            }
            env.write("in", [("ann", 1, ago(HOUR))]);
            env.run_with_protocol(protocol, counting(&[name])).await;
            assert_eq!(env.values("out", "ann"), [1, 1]);
        }
    }
}

#[tokio::test]
async fn store_that_missed_no_input_keeps_its_rows_when_added_again() {
    for protocol in PROTOCOLS {
        let env = test_env();
        env.write("in", [("ann", 1, ago(HOUR))]);
        env.run_with_protocol(protocol, counting(&["clicks"])).await;
        env.run_with_protocol(protocol, counting(&[])).await;
        env.write("in", [("ann", 1, ago(HOUR))]);
        env.run_with_protocol(protocol, counting(&["clicks"])).await;
        assert_eq!(env.values("out", "ann"), [1, 2]);
    }
}

#[tokio::test]
async fn a_store_is_replaced_in_two_deployments() {
    for protocol in PROTOCOLS {
        let env = test_env();
        env.write("in", [("ann", 1, ago(HOUR))]);
        env.run_with_protocol(protocol, counting(&["clicks"])).await;
        let parts = ["give it the name clicks again", "separate deployments"];
        env.assert_rejected(protocol, counting(&["visits"]), &parts).await;
        env.run_with_protocol(protocol, counting(&["clicks", "visits"])).await;
        env.write("in", [("ann", 1, ago(HOUR))]);
        env.run_with_protocol(protocol, counting(&["visits"])).await;
        assert_eq!(env.values("out", "ann"), [1, 1]);
    }
}

/// The version without the store passes the start-up check, and only then does the group leader reject it. The store
/// must not be recorded as removed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_version_that_a_classic_group_rejects_retires_no_store() {
    let (env, second) = (test_env(), tempfile::tempdir().unwrap());
    let app = || env.app().group_protocol(GroupProtocol::Classic);
    env.write("in", [("ann", 1, ago(HOUR))]);
    let old = env.start(app(), counting(&["clicks"])).await;
    old.until_caught_up(env.time_left()).await.unwrap();
    assert!(is_rejected(
        env.run_as(app().state_dir(second.path()), counting(&[])).await
    ));
    env.write("in", [("ann", 1, ago(HOUR))]);
    old.until_caught_up(env.time_left()).await.unwrap();
    env.close(old).await.unwrap();
    env.write("in", [("ann", 1, ago(HOUR))]);
    env.run_as(app(), counting(&["clicks"])).await.unwrap();
    assert_eq!(env.values("out", "ann"), [1, 2, 3]);
}

/// The input offsets of records that wait for their async calls are committed. Removing the operator would lose them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removing_an_async_operator_does_not_drop_its_held_records() {
    let (env, t) = (TestEnv::new(&["in", "out"], 1), ago(HOUR));
    let hanging = topology(|builder| hanging_echo(&builder.stream("in")));
    env.write("in", (0..50).map(|n| ("ann", n, t + n)));
    let old = env.start(env.app(), hanging).await;
    env.until("the input is committed", || {
        env.cluster.committed_offsets("shop").iter().any(|o| o.offset == 50)
    })
    .await;
    env.close(old).await.unwrap();
    let direct = topology(|builder| builder.stream::<String, i64>("in").to("out"));
    if is_rejected(env.run(direct).await) {
        return;
    }
    assert_eq!(env.read("out").len(), 50);
}

/// An operator that is added again must start empty, like any new store, unless the deployment is rejected.
#[tokio::test]
async fn a_rollback_does_not_fire_the_timers_of_an_earlier_deployment() {
    let (env, t) = (TestEnv::new(&["in", "out", "copy"], 1), ago(3 * DAY));
    let version = |has_timers: bool| {
        topology(|builder| {
            let payments = builder.stream::<String, i64>("in");
            payments.to("copy");
            if has_timers {
                unconfirmed_payments(&payments).to("out");
            }
        })
    };
    env.write("in", [("ann", 70, t)]);
    env.run(version(true)).await.unwrap();
    env.write("in", [("ann", 0, t + MINUTE), ("bob", 0, t + DAY)]);
    if is_rejected(env.run(version(false)).await) {
        return;
    }
    env.write("in", [("bob", 0, t + 2 * DAY)]);
    if is_rejected(env.run(version(true)).await) {
        return;
    }
    assert_eq!(env.values("out", "ann"), [0; 0], "payments reported as unconfirmed");
}

/// Copying the JSON of a repartitioned record to the output would publish a field that the new version has removed.
#[tokio::test(flavor = "multi_thread")]
async fn a_removed_field_is_not_published_for_records_of_the_previous_version() {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Payment {
        cents: i64,
    }
    let version = topology(|builder| {
        builder.default_serde::<Payment>(json());
        let payments = builder
            .stream::<String, i64>("in")
            .map_values(|cents| Payment { cents: *cents });
        payments.repartition_with(Repartitioned::named("payments")).to("out");
    });
    let env = TestEnv::new(&["in", "out"], 1);
    env.run_as(env.app(), version.clone()).await.unwrap();
    let unread = [("ann", r#"{"cents":5,"card":"4111"}"#)];
    (env.cluster
        .write("shop-payments-repartition", StringSerde, StringSerde, unread))
    .unwrap();
    env.run_as(env.app(), version).await.unwrap();
    let output = env.cluster.read("out", StringSerde, StringSerde).unwrap();
    assert_eq!(output, [("ann".to_owned(), r#"{"cents":5}"#.to_owned())]);
}
