//! Deployments that change the grace period of a window or join, or the retention of a window store.
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicUsize, Ordering::SeqCst},
    time::Duration,
};

use millstream::prelude::*;
use tempfile::tempdir;

use super::{Mode, clicks_per_minute, site::*};

const KINDS: [&str; 4] = ["tumbling", "hopping", "sliding", "session"];

/// Writes the final counts of each kind of window to `out`, as `store key@start..end` in seconds from `origin`.
fn final_counts(builder: &StreamsBuilder, grace: Duration, origin: i64) {
    let clicks = builder.stream::<String, i64>("in").group_by_key();
    for (kind, on_close) in KINDS.into_iter().flat_map(|kind| [(kind, true), (kind, false)]) {
        let store = format!("{kind}-{}", if on_close { "closed" } else { "suppressed" });
        let emit = match on_close {
            true => EmitStrategy::OnWindowClose,
            false => EmitStrategy::OnWindowUpdate,
        };
        macro_rules! count {
            ($windows:expr) => {
                clicks
                    .windowed_by($windows.grace(grace))
                    .emit(emit)
                    .count_with(&*store)
            };
        }
        let mut counts = match kind {
            "tumbling" => count!(TimeWindows::of(minutes(1))),
            "hopping" => count!(TimeWindows::of(minutes(1)).advance_by(seconds(30))),
            "sliding" => count!(SlidingWindows::of(seconds(20))),
            _ => count!(SessionWindows::of(seconds(20))),
        };
        if !on_close {
            let name = format!("{kind}-final");
            counts = counts.suppress(Suppressed::until_window_closes(BufferConfig::unbounded()).named(&*name));
        }
        let name = move |w: &Windowed<String>| {
            let [start, end] = [w.window.start, w.window.end].map(|time| (time - origin) as f64 / 1e3);
            format!("{store} {}@{start}..{end}", w.key)
        };
        let results = counts.to_stream();
        results.map(move |w, count| (name(w), count.unwrap_or(-1))).to("out");
    }
}

/// Returns the results in `out` whose key contains `key`, and asserts that none was written twice.
fn results(env: &TestEnv, key: &str) -> BTreeMap<String, i64> {
    let mut results = BTreeMap::new();
    for (name, count) in env.read("out").into_iter().filter(|(name, _)| name.contains(key)) {
        assert_eq!(results.insert(name.clone(), count), None, "{name} twice");
    }
    results
}

fn count_stores(results: &BTreeMap<String, i64>) -> usize {
    let stores: BTreeSet<_> = results.keys().filter_map(|name| name.split(' ').next()).collect();
    stores.len()
}

/// The second case is a small change. It keeps the store's segment interval, so the store keeps its local rows.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shorter_grace_period_loses_no_final_result() {
    let changes = [(hours(1), minutes(1)), (seconds(59), Duration::ZERO)];
    for (mode, (long, short)) in Mode::all().flat_map(|mode| changes.map(|change| (mode, change))) {
        let (t, mut outputs) = (ago(6 * HOUR), Vec::new());
        for second_grace in [long, short] {
            let env = TestEnv::new(&["in", "out"], 1);
            env.write("in", (0..40).map(|n| ("ann", 1, t + n * 45 * SECOND)));
            mode.run(&env, |builder| final_counts(builder, long, t)).await;
            env.write("in", [("bob", 1, t + 3 * HOUR)]);
            mode.run(&env, |builder| final_counts(builder, second_grace, t)).await;
            outputs.push(results(&env, "ann"));
        }
        assert_eq!(count_stores(&outputs[0]), 8);
        assert_eq!(outputs[1], outputs[0], "{mode:?} {short:?}");
    }
}

/// The windows that the shorter grace period closes are emitted without new input. The first attempt fails partway, and
/// an instance without local state emits the rest.
#[tokio::test]
async fn a_shorter_grace_period_emits_what_it_closes_and_survives_a_failure() {
    static EMITTED: AtomicUsize = AtomicUsize::new(0);
    let (env, t, empty) = (TestEnv::new(&["in", "out"], 1), ago(6 * HOUR), tempdir().unwrap());
    let version = |grace| {
        topology(|builder| {
            let clicks = builder.stream::<String, i64>("in").group_by_key();
            let windows = clicks.windowed_by(TimeWindows::of(minutes(1)).grace(grace));
            let counts = windows.emit(EmitStrategy::OnWindowClose).count_with("clicks");
            write_window_counts(&counts, t);
            counts.to_stream().for_each(|_, _| {
                std::thread::sleep(millis(30));
                assert_ne!(EMITTED.fetch_add(1, SeqCst), 20, "a failure");
            });
        })
    };
    env.write("in", (0..30).map(|n| ("ann", 1, t + n * MINUTE)));
    env.run(version(hours(1))).await.unwrap();
    env.run(version(Duration::ZERO)).await.unwrap_err();
    let app = env.app().state_dir(empty.path());
    env.run_as(app, version(Duration::ZERO)).await.unwrap();
    assert_eq!(results(&env, "ann").len(), 29);
}

