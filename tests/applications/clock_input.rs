//! Tests how the clock of an ordered topology handles bad timestamps, and the warnings for operators it cannot order.
//!
//! An ordered topology processes records by *stamp*, the highest timestamp of their source partition so far. Its clock
//! triggers *due work*, such as timers and the results of closed windows.
use std::time::Duration;

use millstream::{
    internal::dsl::mutants,
    partition_of,
    prelude::*,
    testing::{Faults, Simulator},
};
use tempfile::tempdir;

use crate::{
    final_results::{FINALS, Input, by_window, cluster, topology, values, write},
    shop::app,
    support::{
        run_app,
        site::{MINUTE, now_ms, unwindowed},
        start_app,
    },
    time_warnings::capture_warnings,
};

fn ordered_event_time() -> EventTime {
    EventTime::ordered().max_delay(millis(100))
}

/// Returns a key that belongs to `partition`, out of three partitions.
fn key(prefix: &str, partition: i32) -> String {
    let mut keys = (0..).map(|n| format!("{prefix}{n}"));
    keys.find(|key| partition_of(key.as_bytes(), 3) == partition).unwrap()
}

fn final_counts(input: &Input) -> Input {
    let windows = input.group_by_key().windowed_by(TimeWindows::of(minutes(1)));
    by_window(&windows.emit(EmitStrategy::OnWindowClose).count())
}

/// Partition 2 never gets a record.
#[tokio::test]
async fn idle_partition_emits_its_results_when_another_partition_advances_the_clock() {
    for (n, finals) in FINALS.into_iter().enumerate() {
        let (cluster, dir) = (cluster(3), tempdir().unwrap());
        let topology = topology(|builder, input| {
            builder.event_time(ordered_event_time());
            finals(builder, input).to("out");
        });
        write(&cluster, "in", [(key("quiet", 0), 1_000), (key("busy", 1), 5 * MINUTE)]);
        run_app(app(&dir), &cluster, topology.clone()).await;
        assert_eq!(
            (values(&cluster, "quiet"), values(&cluster, "busy")),
            (vec![1], vec![]),
            "operator {n}"
        );
    }
}

#[test]
fn the_record_of_a_slow_producer_is_late_and_the_warning_gives_its_delay() {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(ordered_event_time());
    let grouped = builder.stream::<String, i64>("slow-in").group_by_key();
    grouped.late("late").to("late");
    let windows = grouped.windowed_by(TimeWindows::of(minutes(1)));
    by_window(&windows.emit(EmitStrategy::OnWindowClose).count()).to("out");
    // The last record is written long after the first.
    let fast = (0..50).map(|_| (key("fast", 0), 1, 20 * MINUTE));
    let records = fast.chain([(key("slow", 1), 7_i64, 10 * MINUTE)]);
    let simulator = Simulator::new(
        StreamsConfig::new("app").processing_guarantee(ProcessingGuarantee::AtLeastOnce),
        builder.build().unwrap(),
    )
    .topic("slow-in", 3)
    .topic("out", 1)
    .topic("late", 1)
    .timed_records("slow-in", StringSerde, I64Serde, records)
    .faults(Faults::none())
    .lasting(seconds(30));
    let lines = capture_warnings(|| {
        let late = simulator.run(1).unwrap().read("late", StringSerde, I64Serde).unwrap();
        assert_eq!(late, [(key("slow", 1), 7)]);
    });
    let is_about_the_delay = |line: &String| line.contains("max_delay") && line.contains("delay_ms=600000");
    assert!(lines.iter().any(is_about_the_delay), "{lines:#?}");
}

#[tokio::test]
async fn a_rewind_recovers_every_task_from_a_future_timestamp_in_one_partition() {
    let past = (now_ms() / MINUTE - 30) * MINUTE;
    for rekeys in [false, true] {
        let (cluster, dir) = (cluster(3), tempdir().unwrap());
        let topology = topology(|builder, input| {
            builder.event_time(ordered_event_time());
            final_counts(&if rekeys { input.repartition() } else { input }).to("out");
        });
        let first = [
            (key("before", 0), past - 5 * MINUTE),
            (key("fast clock", 1), past + 80 * MINUTE),
        ];
        write(&cluster, "in", first);
        run_app(app(&dir), &cluster, topology.clone()).await;
        assert_eq!(values(&cluster, "before"), [1]);

        for time in [past + 1_000, past + 2_000, past + 5 * MINUTE] {
            write(&cluster, "in", (0..3).map(|partition| (key("after", partition), time)));
            run_app(app(&dir).rewind_stream_time(past), &cluster, topology.clone()).await;
        }
        assert_eq!(values(&cluster, "after"), [2, 2, 2], "rekeys: {rekeys}");
    }
}

