//! Changes of `n` in `top_n`.
use std::collections::BTreeMap;

use millstream::prelude::*;
use tempfile::tempdir;

use super::site::*;

/// `n` goes from 1 to 2 in a rolling restart. Each of 100 groups has two rows.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_restart_with_a_larger_n_completes_every_list() {
    assert_rolling_restart_completes_lists(ProcessingGuarantee::ExactlyOnce).await;
    assert_rolling_restart_completes_lists(ProcessingGuarantee::AtLeastOnce).await;
}

async fn assert_rolling_restart_completes_lists(guarantee: ProcessingGuarantee) {
    let (env, t, second) = (TestEnv::new(&["in", "out"], 4), ago(HOUR), tempdir().unwrap());
    let version = |n| topology(|builder| ranking(&builder.table_with("in", "sold"), n));
    env.write("in", (0..200).map(|n| (format!("group {}/{n}", n / 2), n, t)));
    let app = || {
        env.app()
            .group_protocol(GroupProtocol::Classic)
            .processing_guarantee(guarantee)
            .commit_interval(millis(100))
    };
    let old = env.start(app(), version(1)).await;
    old.until_caught_up(env.time_left()).await.unwrap();
    let new = env.start(app().state_dir(second.path()), version(2)).await;
    let running = || {
        new.metrics_handle()
            .report()
            .tasks
            .iter()
            .filter(|task| task.is_running)
            .count()
    };
    env.until("the new instance has half of the tasks", || running() >= 4)
        .await;
    tokio::time::sleep(seconds(1)).await;
    new.until_caught_up(env.time_left()).await.unwrap();
    env.close(old).await.unwrap();
    env.until("the new instance has all tasks", || running() == 8).await;
    let incomplete_lists = || {
        BTreeMap::from_iter(env.read("out"))
            .into_values()
            .filter(|length| *length != 2)
            .count()
    };
    new.until_caught_up(env.time_left()).await.unwrap();
    env.until("every list has two rows", || incomplete_lists() == 0).await;
}

#[tokio::test]
async fn a_restart_with_the_same_n_emits_nothing() {
    let env = TestEnv::new(&["in", "out"], 2);
    let version = || topology(|builder| ranking(&builder.table_with("in", "sold"), 2));
    env.write("in", (0..20).map(|n| (format!("group {}/{n}", n / 4), n, ago(HOUR))));
    env.run(version()).await.unwrap();
    let before = env.read("out");
    env.run(version()).await.unwrap();
    assert_eq!(env.read("out"), before);
}

/// The new version has no input lag, but it needs several steps to rank all groups again with the new `n`.
#[tokio::test]
async fn catching_up_waits_for_the_ranking_to_be_rebuilt() {
    const GROUPS: i64 = 3_000;
    let mut env = TestEnv::new(&["in", "out"], 2);
    // The three runs are CPU-bound, and can exceed the default deadline on a loaded machine.
    env.deadline += minutes(1);
    let version = |n| topology(|builder| ranking(&builder.table_with("in", "sold"), n));
    env.write(
        "in",
        (0..2 * GROUPS).map(|n| (format!("group {}/{n}", n / 2), n, ago(HOUR))),
    );
    for n in [1, 2, 1] {
        env.run(version(n)).await.unwrap();
        let lengths = BTreeMap::from_iter(env.read("out")).into_values();
        assert_eq!(
            lengths.filter(|length| *length == n as i64).count() as i64,
            GROUPS,
            "n = {n}"
        );
    }
}
