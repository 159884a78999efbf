//! Timers that are pending when the input ends, and the time that `process_keyed` sees.
use millstream::{
    prelude::*,
    replay::{MemoryInput, MemoryOutput, Replay},
};

use super::implied::exact;
use crate::support::site::{DAY, MINUTE, echo, topology, unconfirmed_payments, unwindowed};

const START: i64 = 20_000 * DAY;

type Stream = KStream<String, i64>;
/// A key, a value and the milliseconds after `START`.
type Row = (&'static str, i64, i64);

fn input(builder: &StreamsBuilder) -> Stream {
    builder.stream::<String, i64>("in")
}

/// Reports the total of each key every ten seconds, for ever.
fn periodic(stream: &Stream) -> Stream {
    stream.process_keyed("totals", |total: &mut i64, event, out| {
        match event {
            KeyedEvent::Record(amount) => *total += amount,
            KeyedEvent::Timer(_) => out.emit(*total),
        }
        out.set_timer("report", At::StreamTime(out.stream_time() + 10_000));
    })
}

/// Emits the total of a key 15 minutes after its last record.
fn delayed(stream: &Stream) -> Stream {
    stream.process_keyed("delayed", |total: &mut i64, event, out| match event {
        KeyedEvent::Record(amount) => {
            *total += amount;
            out.timer_in("emit", minutes(15));
        }
        KeyedEvent::Timer(_) => out.emit(std::mem::take(total)),
    })
}

fn driver_with(topology: &Topology, rows: &[Row]) -> TopologyTestDriver {
    let driver = TopologyTestDriver::new(topology).unwrap();
    for (key, value, time) in rows {
        driver.pipe_at("in", (*key).to_owned(), *value, START + time).unwrap();
    }
    driver
}

fn sorted_output(driver: &TopologyTestDriver) -> Vec<(String, i64, i64)> {
    let records = driver.output("out", StringSerde, I64Serde).unwrap().read_all().unwrap();
    let mut rows = Vec::from_iter(records.into_iter().map(|r| (r.key, r.value, r.timestamp_ms - START)));
    rows.sort();
    rows
}

fn replayed(replay: Replay, rows: &[Row]) -> Vec<(String, i64, i64)> {
    let rows = Vec::from_iter(
        rows.iter()
            .map(|(key, value, time)| ((*key).to_owned(), *value, START + time)),
    );
    let output = MemoryOutput::<String, i64>::new();
    let replay = replay
        .state_in_memory(true)
        .allow_async_calls()
        .input("in", MemoryInput::new(rows));
    assert_eq!(replay.output("out", output.clone()).run().unwrap().late, 0);
    let results = output.take().into_iter();
    let mut results = Vec::from_iter(results.map(|r| (r.key.unwrap(), r.value.unwrap(), r.timestamp - START)));
    results.sort();
    results
}

/// Checks the output of the driver and of replays that fire the pending timers.
#[track_caller]
fn check(topology: &Topology, rows: &[Row], expected: &[Row]) {
    let expected = Vec::from_iter(
        expected
            .iter()
            .map(|(key, value, time)| ((*key).to_owned(), *value, *time)),
    );
    let driver = driver_with(topology, rows);
    driver.finish_with_timers().unwrap();
    assert_eq!(
        (sorted_output(&driver), driver.dropped_records()),
        (expected.clone(), 0),
        "driver"
    );
    for partitions in [1, 3] {
        let replay = Replay::new(topology).partitions(partitions).fire_timers(true);
        assert_eq!(replayed(replay, rows), expected, "{partitions} partitions");
    }
}

/// Returns the exact topology, and one without ordering.
fn both(define: impl Fn(&StreamsBuilder)) -> [Topology; 2] {
    [exact(&define), topology(&define)]
}

const PAYMENTS: [Row; 4] = [("ann", 5, 0), ("bob", 7, 1_000), ("eve", 9, 2_000), ("eve", 0, 3_000)];

#[test]
fn pending_timers_fire_only_with_the_option() {
    for topology in both(|b| unconfirmed_payments(&input(b)).to("out")) {
        check(
            &topology,
            &PAYMENTS,
            &[("ann", 5, 15 * MINUTE), ("bob", 7, 15 * MINUTE + 1_000)],
        );
        let driver = driver_with(&topology, &PAYMENTS);
        driver.finish().unwrap();
        assert_eq!(sorted_output(&driver), []);
        assert_eq!(replayed(Replay::new(&topology), &PAYMENTS), []);
    }
}

#[test]
fn records_that_wait_to_be_sorted_set_their_timers_first() {
    let source = Consumed::<String, i64>::topic("in").sort_within(minutes(1));
    let topology = exact(|b| unconfirmed_payments(&b.stream(source)).to("out"));
    let rows = [("eve", 0, 3_000), ("eve", 9, 2_000), ("ann", 5, 0)];
    check(&topology, &rows, &[("ann", 5, 15 * MINUTE)]);
}

#[test]
fn a_periodic_timer_fires_once_even_beside_a_distant_one() {
    for topology in both(|b| {
        periodic(&input(b)).to("out");
        let distant = input(b).process_keyed("distant", |_: &mut i64, event, out| match event {
            KeyedEvent::Record(_) => out.timer_in("forget", days(3_650)),
            KeyedEvent::Timer(_) => out.emit(-1),
        });
        distant.to("forgotten");
    }) {
        check(&topology, &PAYMENTS[..2], &[("ann", 5, 10_000), ("bob", 7, 11_000)]);
    }
}

#[test]
fn timers_follow_windows_and_calls_and_their_results_reach_later_windows() {
    let totals = |stream: &Stream| {
        let windows = stream
            .group_by_key()
            .windowed_by(TimeWindows::of(hours(1)).grace(seconds(0)));
        unwindowed(&windows.emit(EmitStrategy::OnWindowClose).reduce(|total, n| total + n))
    };
    let chain = |b: &StreamsBuilder| {
        let overdue = echo(&unconfirmed_payments(&input(b))).select_key(|_, _| "all".to_owned());
        totals(&delayed(&totals(&overdue))).to("out");
    };
    check(&exact(chain), &PAYMENTS, &[("all", 12, 30 * MINUTE + 1_000)]);
    let rekeyed = |b: &StreamsBuilder| {
        let overdue = unconfirmed_payments(&input(b)).select_key(|key, _| key.to_uppercase());
        delayed(&overdue.repartition()).to("out");
    };
    for topology in both(rekeyed) {
        check(
            &topology,
            &PAYMENTS,
            &[("ANN", 5, 30 * MINUTE), ("BOB", 7, 30 * MINUTE + 1_000)],
        );
    }
}

#[test]
fn a_timer_can_move_or_cancel_a_pending_one() {
    let topology = exact(|b| {
        let fired = input(b).process_keyed("steps", |_: &mut i64, event, out| match event {
            KeyedEvent::Record(_) => (1..=3).for_each(|n| out.timer_in(&n.to_string(), seconds(n))),
            KeyedEvent::Timer(name) => {
                out.emit(name.parse::<i64>().unwrap());
                out.cancel_timer("2");
                if name == "1" {
                    out.timer_in("3", seconds(1));
                }
            }
        });
        fired.to("out");
    });
    check(&topology, &PAYMENTS[..1], &[("ann", 1, 1_000), ("ann", 3, 2_000)]);
}

#[test]
fn a_cycle_of_timers_ends() {
    let topology = exact(|b| {
        b.accept(Risk::Feedback);
        let again = unconfirmed_payments(&input(b));
        again.to("in");
        again.to("out");
    });
    check(&topology, &PAYMENTS[..1], &[("ann", 5, 15 * MINUTE)]);
}

#[test]
fn the_driver_sets_timers_as_usual_afterwards() {
    let driver = driver_with(&exact(|b| periodic(&input(b)).to("out")), &PAYMENTS[..1]);
    driver.finish_with_timers().unwrap();
    driver.pipe_at("in", "ann".to_owned(), 1_i64, START + 20_000).unwrap();
    driver.advance_stream_time(START + 40_000).unwrap();
    let times = Vec::from_iter(sorted_output(&driver).into_iter().map(|(_, _, time)| time));
    assert_eq!(times, [10_000, 30_000, 40_000]);
}

#[test]
fn a_period_from_stream_time_does_not_catch_up_after_an_old_record() {
    for topology in both(|b| periodic(&input(b)).to("out")) {
        let driver = driver_with(&topology, &[("ann", 5, 0), ("bob", 7, -30 * DAY)]);
        driver.advance_stream_time(START + 10_000).unwrap();
        assert_eq!(
            sorted_output(&driver),
            [("ann".to_owned(), 5, 10_000), ("bob".to_owned(), 7, 10_000)]
        );
    }
}

#[test]
fn stream_time_is_the_clock_of_all_partitions() {
    let topology = exact(|b| {
        let keys = input(b).select_key(|_, n| n.to_string());
        keys.process_keyed("time", |_: &mut i64, _, out| out.emit(out.stream_time() - START))
            .to("out");
    });
    let rows = Vec::from_iter((0..9).map(|n| ("ann".to_owned(), n, START + 900 - 100 * n)));
    let (input, output) = (MemoryInput::new(rows), MemoryOutput::<String, i64>::new());
    let replay = Replay::new(&topology)
        .partitions(3)
        .state_in_memory(true)
        .output("out", output.clone());
    replay
        .input("in", input.row_order(millstream::replay::RowOrder::Arrival))
        .run()
        .unwrap();
    assert_eq!(
        Vec::from_iter(output.take().iter().map(|row| row.value)),
        [Some(900); 9]
    );
}

#[test]
fn a_timer_that_another_postpones_still_fires() {
    let topology = exact(|b| {
        let orders = input(b).process_keyed("orders", |_: &mut i64, event, out| match event {
            KeyedEvent::Record(_) => {
                out.timer_in("remind", seconds(1));
                out.timer_in("cancel", seconds(2));
            }
            KeyedEvent::Timer("remind") => out.timer_in("cancel", seconds(5)),
            KeyedEvent::Timer(_) => out.emit(1_i64),
        });
        orders.to("out");
    });
    let (rows, expected) = ([("ann", 0, 0)], [("ann".to_owned(), 1, 6_000)]);
    let driver = driver_with(&topology, &rows);
    driver.finish_with_timers().unwrap();
    assert_eq!(sorted_output(&driver), expected);
    assert_eq!(replayed(Replay::new(&topology).fire_timers(true), &rows), expected);
}
