//! Changed settings of an operator that keeps its name.
use millstream::{TopologyChanges, prelude::*};

use super::{PROTOCOLS, site::*, windowed};

type Define = fn(&KStream<String, i64>);

fn topology_of(define: Define) -> Topology {
    topology(|builder| define(&builder.stream("in")))
}

fn count_in_time_windows(input: &KStream<String, i64>, windows: TimeWindows, emit: EmitStrategy) {
    let _ = input
        .group_by_key()
        .windowed_by(windows)
        .emit(emit)
        .count_with("clicks");
}

fn tumbling(input: &KStream<String, i64>) {
    count_in_time_windows(input, TimeWindows::of(minutes(2)), EmitStrategy::OnWindowUpdate);
}

fn sliding(input: &KStream<String, i64>, size: u64) {
    let windows = SlidingWindows::of(minutes(size));
    let _ = input.group_by_key().windowed_by(windows).count_with("clicks");
}

fn sessions(input: &KStream<String, i64>, gap: u64) {
    let windows = SessionWindows::of(minutes(gap));
    let _ = input.group_by_key().windowed_by(windows).count_with("clicks");
}

fn cogrouped(input: &KStream<String, i64>, size: u64) {
    let sums = input.group_by_key().cogroup(|_, n, sum: i64| sum + n);
    let windows = sums.windowed_by(TimeWindows::of(minutes(size)));
    let _ = windows.aggregate_with(|| 0, Materialized::named("clicks"));
}

fn joined(input: &KStream<String, i64>, size: u64) {
    let windows = JoinWindows::of(minutes(size));
    let names = StreamJoined::new().store_named("clicks");
    let _ = input.try_join_stream_with(
        &input.map_values(|n| *n),
        |_, a, b| Ok::<_, BoxError>(a + b),
        windows,
        names,
    );
}

fn suppressed(input: &KStream<String, i64>, until: Suppressed<Windowed<String>>) {
    let windows = input.group_by_key().windowed_by(TimeWindows::of(minutes(2)));
    let _ = windows.count_with("counts").suppress(until.named("clicks"));
}

/// Incompatible changes of an operator, as (old definition, new definition, part of the expected error).
const CONFLICTS: [(Define, Define, &str); 12] = [
    (
        |s| drop(s.to_table_with("sold").top_n("best", 1, |key, _| key.clone(), |n| *n)),
        |s| {
            drop(
                s.to_table_with("sold")
                    .top_n("best", 1, |key, _| key.clone(), |n| *n as f64),
            )
        },
        "was integer and is float",
    ),
    (
        tumbling,
        |s| {
            count_in_time_windows(
                s,
                TimeWindows::of(minutes(2)).advance_by(minutes(1)),
                EmitStrategy::OnWindowUpdate,
            )
        },
        "window advance of the windowed aggregation clicks was 120000 ms and is 60000 ms",
    ),
    (
        tumbling,
        |s| count_in_time_windows(s, TimeWindows::of(minutes(2)), EmitStrategy::OnWindowClose),
        "was on update and is on window close",
    ),
    (tumbling, |s| sliding(s, 2), "was time and is sliding"),
    (tumbling, |s| sessions(s, 2), "was window and is session"),
    (
        tumbling,
        |s| drop(s.group_by_key().count_with("clicks")),
        "was windowed aggregation and is table",
    ),
    (|s| sliding(s, 1), |s| sliding(s, 2), "was 60000 ms and is 120000 ms"),
    (|s| sessions(s, 1), |s| sessions(s, 2), "inactivity gap"),
    (|s| cogrouped(s, 1), |s| cogrouped(s, 2), "window size"),
    (
        |s| joined(s, 1),
        |s| joined(s, 2),
        "was 60000 ms before and 60000 ms after",
    ),
    (
        |s| suppressed(s, Suppressed::until_window_closes(BufferConfig::unbounded())),
        |s| suppressed(s, Suppressed::until_time_limit(minutes(1), BufferConfig::unbounded())),
        "suppression buffer clicks-store was on window close and is after a time limit",
    ),
    (
        |s| drop(s.group_by_key().count_with("recent")),
        |s| recent(s, hours(1), hours(1)),
        "was table and is rolling operator",
    ),
];