/// Half of the tasks move to the new version, and then back to the old version before that one stops.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn versions_with_different_grace_periods_overlap() {
    let (env, t, second) = (TestEnv::new(&["in", "out"], 4), ago(6 * HOUR), tempdir().unwrap());
    let version = |grace| clicks_per_minute(grace, t);
    let users = |name: &'static str, time| (0..20).map(move |n| (format!("{name} {n}"), 1, time));
    let app = || env.app().group_protocol(GroupProtocol::Classic);
    env.write("in", (0..10).flat_map(|n| users("ann", t + n * MINUTE)));
    let old = env.start(app(), version(hours(1))).await;
    old.until_caught_up(env.time_left()).await.unwrap();
    let new = app().state_dir(second.path());
    let new = env.start(new, version(Duration::ZERO)).await;
    env.until("the new version has emitted", || !env.read("out").is_empty())
        .await;
    env.close(new).await.unwrap();
    env.write("in", users("ann", t));
    old.until_caught_up(env.time_left()).await.unwrap();
    env.close(old).await.unwrap();
    env.write("in", users("bob", t + 3 * HOUR));
    env.run_as(app(), version(Duration::ZERO)).await.unwrap();
    assert_eq!(results(&env, "ann").len(), 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_longer_grace_period_closed_windows_stay_closed() {
    for mode in Mode::all() {
        let (env, t) = (TestEnv::new(&["in", "out"], 1), ago(6 * HOUR));
        env.write(
            "in",
            [("ann", 1, t), ("ann", 1, t + SECOND), ("bob", 1, t + 10 * MINUTE)],
        );
        mode.run(&env, |builder| final_counts(builder, Duration::ZERO, t)).await;
        let emitted = results(&env, "ann");
        assert_eq!(count_stores(&emitted), 8);
        // Windows that closed under the old grace period must stay closed, also after a second restart.
        env.write("in", [("bob", 1, t + 40 * MINUTE), ("cem", 1, t + 20 * MINUTE)]);
        mode.run(&env, |builder| final_counts(builder, hours(1), t)).await;
        env.write("in", [("ann", 1, t + 2 * SECOND), ("bob", 1, t + 3 * HOUR)]);
        mode.run(&env, |builder| final_counts(builder, hours(1), t)).await;
        assert_eq!(results(&env, "ann"), emitted, "{mode:?}");
        assert_eq!(
            count_stores(&results(&env, "cem")),
            8,
            "{mode:?}: the new grace period applies"
        );
    }
}

#[tokio::test]
async fn after_a_longer_grace_period_each_record_is_counted_or_late() {
    let (env, t) = (TestEnv::new(&["in", "out", "late"], 1), ago(6 * HOUR));
    let version = |grace| {
        topology(|builder| {
            let clicks = builder.stream::<String, i64>("in").group_by_key();
            let windows = clicks.windowed_by(TimeWindows::of(minutes(1)).grace(grace));
            windows.late("too-late").to("late");
            write_window_counts(&windows.emit(EmitStrategy::OnWindowClose).count_with("clicks"), t);
        })
    };
    env.write(
        "in",
        [("ann", 1, t), ("ann", 1, t + SECOND), ("bob", 1, t + 10 * MINUTE)],
    );
    env.run(version(Duration::ZERO)).await.unwrap();
    env.write(
        "in",
        [
            ("ann", 1, t + 2 * SECOND),
            ("cem", 1, t + 5 * MINUTE),
            ("bob", 1, t + 3 * HOUR),
        ],
    );
    env.run(version(hours(1))).await.unwrap();
    assert_eq!(env.read("out"), [("ann@0".to_owned(), 2), ("bob@10".to_owned(), 1)]);
    assert_eq!(env.read("late"), [("ann".to_owned(), 1), ("cem".to_owned(), 1)]);
}

#[tokio::test]
async fn a_shorter_retention_keeps_open_windows() {
    let (env, t) = (TestEnv::new(&["in", "out"], 1), ago(6 * HOUR));
    let version = |retention| {
        topology(|builder| {
            let clicks = builder.stream::<String, i64>("in").group_by_key();
            let windows = clicks.windowed_by(TimeWindows::of(minutes(1)).grace(minutes(10)));
            let store = Materialized::named("clicks").retention(retention);
            write_window_counts(&windows.emit(EmitStrategy::OnWindowClose).count_with(store), t);
        })
    };
    for (n, retention) in (0..).zip([days(1), minutes(11), days(1)]) {
        env.write("in", (n * 30..n * 30 + 30).map(|n| ("ann", 1, t + n * MINUTE)));
        env.run(version(retention)).await.unwrap();
    }
    assert_eq!(results(&env, "ann").len(), 79);
}

/// Left-joins `in` with `right`, and writes the value of the right record to `out`, or -1 if there is no match.
fn left_join(builder: &StreamsBuilder, grace: Duration) {
    let [left, right] = ["in", "right"].map(|topic| builder.stream::<String, i64>(topic));
    let joiner = |_: &i64, right: Option<&i64>| right.copied().unwrap_or(-1);
    let joined = left.left_join_stream(&right, joiner, JoinWindows::of(minutes(1)).grace(grace));
    joined.to("out");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_join_emits_each_unmatched_record_once_and_does_not_match_it_later() {
    for mode in Mode::all() {
        let (env, t) = (TestEnv::new(&["in", "right", "out"], 1), ago(6 * HOUR));
        env.write("in", (0..30).map(|n| (format!("ann {n}"), 1, t + n * MINUTE)));
        env.write("right", [("bob", 1, t + 40 * MINUTE)]);
        mode.run(&env, |builder| left_join(builder, hours(1))).await;
        assert_eq!(results(&env, "ann").len(), 0);
        mode.run(&env, |builder| left_join(builder, Duration::ZERO)).await;
        assert_eq!(results(&env, "ann").len(), 30, "{mode:?}");
        env.write("right", [("ann 3", 7, t + 3 * MINUTE), ("cem", 8, t + 70 * MINUTE)]);
        mode.run(&env, |builder| left_join(builder, hours(1))).await;
        assert_eq!(results(&env, "ann").len(), 30, "{mode:?}");
    }
}
