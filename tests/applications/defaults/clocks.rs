//! A time from another clock is refused.
use millstream::prelude::*;

use super::{Outcome, Site, assert_refused, card, exact, now, timed, yesterday};
use crate::support::site::{DAY, HOUR, MINUTE, SECOND};

/// Writes one final count for each key and minute.
fn count_by_minute(grouped: KGroupedStream<String, i64>) {
    let windows = grouped.windowed_by(TimeWindows::of(minutes(1)).grace(seconds(10)));
    let counts = windows
        .emit(EmitStrategy::OnWindowClose)
        .count_with("counts")
        .to_stream();
    counts.to_keyed_by(Produced::topic("out").named("out"), |minute| {
        format!("{}@{}", minute.key, minute.window.start)
    });
}

/// A job loads 100 customers of last week, in time order, and deletes the tenth meanwhile. All others pay a second after they registered.
async fn joined_after_a_deletion(customers: Consumed<String, i64>) -> Outcome<usize> {
    let (site, first, loaded) = (Site::new(1), yesterday() - 7 * DAY, now() - HOUR);
    let row = |n: i64| (n.to_string(), Some(first + n * MINUTE), loaded);
    site.write(
        "customers",
        (0..10)
            .map(row)
            .chain([("9".to_owned(), None, loaded)])
            .chain((10..100).map(row)),
    );
    site.write(
        "payments",
        (0..100)
            .filter(|n| *n != 9)
            .map(|n| (n.to_string(), 5, first + n * MINUTE + SECOND)),
    );
    let topology = exact(|b| {
        let customers = b.table_with(customers.sort_within(seconds(2)), "customers");
        b.stream::<String, i64>("payments")
            .join(&customers, |cents, _| *cents)
            .to("out");
    });
    site.run(topology).await?;
    Ok(site.output().len())
}

#[tokio::test(flavor = "multi_thread")]
async fn one_tombstone_does_not_hide_the_later_rows_of_a_backfill() {
    let remedy = "`.tombstone_time(|t| t.partition_time.max(0))`";
    assert_refused(joined_after_a_deletion(timed("customers")).await, remedy);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_states_the_time_of_its_tombstones_has_all_rows() {
    let customers = timed("customers").tombstone_time(|tombstone| tombstone.partition_time.max(0));
    assert_eq!(joined_after_a_deletion(customers).await, Ok(99));
}

/// There is one payment each second for ten minutes. Its field has the time in units of `unit_ms`.
async fn counts_by_minute(unit_ms: i64) -> Outcome<Vec<i64>> {
    let (site, first) = (Site::new(1), yesterday());
    site.write(
        "payments",
        (0..600).map(|n| (card(0), (first + n * SECOND) / unit_ms, first + n * SECOND)),
    );
    site.run(exact(|b| {
        count_by_minute(b.stream(timed("payments").sort_within(seconds(1))).group_by_key())
    }))
    .await?;
    Ok(site.output())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_in_seconds_is_not_taken_for_1970() {
    assert_refused(counts_by_minute(SECOND).await, "multiply it by 1_000");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_in_milliseconds_gives_each_minute_its_window() {
    assert_eq!(counts_by_minute(1).await, Ok(vec![60; 10]));
}
