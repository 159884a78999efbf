//! *Due work* is what time triggers: timers, expiry, closed windows and unmatched join records. In an ordered topology
//! it gives the same results live, after an outage and on a replay. A test whose name starts with `control_` expects
//! the same result as the test above it, but in a simpler setting, such as a single partition.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::SeqCst},
    },
    time::Duration,
};

use millstream::{partition_of, prelude::*};

use crate::support::{
    close, cluster_with,
    site::{MINUTE, now_ms, unwindowed},
    start_app, write_timed,
};

/// Midnight of a day in 2023.
const START: i64 = 19_675 * 1440 * MINUTE;
const TIMEOUT: Duration = Duration::from_secs(120);

/// Topic, key, value and milliseconds after `START`.
type Input = (&'static str, String, i64, i64);

/// Returns the `n`th key that belongs to `partition`, out of two partitions.
fn key(partition: i32, n: i64) -> String {
    let mut keys = (0..)
        .map(|i| format!("k{i}"))
        .filter(|k| partition_of(k.as_bytes(), 2) == partition);
    keys.nth(n as usize).unwrap()
}

fn cluster(partitions: i32) -> MemoryCluster {
    cluster_with(&["in", "other", "out"], partitions)
}

fn write(cluster: &MemoryCluster, mut input: Vec<Input>) {
    input.sort_by_key(|record| record.3);
    for (topic, key, value, time) in input {
        write_timed(cluster, topic, [(key, value, START + time)]);
    }
}

fn app_builder(state: &tempfile::TempDir) -> KafkaStreamsBuilder {
    KafkaStreams::builder("test")
        .state_dir(state.path())
        .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
}

fn output(cluster: &MemoryCluster) -> Vec<(String, i64)> {
    cluster.read("out", StringSerde, I64Serde).unwrap()
}

async fn until(what: &str, condition: impl Fn() -> bool) {
    let start = std::time::Instant::now();
    while !condition() {
        assert!(start.elapsed() < TIMEOUT, "timed out waiting for {what}");
        tokio::time::sleep(millis(20)).await;
    }
}

/// Processes a backlog on one thread, until it has caught up and `is_complete` holds for the output.
async fn replay_until(
    topology: Topology,
    partitions: i32,
    input: Vec<Input>,
    is_complete: impl Fn(&[(String, i64)]) -> bool,
) -> Vec<(String, i64)> {
    let (cluster, state) = (cluster(partitions), tempfile::tempdir().unwrap());
    write(&cluster, input);
    let app = start_app(app_builder(&state), &cluster, topology).await;
    until("the last result", || is_complete(&output(&cluster))).await;
    app.until_caught_up(TIMEOUT).await.unwrap();
    close(app).await;
    output(&cluster)
}

async fn replay(topology: Topology, partitions: i32, input: Vec<Input>) -> Vec<(String, i64)> {
    replay_until(topology, partitions, input, |_| true).await
}

/// Counts all records in windows. The key of a result is the first minute of its window.
fn count_all(stream: &KStream<String, i64>, windows: TimeWindows) {
    let counts = stream
        .group_by(|_, _| "all".to_owned())
        .windowed_by(windows)
        .count()
        .to_stream();
    counts
        .map(|w, n| (((w.window.start - START) / MINUTE).to_string(), n.unwrap_or(0)))
        .to("out");
}

fn last_counts(output: &[(String, i64)]) -> BTreeMap<i64, i64> {
    output
        .iter()
        .map(|(minute, count)| (minute.parse().unwrap(), *count))
        .collect()
}

/// Each record times out after 15 minutes. The timeouts are counted in windows of 5 minutes.
fn timeout_topology(event_time: EventTime, grace: Duration) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(event_time);
    let overdue = builder
        .stream::<String, i64>("in")
        .process_keyed("open", |_: &mut i64, event, out| match event {
            KeyedEvent::Record(_) => out.timer_in("timeout", minutes(15)),
            KeyedEvent::Timer(_) => out.emit(1_i64),
        });
    count_all(&overdue, TimeWindows::of(minutes(5)).grace(grace));
    builder.build().unwrap()
}

/// Joins each record of the topic `other` with the number of distinct keys in the last 10 minutes of the topic `in`.
/// The keys of `in` are users, and the records of `other` are called lookups. Each lookup sleeps for `pause`.
fn online_users(event_time: EventTime, pause: Duration) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(event_time);
    let users = builder.table_with::<String, i64>("in", Materialized::named("users").ttl(minutes(10)));
    let count = users.group_by(|_, _| ("all".to_owned(), 1_i64)).count();
    let lookups = builder.stream::<String, i64>("other").select_key(move |_, _| {
        std::thread::sleep(pause);
        "all".to_owned()
    });
    lookups
        .left_join(&count, |_, count| count.copied().unwrap_or(0))
        .to("out");
    builder.build().unwrap()
}