#[tokio::test]
async fn settings_that_would_misread_the_rows_are_rejected_and_the_previous_version_still_starts() {
    for protocol in PROTOCOLS {
        for (old, new, message) in CONFLICTS {
            let env = TestEnv::new(&["in", "out"], 1);
            env.write("in", [("ann", 1, ago(HOUR))]);
            env.run_with_protocol(protocol, topology_of(old)).await;
            env.assert_rejected(protocol, topology_of(new), &[message, "Remedy"])
                .await;
            env.run_with_protocol(protocol, topology_of(old)).await;
        }
    }
}

#[tokio::test]
async fn another_window_size_starts_empty_under_a_new_name() {
    for protocol in PROTOCOLS {
        let (env, t) = (TestEnv::new(&["in", "out"], 1), ago(6 * HOUR));
        env.write("in", (0..8).map(|n| ("ann", 1, t + n * MINUTE)));
        env.run_with_protocol(protocol, windowed("clicks", 1, t)).await;
        env.write("in", [("ann", 1, t + 9 * MINUTE), ("ann", 1, t + 9 * MINUTE)]);
        let parts = [
            "window size of the windowed aggregation clicks was 60000 ms and is 600000 ms",
            "give the store a new name and delete the topic shop-clicks-changelog",
        ];
        env.assert_rejected(protocol, windowed("clicks", 10, t), &parts).await;
        env.delete("shop-clicks-changelog");
        env.run_with_protocol(protocol, windowed("clicks-10", 10, t)).await;
        assert_eq!(env.values("out", "ann@0").last(), Some(&2));
    }
}

#[tokio::test]
async fn topology_changes_always_accepts_a_rejected_change_permanently() {
    let (env, t) = (TestEnv::new(&["in", "out"], 1), ago(6 * HOUR));
    env.write("in", [("ann", 1, t)]);
    env.run(windowed("clicks", 1, t)).await.unwrap();
    let accepting = env.app().topology_changes(TopologyChanges::Always);
    env.run_as(accepting, windowed("clicks", 10, t)).await.unwrap();
    env.write("in", [("ann", 1, t + 9 * MINUTE)]);
    env.run(windowed("clicks", 10, t)).await.unwrap();
    assert_eq!(env.values("out", "ann@0"), [1, 2]);
}

#[tokio::test]
async fn topology_changes_never_rejects_a_renamed_store_under_both_group_protocols() {
    for protocol in PROTOCOLS {
        let env = TestEnv::new(&["in", "out"], 1);
        let app = || {
            env.app()
                .group_protocol(protocol)
                .topology_changes(TopologyChanges::Never)
        };
        env.run_as(app(), windowed("clicks", 1, 0)).await.unwrap();
        env.run_as(app(), windowed("clicks", 1, 0)).await.unwrap();
        let error = env.run_as(app(), windowed("visits", 1, 0)).await.unwrap_err();
        assert!(error.message().contains("set to Never"), "{error}");
    }
}

#[tokio::test]
async fn the_windows_of_an_empty_store_may_change_unless_the_other_version_runs() {
    for protocol in PROTOCOLS {
        let (env, second) = (TestEnv::new(&["in", "out"], 1), tempfile::tempdir().unwrap());
        let hopping: Define = |s| {
            let windows = TimeWindows::of(minutes(2)).advance_by(minutes(1));
            count_in_time_windows(s, windows, EmitStrategy::OnWindowUpdate);
        };
        let app = || env.app().group_protocol(protocol);
        let old = env.start(app(), topology_of(tumbling)).await;
        let error = env
            .run_as(app().state_dir(second.path()), topology_of(hopping))
            .await
            .unwrap_err();
        assert!(error.message().contains("the other version is running"), "{error}");
        env.close(old).await.unwrap();
        env.run_with_protocol(protocol, topology_of(hopping)).await;
    }
}

