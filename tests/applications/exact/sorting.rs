//! `Consumed::sort_within` gives the results of the sorted input, wherever the topology runs.
use std::collections::BTreeMap;

use millstream::{
    prelude::*,
    replay::{MemoryInput, MemoryOutput, Replay, Row, RowOrder},
    testing::Simulator,
};

use super::sequential::{random, start};
use crate::support::{set_topic_config, site::*};

/// A key, a value and a timestamp.
type Event = (String, i64, i64);
type Results = BTreeMap<String, Vec<i64>>;

/// Nine phones send an event every 500 ms, which takes up to `delay_ms` to arrive. The value is its time after `start()`.
fn phones(events: i64, delay_ms: i64) -> Vec<Event> {
    let mut random = random(7);
    let send = |n: i64| {
        let time = 500 * n / 9;
        let delay = if random(3) == 0 { random(delay_ms) } else { 0 };
        (time + delay, (format!("phone-{}", n % 9), time, start() + time))
    };
    let mut arrivals = Vec::from_iter((0..events).map(send));
    arrivals.sort();
    arrivals.into_iter().map(|(_, event)| event).collect()
}

fn half(phone: &str) -> String {
    format!("half-{}", phone.as_bytes()[6] % 2)
}

fn exact(define: impl FnOnce(&StreamsBuilder)) -> Result<Topology, BuildError> {
    let builder = StreamsBuilder::exact();
    builder.event_time(EventTime::default().max_delay(millis(200)));
    define(&builder);
    builder.build()
}

fn source(bound_ms: Option<u64>) -> Consumed<String, i64> {
    bound_ms.map_or("in".into(), |ms| Consumed::from("in").sort_within(millis(ms)))
}

/// Writes the time since the previous event of the same half of the phones.
fn gaps(bound_ms: Option<u64>) -> Topology {
    let define = |builder: &StreamsBuilder| {
        let halves = builder.stream(source(bound_ms)).select_key(|phone, _| half(phone));
        let gaps = halves.process_keyed("previous", |previous: &mut i64, event, out| {
            if let KeyedEvent::Record(time) = event {
                out.emit(time - std::mem::replace(previous, *time));
            }
        });
        gaps.to("out");
    };
    exact(define).unwrap()
}

fn by_key(rows: impl IntoIterator<Item = (String, i64)>) -> Results {
    let mut results = Results::new();
    (rows.into_iter()).for_each(|(key, value)| results.entry(key).or_default().push(value));
    results
}

fn expected_gaps(events: &[Event]) -> Results {
    let mut times = by_key(events.iter().map(|(phone, time, _)| (half(phone), *time)));
    for times in times.values_mut() {
        times.sort_unstable();
        let mut previous = 0;
        times
            .iter_mut()
            .for_each(|time| *time -= std::mem::replace(&mut previous, *time));
    }
    times
}

#[test]
fn the_driver_and_a_replay_sort() {
    let events = phones(900, 3_500);
    for (bound_ms, is_right) in [(None, false), (Some(3_500), true)] {
        let driver = TopologyTestDriver::new(&gaps(bound_ms)).unwrap();
        for (phone, value, time) in events.clone() {
            driver.pipe_at("in", phone, value, time).unwrap();
        }
        driver.advance_wall_clock(seconds(4)).unwrap();
        assert_eq!(by_key(driver.read("out").unwrap()) == expected_gaps(&events), is_right);

        for order in [RowOrder::Arrival, RowOrder::Sorted] {
            let rows =
                (events.clone().into_iter()).map(|(phone, value, time)| Row::new(Some(phone), Some(value), time));
            let (topology, out) = (gaps(bound_ms), MemoryOutput::<String, i64>::new());
            let replay = Replay::new(&topology).partitions(3).output("out", out.clone());
            let report = replay.input("in", MemoryInput::new(rows).row_order(order)).run();
            let found = by_key(out.take().into_iter().map(|row| (row.key.unwrap(), row.value.unwrap())));
            assert_eq!(report.is_ok() && found == expected_gaps(&events), is_right);
        }
    }
}

#[test]
fn partitions_and_faults_change_no_result() {
    let events = phones(450, 3_500);
    for (seed, partitions) in (0..9).zip([1, 3, 6].into_iter().cycle()) {
        let simulator = Simulator::new(StreamsConfig::new("shop"), gaps(Some(3_500)));
        let simulator = simulator.topic("in", partitions).topic("out", partitions);
        let simulator = events.iter().fold(simulator, |all, (phone, time, _)| {
            let record = [(phone.clone(), *time, *time)];
            (all.timed_records("in", StringSerde, I64Serde, record)).written_at(millis(0))
        });
        let outcome = simulator.record_cost(millis(40)).run(seed).unwrap();
        let found = by_key(outcome.read("out", StringSerde, I64Serde).unwrap());
        assert_eq!(found, expected_gaps(&events), "seed {seed}");
    }
}

