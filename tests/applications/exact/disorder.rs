//! Records that are behind their partition are counted and reported, if an operator depends on their order.
use millstream::{
    prelude::*,
    replay::{MemoryInput, Replay, RowOrder},
};

use super::implied::exact;
use crate::{
    support::site::{DAY, TestEnv, topology, unconfirmed_payments},
    time_warnings::capture_warnings,
};

const START: i64 = 20_000 * DAY;
/// Three records are behind: by 400 ms, 3,457 ms and 2 s.
const TIMES: [i64; 7] = [5_000, 4_600, 5_000, 9_000, 5_543, 7_000, 9_001];

type Stream = KStream<String, i64>;

fn input(builder: &StreamsBuilder) -> Stream {
    builder.stream::<String, i64>("in")
}

fn pipe(driver: &TopologyTestDriver, topic: &str, times: &[i64]) {
    for time in times {
        driver.pipe_at(topic, "secret".to_owned(), 1_i64, START + time).unwrap();
    }
}

fn counted(define: &dyn Fn(&StreamsBuilder)) -> u64 {
    let driver = TopologyTestDriver::new(&exact(define)).unwrap();
    pipe(&driver, "in", &TIMES);
    driver.out_of_order_records()
}

fn counts(stream: &Stream, grace_ms: u64, emit: EmitStrategy) -> Stream {
    let windows = stream
        .group_by_key()
        .windowed_by(TimeWindows::of(seconds(1)).grace(millis(grace_ms)));
    crate::support::site::unwindowed(&windows.emit(emit).count())
}

fn advice(lines: Vec<String>) -> Vec<String> {
    lines
        .into_iter()
        .filter(|line| line.contains("behind their partition"))
        .collect()
}

#[test]
fn operators_that_depend_on_order_count_each_record_behind() {
    let rekeyed = |b: &StreamsBuilder| input(b).select_key(|_, n| n.to_string());
    assert_eq!(counted(&|b| unconfirmed_payments(&input(b)).to("out")), 3);
    assert_eq!(counted(&|b| unconfirmed_payments(&rekeyed(b)).to("out")), 3);
    assert_eq!(
        counted(&|b| crate::support::site::recent(&input(b), seconds(1), seconds(9))),
        3
    );
    assert_eq!(
        counted(&|b| drop(input(b).to_table_with(Materialized::named("rows").ttl(days(1))))),
        3
    );
    assert_eq!(
        counted(&|b| input(b).join(&b.table::<String, i64>("rows"), |n, _| *n).to("out")),
        3
    );
}

#[test]
fn copies_and_counts_count_nothing() {
    assert_eq!(counted(&|b| drop(table(b, "in").to_stream().group_by_key().count())), 0);
    assert_eq!(counted(&|b| input(b).select_key(|_, n| *n).to("out")), 0);
    assert_eq!(counted(&|b| drop(input(b).group_by_key().count())), 0);
    let beside = |b: &StreamsBuilder| {
        input(b).to("copy");
        unconfirmed_payments(&b.stream::<String, i64>("other")).to("out");
    };
    assert_eq!(counted(&beside), 0);
}

#[test]
fn a_sorted_copy_warns_of_records_beyond_its_bound() {
    let copy = |b: &StreamsBuilder| {
        b.stream(Consumed::<String, i64>::from("in").sort_within(seconds(1)))
            .to("out")
    };
    let lines = advice(capture_warnings(|| assert_eq!(counted(&copy), 2)));
    assert!(lines.len() == 1 && lines[0].contains("millis(5300)"), "{lines:#?}");
}

/// Operators whose result for a key can depend on the order of its records.
const BY_KEY: [fn(&StreamsBuilder); 12] = [
    |b| {
        counts(
            &input(b).group_by_key().count().updates(),
            9_000,
            EmitStrategy::OnWindowClose,
        )
        .to("out")
    },
    |b| {
        let rows = input(b).to_table_with(Materialized::named("rows").versioned(hours(1)));
        rows.to_stream().to("out");
    },
    |b| drop(input(b).group_by_key().reduce(|_, last| *last)),
    |b| drop(input(b).group_by(|_, n| *n).aggregate(|| 0, |_, n, all| 10 * all + n)),
    |b| drop(input(b).group_by_key().windowed_by(patient()).reduce(|_, last| *last)),
    |b| {
        let sessions = SessionWindows::of(seconds(1)).grace(minutes(1));
        drop(input(b).group_by_key().windowed_by(sessions).reduce(|_, last| *last));
    },
    |b| drop(input(b).to_table_with(Materialized::named("rows"))),
    |b| drop(table(b, "in").map_values_opt_with(|_, n| Some(*n), Materialized::named("rows"))),
    |b| drop(table(b, "in").join(&table(b, "other"), |n, _| *n)),
    |b| drop(table(b, "other").left_join(&table(b, "in"), |n, _| *n)),
    |b| drop(table(b, "in").join_on(&table(b, "other"), |n| Some(n.to_string()), |n, _| *n)),
    |b| drop(table(b, "other").join_on(&table(b, "in"), |n| Some(n.to_string()), |n, _| *n)),
];

