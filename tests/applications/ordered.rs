//! With ordered repartition, results do not depend on the speed of the writers. These tests also cover bad input.
//!
//! A *writer* is an upstream task that writes to an ordered repartition topic. The reading task *holds* a record until
//! no writer can send an earlier record. Writers report their progress in special records, called *markers*. With
//! *slack*, a record is not held if its time is less than the slack ahead of the slowest writer.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    time::Instant,
};

use millstream::{
    ErrorKind, KafkaStreamsBuilder,
    cluster::{Isolation, memory::MemoryCluster},
    internal::cluster::{ProducerRecord, Step},
    prelude::*,
    testing::{Faults, Run, Simulator},
};

use crate::support::{
    self, TIMEOUT, caught_up_app, close, plain_producer, run_app, site::now_ms, start_app, visit_records,
};

/// A whole minute, earlier than the start of the simulator's clock.
const START_MS: i64 = 1_699_990_020_000;
const ORDERED_TOPIC: &str = "word-count-ordered-all-repartition";

fn strict() -> EventTime {
    EventTime::ordered().max_delay(millis(200))
}

fn build(event_time: EventTime, define: impl FnOnce(&StreamsBuilder)) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(event_time);
    define(&builder);
    builder.build().unwrap()
}

/// Gives all records the same key and repartitions them, so that they all pass through one partition.
fn to_one_key(builder: &StreamsBuilder) {
    let all = builder.stream::<i64, Option<i64>>("lines").select_key(|_, _| 0i64);
    all.repartition_with(Repartitioned::named("all")).to("counts");
}

fn windows(builder: &StreamsBuilder) {
    let groups = builder.stream::<i64, i64>("lines").group_by(|_, n| n % 3);
    let counts = groups.windowed_by(TimeWindows::of(seconds(10))).count().to_stream();
    counts
        .map(|window, count| (window.window.start + window.key, count.unwrap_or(0)))
        .to("counts");
}

fn exactly_once() -> StreamsConfig {
    StreamsConfig::new("app").processing_guarantee(ProcessingGuarantee::ExactlyOnce)
}

/// Returns a simulator whose input has one record per second of event time. The values are 0, 1, 2 and so on.
fn simulator(config: StreamsConfig, topology: Topology, records: i64) -> Simulator {
    let records = (0..records).map(|n| (n % 7, n, START_MS + n * 1_000));
    let simulator = Simulator::new(config, topology).topic("lines", 3).topic("counts", 1);
    simulator
        .timed_records("lines", I64Serde, I64Serde, records)
        .lasting(seconds(6))
}

fn run(simulator: &Simulator, seed: u64) -> Run {
    simulator.run(seed).unwrap_or_else(|failure| panic!("{failure}"))
}

fn values(run: &Run) -> Vec<i64> {
    run.read("counts", I64Serde, I64Serde)
        .unwrap()
        .into_iter()
        .map(|(_, n)| n)
        .collect()
}

#[test]
fn the_simulator_finds_results_that_depend_on_speed_and_ordering_removes_them() {
    let [unordered, ordered] = [EventTime::default(), strict()]
        .map(|time| simulator(exactly_once().stream_threads(3), build(time, windows), 300).check_event_time_order());
    let failure = (0..4).find_map(|seed| unordered.run(seed).err()).unwrap();
    assert!(
        failure.violation().contains("differs from the test driver's"),
        "{failure}"
    );
    for seed in 0..4 {
        assert_eq!(run(&ordered, seed).happened()["record dropped"], 0);
    }
}

#[test]
fn first_copy_of_each_record_is_in_order_under_at_least_once() {
    let config = StreamsConfig::new("app")
        .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
        .repartition_purge_interval(seconds(1));
    let simulator = simulator(config, build(strict(), to_one_key), 100);
    for seed in 0..5 {
        let (mut values, mut seen) = (values(&run(&simulator, seed)), BTreeSet::new());
        values.retain(|n| seen.insert(*n));
        assert_eq!(values, Vec::from_iter(0..100), "seed {seed}");
    }
}

