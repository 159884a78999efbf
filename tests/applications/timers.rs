//! Timers and TTL in a running application: bursts, restarts, standby replicas, queries and changed deployments.
use std::collections::BTreeMap;

use millstream::{dsl::serde::SerdeError, prelude::*};
use tempfile::tempdir;

use crate::{
    final_results::{Input, cluster, topology, values, write},
    shop::app,
    support::{
        TIMEOUT, caught_up_app, close, optimized_builder, run_app,
        site::{HOUR, MINUTE, unconfirmed_payments},
        start_app, until, write_timed,
    },
};

/// The first record of a key sets a timer, and the second record cancels it. A timer that fires emits its timestamp.
fn add_timeouts(input: &Input, keyed: Keyed<String, i64>, due: fn(&KeyedContext<'_, String, i64>) -> At) {
    let fired = input.process_keyed(keyed, move |pending: &mut i64, event, out| {
        match event {
            KeyedEvent::Record(_) if *pending == 0 => out.set_timer("timeout", due(out)),
            KeyedEvent::Record(_) => out.cancel_timer("timeout"),
            KeyedEvent::Timer(_) => out.emit(out.timestamp()),
        }
        *pending = 1 - *pending;
    });
    fired.to("out");
}

fn in_a_second(out: &KeyedContext<'_, String, i64>) -> At {
    At::StreamTime(out.timestamp() + 1_000)
}

fn keys(count: i64, time: i64) -> impl Iterator<Item = (String, i64)> {
    (0..count).map(move |n| (format!("key {n:04}"), time))
}

fn compacted(cluster: &MemoryCluster, topic: &str) -> Vec<(String, i64)> {
    let records: Vec<(String, Option<Vec<u8>>)> = cluster
        .read(topic, StringSerde, OptionSerde::<Vec<u8>>::new(BytesSerde))
        .unwrap();
    BTreeMap::from_iter(records)
        .into_iter()
        .filter_map(|(key, value)| Some((key, I64Serde.deserialize(&value?).unwrap())))
        .collect()
}

#[tokio::test]
async fn restored_timers_fire_over_several_commits_before_the_record_that_triggers_them() {
    for (is_ordered, guarantee) in [
        (false, ProcessingGuarantee::ExactlyOnce),
        (true, ProcessingGuarantee::AtLeastOnce),
    ] {
        let (cluster, dirs) = (cluster(1), [tempdir().unwrap(), tempdir().unwrap()]);
        let topology = topology(|builder, mut input| {
            if is_ordered {
                builder.event_time(EventTime::ordered().max_delay(millis(50)));
                input = input.select_key(|key, _| key.clone());
            }
            add_timeouts(&input, "t".into(), in_a_second);
        });
        let app = |n: usize| {
            app(&dirs[n])
                .processing_guarantee(guarantee)
                .uncommitted_bytes(64 << 10)
        };
        write(&cluster, "in", keys(8_000, 0));
        run_app(app(0), &cluster, topology.clone()).await;
        write(&cluster, "in", [("key 7999", 1_000)]);
        let app = caught_up_app(app(1), &cluster, topology).await;
        assert!(values(&cluster, "") == [1_000; 8_000]);
        assert_eq!(
            compacted(&cluster, "shop-t-timers-changelog"),
            [("key 7999\0timeout".to_owned(), 2_000)]
        );
        let metrics = app.metrics();
        assert_eq!((metrics.timers_fired, metrics.aborts), (8_000, 0));
        assert!(metrics.forced_commits > 1 || !cfg!(debug_assertions), "{metrics:?}");
    }
}

/// The second version adds timers on a new source topic with old records, and joins their output with an existing
/// table. Every payment was confirmed within a minute, so no timer may fire, although the table is hours ahead.
#[tokio::test]
async fn timers_on_a_new_source_topic_use_the_stream_time_of_that_topic() {
    let (cluster, dir) = (cluster(1), tempdir().unwrap());
    cluster.create_topics(&["customers", "payments"], 1).unwrap();
    let version = |has_payments: bool| {
        let builder = StreamsBuilder::like_kafka_streams();
        let customers = builder.table_with::<String, i64>("customers", "customers");
        if has_payments {
            unconfirmed_payments(&builder.stream("payments"))
                .left_join(&customers, |amount, _| *amount)
                .to("out");
        }
        builder.build().unwrap()
    };
    write(&cluster, "customers", [("ann", 10 * HOUR)]);
    run_app(app(&dir), &cluster, version(false)).await;
    let confirmed = |hour: i64| [("ann", 70, hour * HOUR), ("ann", 0, hour * HOUR + MINUTE)];
    write_timed(&cluster, "payments", (0..10_i64).flat_map(confirmed));
    run_app(app(&dir), &cluster, version(true)).await;
    assert_eq!(values(&cluster, "ann"), [0; 0], "payments reported as unconfirmed");
}

/// After the first record, a filter before the async operator drops all input. That input must still fire the timer.
#[test]
fn timers_after_an_async_call_fire_when_the_source_has_passed_them() {
    for event_time in [EventTime::default(), EventTime::ordered()] {
        let topology = topology(|builder, input| {
            builder.event_time(event_time);
            let echo = |call: Call<String, i64>| async move { Ok::<_, BoxError>(call.value) };
            let large = input.filter(|_, amount| *amount >= 1_000);
            unconfirmed_payments(&large.map_values_async(echo, Async::named("echo"))).to("out");
        });
        let driver = TopologyTestDriver::new(&topology).unwrap();
        driver.pipe_at("in", "ann".to_owned(), 5_000_i64, 0).unwrap();
        for hour in 1..=48 {
            driver.pipe_at("in", "bob".to_owned(), 5_i64, hour * HOUR).unwrap();
        }
        assert_eq!(driver.read::<String, i64>("out").unwrap(), [("ann".to_owned(), 5_000)]);
    }
}

#[tokio::test]
async fn timers_fire_on_idle_input() {
    let (cluster, dir) = (cluster(3), tempdir().unwrap());
    let topology = topology(|builder, input| {
        builder.event_time(EventTime::ordered().max_delay(millis(50)).close_when_idle(minutes(1)));
        add_timeouts(&input.select_key(|key, _| key.to_uppercase()), "t".into(), in_a_second);
    });
    write(&cluster, "in", keys(30, 0).chain(keys(10, 999)));
    let app = start_app(app(&dir), &cluster, topology).await;
    until("the timers have fired", || values(&cluster, "").len() >= 20).await;
    app.until_caught_up(TIMEOUT).await.unwrap();
    assert_eq!(values(&cluster, ""), [1_000; 20]);
}

#[tokio::test]
async fn overdue_wall_clock_timers_wait_for_the_backlog_and_its_async_calls() {
    let (cluster, dir) = (cluster(2), tempdir().unwrap());
    write(&cluster, "in", keys(500, 0).chain(keys(499, 1)));
    let slow = |call: Call<String, i64>| async move {
        tokio::time::sleep(millis(5)).await;
        Ok::<_, BoxError>(call.value)
    };
    let topology = topology(|_, input| {
        add_timeouts(&input.map_values_async(slow, Async::named("slow")), "t".into(), |_| {
            At::WallClock(5)
        })
    });
    let app = start_app(app(&dir).buffered_records_per_partition(10), &cluster, topology).await;
    until("the timer has fired", || !values(&cluster, "key 0499").is_empty()).await;
    app.until_caught_up(TIMEOUT).await.unwrap();
    assert_eq!(values(&cluster, ""), [1]);
}

#[tokio::test]
async fn wall_clock_timers_keep_up_with_a_backlog() {
    let (cluster, dir) = (cluster(1), tempdir().unwrap());
    let topology = topology(|_, input| {
        let events = input.process_keyed("t", |_: &mut i64, event, out| match event {
            KeyedEvent::Record(_) => {
                std::thread::sleep(millis(2));
                out.set_timer("due", At::WallClock(5));
                out.emit(0_i64);
            }
            KeyedEvent::Timer(_) => out.emit(1),
        });
        events.to("out");
    });
    let app = start_app(app(&dir), &cluster, topology).await;
    // After a task starts, wall-clock timers wait until it has processed its initial backlog. Wait for that first.
    write(&cluster, "in", keys(1, 0));
    until("timers fire", || values(&cluster, "").len() == 2).await;
    write(&cluster, "in", keys(1_000, 1));
    app.until_caught_up(TIMEOUT).await.unwrap();
    until("all timers have fired", || values(&cluster, "").len() == 2_002).await;
    let events: Vec<(String, i64)> = cluster.read("out", StringSerde, I64Serde).unwrap();
    let after_the_backlog = events.iter().rev().take_while(|(_, event)| *event == 1).count();
    assert!(after_the_backlog < 400, "{after_the_backlog} timers had to wait");
}

#[tokio::test]
async fn a_promoted_standby_serves_and_fires_the_timers() {
    let (cluster, dirs) = (cluster(2), [tempdir().unwrap(), tempdir().unwrap()]);
    let topology = topology(|_, input| add_timeouts(&input, Keyed::named("t").ttl(seconds(1)), in_a_second));
    let start = |n: usize| {
        app(&dirs[n])
            .standby_replicas(1)
            .start_on(cluster.clone(), topology.clone())
    };
    let (first, second) = (start(0).await.unwrap(), start(1).await.unwrap());
    write(&cluster, "in", keys(40, 0));
    until("the standby has read timers", || second.metrics().standby_records > 0).await;
    close(first).await;
    write(&cluster, "in", keys(40, 5_000));
    second.until_caught_up(TIMEOUT).await.unwrap();
    assert_eq!(values(&cluster, ""), [1_000; 40]);
    let timers = second
        .local(&topology.queryable::<(String, String), At>("t-timers").unwrap())
        .unwrap();
    let found = timers.get(&("key 0007".to_owned(), "timeout".to_owned())).unwrap();
    assert_eq!(found.value, Some(At::StreamTime(6_000)));
}

/// Writes keys in upper case, and reads either case.
struct UpperCase;

impl Serde<String> for UpperCase {
    fn serialize(&self, key: &String, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        StringSerde.serialize(&key.to_uppercase(), out)
    }
    fn deserialize(&self, bytes: &[u8]) -> Result<String, SerdeError> {
        StringSerde.deserialize(&bytes.to_ascii_lowercase())
    }
    fn has_unique_encoding(&self) -> bool {
        false
    }
}

#[tokio::test]
async fn timers_and_expiring_state_follow_a_key_migration() {
    let (cluster, dir) = (cluster(1), tempdir().unwrap());
    let with =
        |keyed: Keyed<String, i64>| topology(|_, input| add_timeouts(&input, keyed.ttl(seconds(2)), in_a_second));
    write(&cluster, "in", keys(5, 0));
    run_app(app(&dir), &cluster, with(Keyed::named("t"))).await;
    write(&cluster, "in", keys(3, 10).chain(keys(1, 5_000)));
    run_app(app(&dir), &cluster, with(Keyed::named("t").key_serde(UpperCase))).await;
    assert_eq!(values(&cluster, ""), [1_000; 2]);
    assert_eq!(compacted(&cluster, "shop-t-changelog"), [("KEY 0000".to_owned(), 1)]);
}

struct StoreValue;

impl Processor<String, i64, (), ()> for StoreValue {
    fn process(&mut self, ctx: &ProcessorContext<'_, (), ()>, record: Record<'_, String, i64>) -> Result<(), BoxError> {
        Ok(ctx
            .store::<KeyValueStore<String, i64>>("plain")?
            .put(record.key, record.value)?)
    }
}

#[tokio::test]
async fn a_ttl_can_be_added_to_existing_state_and_removed_again() {
    let (cluster, dir) = (cluster(1), tempdir().unwrap());
    let version = |has_ttl: bool| {
        let (mut rows, mut plain) = (Materialized::named("rows"), Store::<String, i64>::key_value("plain"));
        if has_ttl {
            (rows, plain) = (rows.ttl(seconds(10)), plain.ttl(seconds(10)));
        }
        topology(|_, input| {
            input.process_with(|| StoreValue, Processing::new().with_store(plain));
            input
                .to_table_with(rows)
                .group_by(|_, n| ("all".to_owned(), *n))
                .count()
                .to_stream()
                .to("out");
        })
    };
    for start in [0, 100_000] {
        write(&cluster, "in", keys(600, start).chain(keys(2, start + 15_000)));
        run_app(app(&dir), &cluster, version(false)).await;
        let app = start_app(app(&dir), &cluster, version(true)).await;
        until("the old rows are retracted", || {
            values(&cluster, "all").last() == Some(&2)
        })
        .await;
        app.until_caught_up(TIMEOUT).await.unwrap();
        assert_eq!(app.metrics().rows_expired, 2 * 598);
        for changelog in ["shop-rows-changelog", "shop-plain-changelog"] {
            assert_eq!(compacted(&cluster, changelog), keys(2, 1).collect::<Vec<_>>());
        }
        close(app).await;
    }
}

#[tokio::test]
async fn a_table_that_was_restored_from_its_source_gets_a_changelog_with_its_ttl() {
    let (cluster, dirs) = (cluster(1), [(); 3].map(|()| tempdir().unwrap()));
    let version = |rows: Materialized<String, i64>| {
        let builder = optimized_builder();
        builder
            .table_with("in", rows)
            .to_stream()
            .map_values(|n| n.unwrap_or(-1))
            .to("out");
        builder.build().unwrap()
    };
    write(&cluster, "in", [("old", 0), ("new", 20_000)]);
    run_app(app(&dirs[0]), &cluster, version(Materialized::named("rows"))).await;
    for dir in &dirs[1..] {
        write(&cluster, "in", [("new", 21_000)]);
        run_app(
            app(dir),
            &cluster,
            version(Materialized::named("rows").ttl(seconds(10))),
        )
        .await;
        assert_eq!(values(&cluster, "old"), [1, -1]);
    }
}

#[tokio::test]
async fn a_join_of_cached_tables_loses_no_expiry() {
    let (cluster, dir) = (cluster(1), tempdir().unwrap());
    let topology = topology(|builder, input| {
        // Each side has a second record cache. While both hold a deletion of the same key, the join could miss both.
        let side = |stream: Input, name: &str, ttl| {
            let table = stream.to_table_with(Materialized::named(name).ttl(millis(ttl)));
            table.filter_with(|_, _| true, Materialized::named(format!("{name}-copy")))
        };
        side(input, "left", 100)
            .join(&side(builder.stream("other"), "right", 103), |l, r| l + r)
            .to_stream()
            .to("out");
    });
    for topic in ["in", "other"] {
        write(&cluster, topic, (0..50).map(|n| (format!("key {n}"), n * 60)));
    }
    run_app(app(&dir), &cluster, topology.clone()).await;
    assert_eq!(
        compacted(&cluster, "out"),
        [("key 48".to_owned(), 2), ("key 49".to_owned(), 2)]
    );
}