#[tokio::test]
async fn a_first_record_from_next_year_does_not_advance_the_clock() {
    let (cluster, dir) = (cluster(3), tempdir().unwrap());
    let now = now_ms() / MINUTE * MINUTE;
    let topology = topology(|builder, input| {
        builder.event_time(ordered_event_time());
        final_counts(&input).to("out");
    });
    let app = start_app(app(&dir), &cluster, topology).await;
    // The window of partition 1 closes only after the application has found the time up to which the idle partitions
    // are complete. Waiting for that window ensures that this time is known before the bad record arrives.
    let known = [(key("quiet", 1), now - 5 * MINUTE), (key("good", 0), now)];
    let bad = [(key("bad", 2), now + 365 * 24 * 60 * MINUTE)];
    let later = [(key("good", 0), now + 1), (key("good", 0), now + MINUTE)];
    for records in [&known[..], &bad, &later] {
        write(&cluster, "in", records.iter().cloned());
        app.until_caught_up(seconds(60)).await.unwrap();
    }
    assert_eq!(
        (values(&cluster, "quiet"), values(&cluster, "good")),
        (vec![1], vec![2])
    );
}

/// Moves each record ten minutes into the past.
struct Backdate;

impl Processor<String, i64, String, i64> for Backdate {
    fn process(
        &mut self,
        cx: &ProcessorContext<'_, String, i64>,
        record: Record<'_, String, i64>,
    ) -> Result<(), BoxError> {
        Ok(cx.forward(record.with_timestamp(record.timestamp - 10 * MINUTE))?)
    }
}

#[test]
fn records_that_a_processor_backdates_are_not_late() {
    for hold in [None, Some(minutes(10))] {
        let topology = topology(|builder, input| {
            builder.event_time(ordered_event_time());
            let processing = Processing::new().named("backdate");
            let processing = hold.into_iter().fold(processing, Processing::hold);
            final_counts(&input.process_with(|| Backdate, processing)).to("out");
        });
        let is_warned = topology
            .warnings()
            .iter()
            .any(|w| w.contains("backdate") && w.contains("Processing::hold"));
        assert_eq!(is_warned, hold.is_none());
        let driver = TopologyTestDriver::new(&topology).unwrap();
        for time in [20 * MINUTE, 20 * MINUTE + 1, 21 * MINUTE] {
            driver.pipe_at("in", "ann".to_owned(), 1_i64, time).unwrap();
        }
        assert_eq!(
            driver.read::<String, i64>("out").unwrap(),
            [("ann@600000".to_owned(), 2)]
        );
    }
}

#[test]
fn ordered_topology_caches_a_store_only_before_a_sink_or_if_requested() {
    let cached = |store: Materialized<String, i64>, filters: bool| {
        let topology = topology(|builder, input| {
            builder.event_time(EventTime::ordered());
            let updates = input.group_by_key().count_with(store).to_stream();
            if filters { updates.filter(|_, _| true) } else { updates }.to("out");
        });
        (
            topology.subtopologies()[0].stores[0].spec.caching,
            topology.warnings().len(),
        )
    };
    assert_eq!(cached(Materialized::new(), false), (true, 0));
    assert_eq!(cached(Materialized::new(), true), (false, 0));
    assert_eq!(cached(Materialized::new().caching(true), true), (true, 1));
}

#[test]
fn sum_after_suppress_is_correct_if_ordered_and_warns_otherwise() {
    let sums = |event_time| {
        topology(|builder, input| {
            builder.event_time(event_time);
            let limit = Suppressed::until_time_limit(minutes(1), BufferConfig::unbounded());
            let groups = input.to_table().suppress(limit).group_by(|_, n| ("all".to_owned(), *n));
            groups.reduce(|sum, n| sum + n, |sum, n| sum - n).to_stream().to("out");
        })
    };
    assert!(
        sums(EventTime::default())
            .warnings()
            .iter()
            .any(|warning| warning.contains("retracts a value"))
    );
    let driver = TopologyTestDriver::new(&sums(EventTime::ordered())).unwrap();
    for (amount, time) in [(5_i64, 0), (7, 2 * MINUTE), (9, 2 * MINUTE + 1)] {
        driver.pipe_at("in", "ann".to_owned(), amount, time).unwrap();
    }
    driver.finish().unwrap();
    assert_eq!(
        driver.read::<String, i64>("out").unwrap().pop(),
        Some(("all".to_owned(), 9))
    );
}

#[test]
fn a_join_with_a_view_of_the_same_table_has_a_warning_whose_remedy_works() {
    let joined = |follows_advice: bool| {
        topology(|_, input| {
            let rows = input
                .map_values(|n| Some(*n).filter(|n| *n > 0))
                .to_table_opt_with(Materialized::named("rows"));
            let view = |name: &str| match follows_advice {
                true => rows.filter_with(|_, _| true, Materialized::named(name).caching(false)),
                false => rows.filter(|_, _| true),
            };
            view("left").join(&view("right"), |a, b| a + b).to_stream().to("out");
        })
    };
    assert!(joined(false).warnings()[0].contains("both sides"));
    assert!(joined(true).warnings().is_empty());
    let driver = TopologyTestDriver::new(&joined(true)).unwrap();
    for amount in [5_i64, 0] {
        driver.pipe("in", "ann".to_owned(), amount).unwrap();
    }
    let results = driver.read::<String, Option<i64>>("out").unwrap();
    assert_eq!(results, [("ann".to_owned(), Some(10)), ("ann".to_owned(), None)]);
}

