//! Tests results emitted later than their input, such as the final result of a window. If processing such a result
//! fails, the dead letter must have the key, partition and timestamp of the result, not of the current input.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

use millstream_dsl::{driver::TopologyTestDriver, prelude::*, topology::Topology};

use crate::support::{topology, with_dead_letters};

const MINUTE: i64 = 60_000;
const HOUR: i64 = 60 * MINUTE;

/// Fails on a negative value.
fn reject_negative(stream: &KStream<String, i64>) -> KStream<String, i64> {
    stream.try_map_values(|n| if *n >= 0 { Ok(*n) } else { Err("negative") })
}

fn driver_with_dead_letters(topology: &Topology) -> TopologyTestDriver {
    let driver = TopologyTestDriver::builder(topology).handlers(with_dead_letters("dead"));
    driver.emit_interval(millis(0)).build().unwrap()
}

/// Checks that the only dead letter has the key `card-17`, partition 0 and this timestamp.
fn assert_dead_letter(driver: &TopologyTestDriver, timestamp: i64) {
    let [letter] = &driver.produced_to("dead")[..] else {
        panic!("expected exactly one dead letter")
    };
    let partition = letter
        .headers
        .iter()
        .find(|header| &*header.key == "__streams.errors.partition");
    let partition = partition.and_then(|header| header.value.as_deref());
    assert_eq!(
        (letter.key.as_deref(), partition, letter.timestamp),
        (Some(&b"card-17"[..]), Some(&b"0"[..]), Some(timestamp))
    );
}

/// The operators in `results` buffer a negative value of `card-17`. A valid record of `card-42` then advances stream
/// time, so the value is emitted and fails validation. Asserts that the dead letter belongs to `card-17`.
fn assert_own_dead_letter(timestamp: i64, results: fn(&KStream<String, i64>) -> KStream<String, i64>) {
    let driver = driver_with_dead_letters(&topology(|builder| {
        reject_negative(&results(&builder.stream("in"))).to("out")
    }));
    driver.pipe_at("in", "card-17".to_owned(), -5_i64, 3).unwrap();
    driver.pipe_at("in", "card-42".to_owned(), 7_i64, HOUR).unwrap();
    assert_dead_letter(&driver, timestamp);
}

fn totals(windows: &KTable<Windowed<String>, i64>) -> KStream<String, i64> {
    windows
        .to_stream()
        .map(|window, sum| (window.key.clone(), sum.unwrap_or(0)))
}

#[test]
fn the_dead_letter_of_a_final_result_is_not_the_record_that_closed_the_window() {
    assert_own_dead_letter(3, |input| {
        let windows = input.group_by_key().windowed_by(TimeWindows::of(minutes(1)));
        totals(&windows.emit(EmitStrategy::OnWindowClose).reduce(|sum, n| sum + n))
    });
}

#[test]
fn the_dead_letter_of_a_final_session_names_its_key() {
    assert_own_dead_letter(3, |input| {
        let windows = input.group_by_key().windowed_by(SessionWindows::of(minutes(1)));
        totals(&windows.emit(EmitStrategy::OnWindowClose).reduce(|sum, n| sum + n))
    });
}

#[test]
fn the_dead_letter_of_a_suppressed_update_names_its_key() {
    assert_own_dead_letter(3, |input| {
        let limit = Suppressed::until_time_limit(minutes(1), BufferConfig::unbounded());
        input
            .to_table()
            .suppress(limit)
            .to_stream()
            .map_values(|n| n.unwrap_or(0))
    });
}

#[test]
fn the_dead_letter_of_an_unmatched_record_names_its_key() {
    assert_own_dead_letter(3, |input| {
        input.left_join_stream(&input.filter(|_, _| false), |n, _| *n, JoinWindows::of(minutes(1)))
    });
}

#[test]
fn a_joiner_failure_on_an_unmatched_record_does_not_drop_the_next_record() {
    assert_own_dead_letter(3, |input| {
        let joiner = |n: &i64, _: Option<&i64>| if *n < 0 { panic!("negative") } else { *n };
        input.left_join_stream(&input.filter(|_, _| false), joiner, JoinWindows::of(minutes(1)))
    });
}

#[test]
fn the_dead_letter_of_an_expired_row_names_its_key() {
    assert_own_dead_letter(MINUTE + 3, |input| {
        let rows = input.to_table_with(Materialized::named("rows").ttl(minutes(1)));
        rows.to_stream().map_values(|n| n.map_or(-1, i64::abs))
    });
}

/// A timer whose callback fails is deleted. The dead letter is then the only evidence of the timer.
#[test]
fn the_dead_letter_of_a_timer_names_its_key() {
    let driver = driver_with_dead_letters(&topology(|builder| {
        let payments = builder.stream::<String, i64>("in");
        let overdue = payments.try_process_keyed::<i64, i64>("open", |_, event, out| match event {
            KeyedEvent::Record(_) => {
                out.timer_in("timeout", minutes(5));
                Ok(())
            }
            KeyedEvent::Timer(_) => Err("no exchange rate".into()),
        });
        overdue.to("out");
    }));
    driver.pipe_at("in", "card-17".to_owned(), 5_i64, 0).unwrap();
    driver.advance_stream_time(HOUR).unwrap();
    assert_dead_letter(&driver, 5 * MINUTE);
}
