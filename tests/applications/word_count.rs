//! Word count from end to end: two instances, three partitions, a repartition topic, a store with its changelog.

use std::{
    collections::BTreeMap,
    path::Path,
    time::{Duration, Instant},
};

use crate::support::{
    self, Lines, TIMEOUT, cached_word_count, close, cluster, exactly_once_app, running_app, start_app, wait_for_counts,
    word_count,
};
use millstream::{CloseOptions, GroupProtocol, KafkaStreamsBuilder, ProcessingGuarantee, State};

fn app(guarantee: ProcessingGuarantee, dir: &Path) -> KafkaStreamsBuilder {
    support::app(dir)
        .processing_guarantee(guarantee)
        .commit_interval(Duration::from_millis(50))
}

async fn assert_two_instances_share_work(guarantee: ProcessingGuarantee, protocol: GroupProtocol) {
    let app = |guarantee, dir: &Path| app(guarantee, dir).group_protocol(protocol);
    let cluster = cluster();
    let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let mut lines = Lines::new(&cluster);
    lines.send_many(300);

    let first = running_app(app(guarantee, dirs[0].path()), &cluster, word_count()).await;
    lines.send_many(300);
    let second = start_app(app(guarantee, dirs[1].path()), &cluster, word_count()).await;
    // Records flow while the tasks move.
    let start = Instant::now();
    while second.metrics().records_processed < 100 {
        assert!(
            start.elapsed() < TIMEOUT,
            "the second instance gets no work: {:?}",
            second.metrics()
        );
        lines.send_many(20);
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    lines.assert_counted_once(&cluster).await;
    assert!(first.metrics().commits > 0 && second.metrics().commits > 0);
    assert_eq!(second.state(), State::Running);

    close(first).await;
    lines.send_many(100);
    lines.assert_counted_once(&cluster).await;
    close(second).await;

    // After a clean shutdown, persistent state needs no restoration.
    let third = running_app(app(guarantee, dirs[1].path()), &cluster, word_count()).await;
    lines.send_many(30);
    lines.assert_counted_once(&cluster).await;
    assert_eq!(third.metrics().records_restored == 0, cfg!(feature = "rocksdb"));
    assert_eq!(third.metrics().tasks_restored, 6);
    close(third).await;
}

#[tokio::test]
async fn two_instances_share_the_work_at_least_once() {
    assert_two_instances_share_work(ProcessingGuarantee::AtLeastOnce, GroupProtocol::Streams).await;
}

#[tokio::test]
async fn two_instances_share_the_work_exactly_once() {
    assert_two_instances_share_work(ProcessingGuarantee::ExactlyOnce, GroupProtocol::Streams).await;
}

#[tokio::test]
async fn two_instances_share_the_work_of_a_classic_group_at_least_once() {
    assert_two_instances_share_work(ProcessingGuarantee::AtLeastOnce, GroupProtocol::Classic).await;
}

#[tokio::test]
async fn two_instances_share_the_work_of_a_classic_group_exactly_once() {
    assert_two_instances_share_work(ProcessingGuarantee::ExactlyOnce, GroupProtocol::Classic).await;
}

#[tokio::test]
async fn application_resumes_after_switching_the_group_protocol() {
    let cluster = cluster();
    let dir = tempfile::tempdir().unwrap();
    let mut lines = Lines::new(&cluster);
    for protocol in [GroupProtocol::Classic, GroupProtocol::Streams, GroupProtocol::Classic] {
        lines.send_many(100);
        let starting = app(ProcessingGuarantee::ExactlyOnce, dir.path()).group_protocol(protocol);
        let app = start_app(starting, &cluster, word_count()).await;
        lines.assert_counted_once(&cluster).await;
        close(app).await;
    }
}

/// The test needs a state directory, which keeps the process ID. A killed instance that restarted with a new ID would
/// have to wait for the session timeout.
#[tokio::test]
async fn counts_stay_exact_after_a_kill_during_a_transaction() {
    let cluster = cluster();
    let dir = tempfile::tempdir().unwrap();
    let mut lines = Lines::new(&cluster);
    let mut processed = 0;
    for run in 0..8 {
        lines.send_many(200);
        // On a busy machine, everything may be committed by the time of the kill. The first run has a long commit
        // interval, so that at least one kill aborts processed records.
        let (interval_ms, awaited) = if run == 0 { (5_000, 900) } else { (30, 0) };
        let starting =
            app(ProcessingGuarantee::ExactlyOnce, dir.path()).commit_interval(Duration::from_millis(interval_ms));
        let app = running_app(starting, &cluster, word_count()).await;
        for _ in 0..20 {
            lines.send_many(20);
            tokio::time::sleep(Duration::from_millis(3)).await;
        }
        lines.send_many(300);
        tokio::time::sleep(Duration::from_millis(2)).await;
        let start = Instant::now();
        while app.metrics().records_processed < awaited {
            assert!(start.elapsed() < TIMEOUT, "{:?}", app.metrics());
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        processed += app.metrics().records_processed;
        // A zero timeout stops the threads immediately and leaves their transactions open.
        app.close(CloseOptions::default().timeout(Duration::ZERO)).await.ok();
    }
    let starting = app(ProcessingGuarantee::ExactlyOnce, dir.path());
    let last = start_app(starting, &cluster, word_count()).await;
    lines.assert_counted_once(&cluster).await;
    processed += last.metrics().records_processed;
    let records_without_retries = u64::try_from(lines.words.values().sum::<i64>() / 3 * 4).unwrap();
    assert!(
        processed > records_without_retries,
        "no record was reprocessed: {processed} for {records_without_retries}"
    );
    close(last).await;
}

/// The record cache merges updates, so counts may skip values, but they must increase and end at the right total.
fn assert_rising(values: &BTreeMap<String, Vec<i64>>, words: &BTreeMap<String, i64>) {
    for (word, n) in words {
        assert!(values[word].is_sorted_by(|a, b| a < b), "{word}: {:?}", values[word]);
        assert_eq!(values[word].last(), Some(n), "{word}");
    }
}

#[tokio::test]
async fn state_is_restored_from_the_changelog_after_disk_loss() {
    let cluster = cluster();
    let mut lines = Lines::new(&cluster);
    let mut restored = 0;
    for _ in 0..3 {
        // Use a new directory each time, so that the state must come from the changelog.
        let dir = tempfile::tempdir().unwrap();
        let starting = exactly_once_app("word-count", dir.path(), Duration::from_millis(40));
        let app = running_app(starting, &cluster, cached_word_count()).await;
        restored = app.metrics().records_restored;
        for _ in 0..20 {
            lines.send_many(50);
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        assert_rising(&wait_for_counts(&cluster, &lines.words).await, &lines.words);
        close(app).await;
    }
    assert!(restored >= 14, "seven words, written at least twice: {restored}");
}