/// The last record sets timers that are already due. If the task crashes and the remaining timers fire after the
/// restart, their output must still come after the 150 earlier records of the other partition.
#[test]
fn overdue_timers_keep_the_stamp_of_their_record_across_a_crash() {
    let topology = topology(|builder, input| {
        builder.event_time(ordered_event_time());
        let results = input.process_keyed("timers", |_: &mut i64, event, out| match event {
            KeyedEvent::Record(0) => (10..60).for_each(|n| out.set_timer(&n.to_string(), At::StreamTime(n))),
            KeyedEvent::Record(n) => out.emit(*n),
            KeyedEvent::Timer("59") => out.emit(0_i64),
            KeyedEvent::Timer(_) => {}
        });
        results
            .repartition_with(Repartitioned::named("all").partitions(1))
            .to("out");
    });
    let config = StreamsConfig::new("app").processing_guarantee(ProcessingGuarantee::ExactlyOnce);
    let records = (1..=150).map(|n| (key("earlier", 1), n, 1_000 + n));
    let simulator = Simulator::new(config.stream_threads(4), topology)
        .instances(1)
        .topic("in", 3)
        .topic("out", 1)
        .record_cost(millis(100))
        .lasting(seconds(10))
        .faults(Faults {
            kills: true,
            restarts: true,
            ..Faults::none()
        });
    let backlog = records.chain([(key("last", 0), 0, 2_000)]);
    let simulator = backlog.fold(simulator, |simulator, record| {
        simulator
            .timed_records("in", StringSerde, I64Serde, [record])
            .written_at(Duration::ZERO)
    });
    let is_last = |seed| {
        let output = simulator.run(seed).unwrap().read("out", StringSerde, I64Serde).unwrap();
        output.iter().position(|(_, n)| *n == 0) == Some(150)
    };
    assert!((0..20).all(is_last));
    mutants::inject(Some("StampNotCommitted"));
    assert!(!(0..20).all(is_last), "no run crashed between the timers");
}

mod extended {
    use millstream::cluster::memory::MemoryClusterConfig;

    use super::*;
    use crate::support::cluster_with_config;

    #[tokio::test]
    async fn a_million_timers_of_a_quiet_partition_fire_over_many_commits() {
        let config = MemoryClusterConfig {
            // The in-process cluster serves no request while it compacts, which can outlast a transaction here.
            cleanup_interval_ms: i64::MAX,
            heartbeat_interval_ms: 100,
            ..MemoryClusterConfig::default()
        };
        let (cluster, dir) = (cluster_with_config(config, &["in", "out"], 3), tempdir().unwrap());
        let topology = topology(|builder, input| {
            builder.event_time(ordered_event_time());
            let fired = final_counts(&input).process_keyed("timers", |fired: &mut i64, event, out| match event {
                KeyedEvent::Record(_) => (0..1_000).for_each(|n| out.timer_in(&n.to_string(), minutes(5))),
                KeyedEvent::Timer(_) if *fired == 999 => out.emit(std::mem::take(fired) + 1),
                KeyedEvent::Timer(_) => *fired += 1,
            });
            fired.to("out");
        });
        write(&cluster, "in", (0..1_000).map(|n| (key(&format!("{n}-"), 0), 0)));
        write(&cluster, "in", [(key("later", 1), 60 * MINUTE)]);
        let app = start_app(app(&dir), &cluster, topology).await;
        let first_commit = async {
            while values(&cluster, "").is_empty() {
                tokio::time::sleep(millis(20)).await;
            }
            values(&cluster, "").len()
        };
        let first_results = tokio::time::timeout(minutes(15), first_commit).await.unwrap();
        assert!(first_results < 1_000, "all timers fired in one transaction");
        app.until_caught_up(minutes(15)).await.unwrap();
        let metrics = app.metrics();
        assert_eq!((metrics.timers_fired, metrics.aborts), (1_000_000, 0));
        assert_eq!(values(&cluster, ""), [1_000; 1_000]);
    }
}

#[test]
fn idle_time_makes_no_record_late_for_an_operator_without_due_work() {
    let topology = topology(|builder, input| {
        builder.event_time(EventTime::ordered().close_when_idle(seconds(1)));
        let counts = input.group_by_key().windowed_by(TimeWindows::of(minutes(1))).count();
        unwindowed(&counts).to("out");
    });
    let driver = TopologyTestDriver::new(&topology).unwrap();
    let time = driver.wall_clock_ms();
    driver.pipe_at("in", "ann".to_owned(), 1_i64, time).unwrap();
    driver.advance_wall_clock(minutes(5)).unwrap();
    driver.pipe_at("in", "ann".to_owned(), 1_i64, time).unwrap();
    let counts = driver.read::<String, i64>("out").unwrap();
    assert_eq!(counts, [("ann".to_owned(), 1), ("ann".to_owned(), 2)]);
}