/// Runs a topology until it has committed at least this many results, and returns their number.
async fn run_until(env: &TestEnv, topology: Topology, results: usize) -> usize {
    let app = env.start(env.app(), topology).await;
    env.until("there are results", || env.read("out").len() >= results)
        .await;
    env.close(app).await.unwrap();
    env.read("out").len()
}

#[tokio::test]
async fn a_deployment_adds_changes_and_removes_the_bound() {
    let (env, mut events) = (TestEnv::new(&["in", "out"], 3), phones(1_800, 3_500));
    // Only the events from 10 s to 80 s are out of order.
    events.sort_by_key(|(_, time, _)| if (10_000..80_000).contains(time) { 10_000 } else { *time });
    let before = |limit: i64| events.iter().filter(|(_, time, _)| *time < limit).count();
    let (first, second) = (before(10_000), before(50_000));
    env.write("in", events[..first].to_vec());
    env.run(gaps(None)).await.unwrap();
    env.write("in", events[first..second].to_vec());
    assert!(run_until(&env, gaps(Some(20_000)), before(20_000)).await < second);
    env.write("in", events[second..].to_vec());
    assert!(run_until(&env, gaps(Some(10_000)), before(85_000)).await < events.len());
    env.run(gaps(None)).await.unwrap();
    assert_eq!(by_key(env.read("out")), expected_gaps(&events));
}

fn copy(bound_ms: Option<u64>) -> Topology {
    exact(|builder| builder.stream(source(bound_ms).on_error(LogAndContinue)).to("out")).unwrap()
}

fn write_seconds(env: &TestEnv, times: &[i64]) {
    env.write("in", times.iter().map(|time| ("a", *time, start() + 1_000 * time)));
}

#[tokio::test]
async fn a_topology_without_order_rejects_waiting_records() {
    let env = TestEnv::new(&["in", "out"], 1);
    write_seconds(&env, &[50, 10, 100, 70]);
    assert_eq!(run_until(&env, copy(Some(60_000)), 1).await, 1);
    let error = env.run(copy(None)).await.unwrap_err().to_string();
    assert!(error.contains("deploy sort_within(Duration::ZERO) first"), "{error}");
    env.run(copy(Some(0))).await.unwrap();
    write_seconds(&env, &[110]);
    env.run(copy(None)).await.unwrap();
    assert_eq!(env.values("out", "a"), [10, 50, 70, 100, 110]);
}

#[tokio::test]
async fn a_later_record_is_processed_immediately_and_counted() {
    let env = TestEnv::new(&["in", "out"], 1);
    write_seconds(&env, &[100, 20, 4_000, 10, 3_000]);
    // Zero, seconds instead of milliseconds, and next year.
    let wrong = [(0, 0), (1, start() / 1_000), (2, start() + 365 * DAY)];
    env.write("in", wrong.map(|(value, time)| ("a", value, time)));
    let app = env.start(env.app(), copy(Some(3_600_000))).await;
    env.until("there are results", || env.read("out").len() == 5).await;
    assert_eq!(env.values("out", "a"), [20, 100, 10, 0, 1]);
    app.finish(env.time_left()).await.unwrap();
    assert_eq!(env.values("out", "a"), [20, 100, 10, 0, 1, 3_000, 4_000]);
    assert_eq!(
        (app.metrics().records_out_of_order, app.metrics().records_dropped),
        (3, 1)
    );
}

#[tokio::test]
async fn an_idle_partition_is_awaited_for_the_bound() {
    let env = TestEnv::new(&["in", "out"], 6);
    let app = env.start(env.app(), gaps(Some(3_000))).await;
    app.until_running(env.time_left()).await.unwrap();
    let events = [("phone-0", 2_500), ("phone-2", 1_000), ("phone-4", 0), ("phone-0", 500)];
    let events = events.map(|(phone, time)| (phone.to_owned(), time, start() + time));
    for event in events.clone() {
        env.write("in", [event]);
        tokio::time::sleep(millis(500)).await;
    }
    app.until_caught_up(env.time_left()).await.unwrap();
    assert_eq!(by_key(env.read("out")), expected_gaps(&events));
}

