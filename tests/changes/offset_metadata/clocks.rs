//! An operator's *clock* is its stream time, and its *emit position* is the time up to which it has emitted closed
//! windows. Both are saved in the offset metadata and also with the operator's state. No final result is therefore
//! repeated when the offset metadata is lost or outdated.

use millstream::{
    ProcessingGuarantee::{AtLeastOnce, ExactlyOnce},
    cluster::OffsetToCommit,
    prelude::*,
};
use tempfile::tempdir;

use crate::support::{
    commit_offsets,
    site::{HOUR, MINUTE, SECOND, TestEnv, ago, topology, unconfirmed_payments, write_window_counts},
};

/// An application with final results enables ordering, as the manual describes: it is drained and stopped first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn enabling_ordering_emits_no_final_result_twice() {
    let (env, t) = (TestEnv::new(&["in", "out"], 1), ago(6 * HOUR));
    let version = |event_time| {
        topology(|builder| {
            builder.event_time(event_time);
            let shops = builder
                .stream::<String, i64>("in")
                .group_by_with(|_, n| format!("shop {n}"), Grouped::named("shops"));
            let windows = shops.windowed_by(TimeWindows::of(minutes(1)).grace(seconds(30)));
            write_window_counts(&windows.emit(EmitStrategy::OnWindowClose).count_with("sales"), t);
        })
    };
    let ordered = EventTime::ordered().max_delay(millis(100));
    env.write("in", [("ann", 1, t), ("ann", 2, t + 1), ("ann", 3, t + 100 * SECOND)]);
    env.run(version(EventTime::default())).await.unwrap();
    assert_eq!(env.read("out").len(), 2);
    env.write("in", [("ann", 3, t + 110 * SECOND)]);
    env.run(version(ordered)).await.unwrap();
    assert_eq!(
        env.read("out"),
        [("shop 1@0".to_owned(), 1), ("shop 2@0".to_owned(), 1)]
    );
}

/// The first record after ordering is enabled belongs to a window that `suppress` has released.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn enabling_ordering_keeps_windows_closed() {
    let (env, t) = (TestEnv::new(&["in", "out"], 1), ago(6 * HOUR));
    let version = |event_time| {
        topology(|builder| {
            builder.event_time(event_time);
            let shops = builder
                .stream::<String, i64>("in")
                .group_by_with(|_, n| format!("shop {n}"), Grouped::named("shops"));
            let counts = shops
                .windowed_by(TimeWindows::of(minutes(1)))
                .count_with(Materialized::named("sales").caching(false));
            write_window_counts(
                &counts.suppress(Suppressed::until_window_closes(BufferConfig::unbounded()).named("final")),
                t,
            );
        })
    };
    let ordered = EventTime::ordered().max_delay(millis(100));
    env.write(
        "in",
        [
            ("ann", 1, t),
            ("ann", 1, t + 1),
            ("ann", 1, t + 2),
            ("ann", 3, t + 61 * SECOND),
        ],
    );
    env.run(version(EventTime::default())).await.unwrap();
    env.write("in", [("ann", 1, t + 59 * SECOND), ("ann", 3, t + 62 * SECOND)]);
    env.run(version(ordered)).await.unwrap();
    assert_eq!(env.values("out", "shop 1@0"), [3]);
}

/// Counts per minute, and publishes final results either directly or through `suppress`.
fn final_counts(source: &str, suppresses: bool, event_time: EventTime, origin: i64) -> Topology {
    topology(|builder| {
        builder.event_time(event_time);
        let shops = builder
            .stream::<String, i64>(source)
            .group_by_with(|key, _| key.clone(), Grouped::named("shops"));
        let windows = shops.windowed_by(TimeWindows::of(minutes(1)));
        // A long retention keeps closed windows in the store, where they could be emitted again.
        let store = Materialized::named("sales").retention(hours(1));
        let results = match suppresses {
            true => windows
                .count_with(store)
                .suppress(Suppressed::until_window_closes(BufferConfig::unbounded()).named("final")),
            false => windows.emit(EmitStrategy::OnWindowClose).count_with(store),
        };
        write_window_counts(&results, origin);
    })
}

