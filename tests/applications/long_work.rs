//! Long cache flushes and punctuations do not prevent commits, and a paused instance does not spin.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    thread::sleep,
    time::{Duration, Instant},
};

use millstream::prelude::*;
use tempfile::{TempDir, tempdir};

use crate::support::{close, cluster_with, start_app};

const TIMEOUT: Duration = Duration::from_secs(40);

/// Returns a cluster whose topic `in` has `updates` records for each of `keys` keys.
fn cluster(partitions: i32, keys: usize, updates: usize) -> MemoryCluster {
    let cluster = cluster_with(&["in", "out"], partitions);
    let records = (0..keys * updates).map(|n| (format!("key {}", n % keys), 1));
    cluster.write("in", StringSerde, I64Serde, records).unwrap();
    cluster
}

fn app(dir: &TempDir) -> KafkaStreamsBuilder {
    KafkaStreams::builder("shop")
        .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
        .state_dir(dir.path())
}

fn exactly_once_builder(dir: &TempDir) -> KafkaStreamsBuilder {
    app(dir)
        .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
        .transaction_timeout(seconds(2))
}

fn results(cluster: &MemoryCluster) -> Vec<String> {
    let records = cluster.read("out", StringSerde, BytesSerde).unwrap();
    records.into_iter().map(|(key, _)| key).collect()
}

async fn wait_until(mut done: impl FnMut() -> bool) {
    let start = Instant::now();
    while !done() {
        assert!(start.elapsed() < TIMEOUT, "timed out");
        tokio::time::sleep(millis(100)).await;
    }
}

/// Counts by key, and simulates a slow service call for each result. The results are large enough to fill producer
/// batches, so the transaction begins before the commit, and its timeout runs during the cache flush.
fn slow_call_after_cache(second_cache: bool) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    let mut counts = builder.stream::<String, i64>("in").group_by_key().count();
    if second_cache {
        counts = counts.filter_with(|_, _| true, Materialized::named("second"));
    }
    let service = |_: &Option<i64>| {
        sleep(millis(10));
        "x".repeat(80_000)
    };
    counts.to_stream().map_values(service).to("out");
    builder.build().unwrap()
}

async fn assert_commits_everything(partitions: i32, topology: Topology) {
    let (cluster, dir) = (cluster(partitions, 400, 1), tempdir().unwrap());
    let app = exactly_once_builder(&dir).commit_interval(millis(500));
    let _app = start_app(app, &cluster, topology).await;
    wait_until(|| cluster.committed_offsets("shop").iter().map(|o| o.offset).sum::<i64>() == 400).await;
    assert_eq!(results(&cluster).len(), 400);
}

#[tokio::test]
async fn a_slow_function_after_a_record_cache_gets_its_results_committed() {
    assert_commits_everything(1, slow_call_after_cache(false)).await;
}

#[tokio::test]
async fn chained_caches_of_many_tasks_share_one_budget() {
    assert_commits_everything(8, slow_call_after_cache(true)).await;
}

#[tokio::test]
async fn closing_does_not_wait_for_a_backlog_in_the_cache() {
    let (cluster, dir) = (cluster(1, 6_000, 1), tempdir().unwrap());
    let app = start_app(app(&dir), &cluster, slow_call_after_cache(false)).await;
    wait_until(|| app.metrics().records_processed > 100).await;
    tokio::time::sleep(millis(500)).await;
    app.close(CloseOptions::default().timeout(seconds(15))).await.unwrap();
    assert_eq!(
        cluster.committed_offsets("shop")[0].offset,
        results(&cluster).len() as i64
    );
}

#[tokio::test]
async fn record_cache_still_merges_updates_if_downstream_work_is_cheap() {
    // The stream thread flushes a few results early to measure the cost of a function. They add up to 50 results.
    for (with_function, max_results) in [(false, 1_000), (true, 1_050)] {
        let builder = StreamsBuilder::like_kafka_streams();
        let mut counts = builder.stream::<String, i64>("in").group_by_key().count().to_stream();
        if with_function {
            counts = counts.filter(|_, _| true);
        }
        counts.to("out");
        let (cluster, dir) = (cluster(2, 1_000, 5), tempdir().unwrap());
        let app = app(&dir).commit_interval(minutes(10));
        let app = start_app(app, &cluster, builder.build().unwrap()).await;
        wait_until(|| app.metrics().records_processed == 5_000).await;
        close(app).await;
        let results = results(&cluster).len();
        assert!((1_000..=max_results).contains(&results), "{results}");
    }
}

