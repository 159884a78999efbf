//! Property tests on seeded random input for `advance_stream_time`, final window results and late records.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
use std::collections::BTreeMap;

use millstream_dsl::{driver::TopologyTestDriver, prelude::*};

use crate::{
    random::Random,
    support::{continuing, driver_with},
};

type Stream = KStream<String, i64>;
type Rows = Vec<(String, i64)>;
/// An input record as `(topic, key, timestamp)`. The timestamp also serves as the record's value.
type Event = (&'static str, String, i64);

/// Generates 60 records. Time advances in steps of 10 ms and sometimes jumps by an hour. A record is out of order by
/// fewer than `disorder` steps.
fn events(seed: u64, disorder: i64) -> Vec<Event> {
    let mut random = Random(seed);
    let mut draw = |n| random.int_below(n);
    let mut time = 10_000;
    let event = |_| {
        time += if draw(25) == 0 { 3_600_000 } else { 10 * draw(6) };
        (
            if draw(3) == 0 { "b" } else { "a" },
            format!("k{}", draw(4)),
            time - 10 * draw(disorder),
        )
    };
    (0..60).map(event).collect()
}

fn topology(define: impl FnOnce(&StreamsBuilder, Stream, Stream) -> Stream) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    define(&builder, builder.stream("a"), builder.stream("b")).to("out");
    builder.build().unwrap()
}

fn pipe(driver: &TopologyTestDriver, events: &[Event]) {
    for (topic, key, time) in events {
        driver.pipe_at(topic, key.clone(), *time, *time).unwrap();
    }
}

fn driver_after(topology: &Topology, events: &[Event]) -> TopologyTestDriver {
    let driver = TopologyTestDriver::new(topology).unwrap();
    pipe(&driver, events);
    driver
}

fn read(driver: &TopologyTestDriver, topic: &str) -> Rows {
    driver.read(topic).unwrap()
}

fn sorted(mut rows: Rows) -> Rows {
    rows.sort();
    rows
}

/// Keeps only the last update of each window, and drops windows whose last update is a deletion (a count of 0).
fn latest(rows: Rows) -> Rows {
    BTreeMap::from_iter(rows).into_iter().filter(|(_, n)| *n > 0).collect()
}

fn keyed_by_window(table: &KTable<Windowed<String>, i64>) -> Stream {
    table
        .to_stream()
        .map(|w, n| (format!("{}@{}-{}", w.key, w.window.start, w.window.end), n.unwrap_or(0)))
}

/// Counts in tumbling, session, hopping or sliding windows, as selected by `kind`.
fn count(
    kind: u64,
    grouped: &KGroupedStream<String, i64>,
    emit: EmitStrategy,
    store: Materialized<String, i64>,
) -> KTable<Windowed<String>, i64> {
    let (aligned, grace) = (TimeWindows::of(millis(100)), millis(25));
    let sessions = SessionWindows::of(millis(40)).grace(grace);
    let hopping = aligned.advance_by(millis(30)).grace(grace);
    let sliding = SlidingWindows::of(millis(50)).grace(grace);
    match kind {
        0 => grouped.windowed_by(aligned).emit(emit).count_with(store),
        1 => grouped.windowed_by(sessions).emit(emit).count_with(store),
        2 => grouped.windowed_by(hopping).emit(emit).count_with(store),
        _ => grouped.windowed_by(sliding).emit(emit).count_with(store),
    }
}

const OPERATORS: u64 = 12;

/// Adds an operator that buffers its results until stream time has advanced. `kind` selects which operator.
fn buffering_operator(kind: u64, builder: &StreamsBuilder, a: &Stream, b: &Stream) -> Stream {
    let windows = JoinWindows::of(millis(30)).after(millis(90)).grace(millis(25));
    let counts = |emit| count(kind % 4, &a.merge(b).group_by_key(), emit, Materialized::new());
    match kind {
        0..4 => keyed_by_window(&counts(EmitStrategy::OnWindowClose)),
        4..8 => keyed_by_window(
            &counts(EmitStrategy::OnWindowUpdate).suppress(Suppressed::until_window_closes(BufferConfig::unbounded())),
        ),
        8 => a.left_join_stream(b, |l, r| l + r.unwrap_or(&1), windows),
        9 => a.outer_join_stream(b, |l, r| l.unwrap_or(&2) + r.unwrap_or(&1), windows),
        10 => {
            let limit = Suppressed::until_time_limit(millis(70), BufferConfig::unbounded());
            a.group_by_key()
                .count()
                .suppress(limit)
                .to_stream()
                .map_values(|n| n.unwrap_or(0))
        }
        _ => {
            let table = builder.table_with::<String, i64>("table", Materialized::named("rows").versioned(days(1)));
            a.left_join_with(&table, |_, n, _| *n, Joined::new().grace(millis(70)))
        }
    }
}