fn values(output: Vec<(String, i64)>) -> Vec<i64> {
    output.into_iter().map(|(_, value)| value).collect()
}

/// Both partitions have a record every 30 seconds for 15 minutes, so no gap exceeds the grace period of one minute.
async fn timeouts_after_the_end_of_a_backlog(partitions: i32) -> BTreeMap<i64, i64> {
    let input = (0..60).map(|n| ("in", key(n as i32 % 2, n), 1, n * 15_000)).collect();
    let topology = timeout_topology(EventTime::ordered().close_when_idle(minutes(1)), minutes(1));
    last_counts(
        &replay_until(topology, partitions, input, |output| {
            last_counts(output).get(&25) == Some(&20)
        })
        .await,
    )
}

#[tokio::test]
async fn timers_after_the_end_of_a_backlog_are_counted() {
    assert_eq!(
        timeouts_after_the_end_of_a_backlog(2).await,
        [(15, 20), (20, 20), (25, 20)].into()
    );
}

#[tokio::test]
async fn control_timers_after_the_end_are_counted_with_one_partition() {
    assert_eq!(
        timeouts_after_the_end_of_a_backlog(1).await,
        [(15, 20), (20, 20), (25, 20)].into()
    );
}

/// Writes one user at minute 0, and 200 lookups in the next 200 seconds. Returns how many lookups find the user.
async fn lookups_that_see_the_user(event_time: EventTime) -> i64 {
    let mut input: Vec<Input> = (1..=200).map(|n| ("other", key(0, 0), 0, n * 1000)).collect();
    input.push(("in", key(0, 0), 1, 0));
    // A row that expires too early races with the lookups. The pause guarantees that the expiry would come first.
    values(replay(online_users(event_time, millis(25)), 1, input).await)
        .iter()
        .sum()
}

#[tokio::test]
async fn a_row_does_not_expire_early_on_a_replay() {
    assert_eq!(
        lookups_that_see_the_user(EventTime::ordered().close_when_idle(minutes(1))).await,
        200
    );
}

#[tokio::test]
async fn control_a_row_does_not_expire_early_without_close_when_idle() {
    assert_eq!(lookups_that_see_the_user(EventTime::ordered()).await, 200);
}

#[tokio::test]
async fn control_a_row_does_not_expire_early_on_live_input() {
    let (cluster, state) = (cluster(1), tempfile::tempdir().unwrap());
    let topology = online_users(EventTime::ordered().close_when_idle(minutes(1)), Duration::ZERO);
    let app = start_app(app_builder(&state), &cluster, topology).await;
    let now = now_ms() - START;
    write(&cluster, vec![("in", key(0, 0), 1, now)]);
    for n in 1..=3 {
        tokio::time::sleep(seconds(1)).await;
        write(&cluster, vec![("other", key(0, 0), 0, now + n * 1000)]);
    }
    app.until_caught_up(TIMEOUT).await.unwrap();
    close(app).await;
    assert_eq!(values(output(&cluster)), [1, 1, 1]);
}

/// Partition 1 has a record every minute. Partition 0 has records only at minutes 0 and 60.
async fn timeouts_of_minutes_15_to_20(partitions: i32) -> i64 {
    let mut input: Vec<Input> = (0..=60).map(|n| ("in", key(1, n), 1, n * MINUTE)).collect();
    input.extend([("in", key(0, 0), 1, 0), ("in", key(0, 1), 1, 60 * MINUTE)]);
    last_counts(&replay(timeout_topology(EventTime::ordered(), minutes(5)), partitions, input).await)[&15]
}

#[tokio::test]
async fn a_timer_of_a_quiet_partition_is_counted() {
    assert_eq!(timeouts_of_minutes_15_to_20(2).await, 6);
}

#[tokio::test]
async fn control_a_timer_is_counted_with_one_partition() {
    assert_eq!(timeouts_of_minutes_15_to_20(1).await, 6);
}

