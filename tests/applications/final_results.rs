//! Every closed window is emitted, and stays closed: on a backlog, after a gap and across restarts.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
};

use base64::{Engine, engine::general_purpose::STANDARD};
use millstream::{UncaughtAction, prelude::*};
use tempfile::tempdir;

use crate::{
    shop::app,
    support::{TIMEOUT, cluster_with_heartbeat, commit_offsets, run_app, skip_failed, start_app, write_timed},
};

pub(crate) type Input = KStream<String, i64>;

pub(crate) fn cluster(partitions: i32) -> MemoryCluster {
    cluster_with_heartbeat(100, &["in", "other", "out", "late"], partitions)
}

pub(crate) fn topology(define: impl FnOnce(&StreamsBuilder, Input)) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    define(&builder, builder.stream("in"));
    builder.build().unwrap()
}

/// Writes keys with their timestamps. Each value is 1.
pub(crate) fn write<K: Into<String>>(
    cluster: &MemoryCluster,
    topic: &str,
    records: impl IntoIterator<Item = (K, i64)>,
) {
    write_timed(cluster, topic, records.into_iter().map(|(key, time)| (key, 1, time)));
}

/// The values in `out` whose keys begin with `prefix`.
pub(crate) fn values(cluster: &MemoryCluster, prefix: &str) -> Vec<i64> {
    let all: Vec<(String, i64)> = cluster.read("out", StringSerde, I64Serde).unwrap();
    all.into_iter()
        .filter(|(key, _)| key.starts_with(prefix))
        .map(|(_, value)| value)
        .collect()
}

/// Converts windowed results to a stream with `key@start` as the key.
pub(crate) fn by_window(windows: &KTable<Windowed<String>, i64>) -> Input {
    windows
        .to_stream()
        .map(|w, n| (format!("{}@{}", w.key, w.window.start), n.unwrap_or(-1)))
}

pub(crate) type Finals = fn(&StreamsBuilder, Input) -> Input;

/// Operators with final results. For a single input record, each emits the value 1 after about a minute of stream time.
pub(crate) const FINALS: [Finals; 5] = [
    |_, input| {
        let windows = input.group_by_key().windowed_by(TimeWindows::of(minutes(1)));
        by_window(&windows.emit(EmitStrategy::OnWindowClose).count())
    },
    |_, input| {
        let windows = input.group_by_key().windowed_by(SlidingWindows::of(minutes(1)));
        by_window(&windows.emit(EmitStrategy::OnWindowClose).count())
    },
    |_, input| {
        let windows = input.group_by_key().windowed_by(SessionWindows::of(minutes(1)));
        by_window(&windows.emit(EmitStrategy::OnWindowClose).count())
    },
    suppressed,
    |builder, input| {
        let other = builder.stream::<String, i64>("other");
        input.left_join_stream(
            &other,
            |left, right| left + right.unwrap_or(&0),
            JoinWindows::of(minutes(1)),
        )
    },
];

pub(crate) fn suppressed(_: &StreamsBuilder, input: Input) -> Input {
    let counts = input.group_by_key().windowed_by(TimeWindows::of(minutes(1))).count();
    by_window(&counts.suppress(Suppressed::until_window_closes(BufferConfig::unbounded())))
}

#[tokio::test]
async fn a_backlog_loses_no_window_that_is_emitted_on_close() {
    let topology = topology(|_, input| {
        let windows = input
            .group_by_key()
            .windowed_by(TimeWindows::of(minutes(1)).grace(seconds(10)));
        by_window(&windows.emit(EmitStrategy::OnWindowClose).count()).to("out");
    });
    for cache in [0, 1 << 20] {
        let (cluster, dir) = (cluster(1), tempdir().unwrap());
        write(&cluster, "in", (0..603).map(|n| ("ann", n * 10_000)));
        run_app(app(&dir).record_cache_bytes(cache), &cluster, topology.clone()).await;
        assert_eq!(values(&cluster, "ann"), [6; 100], "cache of {cache}");
    }
}

#[tokio::test]
async fn all_results_before_a_gap_are_emitted_once_caught_up() {
    let mut emitted = Vec::new();
    for finals in FINALS {
        let (cluster, dir) = (cluster(4), tempdir().unwrap());
        write(&cluster, "in", (0..300).map(|n| (format!("key {n}"), n * 7_000)));
        write(&cluster, "in", (0..40).map(|n| (format!("end {n}"), 86_400_000)));
        run_app(
            app(&dir).record_cache_bytes(0),
            &cluster,
            topology(|b, input| finals(b, input).to("out")),
        )
        .await;
        emitted.push(values(&cluster, "key").len());
    }
    assert_eq!(emitted, [300; 5]);
}

#[tokio::test]
async fn final_results_of_a_backlog_are_not_late_after_a_repartition() {
    for (n, finals) in FINALS.into_iter().enumerate() {
        let topology = topology(|b, input| {
            let all = finals(b, input).group_by(|_, _| "all".to_owned());
            let windows = all.windowed_by(TimeWindows::of(minutes(1)).grace(minutes(5)));
            by_window(&windows.emit(EmitStrategy::OnWindowClose).count()).to("out");
        });
        let (cluster, dir) = (cluster(4), tempdir().unwrap());
        write(&cluster, "in", (0..1_000).map(|n| (format!("key {n}"), n * 5_000)));
        let app = start_app(app(&dir), &cluster, topology).await;
        app.finish(TIMEOUT).await.unwrap();
        assert_eq!(values(&cluster, "").iter().sum::<i64>(), 1_000, "operator {n}");
    }
}