fn change_offsets(env: &TestEnv, change: impl FnOnce(&mut Vec<OffsetToCommit>)) {
    let mut offsets = env.cluster.committed_offsets("shop");
    change(&mut offsets);
    commit_offsets(&env.cluster, "shop", &offsets);
}

/// Writes a late record for the window before `minute`, two records in `minute`, and a record that closes `minute`.
fn write_minute(env: &TestEnv, topic: &str, origin: i64, minute: i64) {
    let times = [-SECOND, SECOND, 2 * SECOND, MINUTE].map(|time| origin + minute * MINUTE + time);
    env.write(
        topic,
        times
            .iter()
            .zip(["ann", "ann", "ann", "ben"])
            .map(|(time, key)| (key, 1, *time)),
    );
}

fn assert_each_result_once(env: &TestEnv, minutes: i64, case: &str) {
    let mut results = env.read("out");
    results.retain(|(key, _)| key.starts_with("ann") && key != "ann@0");
    let expected: Vec<_> = (1..=minutes).map(|minute| (format!("ann@{minute}"), 2)).collect();
    assert_eq!(results, expected, "{case}");
}

/// Processes two minutes in two runs, and calls `change` after each run. Asserts that no final result is repeated.
async fn assert_no_repeats(change: impl Fn(&TestEnv)) {
    for (suppresses, guarantee, moves) in [
        (false, ExactlyOnce, true),
        (false, AtLeastOnce, false),
        (true, ExactlyOnce, false),
        (true, AtLeastOnce, true),
    ] {
        let (mut env, t) = (TestEnv::new(&["in", "out"], 1), ago(6 * HOUR));
        for minute in 1..=2 {
            write_minute(&env, "in", t, minute);
            let app = env.app().processing_guarantee(guarantee);
            env.run_as(app, final_counts("in", suppresses, EventTime::default(), t))
                .await
                .unwrap();
            change(&env);
            if moves {
                env.dir = tempdir().unwrap();
            }
        }
        assert_each_result_once(&env, 2, &format!("{suppresses} {guarantee:?} {moves}"));
    }
}

#[tokio::test]
async fn clearing_the_offset_metadata_repeats_no_final_result() {
    assert_no_repeats(|env| change_offsets(env, |all| all.iter_mut().for_each(|offset| offset.metadata.clear()))).await;
}

/// On a mirrored cluster, the committed offsets and their metadata can be older than the changelogs.
#[tokio::test]
async fn offsets_that_are_behind_the_state_repeat_no_final_result() {
    for suppresses in [false, true] {
        let (mut env, t) = (TestEnv::new(&["in", "out"], 1), ago(6 * HOUR));
        let version = || final_counts("in", suppresses, EventTime::default(), t);
        write_minute(&env, "in", t, 1);
        env.run(version()).await.unwrap();
        let earlier = env.cluster.committed_offsets("shop");
        write_minute(&env, "in", t, 2);
        env.run(version()).await.unwrap();
        change_offsets(&env, |offsets| *offsets = earlier);
        env.dir = tempdir().unwrap();
        write_minute(&env, "in", t, 3);
        env.run(version()).await.unwrap();
        assert_each_result_once(&env, 3, &format!("{suppresses}"));
    }
}

/// Only local state can tell a new source topic from a lost offset. Without it, the start fails with `OffsetsLost`.
#[cfg(feature = "rocksdb")]
#[tokio::test]
async fn another_source_topic_repeats_no_final_result() {
    let (env, t) = (TestEnv::new(&["in", "other", "out"], 1), ago(6 * HOUR));
    for (minute, source) in [(1, "in"), (2, "other"), (3, "in")] {
        write_minute(&env, source, t, minute);
        let version = topology(|builder| {
            let windows = builder
                .stream::<String, i64>(source)
                .group_by_key()
                .windowed_by(TimeWindows::of(minutes(1)));
            let store = Materialized::named("sales").retention(hours(1));
            write_window_counts(&windows.emit(EmitStrategy::OnWindowClose).count_with(store), t);
        });
        env.run(version).await.unwrap();
    }
    assert_each_result_once(&env, 3, "in, other, in");
}