#[test]
fn slack_bounds_reordering_and_each_record_is_delivered_once() {
    let simulator = simulator(exactly_once(), build(strict().slack(seconds(5)), to_one_key), 100);
    for seed in 0..5 {
        let mut values = values(&run(&simulator, seed));
        assert!(
            (0..values.len()).all(|n| values[..n].iter().all(|earlier| earlier - values[n] <= 5)),
            "{values:?}"
        );
        values.sort_unstable();
        assert_eq!(values, Vec::from_iter(0..100), "seed {seed}");
    }
}

#[test]
fn added_source_partitions_become_writers() {
    let topology = build(strict(), |builder| {
        let all = builder.stream::<i64, i64>("lines").select_key(|_, _| 0i64);
        all.repartition_with(Repartitioned::named("all").partitions(2))
            .to("counts");
    });
    for protocol in [GroupProtocol::Streams, GroupProtocol::Classic] {
        let config = exactly_once().group_protocol(protocol).metadata_max_age(seconds(5));
        let simulator = simulator(config, topology.clone(), 100)
            .growing_topic("lines")
            .faults(Faults::none());
        for seed in 0..4 {
            let mut values = values(&run(&simulator, seed));
            values.sort_unstable();
            assert_eq!(values, Vec::from_iter(0..100), "seed {seed}");
        }
    }
}

#[test]
fn a_backlog_does_not_wait_for_an_idle_table_once_per_buffer() {
    let topology = build(EventTime::ordered(), |builder| {
        let table = builder.stream::<i64, i64>("rows").group_by(|_, n| *n).count();
        builder
            .stream::<i64, i64>("lines")
            .join(&table, |n, row| n + row)
            .to("counts");
    });
    let simulator = simulator(exactly_once().buffered_records_per_partition(5), topology, 1_500)
        .topic("rows", 3)
        .timed_records("rows", I64Serde, I64Serde, (0..7).map(|n| (n, n, START_MS - 1)))
        .faults(Faults::none())
        .check_event_time_order();
    let run = run(&simulator, 0);
    assert_eq!(values(&run).len(), 1_500);
    assert!(run.recovery_ms() < 15_000, "{} ms", run.recovery_ms());
}

#[test]
fn join_with_its_own_aggregate_never_deadlocks_and_is_exact_after_a_repartition() {
    let joined = |repartitions: bool| {
        build(strict(), |builder| {
            let lines = builder.stream::<i64, i64>("lines");
            let counts = lines.group_by(|key, _| (key + 1) % 7).count();
            let lines = if repartitions { lines.repartition() } else { lines };
            lines
                .left_join(&counts, |_, count| count.copied().unwrap_or(0))
                .to("counts");
        })
    };
    assert!(joined(false).warnings()[0].contains("call repartition()"));
    assert!(joined(true).warnings().is_empty());
    for seed in 0..2 {
        assert_eq!(
            values(&run(&simulator(exactly_once(), joined(false), 100), seed)).len(),
            100
        );
        run(
            &simulator(exactly_once(), joined(true), 100).check_event_time_order(),
            seed,
        );
    }
}

#[test]
fn foreign_key_joins_and_table_aggregations_converge() {
    let topology = build(strict(), |builder| {
        let rows = builder.table::<i64, i64>("rows");
        let joined = builder
            .table::<i64, i64>("lines")
            .join_on(&rows, |n| n % 4, |n, row| n + row);
        joined
            .group_by(|key, n| (key % 2, *n))
            .reduce(|sum, n| sum + n, |sum, n| sum - n)
            .to_stream()
            .to("counts");
    });
    let simulator = simulator(exactly_once(), topology, 60)
        .topic("rows", 2)
        .timed_records(
            "rows",
            I64Serde,
            I64Serde,
            (0..20).map(|n| (n % 4, n, START_MS + n * 2_500)),
        )
        .check_event_time_order();
    for seed in 0..3 {
        run(&simulator, seed);
    }
}

fn send(cluster: &MemoryCluster, topic: &str, records: impl IntoIterator<Item = (i32, i64)>) {
    let (mut producer, headers) = (plain_producer(cluster), Headers::new());
    headers.add("trace", Some(b"id"));
    headers.add("null", None);
    let topic = producer.topic(topic).unwrap();
    for (partition, time) in records {
        let bytes = time.to_be_bytes();
        let value = (time % 2 == 0).then_some(&bytes[..]);
        let record = ProducerRecord {
            headers: Some(&headers),
            ..ProducerRecord::new(topic, partition, Some(&bytes), value).with_timestamp(time)
        };
        producer.send(&record).unwrap();
    }
    while matches!(producer.poll_flush().unwrap(), Step::Pending) {}
}