#[tokio::test]
async fn a_table_is_sorted_and_restored_from_its_own_changelog() {
    let join = |builder: &StreamsBuilder| {
        let rates = builder.table(Consumed::<String, i64>::from("rates").sort_within(seconds(5)));
        builder.stream(source(None)).join(&rates, |_, rate| *rate).to("out");
    };
    let (env, topology) = (TestEnv::new(&["in", "rates", "out"], 1), exact(join).unwrap());
    env.write("rates", [3, 5, 1].map(|n| ("a", n, start() + 1_000 * n)));
    write_seconds(&env, &[2, 4]);
    env.finish(env.app(), topology.clone()).await;
    write_seconds(&env, &[20]);
    let other_disk = tempfile::tempdir().unwrap();
    env.finish(env.app().state_dir(other_disk.path()), topology).await;
    assert_eq!(env.values("out", "a"), [1, 3, 5]);
}

#[tokio::test]
async fn a_retention_below_twice_the_bound_is_rejected() {
    let env = TestEnv::new(&["in", "out"], 1);
    set_topic_config(&env.cluster, "in", "retention.ms", "3600000");
    let error = env.run(copy(Some(3_600_000))).await.unwrap_err().to_string();
    assert!(error.contains("set retention.ms to at least 7200000"), "{error}");
}

/// Pipes the rows of one key with their Kafka timestamps, and returns the updates.
fn updates(table: Consumed<String, i64>, rows: &[(Option<i64>, i64)]) -> Vec<i64> {
    let topology = exact(|b| b.table(table).to_stream().map_values(|row| row.unwrap_or(-1)).to("out"));
    let driver = TopologyTestDriver::new(&topology.unwrap()).unwrap();
    for (row, written_at) in rows {
        driver.pipe_at("in", "a".to_owned(), *row, *written_at).unwrap();
    }
    driver.finish().unwrap();
    by_key(driver.read("out").unwrap()).remove("a").unwrap()
}

#[test]
fn a_tombstone_among_rows_on_another_clock_needs_its_own_time() {
    let table = || source(Some(5_000)).event_time(|time| *time);
    let error = exact(|b| _ = b.table(table())).unwrap_err();
    assert!(error.to_string().contains(".tombstone_time("), "{error}");
    let in_place = table().tombstone_time(|tombstone| tombstone.partition_time.max(0));
    let backfill = [
        (Some(0), 12_000),
        (None, 13_000),
        (Some(1_500), 13_500),
        (Some(1_000), 14_000),
    ];
    assert_eq!(updates(in_place, &backfill), [0, -1, 1_000, 1_500]);
    let later = || table().tombstone_time(|tombstone| tombstone.timestamp.max(tombstone.partition_time));
    let fast_clock = [(Some(3_000), 1_000), (None, 2_000)];
    assert_eq!(updates(later(), &fast_clock), [3_000, -1]);
    let one_clock = [(Some(1_000), 1_000), (None, 3_000), (Some(2_000), 2_000)];
    assert_eq!(updates(later(), &one_clock), [1_000, 2_000, -1]);
    let error = exact(|b| _ = b.table(source(None).tombstone_time(|_| 0))).unwrap_err();
    assert!(error.to_string().contains("tombstone_time requires"), "{error}");
}

/// Joins orders at 1 s, 10 s and 60 s with a versioned table of these rows.
async fn joined(table: Consumed<String, i64>, rows: &[(Option<i64>, i64)]) -> Vec<i64> {
    let env = TestEnv::new(&["in", "orders", "out"], 1);
    let mut writer = env
        .cluster
        .writer("in", StringSerde, OptionSerde::new(I64Serde))
        .unwrap();
    for (row, time) in rows {
        writer.send_at("a".to_owned(), *row, start() + time).unwrap();
    }
    writer.flush().unwrap();
    env.write("orders", [1_000, 10_000, 60_000].map(|time| ("a", 0, start() + time)));
    let define = |builder: &StreamsBuilder| {
        let rows = builder.table_with(table, Materialized::named("rows").versioned(days(1)));
        let orders = builder.stream::<String, i64>("orders");
        orders.left_join(&rows, |_, row| row.copied().unwrap_or(-1)).to("out");
    };
    env.finish(env.app(), exact(define).unwrap()).await;
    env.values("out", "a")
}

