//! The default grace period admits every record that a current result includes.
use std::time::Duration;

use millstream_dsl::prelude::*;

const MINUTE: i64 = 60_000;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;

/// Returns the card's total after the last of these payments, and how many were dropped.
fn total(mut features: Rolling<i64>, horizon: Duration, payments: &[(i64, i64)]) -> (i64, u64) {
    let [spent] = features.sum("spent", [horizon], |cents| *cents);
    let builder = StreamsBuilder::exact();
    let cards = builder.stream::<String, i64>("payments").group_by_key();
    cards.rolling(features, move |_, totals| totals[spent]).to("out");
    let driver = TopologyTestDriver::new(&builder.build().unwrap()).unwrap();
    for (cents, time) in payments {
        driver.pipe_at("payments", "card".to_owned(), *cents, *time).unwrap();
    }
    let last = driver.read::<String, i64>("out").unwrap().pop().unwrap().1;
    (last, driver.dropped_records())
}

/// A terminal was offline, and delivers a payment of 700 two hours late. Returns the total of 30 days after one more payment.
fn monthly_total(features: Rolling<i64>) -> i64 {
    total(features, days(30), &[(5, 10 * HOUR), (700, 8 * HOUR), (5, 11 * HOUR)]).0
}

#[test]
fn a_monthly_total_includes_a_payment_that_was_two_hours_late() {
    assert_eq!(monthly_total(Rolling::named("card")), 710);
}

#[test]
fn a_stated_grace_period_replaces_the_default() {
    assert_eq!(monthly_total(Rolling::named("card").grace(days(1))), 710);
    assert_eq!(monthly_total(Rolling::named("card").grace(hours(1))), 10);
}

#[test]
fn the_default_reaches_the_start_of_the_longest_horizon() {
    let payments = |now: i64, start: i64| [(1, now), (10, start), (100, start - 1), (1, now)];
    let exact = payments(40 * DAY, 10 * DAY);
    assert_eq!(total(Rolling::named("card"), days(30), &exact), (12, 1));
    let tiled = Rolling::named("card").tiles(days(1), hours(1));
    assert_eq!(total(tiled, days(30), &payments(41 * DAY - 1, 10 * DAY)), (12, 1));
}

#[test]
fn the_default_is_at_least_an_hour() {
    let payments = [(1, 2 * HOUR), (10, HOUR), (100, HOUR - 1), (1, 2 * HOUR)];
    assert_eq!(total(Rolling::named("card"), minutes(1), &payments), (2, 1));
}