#[tokio::test]
async fn a_classic_group_extends_the_retention_of_a_changelog_but_does_not_shorten_it() {
    let env = TestEnv::new(&["in", "out"], 1);
    for (declared, expected) in [(1, 2), (3, 4), (2, 4)] {
        let version = topology(|builder| {
            let clicks = builder.stream::<String, i64>("in").group_by_key();
            let store = Materialized::named("clicks").retention(days(declared));
            let _ = clicks.windowed_by(TimeWindows::of(minutes(1))).count_with(store);
        });
        env.run_with_protocol(GroupProtocol::Classic, version).await;
        let configs = env.cluster.topic_configs("shop-clicks-changelog").unwrap();
        let retention = ("retention.ms".to_owned(), (expected * DAY).to_string());
        assert!(configs.contains(&retention), "{configs:?}");
    }
}

#[tokio::test]
async fn a_streams_group_shortens_the_retention_of_a_changelog_only_if_no_results_are_held() {
    for (emit, expected_days) in [(EmitStrategy::OnWindowClose, 7), (EmitStrategy::OnWindowUpdate, 2)] {
        let env = TestEnv::new(&["in", "out"], 1);
        env.write("in", [("ann", 1, ago(HOUR))]);
        for grace in [days(5), days(0)] {
            let version = topology(|builder| {
                let clicks = builder.stream::<String, i64>("in").group_by_key();
                let windows = clicks.windowed_by(TimeWindows::of(days(1)).grace(grace));
                let _ = windows.emit(emit).count_with("clicks");
            });
            env.run_with_protocol(GroupProtocol::Streams, version).await;
        }
        let configs = env.cluster.topic_configs("shop-clicks-changelog").unwrap();
        let retention = ("retention.ms".to_owned(), (expected_days * DAY).to_string());
        assert!(configs.contains(&retention), "{configs:?}");
    }
}

#[tokio::test]
async fn another_ttl_and_another_time_limit_keep_the_state() {
    let version = |n| {
        topology(|builder| {
            let store = Materialized::named("clicks").ttl(days(n));
            let counts = builder.stream::<String, i64>("in").group_by_key().count_with(store);
            counts.to_stream().to("out");
            let _ = counts.suppress(Suppressed::until_time_limit(hours(n), BufferConfig::unbounded()).named("calm"));
        })
    };
    let env = TestEnv::new(&["in", "out"], 1);
    for n in [1, 2] {
        env.write("in", [("ann", 1, ago(HOUR))]);
        env.run(version(n)).await.unwrap();
    }
    assert_eq!(env.values("out", "ann"), [1, 2]);
}

/// Windows grow from one minute to ten under the same store name. The change must be rejected or give correct results.
#[tokio::test]
async fn changed_window_size_is_rejected_or_gives_correct_results() {
    let (env, t) = (TestEnv::new(&["in", "out"], 1), ago(6 * HOUR));

    env.write("in", (0..8).map(|n| ("ann", 1, t + n * MINUTE)));
    env.run(windowed("clicks", 1, t)).await.unwrap();
    env.write("in", [("ann", 1, t + 9 * MINUTE)]);
    if is_rejected(env.run(windowed("clicks", 10, t)).await) {
        return;
    }
    assert_eq!(env.values("out", "ann@0").last(), Some(&9));
}

