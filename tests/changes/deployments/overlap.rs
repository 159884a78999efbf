//! Changes that are safe only after the previous version has stopped, or has emitted its results with
//! `finish`.
//!
//! An operator such as a join can emit a result some time after the result's timestamp. The *hold* of a downstream
//! window is how far its clock stays behind, so that such results are not late.
use std::time::Duration;

use millstream::{ErrorKind, prelude::*};

use super::{PROTOCOLS, site::*, windowed};

const CLASSIC: GroupProtocol = GroupProtocol::Classic;

/// Asserts that `new` is rejected while `old` is running, and accepted after `old` has stopped.
async fn assert_needs_full_stop(old: Topology, new: Topology, change: &str) {
    let (env, other_host) = (TestEnv::new(&["in", "refunds", "out"], 2), tempfile::tempdir().unwrap());
    let app = env.app().group_protocol(CLASSIC).state_dir(other_host.path());
    let app = env.start(app, old).await;
    app.until_running(env.time_left()).await.unwrap();
    let next = env.app().group_protocol(CLASSIC).startup_timeout(seconds(1));
    let error = next.start_on(env.cluster.clone(), new.clone()).await.err().unwrap();
    assert_eq!(error.kind(), ErrorKind::TopologyChanged);
    for part in [change, "stop all its instances"] {
        assert!(error.to_string().contains(part), "{error}");
    }
    env.close(app).await.unwrap();
    env.run_with_protocol(CLASSIC, new).await;
}

#[tokio::test]
async fn an_empty_store_is_not_renamed_while_the_previous_version_can_write_it() {
    assert_needs_full_stop(windowed("clicks", 1, 0), windowed("visits", 1, 0), "clicks is removed").await;
}

/// Counts the results of a left join in windows. The join and the window are in the same task.
fn left_join(grace: Duration, origin: i64) -> Topology {
    topology(|builder| {
        let [payments, refunds] = ["in", "refunds"].map(|topic| builder.stream::<String, i64>(topic));
        let results = payments.left_join_stream(
            &refunds,
            |amount: &i64, _: Option<&i64>| *amount,
            JoinWindows::of(seconds(1)).grace(grace),
        );
        let windows = TimeWindows::of(minutes(1)).grace(grace + minutes(1));
        write_window_counts(
            &results.group_by_key().windowed_by(windows).count_with("counts"),
            origin,
        );
    })
}

/// In a rolling deployment, a task could move back to the previous version, whose shorter hold would make results late.
#[tokio::test]
async fn longer_hold_before_a_window_needs_a_full_stop() {
    assert_needs_full_stop(left_join(minutes(1), 0), left_join(hours(1), 0), "stream join").await;
}

#[tokio::test]
async fn a_shorter_hold_before_a_window_of_the_same_task_needs_finish() {
    for protocol in PROTOCOLS {
        let (env, t) = (TestEnv::new(&["in", "refunds", "out"], 1), ago(6 * HOUR));
        // The joined result for `bob` advances the window's clock while the join still buffers the unmatched `ann`.
        env.write("in", [("ann", 1, t), ("bob", 1, t + 30 * MINUTE)]);
        env.write("refunds", [("bob", 1, t + 30 * MINUTE)]);
        env.run_with_protocol(protocol, left_join(hours(1), t)).await;
        let parts = ["grace period", "would be late", "KafkaStreams::finish"];
        env.assert_rejected(protocol, left_join(minutes(1), t), &parts).await;
        env.finish(env.app().group_protocol(protocol), left_join(hours(1), t))
            .await;
        env.run_with_protocol(protocol, left_join(minutes(1), t)).await;
        assert_eq!(env.values("out", "ann@0"), [1]);
    }
}
