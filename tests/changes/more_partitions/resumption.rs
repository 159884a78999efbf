//! Tests state moves (`move_state_from`) that crash, that several instances start together, or whose copy is corrupt.
use millstream::{cluster::memory::RequestKind::EndTransaction, prelude::*};

use super::{counts, site::*, test_env};

const CHANGELOG: &str = "grown-counts-changelog";

async fn env_with_added_partitions(keys: i64) -> TestEnv {
    let env = test_env(2);
    env.write_keys(keys);
    env.run(counts()).await.unwrap();
    env.grow_inputs(3);
    env
}

#[tokio::test]
async fn a_crash_at_any_request_changes_no_record_or_offset() {
    let env = env_with_added_partitions(12).await;
    let outcome = |id: &str| {
        let mut rows = env.read(&format!("{id}-counts-changelog"));
        rows.sort();
        (
            rows,
            Vec::from_iter(env.cluster.committed_offsets(id).iter().map(|o| o.offset)),
        )
    };
    assert!(env.crash_move("whole", counts(), None, i64::MAX).await);
    assert_eq!(outcome("whole").0.len(), 12);
    for steps in 0.. {
        let id = format!("after{steps}");
        if env.crash_move(&id, counts(), None, steps).await {
            assert!(steps > 50, "{steps}");
            break;
        }
        assert!(env.crash_move(&id, counts(), None, i64::MAX).await);
        assert_eq!(outcome(&id), outcome("whole"), "{steps}");
    }
}

#[tokio::test]
async fn a_move_resumes_within_a_partition() {
    let env = env_with_added_partitions(12_000).await;
    assert!(!env.crash_move("grown", counts(), Some(EndTransaction), 3).await);
    assert_eq!(env.read(CHANGELOG).len(), 10_000);
    assert!(env.crash_move("grown", counts(), None, i64::MAX).await);
    assert_eq!(env.read(CHANGELOG).len(), 12_000);
}

#[tokio::test]
async fn instances_that_start_together_move_once_and_restart_without_the_old_state() {
    let env = env_with_added_partitions(3_000).await;
    let start = |name: &str| {
        env.grown_app()
            .state_dir(env.dir.path().join(name))
            .start_on(env.cluster.clone(), counts())
    };
    let (a, b, c) = tokio::join!(start("a"), start("b"), start("c"));
    for app in [a, b, c] {
        env.close(app.unwrap()).await.unwrap();
    }
    assert_eq!(env.read(CHANGELOG).len(), 3_000);
    env.delete("shop-counts-changelog");
    env.delete("shop-millstream-manifest");
    env.cluster.delete_group("shop").unwrap();
    env.write_keys(3_000);
    env.run_as(env.grown_app(), counts()).await.unwrap();
    env.assert_counts(3_000, 2);
}

#[tokio::test]
async fn no_task_runs_on_wrong_or_outdated_moved_state() {
    for (topic, cause) in [
        (CHANGELOG, "verification failed"),
        ("shop-counts-changelog", "since the move began"),
    ] {
        let env = env_with_added_partitions(12).await;
        assert!(!env.crash_move("grown", counts(), Some(EndTransaction), 3).await);
        env.write(topic, [("k0", 99, ago(HOUR))]);
        let error = env.run_as(env.grown_app(), counts()).await.unwrap_err();
        assert!(error.message().contains(cause), "{error}");
        let without_setting = KafkaStreams::builder("grown").state_dir(env.dir.path());
        let error = env.run_as(without_setting, counts()).await.unwrap_err();
        assert_eq!(error.kind(), millstream::ErrorKind::OffsetsLost);
        assert!(env.cluster.committed_offsets("grown").is_empty());
    }
}

#[tokio::test]
async fn compaction_during_a_move_does_not_fail_its_verification() {
    let env = test_env(2);
    (0..3).for_each(|_| env.write_keys(12));
    env.run_as(env.app().record_cache_bytes(0), counts()).await.unwrap();
    env.grow_inputs(3);
    assert!(!env.crash_move("grown", counts(), Some(EndTransaction), 3).await);
    env.cluster.clean_logs();
    assert!(env.read(CHANGELOG).len() < 36);
    env.write_keys(12);
    env.run_as(env.grown_app(), counts()).await.unwrap();
    env.assert_counts(12, 4);
}
