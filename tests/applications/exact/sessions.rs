//! The sessions of a key never overlap, however late its records are.
use millstream::prelude::*;
use proptest::prelude::*;

use super::implied::exact;
use crate::support::site::{DAY, MINUTE, topology};

const START: i64 = 20_000 * DAY;
const GAP: i64 = 5;

#[derive(Clone, Copy, Debug)]
enum Emit {
    OnClose,
    Suppressed,
    Updates,
}

/// Writes the sessions of Ann to `out`, with the key `START END` in minutes.
fn define(builder: &StreamsBuilder, emit: Emit, store: Materialized<String, i64>) {
    let windows = SessionWindows::of(minutes(GAP as u64)).grace(minutes(1));
    let sessions = builder.stream::<String, i64>("in").group_by_key().windowed_by(windows);
    let counts = match emit {
        Emit::OnClose => sessions.emit(EmitStrategy::OnWindowClose).count_with(store),
        Emit::Suppressed => sessions
            .count_with(store)
            .suppress(Suppressed::until_window_closes(BufferConfig::unbounded())),
        Emit::Updates => sessions.count_with(store),
    };
    let minute = |time: i64| (time - START) / MINUTE;
    let own = counts.to_stream().filter(|session, _| session.key == "ann");
    let span = move |window: &Window| format!("{} {}", minute(window.start), minute(window.end));
    own.map(move |session, count| (span(&session.window), count.unwrap_or(0)))
        .to("out");
}

/// Returns Ann's remaining sessions as (start, end, count), and the number of dropped records.
fn run(topology: &Topology, clicks: &[(&str, i64)]) -> (Vec<(i64, i64, i64)>, u64) {
    let driver = TopologyTestDriver::new(topology).unwrap();
    for (key, minute) in clicks {
        driver
            .pipe_at("in", (*key).to_owned(), 1_i64, START + minute * MINUTE)
            .unwrap();
    }
    driver.finish().unwrap();
    let mut sessions = Vec::new();
    for (span, count) in driver.read::<String, i64>("out").unwrap() {
        let (start, end) = span.split_once(' ').unwrap();
        let span: (i64, i64) = (start.parse().unwrap(), end.parse().unwrap());
        sessions.retain(|(start, end, _)| (*start, *end) != span);
        sessions.extend((count > 0).then_some((span.0, span.1, count)));
    }
    sessions.sort_unstable();
    (sessions, driver.dropped_records())
}

fn sessions(emit: Emit, clicks: &[(&str, i64)]) -> (Vec<(i64, i64, i64)>, u64) {
    run(&exact(|builder| define(builder, emit, Materialized::new())), clicks)
}

/// Bob's click closes Ann's session. Her next two clicks belong to it, and are later than the grace period.
const AFTER_CLOSE: [(&str, i64); 5] = [("ann", 0), ("ann", 2), ("bob", 9), ("ann", 4), ("ann", 1)];

#[test]
fn a_record_next_to_a_closed_session_is_late() {
    for emit in [Emit::OnClose, Emit::Suppressed, Emit::Updates] {
        assert_eq!(sessions(emit, &AFTER_CLOSE), (vec![(0, 2, 2)], 2), "{emit:?}");
    }
}

#[test]
fn the_same_records_extend_the_session_before_it_closes() {
    let clicks = [("ann", 0), ("ann", 2), ("ann", 4), ("ann", 1), ("bob", 9)];
    assert_eq!(sessions(Emit::OnClose, &clicks), (vec![(0, 4, 4)], 0));
}

#[test]
fn without_exact_such_a_record_starts_another_session() {
    let ordered = topology(|builder| {
        builder.event_time(EventTime::ordered());
        define(builder, Emit::OnClose, Materialized::new());
    });
    assert_eq!(run(&ordered, &AFTER_CLOSE), (vec![(0, 2, 2), (1, 4, 2)], 0));
}

#[test]
fn a_long_session_does_not_grow_back_into_one_that_has_expired() {
    let long = (8..=60).step_by(4).map(|minute| ("ann", minute));
    let late = [("ann", 30), ("ann", 4), ("ann", 1)];
    let clicks = Vec::from_iter([("ann", 0), ("ann", 2)].into_iter().chain(long).chain(late));
    assert_eq!(sessions(Emit::OnClose, &clicks), (vec![(0, 2, 2), (8, 60, 15)], 2));
    // A longer retention shows that no closed session is in the way.
    let retained = exact(|builder| define(builder, Emit::OnClose, Materialized::new().retention(hours(2))));
    assert_eq!(run(&retained, &clicks[2..]), (vec![(1, 60, 17)], 0));
}

#[test]
fn a_record_next_to_a_closed_session_goes_to_the_stream_of_late_records() {
    let topology = exact(|builder| {
        let windows = SessionWindows::of(minutes(5)).grace(minutes(1));
        let sessions = builder.stream::<String, i64>("in").group_by_key().windowed_by(windows);
        sessions.late("too-late").to("late");
        drop(sessions.count());
    });
    let driver = TopologyTestDriver::new(&topology).unwrap();
    for (key, minute) in AFTER_CLOSE {
        driver
            .pipe_at("in", key.to_owned(), minute, START + minute * MINUTE)
            .unwrap();
    }
    let late = driver
        .output("late", StringSerde, I64Serde)
        .unwrap()
        .read_values()
        .unwrap();
    assert_eq!((late, driver.dropped_records()), (vec![4, 1], 0));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn sessions_are_a_gap_apart_and_each_record_is_in_one_or_counted(
        steps in prop::collection::vec((0..8_i64, prop_oneof![Just(0), 0..30_i64]), 1..40),
    ) {
        let mut now = 30;
        let clicks = Vec::from_iter(steps.iter().map(|(step, delay)| {
            now += step;
            ("ann", now - delay)
        }));
        let (found, dropped) = sessions(Emit::OnClose, &clicks);
        prop_assert!(found.windows(2).all(|pair| pair[1].0 - pair[0].1 > GAP), "{found:?}");
        let counted: i64 = found.iter().map(|(_, _, count)| count).sum();
        prop_assert_eq!(counted as u64 + dropped, clicks.len() as u64);
    }
}