fn patient() -> TimeWindows {
    TimeWindows::of(minutes(1)).grace(minutes(1))
}

fn table(builder: &StreamsBuilder, topic: &str) -> KTable<String, i64> {
    builder.table::<String, i64>(topic)
}

#[test]
fn tables_and_functions_of_aggregations_count_each_record_behind() {
    assert_eq!(BY_KEY.map(|define| counted(&define)), [3; BY_KEY.len()]);
    let versioned = |b: &StreamsBuilder, topic: &str| {
        b.table_with::<String, i64>(topic, Materialized::named(topic).versioned(hours(1)))
    };
    assert_eq!(
        counted(&|b| drop(versioned(b, "in").join(&versioned(b, "other"), |n, _| *n))),
        0
    );
}

#[test]
fn accepting_the_arrival_order_excuses_only_tables_and_aggregations() {
    let accepting = |define: &dyn Fn(&StreamsBuilder)| {
        counted(&|b| {
            b.accept(Risk::ArrivalOrder);
            define(b);
        })
    };
    assert_eq!(BY_KEY.map(|define| accepting(&define)), [0; BY_KEY.len()]);
    let sums = |b: &StreamsBuilder| {
        let windows = TimeWindows::of(seconds(1)).grace(seconds(3));
        drop(input(b).group_by_key().windowed_by(windows).reduce(|sum, n| sum + n));
    };
    let join = |b: &StreamsBuilder| {
        b.stream::<String, i64>("other")
            .join(&table(b, "in"), |n, _| *n)
            .to("out")
    };
    assert_eq!([accepting(&sums), accepting(&join)], [1, 3]);

    let offers_risk = |define: &dyn Fn(&StreamsBuilder)| {
        let lines = advice(capture_warnings(|| assert_eq!(counted(define), 3)));
        assert!(lines.len() == 1 && lines[0].contains("millis(5300)"), "{lines:#?}");
        lines[0].contains("builder.accept(Risk::ArrivalOrder)")
    };
    assert_eq!([offers_risk(&sums), offers_risk(&join)], [true, false]);
}

#[test]
fn a_grace_period_excuses_the_records_that_it_covers() {
    let windows =
        [399, 400, 3_456, 3_457].map(|ms| counted(&|b| counts(&input(b), ms, EmitStrategy::OnWindowClose).to("out")));
    assert_eq!(windows, [3, 2, 1, 0]);
    let join = |b: &StreamsBuilder| {
        let windows = JoinWindows::of(minutes(1)).grace(seconds(3));
        input(b)
            .join_stream(&b.stream::<String, i64>("other"), |n, _| *n, windows)
            .to("out");
    };
    assert_eq!(counted(&join), 1);
}

#[test]
fn final_results_are_in_order_but_updates_are_not() {
    let after = |emit| counted(&|b| unconfirmed_payments(&counts(&input(b), 4_000, emit)).to("out"));
    assert_eq!(
        [EmitStrategy::OnWindowClose, EmitStrategy::OnWindowUpdate].map(after),
        [0, 3]
    );
}

#[test]
fn a_versioned_table_excuses_the_stream_but_not_its_own_rows() {
    let join = |b: &StreamsBuilder, stream: &str, table: &str| {
        let rows = b.table_with::<String, i64>(table, Materialized::named("versions").versioned(hours(1)));
        b.stream::<String, i64>(stream).join(&rows, |n, _| *n).to("out");
    };
    assert_eq!(counted(&|b| join(b, "in", "other")), 0);
    assert_eq!(counted(&|b| join(b, "other", "in")), 3);
}

#[test]
fn each_topic_of_a_source_has_its_own_time() {
    for source in [
        Consumed::<String, i64>::topics(["in-a", "in-b"]),
        Consumed::pattern("in-.*"),
    ] {
        let topology = topology(|b| unconfirmed_payments(&b.stream(source)).to("out"));
        let driver = TopologyTestDriver::new(&topology).unwrap();
        pipe(&driver, "in-a", &[9_000]);
        pipe(&driver, "in-b", &[1_000, 2_000]);
        assert_eq!(driver.out_of_order_records(), 0);
        pipe(&driver, "in-a", &[8_000]);
        assert_eq!(driver.out_of_order_records(), 1);
    }
}