/// Writes a user at minute 0, another user at minute 30, and a lookup at minute 31. Returns the lookup's user count.
async fn online_at_minute_31(partitions: i32) -> Vec<i64> {
    let input = vec![
        ("in", key(0, 0), 1, 0),
        ("in", key(1, 0), 1, 30 * MINUTE),
        ("other", key(1, 0), 0, 31 * MINUTE),
    ];
    values(replay(online_users(EventTime::ordered(), Duration::ZERO), partitions, input).await)
}

#[tokio::test]
async fn an_expired_row_of_a_quiet_partition_is_not_counted() {
    assert_eq!(online_at_minute_31(2).await, [1]);
}

#[tokio::test]
async fn control_an_expired_row_is_not_counted_with_one_partition() {
    assert_eq!(online_at_minute_31(1).await, [1]);
}

/// Alerts on the third of five payments of a card in one window. If `live` is true, each payment is committed before
/// the next is written. Otherwise all payments are processed as a backlog.
async fn alerts_on_the_third_payment(live: bool) -> Vec<i64> {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(EventTime::ordered());
    let counts = builder
        .stream::<String, i64>("in")
        .group_by_key()
        .windowed_by(TimeWindows::of(minutes(5)))
        .count();
    unwindowed(&counts).filter(|_, n| *n == 3).to("out");
    let input: Vec<Input> = (0..5).map(|n| ("in", key(0, 0), 1, n * 10_000)).collect();
    if !live {
        return values(replay(builder.build().unwrap(), 1, input).await);
    }
    let (cluster, state) = (cluster(1), tempfile::tempdir().unwrap());
    let app = start_app(app_builder(&state), &cluster, builder.build().unwrap()).await;
    for record in input {
        write(&cluster, vec![record]);
        app.until_caught_up(TIMEOUT).await.unwrap();
    }
    close(app).await;
    values(output(&cluster))
}

#[tokio::test]
async fn a_replay_raises_the_alert_that_live_input_raised() {
    assert_eq!(alerts_on_the_third_payment(false).await, [3]);
}

#[tokio::test]
async fn control_live_input_raises_the_alert() {
    assert_eq!(alerts_on_the_third_payment(true).await, [3]);
}

/// An order arrives every 10 seconds, and every second one is paid immediately. Returns the number of results in the
/// windows of the first hour.
async fn orders_of_the_first_hour(event_time: EventTime) -> i64 {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(event_time);
    let orders = builder.stream::<String, i64>("in");
    let payments = builder.stream::<String, i64>("other");
    let joined = orders.left_join_stream(&payments, |_, _| 1_i64, JoinWindows::of(minutes(1)));
    let counts = joined
        .group_by_key()
        .windowed_by(TimeWindows::of(minutes(5)).grace(minutes(5)))
        .count()
        .to_stream();
    let first_hour = counts.filter(|w, _| w.window.start < START + 60 * MINUTE);
    first_hour.map(|w, n| (w.key.clone(), n.unwrap_or(0))).to("out");
    let orders = (0..400).map(|n| ("in", format!("order{n}"), 1, n * 10_000));
    let payments = (0..400)
        .step_by(2)
        .map(|n| ("other", format!("order{n}"), 1, n * 10_000));
    values(replay(builder.build().unwrap(), 1, orders.chain(payments).collect()).await)
        .iter()
        .sum()
}

#[tokio::test]
async fn one_thread_counts_the_unmatched_records_of_a_backlog() {
    assert_eq!(orders_of_the_first_hour(EventTime::default()).await, 360);
}

#[tokio::test]
async fn control_unmatched_records_are_counted_with_ordering() {
    assert_eq!(orders_of_the_first_hour(EventTime::ordered()).await, 360);
}