/// Returns the timestamps of the output records. Also asserts that their values and headers are what `send` wrote.
fn output_timestamps(cluster: &MemoryCluster) -> Vec<i64> {
    let (mut times, headers) = (Vec::new(), Headers::new());
    visit_records(cluster, "counts", Isolation::ReadCommitted, |record| {
        let time = record.timestamp;
        assert_eq!(record.value, (time % 2 == 0).then_some(&time.to_be_bytes()[..]));
        record.headers.read_into(&headers);
        assert_eq!(
            (headers.len(), headers.last("trace").unwrap().value.as_deref()),
            (2, Some(&b"id"[..]))
        );
        times.push(time);
    });
    times
}

fn app(directory: &Path) -> KafkaStreamsBuilder {
    support::app(directory).stream_threads(2)
}

async fn until<T>(mut found: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(found) = found() {
            return found;
        }
        assert!(start.elapsed() < TIMEOUT);
        tokio::time::sleep(millis(10)).await;
    }
}

#[tokio::test]
async fn held_records_count_as_lag_report_the_blocking_writer_and_survive_a_restart() {
    let (cluster, directory) = (support::cluster(), tempfile::tempdir().unwrap());
    send(
        &cluster,
        "lines",
        (0..3_000).map(|n| (i32::from(n % 10 == 0), START_MS + n)),
    );
    let waiting = build(EventTime::ordered().max_delay(hours(1)), to_one_key);
    let first = start_app(app(directory.path()), &cluster, waiting).await;
    let blockers = || {
        first
            .metrics_handle()
            .report()
            .tasks
            .into_iter()
            .filter_map(|task| task.holdup)
    };
    let blocked = until(|| blockers().find(|blocked| blocked.records == 3_000)).await;
    assert_eq!(
        (&*blocked.topic, blocked.writer.as_deref()),
        (ORDERED_TOPIC, Some("0_2"))
    );
    assert!(first.lag().await.unwrap() >= 3_000);
    assert!(output_timestamps(&cluster).is_empty());
    close(first).await;

    let _second = caught_up_app(app(directory.path()), &cluster, build(strict(), to_one_key)).await;
    assert_eq!(output_timestamps(&cluster), Vec::from_iter(START_MS..START_MS + 3_000));
}

#[tokio::test]
async fn late_foreign_and_mistimed_records_pass_and_leave_the_order_intact() {
    let (cluster, directory) = (support::cluster(), tempfile::tempdir().unwrap());
    let mut expected = vec![START_MS, START_MS * 1_000, START_MS + 5];
    send(&cluster, "lines", expected.iter().map(|time| (0, *time)));
    let app = caught_up_app(app(directory.path()), &cluster, build(EventTime::ordered(), to_one_key)).await;
    send(&cluster, "lines", [(1, START_MS - 1_000)]);
    app.until_caught_up(TIMEOUT).await.unwrap();
    send(&cluster, "lines", (10..100).map(|n| (n % 3, START_MS + i64::from(n))));
    app.until_caught_up(TIMEOUT).await.unwrap();
    expected.extend([START_MS - 1_000].into_iter().chain(START_MS + 10..START_MS + 100));
    assert_eq!(output_timestamps(&cluster), expected);
    send(&cluster, ORDERED_TOPIC, [(0, 8)]);
    app.until_caught_up(TIMEOUT).await.unwrap();
    assert!(output_timestamps(&cluster).contains(&8));
}

#[tokio::test]
async fn records_within_the_slack_do_not_wait_for_idle_writers() {
    let (cluster, directory) = (support::cluster(), tempfile::tempdir().unwrap());
    let topology = build(EventTime::ordered().slack(seconds(5)).max_delay(hours(1)), to_one_key);
    send(
        &cluster,
        "lines",
        [(0, 0), (1, 0), (2, 0), (0, 4_999), (0, 5_000)].map(|(p, ms)| (p, START_MS + ms)),
    );
    let app = start_app(app(directory.path()), &cluster, topology).await;
    until(|| output_timestamps(&cluster).contains(&(START_MS + 4_999)).then_some(())).await;
    close(app).await;
    assert!(!output_timestamps(&cluster).contains(&(START_MS + 5_000)));
}