#[tokio::test]
async fn a_tombstone_deletes_at_its_time_with_and_without_sorting() {
    let loaded_at = start() + 5_000;
    let snapshot_first = move |time: i64| if time <= loaded_at { 0 } else { time };
    for bound_ms in [Some(0), Some(500)] {
        let table =
            || source(bound_ms).timestamps(TimestampExtractor::custom(move |row| snapshot_first(row.timestamp)));
        let as_written = table().tombstone_time(|tombstone| tombstone.timestamp);
        assert_eq!(
            joined(as_written, &[(Some(7), 4_000), (None, 50_000)]).await,
            [7, 7, -1]
        );
        let table = table().tombstone_time(move |tombstone| snapshot_first(tombstone.timestamp));
        let recreated = [(Some(6), 2_000), (None, 3_000), (Some(7), 4_000), (None, 50_000)];
        assert_eq!(joined(table, &recreated).await, [7, 7, -1]);
    }
}

#[tokio::test]
async fn a_history_is_sorted_beyond_the_bound() {
    let (env, first) = (TestEnv::new(&["in", "out"], 1), start());
    let source = source(Some(1_000)).history_before(first + 50_000);
    let topology = exact(|b| b.stream(source).to(Produced::topic("out").with_history())).unwrap();
    let rows = [0, 10_000, 20_000, 5_000, 60_000].map(|time| ("a".to_owned(), time, first + time));
    env.write("in", rows[4..].to_vec());
    let history = MemoryInput::new(rows).row_order(RowOrder::Arrival);
    env.finish(env.app().history("in", history), topology).await;
    assert_eq!(env.values("out", "a"), [0, 5_000, 10_000, 20_000, 60_000]);
}

#[test]
fn the_driver_lets_a_record_from_a_fast_clock_wait() {
    let define = |builder: &StreamsBuilder| {
        builder
            .stream(source(Some(2_000)))
            .merge(&builder.stream("other"))
            .to("out")
    };
    let topology = exact(define).unwrap();
    let driver = TopologyTestDriver::builder(&topology)
        .initial_wall_clock_ms(start())
        .build()
        .unwrap();
    for (topic, ahead_ms) in [("other", 50_000), ("in", 3_000)] {
        driver
            .pipe_at(topic, "a".to_owned(), ahead_ms, start() + ahead_ms)
            .unwrap();
        driver.advance_wall_clock(seconds(3)).unwrap();
    }
    assert_eq!(by_key(driver.read("out").unwrap())["a"], [3_000]);
    driver.advance_wall_clock(seconds(44)).unwrap();
    assert_eq!(by_key(driver.read("out").unwrap())["a"], [50_000]);
}

#[test]
fn windows_need_no_grace_period_if_all_their_sources_are_sorted() {
    let count = |other: Consumed<String, i64>| {
        exact(|builder| {
            let both = builder.stream(source(Some(1_000))).merge(&builder.stream(other));
            let halves = both.group_by(|phone, _| half(phone));
            _ = halves.windowed_by(TimeWindows::of(seconds(1))).count();
            both.join_stream(&both, |a, b| a + b, JoinWindows::of(seconds(1)))
                .to("out");
        })
    };
    assert!(count("other".into()).unwrap_err().to_string().contains(".grace("));
    count(Consumed::from("other").sort_within(seconds(9))).unwrap();
}

#[test]
fn windows_after_the_updates_of_sessions_need_a_grace_period_also_on_a_sorted_source() {
    let count = |strategy| {
        exact(|builder| {
            let sessions = builder.stream(source(Some(1_000))).group_by_key();
            let sessions = sessions
                .windowed_by(SessionWindows::of(seconds(5)))
                .emit(strategy)
                .count();
            let sizes = sessions
                .to_stream()
                .map(|session, size| (session.key.clone(), size.unwrap_or(0)));
            _ = sizes.group_by_key().windowed_by(TimeWindows::of(seconds(10))).count();
        })
    };
    assert!(
        count(EmitStrategy::OnWindowUpdate)
            .unwrap_err()
            .to_string()
            .contains(".grace(")
    );
    count(EmitStrategy::OnWindowClose).unwrap();
}

#[test]
fn sources_that_cannot_be_sorted_are_rejected() {
    let unordered = StreamsBuilder::like_kafka_streams();
    unordered.stream(source(Some(1))).to("out");
    let two_bounds = |builder: &StreamsBuilder| [None, Some(1)].map(|ms| builder.stream(source(ms)).to("out")).len();
    let errors = [
        (unordered.build(), "sort_within requires"),
        (exact(|b| _ = b.global_table(source(Some(1)))), "global stores"),
        (
            exact(|b| b.requests(source(Some(1)), "replies").reply()),
            "remove sort_within",
        ),
        (exact(|b| _ = two_bounds(b)), "a different sort_within"),
    ];
    for (built, text) in errors {
        let error = built.unwrap_err().to_string();
        assert!(error.contains(text), "{error}");
    }
}