/// Partition 0 sets 1,000 timers for minute 10, and only the last timer emits a record. The input of partition 1
/// arrives later, and emits a record for each minute. With `restart`, the application restarts between two timers.
async fn counts_by_minute(restart: bool) -> BTreeMap<i64, i64> {
    let fired = Arc::new(AtomicU32::new(0));
    let topology = || {
        let (builder, fired) = (StreamsBuilder::like_kafka_streams(), fired.clone());
        builder.event_time(EventTime::ordered().max_delay(minutes(10)));
        let results = builder
            .stream::<String, i64>("in")
            .process_keyed("open", move |_: &mut i64, event, out| match event {
                KeyedEvent::Record(0) => {}
                KeyedEvent::Record(1) => out.emit(1_i64),
                KeyedEvent::Record(_) => (0..1000).for_each(|n| out.timer_in(&format!("{n:03}"), minutes(10))),
                KeyedEvent::Timer(name) => {
                    std::thread::sleep(millis(5));
                    fired.fetch_add(1, SeqCst);
                    if name == "999" {
                        out.emit(1);
                    }
                }
            });
        count_all(&results, TimeWindows::of(minutes(1)));
        builder.build().unwrap()
    };
    let (cluster, state) = (cluster(2), tempfile::tempdir().unwrap());
    write(
        &cluster,
        vec![
            ("in", key(0, 0), 2, 0),
            ("in", key(1, 0), 0, 1),
            ("in", key(0, 0), 0, 10 * MINUTE),
        ],
    );
    let mut app = start_app(app_builder(&state), &cluster, topology()).await;
    if restart {
        until("the first timer", || fired.load(SeqCst) > 0).await;
        close(app).await;
        assert!(fired.load(SeqCst) < 1000, "the restart came too late for this test");
        app = start_app(app_builder(&state), &cluster, topology()).await;
    }
    until("the last timer", || fired.load(SeqCst) >= 1000).await;
    let mut rest: Vec<Input> = (1..=11).map(|n| ("in", key(1, 0), 1, n * MINUTE)).collect();
    rest.push(("in", key(0, 0), 0, 20 * MINUTE));
    write(&cluster, rest);
    until("minute 11", || last_counts(&output(&cluster)).contains_key(&11)).await;
    close(app).await;
    last_counts(&output(&cluster))
}

fn expected_counts_by_minute() -> BTreeMap<i64, i64> {
    (1..=11).map(|minute| (minute, 1 + i64::from(minute == 10))).collect()
}

#[tokio::test]
async fn a_restart_between_timers_changes_no_result() {
    assert_eq!(counts_by_minute(true).await, expected_counts_by_minute());
}

#[tokio::test]
async fn control_timers_give_the_same_counts_without_a_restart() {
    assert_eq!(counts_by_minute(false).await, expected_counts_by_minute());
}

/// Writes ten orders at second 55 that are never paid, and an order at second 114 that is paid at second 174.
async fn unpaid_orders_counted(pause: Duration) -> usize {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(EventTime::ordered());
    let orders = builder.stream::<String, i64>("in");
    let payments = builder.stream::<String, i64>("other");
    let paid = move |_: &i64, payment: Option<&i64>| {
        std::thread::sleep(pause);
        i64::from(payment.is_some())
    };
    let joined = orders.left_join_stream(&payments, paid, JoinWindows::of(minutes(1)));
    let counts = joined
        .group_by_key()
        .windowed_by(TimeWindows::of(minutes(1)).grace(seconds(90)))
        .count();
    unwindowed(&counts).to("out");
    let mut input: Vec<Input> = (0..10).map(|n| ("in", format!("unpaid{n}"), 1, 55_000)).collect();
    input.extend([
        ("in", "paid".to_owned(), 1, 114_000),
        ("other", "paid".to_owned(), 1, 174_000),
    ]);
    let output = replay(builder.build().unwrap(), 1, input).await;
    output.iter().filter(|(key, _)| key.starts_with("unpaid")).count()
}

#[tokio::test]
async fn the_speed_of_a_left_join_changes_no_result() {
    assert_eq!(unpaid_orders_counted(millis(100)).await, 10);
}

#[tokio::test]
async fn control_fast_left_join_counts_all_unmatched_records() {
    assert_eq!(unpaid_orders_counted(Duration::ZERO).await, 10);
}

/// One key has records at minutes 0 and 5, exactly one inactivity gap apart. Returns the final counts of its sessions.
async fn sessions_at_the_gap(partitions: i32) -> Vec<i64> {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(EventTime::ordered());
    let sessions = builder
        .stream::<String, i64>("in")
        .group_by_key()
        .windowed_by(SessionWindows::of(minutes(5)));
    let counts = sessions.emit(EmitStrategy::OnWindowClose).count();
    unwindowed(&counts).filter(|k, _| *k == key(0, 0)).to("out");
    let input = vec![
        ("in", key(0, 0), 1, 0),
        ("in", key(1, 0), 1, 5 * MINUTE),
        ("in", key(0, 0), 1, 5 * MINUTE),
        ("in", key(0, 1), 1, 60 * MINUTE),
    ];
    values(replay(builder.build().unwrap(), partitions, input).await)
}

#[tokio::test]
async fn another_key_does_not_split_a_session_at_the_gap() {
    assert_eq!(sessions_at_the_gap(1).await, [2]);
}

#[tokio::test]
async fn control_key_in_another_partition_does_not_split_a_session() {
    assert_eq!(sessions_at_the_gap(2).await, [2]);
}