/// A roll-up: final counts per minute go through a repartition topic and are added up into final sums per ten minutes.
fn roll_up(t: i64, grace: std::time::Duration) -> Topology {
    topology(|builder| {
        builder.event_time(EventTime::ordered().max_delay(millis(100)));
        let clicks = builder.stream::<String, i64>("in").group_by_key();
        let windows = clicks.windowed_by(TimeWindows::of(minutes(1)).grace(grace));
        let counts = windows.emit(EmitStrategy::OnWindowClose).count_with("minutes");
        let counts = counts.to_stream().map(|_, n| ("all".to_owned(), n.unwrap_or(0)));
        let windows = counts
            .group_by_key_with("all")
            .windowed_by(TimeWindows::of(minutes(10)));
        write_window_counts(
            &windows
                .emit(EmitStrategy::OnWindowClose)
                .reduce_with(|a, b| a + b, "sums"),
            t,
        );
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shorter_grace_period_before_a_roll_up_needs_finish() {
    let t = ago(6 * HOUR);
    let version = |grace| roll_up(t, grace);
    for protocol in PROTOCOLS {
        let env = TestEnv::new(&["in", "out"], 2);
        env.write("in", (0..30).map(|n| (format!("user {n}"), 1, t + n * MINUTE)));
        env.run_with_protocol(protocol, version(hours(1))).await;
        let parts = ["grace period", "minutes", "would be late", "KafkaStreams::finish"];
        env.assert_rejected(protocol, version(minutes(1)), &parts).await;
        env.finish(env.app().group_protocol(protocol), version(hours(1))).await;
        env.run_with_protocol(protocol, version(minutes(1))).await;
        assert_eq!(Vec::from_iter(env.read("out").into_iter().map(|(_, sum)| sum)), [10; 3]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_longer_grace_period_before_a_roll_up_needs_a_full_stop() {
    let (t, env, classic) = (ago(6 * HOUR), TestEnv::new(&["in", "out"], 2), GroupProtocol::Classic);
    let click = |n: i64| (format!("user {n}"), 1, t + n * MINUTE);
    env.write("in", (0..15).map(click));
    let other_host = tempfile::tempdir().unwrap();
    let app = env.app().group_protocol(classic).state_dir(other_host.path());
    let app = env.start(app, roll_up(t, minutes(1))).await;
    app.until_caught_up(env.time_left()).await.unwrap();
    let next = env.app().group_protocol(classic);
    let error = next
        .start_on(env.cluster.clone(), roll_up(t, hours(1)))
        .await
        .err()
        .unwrap();
    assert!(error.to_string().contains("close all instances"), "{error}");
    env.close(app).await.unwrap();
    env.write("in", (15..30).chain([200]).map(click));
    env.run_with_protocol(classic, roll_up(t, hours(1))).await;
    assert_eq!(Vec::from_iter(env.read("out").into_iter().map(|(_, sum)| sum)), [10; 3]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_added_suppress_before_a_window_of_another_task_needs_a_full_stop() {
    let (t, env, classic) = (ago(6 * HOUR), TestEnv::new(&["in", "out"], 2), GroupProtocol::Classic);
    let version = |suppresses: bool| {
        topology(|builder| {
            builder.event_time(EventTime::ordered().max_delay(millis(100)));
            let mut users = builder.table_with::<String, i64>("in", "users");
            if suppresses {
                users =
                    users.suppress(Suppressed::until_time_limit(minutes(5), BufferConfig::unbounded()).named("limit"));
            }
            let all = users
                .to_stream()
                .map_values(|_| 1_i64)
                .group_by_with(|_, _| "all".to_owned(), Grouped::named("all"));
            let windows = all.windowed_by(TimeWindows::of(minutes(1)));
            write_window_counts(&windows.emit(EmitStrategy::OnWindowClose).count_with("minutes"), t);
        })
    };
    env.write("in", [("ann", 1, t)]);
    let other_host = tempfile::tempdir().unwrap();
    let app = env.app().group_protocol(classic).state_dir(other_host.path());
    let app = env.start(app, version(false)).await;
    app.until_caught_up(env.time_left()).await.unwrap();
    let next = env.app().group_protocol(classic);
    let error = next.start_on(env.cluster.clone(), version(true)).await.err().unwrap();
    assert!(
        error.to_string().contains("minutes was 0 ms and is 300000 ms"),
        "{error}"
    );
    env.close(app).await.unwrap();
    env.write("in", [("ben", 1, t + 1), ("cat", 1, t + HOUR)]);
    env.run_with_protocol(classic, version(true)).await;
    assert_eq!(env.values("out", "all@0"), [2]);
}

/// No window is open, but the running old version can still write results to the repartition topic. Those results are
/// ordered by the time of their emission, which is later under the old, longer grace period.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shorter_grace_period_before_a_roll_up_needs_a_full_stop_too() {
    let (t, env) = (ago(6 * HOUR), TestEnv::new(&["in", "out"], 2));
    let classic = || env.app().group_protocol(GroupProtocol::Classic);
    let other_host = tempfile::tempdir().unwrap();
    let app = classic().state_dir(other_host.path());
    let app = env.start(app, roll_up(t, hours(1))).await;
    app.until_running(env.time_left()).await.unwrap();
    let next = classic().start_on(env.cluster.clone(), roll_up(t, minutes(1))).await;
    assert!(next.is_err_and(|error| error.to_string().contains("close all instances")));
    env.close(app).await.unwrap();
    env.run_as(classic(), roll_up(t, minutes(1))).await.unwrap();
}