#[tokio::test]
async fn progress_markers_do_not_count_as_lag() {
    let (cluster, directory) = (support::cluster(), tempfile::tempdir().unwrap());
    send(&cluster, "lines", [(0, now_ms())]);
    let topology = build(strict().close_when_idle(millis(500)), to_one_key);
    let app = app(directory.path())
        .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
        .commit_interval(hours(1));
    let app = caught_up_app(app, &cluster, topology).await;
    let records = || support::records_in(&cluster, ORDERED_TOPIC, Isolation::ReadUncommitted);
    let before = records();
    until(|| (records() > before + 20).then_some(())).await;
    assert_eq!((app.lag().await.unwrap(), output_timestamps(&cluster).len()), (0, 1));
}

#[tokio::test]
async fn ordering_can_be_enabled_for_an_application_with_state() {
    let (cluster, directory) = (support::cluster(), tempfile::tempdir().unwrap());
    for (round, event_time) in (0..).zip([EventTime::default(), strict(), EventTime::default()]) {
        send(
            &cluster,
            "lines",
            (0..30).map(|n| (n % 3, START_MS + i64::from(round * 60 + n * 2))),
        );
        run_app(app(directory.path()), &cluster, build(event_time, windows)).await;
    }
    let mut counts = BTreeMap::new();
    support::visit(&cluster, "counts", Isolation::ReadCommitted, |key, value| {
        counts.insert(key.to_vec(), i64::from_be_bytes(value.try_into().unwrap()));
    });
    assert_eq!(Vec::from_iter(counts.into_values()), [30, 30, 30]);
}

#[tokio::test]
async fn unorderable_topologies_are_rejected() {
    let directory = tempfile::tempdir().unwrap();
    let app = app(directory.path())
        .group_protocol(GroupProtocol::Classic)
        .join_kafka_streams(true);
    let error = app
        .start_on(support::cluster(), build(strict(), to_one_key))
        .await
        .err()
        .unwrap();
    assert!(
        error.kind() == ErrorKind::Configuration && error.to_string().contains("join_kafka_streams"),
        "{error}"
    );
    for (event_time, cause) in [(strict(), "pattern"), (EventTime::default().slack(seconds(1)), "slack")] {
        let builder = StreamsBuilder::like_kafka_streams();
        builder.event_time(event_time);
        builder
            .stream::<i64, i64>(Consumed::pattern("lines.*"))
            .repartition()
            .to("counts");
        assert!(builder.build().unwrap_err().to_string().contains(cause));
    }
}

#[tokio::test]
async fn idle_time_and_finish_close_windows_after_chained_repartitions() {
    for closes_when_idle in [true, false] {
        let (cluster, directory) = (support::cluster(), tempfile::tempdir().unwrap());
        send(
            &cluster,
            "lines",
            (0..600).map(|n| (n % 2, START_MS + i64::from(n) * 200)),
        );
        let event_time = if closes_when_idle {
            strict().close_when_idle(seconds(1))
        } else {
            strict()
        };
        let topology = build(event_time, |builder| {
            let groups = builder.stream::<i64, i64>("lines").group_by(|_, n| n % 7);
            let counts = groups
                .windowed_by(TimeWindows::of(seconds(10)))
                .emit(EmitStrategy::OnWindowClose)
                .count();
            let all = counts
                .to_stream()
                .map(|_, count| (0i64, count.unwrap_or(0)))
                .group_by_key();
            let sums = all
                .windowed_by(TimeWindows::of(minutes(1)))
                .emit(EmitStrategy::OnWindowClose)
                .reduce(|sum, n| sum + n);
            sums.to_stream()
                .map(|_, sum| ("all".to_owned(), sum.unwrap_or(0)))
                .to("counts");
        });
        let app = start_app(app(directory.path()), &cluster, topology).await;
        if !closes_when_idle {
            app.finish(TIMEOUT).await.unwrap();
        }
        let sums = until(|| {
            support::committed(&cluster, "counts")
                .remove("all")
                .filter(|sums| sums.len() >= 2)
        })
        .await;
        assert_eq!(sums, [300, 300]);
    }
}
