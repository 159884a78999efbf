//! Tests state moves (`move_state_from`) that crash, that several instances start together, or whose copy is corrupt.
use millstream::{cluster::memory::RequestKind::EndTransaction, prelude::*};

use crate::{counts, site, site::*};

const CHANGELOG: &str = "grown-counts-changelog";

async fn grown(keys: i64) -> Site {
    let site = site(2);
    site.write_keys(keys);
    site.run(counts()).await.unwrap();
    site.grow(3);
    site
}

#[tokio::test]
async fn a_crash_at_any_request_changes_no_record_or_offset() {
    let site = grown(12).await;
    let outcome = |id: &str| {
        let mut rows = site.read(&format!("{id}-counts-changelog"));
        rows.sort();
        (
            rows,
            Vec::from_iter(site.cluster.committed_offsets(id).iter().map(|o| o.offset)),
        )
    };
    assert!(site.crash("whole", counts(), None, i64::MAX).await);
    assert_eq!(outcome("whole").0.len(), 12);
    for steps in 0.. {
        let id = format!("after{steps}");
        if site.crash(&id, counts(), None, steps).await {
            assert!(steps > 50, "{steps}");
            break;
        }
        assert!(site.crash(&id, counts(), None, i64::MAX).await);
        assert_eq!(outcome(&id), outcome("whole"), "{steps}");
    }
}

#[tokio::test]
async fn a_move_resumes_within_a_partition() {
    let site = grown(12_000).await;
    assert!(!site.crash("grown", counts(), Some(EndTransaction), 3).await);
    assert_eq!(site.read(CHANGELOG).len(), 10_000);
    assert!(site.crash("grown", counts(), None, i64::MAX).await);
    assert_eq!(site.read(CHANGELOG).len(), 12_000);
}

#[tokio::test]
async fn instances_that_start_together_move_once_and_restart_without_the_old_state() {
    let site = grown(3_000).await;
    let start = |name: &str| {
        site.grown_app()
            .state_dir(site.dir.path().join(name))
            .start_on(site.cluster.clone(), counts())
    };
    let (a, b, c) = tokio::join!(start("a"), start("b"), start("c"));
    for app in [a, b, c] {
        site.close(app.unwrap()).await.unwrap();
    }
    assert_eq!(site.read(CHANGELOG).len(), 3_000);
    site.delete("shop-counts-changelog");
    site.delete("shop-millstream-manifest");
    site.cluster.delete_group("shop").unwrap();
    site.write_keys(3_000);
    site.run_as(site.grown_app(), counts()).await.unwrap();
    site.assert_counts(3_000, 2);
}

#[tokio::test]
async fn no_task_runs_on_a_copy_that_is_wrong_or_outdated() {
    for (topic, cause) in [
        (CHANGELOG, "verification failed"),
        ("shop-counts-changelog", "since the move began"),
    ] {
        let site = grown(12).await;
        assert!(!site.crash("grown", counts(), Some(EndTransaction), 3).await);
        site.write(topic, [("k0", 99, ago(HOUR))]);
        let error = site.run_as(site.grown_app(), counts()).await.unwrap_err();
        assert!(error.message().contains(cause), "{error}");
        let without_setting = KafkaStreams::builder("grown").state_dir(site.dir.path());
        let error = site.run_as(without_setting, counts()).await.unwrap_err();
        assert_eq!(error.kind(), millstream::ErrorKind::OffsetsLost);
        assert!(site.cluster.committed_offsets("grown").is_empty());
    }
}

#[tokio::test]
async fn compaction_during_a_move_does_not_fail_its_verification() {
    let site = site(2);
    (0..3).for_each(|_| site.write_keys(12));
    site.run_as(site.app().record_cache_bytes(0), counts()).await.unwrap();
    site.grow(3);
    assert!(!site.crash("grown", counts(), Some(EndTransaction), 3).await);
    site.cluster.clean_logs();
    assert!(site.read(CHANGELOG).len() < 36);
    site.write_keys(12);
    site.run_as(site.grown_app(), counts()).await.unwrap();
    site.assert_counts(12, 4);
}