/// Ordered and unordered runs read different repartition topics. The offsets of the unused topic keep outdated clocks.
#[tokio::test]
async fn switching_ordering_on_and_off_repeats_no_final_result() {
    for suppresses in [false, true] {
        let (env, t) = (TestEnv::new(&["in", "out"], 1), ago(6 * HOUR));
        let times = [EventTime::default(), EventTime::ordered().max_delay(millis(100))];
        for (minute, event_time) in (1..=4).zip(times.iter().cycle()) {
            write_minute(&env, "in", t, minute);
            let app = env.app().topology_changes(millstream::TopologyChanges::Always);
            env.run_as(app, final_counts("in", suppresses, *event_time, t))
                .await
                .unwrap();
        }
        assert_each_result_once(&env, 4, &format!("{suppresses}"));
    }
}

#[tokio::test]
async fn held_records_count_as_lag_again_after_an_offset_reset() {
    let env = TestEnv::new(&["in"], 1);
    env.write("in", [("ann", 1, 0), ("ben", 2, 0)]);
    for _ in 0..2 {
        let hangs = topology(|builder| {
            let call = |_: Call<String, i64>| std::future::pending::<Result<(), BoxError>>();
            builder
                .stream::<String, i64>("in")
                .for_each_async(call, Async::named("call"));
        });
        let app = env.start(env.app(), hangs).await;
        let is_committed = |offset: &OffsetToCommit| offset.offset == 2 && !offset.metadata.is_empty();
        env.until("the offset is committed", || {
            env.cluster.committed_offsets("shop").iter().any(is_committed)
        })
        .await;
        assert_eq!(app.lag().await.unwrap(), 2);
        env.close(app).await.unwrap();
        change_offsets(&env, |offsets| offsets[0].metadata.clear());
    }
}

#[tokio::test]
async fn timers_fire_once_across_an_offset_reset() {
    let (env, t) = (TestEnv::new(&["in", "out"], 1), ago(6 * HOUR));
    for (key, amount, minute) in [("ann", 1, 0), ("ben", 2, 20), ("cat", 3, 40)] {
        env.write("in", [(key, amount, t + minute * MINUTE)]);
        env.run(topology(|builder| {
            unconfirmed_payments(&builder.stream("in")).to("out")
        }))
        .await
        .unwrap();
        change_offsets(&env, |offsets| offsets[0].metadata.clear());
    }
    assert_eq!(env.read("out"), [("ann".to_owned(), 1), ("ben".to_owned(), 2)]);
}

/// Simulates a period on Kafka Streams. It writes no clocks to changelogs, and commits Millstream's outdated clocks
/// again, together with its own newer offsets and partition times.
#[cfg(feature = "rocksdb")]
#[tokio::test]
async fn outdated_clocks_committed_by_kafka_streams_reopen_no_window() {
    use base64::{Engine, engine::general_purpose::STANDARD};
    let (env, t) = (TestEnv::new(&["in", "out"], 1), ago(6 * HOUR));
    let version = || {
        topology(|builder| {
            let windows = builder
                .stream::<String, i64>("in")
                .group_by_key()
                .windowed_by(TimeWindows::of(minutes(1)));
            let counts = windows.count_with(Materialized::named("sales").retention(hours(1)).logging(false));
            write_window_counts(&counts, t);
        })
    };
    write_minute(&env, "in", t, 1);
    env.run(version()).await.unwrap();
    let earlier = STANDARD
        .decode(&env.cluster.committed_offsets("shop")[0].metadata)
        .unwrap();
    write_minute(&env, "in", t, 2);
    env.run(version()).await.unwrap();
    change_offsets(&env, |offsets| {
        let current = STANDARD.decode(&offsets[0].metadata).unwrap();
        offsets[0].metadata = STANDARD.encode([&current[..9], &earlier[9..]].concat());
    });
    env.write("in", [("ann", 1, t + 2 * MINUTE + 3 * SECOND)]);
    env.run(version()).await.unwrap();
    assert_eq!(env.values("out", "ann@2").last(), Some(&2));
}