fn idle() -> EventTime {
    EventTime::default().close_when_idle(seconds(1))
}

#[test]
fn advancing_time_has_the_same_effect_as_a_record_with_an_unused_key() {
    for seed in 0..OPERATORS * 10 {
        let topology = topology(|builder, a, b| {
            builder.event_time(idle());
            buffering_operator(seed % OPERATORS, builder, &a, &b)
        });
        let (advanced, piped, mut results) = (driver_after(&topology, &[]), driver_after(&topology, &[]), 0);
        for (n, part) in events(seed, 3).chunks(5).enumerate() {
            let time = part[0].2;
            advanced.advance_stream_time(time).unwrap();
            pipe(&piped, &[("a", format!("unused {n}"), time)]);
            let mut expected = read(&piped, "out");
            expected.retain(|(key, _)| key.starts_with('k'));
            results += expected.len();
            assert_eq!(read(&advanced, "out"), expected, "seed {seed}, part {n}");
            pipe(&advanced, &part[1..]);
            pipe(&piped, &part[1..]);
        }
        assert!(results > 0, "seed {seed}");
    }
}

#[test]
fn final_results_equal_the_last_updates_for_any_store_cache_and_emit_interval() {
    for seed in 0..128 {
        let store = || {
            if seed & 4 == 0 {
                Materialized::new()
            } else {
                Materialized::new().in_memory()
            }
        };
        let counting =
            |emit| topology(|_, a, b| keyed_by_window(&count(seed % 4, &a.merge(&b).group_by_key(), emit, store())));
        let (events, finals) = (events(seed, 3), counting(EmitStrategy::OnWindowClose));
        let driver = TopologyTestDriver::builder(&finals).emit_interval(seconds(seed & 8));
        let driver = driver
            .cache_bytes(if seed & 16 == 0 { 0 } else { 1 << 20 })
            .build()
            .unwrap();
        pipe(&driver, &events);
        driver.finish().unwrap();
        let updates = read(&driver_after(&counting(EmitStrategy::OnWindowUpdate), &events), "out");
        assert_eq!(sorted(read(&driver, "out")), latest(updates), "seed {seed}");
    }
}

#[test]
fn an_outer_join_emits_exactly_the_pairs_and_the_unmatched_records() {
    for seed in 0..60 {
        let events = events(seed, 3);
        let topology = topology(|builder, a, b| {
            builder.event_time(if seed % 2 == 0 { idle() } else { EventTime::default() });
            buffering_operator(9, builder, &a, &b)
        });
        let driver = driver_after(&topology, &events);
        let is_match =
            |l: &Event, r: &Event| (l.0, r.0) == ("a", "b") && l.1 == r.1 && (-30..=90).contains(&(r.2 - l.2));
        let now = events.iter().map(|e| e.2).max().unwrap() + 40;
        driver.advance_stream_time(now).unwrap();
        let mut expected = Rows::new();
        for e in &events {
            expected.extend(
                events
                    .iter()
                    .filter(|r| is_match(e, r))
                    .map(|r| (e.1.clone(), e.2 + r.2)),
            );
            let (ahead, absent) = if e.0 == "a" { (90, 1) } else { (30, 2) };
            if e.2 + ahead + 25 < now && !events.iter().any(|o| is_match(e, o) || is_match(o, e)) {
                expected.push((e.1.clone(), e.2 + absent));
            }
        }
        assert_eq!(sorted(read(&driver, "out")), sorted(expected), "seed {seed}");
    }
}

#[test]
fn advancing_stream_time_does_not_make_upstream_buffered_results_late() {
    for kind in 0..OPERATORS {
        let topology = topology(|builder, a, b| {
            let grouped = buffering_operator(kind, builder, &a, &b).group_by(|_, _| "all".to_owned());
            keyed_by_window(
                &grouped
                    .windowed_by(TimeWindows::of(millis(10)))
                    .emit(EmitStrategy::OnWindowClose)
                    .count(),
            )
        });
        let events = [("a", "k".to_owned(), 1_000)];
        let (stepped, finished) = (driver_after(&topology, &events), driver_after(&topology, &events));
        (1_000..1_300).for_each(|time| stepped.advance_stream_time(time).unwrap());
        finished.finish().unwrap();
        let results = read(&stepped, "out");
        assert_eq!((results.len(), stepped.dropped_records()), (1, 0), "operator {kind}");
        assert_eq!(read(&finished, "out"), results, "operator {kind}");
    }
}