/// A processor with `schedules` wall-clock punctuations. Each calls `work` and emits a large record, keyed by task ID.
#[derive(Clone, Copy)]
struct ReportPunctuator {
    schedules: usize,
    every: Duration,
    work: fn(),
}

impl Processor<String, i64, String, String> for ReportPunctuator {
    fn init(&mut self, ctx: &ProcessorContext<'_, String, String>) -> Result<(), BoxError> {
        for _ in 0..self.schedules {
            ctx.schedule(self.every, PunctuationType::WallClock)?;
        }
        Ok(())
    }

    fn process(
        &mut self,
        _: &ProcessorContext<'_, String, String>,
        _: Record<'_, String, i64>,
    ) -> Result<(), BoxError> {
        Ok(())
    }

    fn punctuate(&mut self, ctx: &ProcessorContext<'_, String, String>, run: Punctuation) -> Result<(), BoxError> {
        (self.work)();
        let (task, report) = (ctx.task_id().to_owned(), "x".repeat(300_000));
        Ok(ctx.forward(Record::new(&task, &report, run.timestamp, ctx.no_headers()))?)
    }
}

fn report_topology(schedules: usize, every: Duration, work: fn()) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    builder
        .stream::<String, i64>("in")
        .process(move || ReportPunctuator { schedules, every, work })
        .to("out");
    builder.build().unwrap()
}

#[tokio::test]
async fn punctuations_of_many_tasks_need_not_fit_into_one_transaction() {
    let (cluster, dir) = (cluster(16, 0, 0), tempdir().unwrap());
    let topology = report_topology(1, seconds(1), || sleep(millis(300)));
    let _app = start_app(exactly_once_builder(&dir), &cluster, topology).await;
    wait_until(|| BTreeSet::from_iter(results(&cluster)).len() == 16).await;
}

#[tokio::test]
async fn punctuations_of_one_task_need_not_fit_into_one_transaction() {
    let (cluster, dir) = (cluster(1, 0, 0), tempdir().unwrap());
    let topology = report_topology(12, millis(200), || sleep(millis(300)));
    let _app = start_app(exactly_once_builder(&dir), &cluster, topology).await;
    wait_until(|| results(&cluster).len() >= 3).await;
}

#[tokio::test]
async fn a_record_that_outlasts_the_transaction_timeout_is_tried_three_times() {
    static ATTEMPTS: AtomicUsize = AtomicUsize::new(0);
    let builder = StreamsBuilder::like_kafka_streams();
    let parts = builder.stream::<String, i64>("in").flat_map_values(|_| 0..2_i64);
    let slow = |part: &i64| {
        // The first part has begun the transaction.
        if *part == 1 {
            ATTEMPTS.fetch_add(1, Relaxed);
            sleep(millis(1_500));
        }
        "x".repeat(300_000)
    };
    parts.map_values(slow).to("out");
    let (cluster, dir) = (cluster(1, 1, 1), tempdir().unwrap());
    let app = exactly_once_builder(&dir).transaction_timeout(seconds(1));
    let app = app.start_on(cluster, builder.build().unwrap()).await.unwrap();
    wait_until(|| app.error().is_some() || ATTEMPTS.load(Relaxed) > 3).await;
    assert_eq!(ATTEMPTS.load(Relaxed), 3);
    let error = app.error().unwrap().to_string();
    assert!(
        error.contains("raise transaction_timeout") && error.contains("task 0_0"),
        "{error}"
    );
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_paused_instance_with_an_overdue_punctuation_sleeps() {
    static THREAD: std::sync::OnceLock<std::path::PathBuf> = std::sync::OnceLock::new();
    let topology = report_topology(1, millis(100), || {
        THREAD.get_or_init(|| std::fs::canonicalize("/proc/thread-self/status").unwrap());
    });
    let (cluster, dir) = (cluster(1, 0, 0), tempdir().unwrap());
    let app = start_app(app(&dir), &cluster, topology).await;
    wait_until(|| THREAD.get().is_some()).await;
    app.handle().pause().unwrap();
    tokio::time::sleep(millis(300)).await;
    let waits = || -> u64 {
        let status = std::fs::read_to_string(THREAD.get().unwrap()).unwrap();
        let count = status
            .lines()
            .find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));
        count.unwrap().trim().parse().unwrap()
    };
    let start = waits();
    tokio::time::sleep(seconds(1)).await;
    // Count the thread's voluntary context switches. A spinning thread has either none or thousands per second.
    let waits = waits() - start;
    assert!((1..200).contains(&waits), "{waits} waits in a second");
    let before = results(&cluster).len();
    app.handle().resume().unwrap();
    wait_until(|| results(&cluster).len() > before).await;
}