#[test]
fn the_driver_warns_once_for_each_source_with_its_line_and_the_bound() {
    let builder = StreamsBuilder::exact();
    let (first, line) = (builder.stream::<String, i64>("in"), line!());
    unconfirmed_payments(&first.merge(&builder.stream::<String, i64>("other"))).to("out");
    let lines = advice(capture_warnings(|| {
        let driver = TopologyTestDriver::new(&builder.build().unwrap()).unwrap();
        pipe(&driver, "in", &TIMES);
        pipe(&driver, "other", &[10_000, 10_000 - 700 * DAY]);
        driver.finish().unwrap();
        pipe(&driver, "in", &[9_000]);
    }));
    assert_eq!(lines.len(), 2, "{lines:#?}");
    let place = format!("`in` (at {}:{line}:", file!());
    for part in [
        &place,
        "3457 ms",
        ".sort_within(millis(5300))",
        "unconfirmed",
        "count=2",
        "in-0 offset 4 ",
    ] {
        assert!(lines[0].contains(part), "{part}: {}", lines[0]);
    }
    assert!(
        !lines[1].contains("sort_within") && lines[1].contains("wrong timestamps"),
        "{}",
        lines[1]
    );
    assert!(!lines.concat().contains("secret"));
}

#[test]
fn a_replay_counts_and_warns_once_for_all_partitions() {
    let topology = exact(|b| unconfirmed_payments(&input(b)).to("out"));
    let run = |order| {
        let rows = TIMES
            .into_iter()
            .flat_map(|time| (0..20).map(move |key| (key.to_string(), 1_i64, START + time)));
        let replay = Replay::new(&topology).partitions(3).threads(2).state_in_memory(true);
        let mut count = 0;
        let input = MemoryInput::new(Vec::from_iter(rows)).row_order(order);
        let lines = capture_warnings(|| count = replay.input("in", input).run().unwrap().out_of_order);
        (count, advice(lines))
    };
    let (count, lines) = run(RowOrder::Arrival);
    assert!(
        count == 60 && lines.len() == 1 && lines[0].contains("millis(5300)"),
        "{count} {lines:#?}"
    );
    assert_eq!(run(RowOrder::Sort), (0, Vec::new()));
}

/// Returns the count of the driver, a replay and an application, and the advice of the first two.
async fn beyond_bound(topology: Topology, times: &[i64]) -> ([u64; 3], Vec<String>) {
    let rows = Vec::from_iter(times.iter().map(|time| ("ann".to_owned(), 1_i64, START + time)));
    let mut counts = [0; 3];
    let lines = capture_warnings(|| {
        let driver = TopologyTestDriver::new(&topology).unwrap();
        pipe(&driver, "in", times);
        driver.finish().unwrap();
        counts[0] = driver.out_of_order_records();
        let input = MemoryInput::new(rows.clone()).row_order(RowOrder::Arrival);
        let replay = Replay::new(&topology).state_in_memory(true).input("in", input);
        counts[1] = replay.run().unwrap().out_of_order;
    });
    let env = TestEnv::new(&["in", "out"], 1);
    env.write("in", rows);
    let app = env.start(env.app(), topology).await;
    app.finish(env.time_left()).await.unwrap();
    counts[2] = app.metrics().records_out_of_order;
    env.close(app).await.unwrap();
    (counts, advice(lines))
}

fn sorted(builder: &StreamsBuilder, bound_ms: u64) -> Stream {
    builder.stream(Consumed::<String, i64>::topic("in").sort_within(millis(bound_ms)))
}

#[tokio::test]
async fn records_beyond_the_bound_count_everywhere_and_the_advice_covers_them() {
    // No record that has been released shows how far the last two are behind.
    let times = [0, 10_000, 9_000, 4_000, 5_000];
    let keyed = |bound_ms| exact(|b| unconfirmed_payments(&sorted(b, bound_ms)).to("out"));
    for (bound_ms, count) in [(0, 3), (2_000, 2), (5_999, 1), (6_000, 0)] {
        let (counts, lines) = beyond_bound(keyed(bound_ms), &times).await;
        assert_eq!(counts, [count; 3], "{bound_ms}");
        let advised = lines.iter().filter(|line| line.contains("sort_within(millis(9000))"));
        assert_eq!(advised.count(), if count > 0 { 2 } else { 0 }, "{lines:#?}");
    }
    let with_grace = exact(|b| counts(&sorted(b, 2_000), 4_000, EmitStrategy::OnWindowClose).to("out"));
    assert_eq!(beyond_bound(with_grace, &times).await, ([2; 3], Vec::new()));
}

#[test]
fn requests_are_not_advised_to_sort() {
    let topology = topology(|b| {
        b.event_time(EventTime::ordered());
        let requests = b.requests::<String, i64>("in", "out");
        requests
            .process_keyed("seen", |_: &mut i64, _, out| out.emit(1_i64))
            .reply();
    });
    let lines = capture_warnings(|| pipe(&TopologyTestDriver::new(&topology).unwrap(), "in", &TIMES));
    let is_advised = lines.iter().any(|line| line.contains("requests cannot be sorted"));
    assert!(is_advised && !lines.concat().contains("sort_within"), "{lines:#?}");
}