#[test]
fn the_wall_clock_of_the_driver_closes_idle_windows() {
    let topology = topology(|builder, a, b| {
        builder.event_time(idle());
        buffering_operator(0, builder, &a, &b)
    });
    let driver = driver_after(&topology, &[("a", "k".to_owned(), 0)]);
    for (by, results) in [(1_099, 0), (1, 1)] {
        driver.advance_wall_clock(millis(by)).unwrap();
        assert_eq!(read(&driver, "out").len(), results);
    }
}

#[test]
fn a_failing_joiner_drops_only_its_own_result() {
    let topology = topology(|_, a, b| a.left_join_stream(&b, |l, _| 10 / l, JoinWindows::of(millis(10))));
    let driver = driver_with(&topology, continuing());
    pipe(&driver, &[0, 1].map(|time| ("a", "k".to_owned(), time)));
    driver.finish().unwrap();
    assert_eq!(
        (read(&driver, "out"), driver.dropped_records()),
        (vec![("k".to_owned(), 10)], 1)
    );
}

/// Each record has its own key, so it must appear either in the results or among the late records.
#[test]
fn each_record_is_either_in_a_result_or_late() {
    for seed in 0..70 {
        let topology = topology(|_, a, b| match seed % 7 {
            kind @ 0..4 => {
                let grouped = a.merge(&b).group_by(|key, _| key.clone());
                grouped.late("late").to("late");
                keyed_by_window(&count(kind, &grouped, EmitStrategy::OnWindowClose, Materialized::new()))
            }
            4 => {
                let (a, b) = (a.group_by_key(), b.group_by_key());
                a.late("late-a").merge(&b.late("late-b")).to("late");
                let both = a.cogroup(|_, _, n: i64| n + 1).cogroup(&b, |_, _, n| n + 1);
                keyed_by_window(&both.windowed_by(TimeWindows::of(millis(100))).aggregate(|| 0))
            }
            kind => {
                let a = if kind == 5 {
                    a
                } else {
                    a.select_key(|key, _| key.clone())
                };
                let mut joined = StreamJoined::new();
                let (left, right) = joined.late("late", &a, &b);
                left.merge(&right).to("late");
                a.try_outer_join_stream_with(&b, |_, _, _| Ok::<_, BoxError>(1), JoinWindows::of(millis(50)), joined)
            }
        });
        let events = events(seed, 40).into_iter().enumerate();
        let events: Vec<Event> = events
            .map(|(n, (topic, _, time))| (topic, format!("<{n}>"), time))
            .collect();
        let driver = driver_after(&topology, &events);
        driver.finish().unwrap();
        let (results, late) = (read(&driver, "out"), read(&driver, "late"));
        let missing = events
            .into_iter()
            .filter(|(_, key, _)| !results.iter().any(|(k, _)| k.starts_with(key)));
        assert_eq!(
            late,
            missing.map(|(_, key, time)| (key, time)).collect::<Rows>(),
            "seed {seed}"
        );
        assert!(!late.is_empty() && !results.is_empty(), "seed {seed}");
    }
}

#[test]
fn counted_and_late_records_add_up_to_the_input() {
    for seed in 0..120 {
        let topology = topology(|_, a, b| {
            let (grouped, emit) = (a.merge(&b).group_by_key(), EmitStrategy::OnWindowClose);
            grouped.late("late").to("late");
            let store = match seed % 3 {
                0 => Materialized::new(),
                1 => Materialized::new().in_memory(),
                _ => Materialized::new().retention(days(1)),
            };
            keyed_by_window(&match seed % 2 {
                0 => count(0, &grouped, emit, store),
                _ => grouped
                    .windowed_by(SessionWindows::of(millis(40)))
                    .emit(emit)
                    .count_with(store),
            })
        });
        let driver = driver_after(&topology, &events(seed, 15));
        driver.finish().unwrap();
        let counted: i64 = read(&driver, "out").iter().map(|(_, n)| n).sum();
        let all = usize::try_from(counted).unwrap() + read(&driver, "late").len();
        assert_eq!((all, driver.dropped_records()), (60, 0), "seed {seed}");
    }
}

#[test]
fn unordered_close_when_idle_and_unconnected_late_streams_are_rejected() {
    let error = |define: fn(&StreamsBuilder, Stream)| {
        let builder = StreamsBuilder::like_kafka_streams();
        builder.event_time(idle());
        define(&builder, builder.stream("a"));
        builder.build().err().unwrap().to_string()
    };
    let repartitioned = error(|builder, a| buffering_operator(0, builder, &a.repartition(), &a).to("out"));
    assert!(repartitioned.contains("EventTime::ordered()"), "{repartitioned}");
    let looped = error(|builder, a| buffering_operator(0, builder, &a, &a).to("a"));
    assert!(looped.contains("unordered topic a"), "{looped}");
    let unused = error(|_, a| a.group_by_key().late("late").to("late"));
    assert!(unused.contains("no windowed aggregation"), "{unused}");
}