/// Removes the operator clocks from the committed offset metadata, and keeps only the version byte and the partition
/// time (9 bytes). Earlier releases and Kafka Streams commit the metadata in this form.
pub(crate) fn remove_committed_clocks(cluster: &MemoryCluster) {
    let mut offsets = cluster.committed_offsets("shop");
    for offset in &mut offsets {
        offset.metadata = STANDARD.encode(&STANDARD.decode(&offset.metadata).unwrap()[..9]);
    }
    commit_offsets(cluster, "shop", &offsets);
}

#[tokio::test]
async fn a_final_result_stays_final_after_a_restart_a_move_and_an_upgrade() {
    let topology = topology(|b, input| suppressed(b, input).to("out"));
    for (moves, upgrades) in [(false, false), (true, false), (false, true), (true, true)] {
        let (cluster, dirs) = (cluster(1), [tempdir().unwrap(), tempdir().unwrap()]);
        write(
            &cluster,
            "in",
            [("ann", 1_000), ("ann", 2_000), ("ann", 3_000), ("ben", 70_000)],
        );
        run_app(app(&dirs[0]), &cluster, topology.clone()).await;
        if upgrades {
            remove_committed_clocks(&cluster);
        }
        write(&cluster, "in", [("ann", 4_000), ("ben", 61_000), ("cat", 120_000)]);
        run_app(app(&dirs[usize::from(moves)]), &cluster, topology.clone()).await;
        assert_eq!(values(&cluster, ""), [3, 2], "moves: {moves}, upgrades: {upgrades}");
    }
}

#[tokio::test]
async fn restart_does_not_advance_a_window_clock_to_the_time_of_filtered_records() {
    let topology = topology(|b, input| suppressed(b, input.filter(|key, _| key != "ignored")).to("out"));
    for upgrades in [false, true] {
        let (cluster, dir) = (cluster(1), tempdir().unwrap());
        write(&cluster, "in", [("ann", 1_000), ("ignored", 900_000)]);
        run_app(app(&dir), &cluster, topology.clone()).await;
        if upgrades {
            remove_committed_clocks(&cluster);
        }
        write(&cluster, "in", [("ann", 2_000), ("ben", 60_000)]);
        run_app(app(&dir), &cluster, topology.clone()).await;
        assert_eq!(values(&cluster, "ann"), [2]);
    }
}

#[tokio::test]
async fn no_result_is_written_for_a_record_that_the_window_store_has_dropped() {
    let topology = topology(|_, input| {
        by_window(&input.group_by_key().windowed_by(TimeWindows::of(minutes(1))).count()).to("out")
    });
    let (cluster, dir) = (cluster(1), tempdir().unwrap());
    write(&cluster, "in", [("fast clock", 3_000_000)]);
    run_app(app(&dir).record_cache_bytes(0), &cluster, topology.clone()).await;
    write(&cluster, "in", [("ann", 1_000), ("ann", 2_000), ("ann", 3_000)]);
    run_app(app(&dir).record_cache_bytes(0), &cluster, topology.clone()).await;
    assert_eq!(values(&cluster, "ann"), [0; 0]);
}

/// Emitting the 150 results takes 1.5 s, so the task commits between them. The last result fails once, and the task
/// must resume from such a commit. Each check returns (results, distinct results, whether a commit came first).
#[tokio::test]
async fn a_long_emission_is_committed_in_parts_and_resumes_after_an_abort() {
    let check = |finals: Finals| async move {
        let (cluster, dir) = (cluster(1), tempdir().unwrap());
        let (failed, saw_commit) = (AtomicBool::new(false), Arc::new(AtomicBool::new(false)));
        let (reader, saw) = (cluster.clone(), saw_commit.clone());
        let slow = move |key: &String, _: &i64| {
            std::thread::sleep(millis(10));
            let fails = key.starts_with("key 249") && !failed.swap(true, SeqCst);
            saw.fetch_or(fails && !values(&reader, "key").is_empty(), SeqCst);
            assert!(!fails, "planned failure");
        };
        write(&cluster, "in", (100..250).map(|n| (format!("key {n}"), 1_000)));
        write(&cluster, "in", [("end", 62_000)]);
        let app = app(&dir).on_uncaught_error(|_| UncaughtAction::ReplaceThread);
        run_app(
            app,
            &cluster,
            topology(|b, input| finals(b, input).peek(slow).to("out")),
        )
        .await;
        let all: Vec<(String, i64)> = cluster.read("out", StringSerde, I64Serde).unwrap();
        let results: Vec<_> = all.iter().filter(|(key, _)| key.starts_with("key")).collect();
        (
            results.len(),
            BTreeSet::from_iter(results).len(),
            saw_commit.load(SeqCst),
        )
    };
    assert_eq!(
        futures::future::join_all(FINALS.map(check)).await,
        [(150, 150, true); 5]
    );
}

#[tokio::test]
async fn skipped_record_does_not_delete_the_sessions_that_it_would_have_merged() {
    let topology = topology(|_, input| {
        let calls = std::sync::atomic::AtomicU32::new(0);
        let add = move |_: &String, n: &i64, sum: i64| {
            assert_ne!(calls.fetch_add(1, SeqCst), 2, "planned failure");
            sum + n
        };
        let sessions = input
            .group_by_key()
            .windowed_by(SessionWindows::of(millis(10)).grace(minutes(1)));
        by_window(&sessions.aggregate(|| 0, add, |_, a, b| a + b)).to("out");
    });
    let (cluster, dir) = (cluster(1), tempdir().unwrap());
    write(&cluster, "in", [0, 20, 10, 10].map(|time| ("ann", time)));
    run_app(app(&dir).handlers(skip_failed()), &cluster, topology.clone()).await;
    assert_eq!(values(&cluster, "ann@0").last(), Some(&3));
}
