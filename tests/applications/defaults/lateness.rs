//! A source with a time of its own states how late its records can be.
use millstream::prelude::*;

use super::{Outcome, Site, TIMEOUT, assert_refused, card, exact, now, timed, yesterday};
use crate::support::site::SECOND;

/// Each second a limit changes, and two payments are made. Every other payment reaches Kafka 3 s late.
/// Returns how many of the 200 payments get the limit of their own second.
async fn payments_with_their_limit(payments: Consumed<String, i64>) -> Outcome<usize> {
    let (site, first) = (Site::new(1), yesterday());
    site.write(
        "customers",
        (0..100).map(|n| (card(0), first + n * SECOND, first + n * SECOND)),
    );
    let time = |n: i64| first + n * 500 + 100;
    let mut records = Vec::from_iter((0..200).map(|n| (card(0), time(n), time(n) + n % 2 * 3 * SECOND)));
    records.sort_by_key(|(_, _, arrival)| *arrival);
    site.write("payments", records);
    let topology = exact(|b| {
        let limits = b.table_with::<String, i64>("customers", "limits");
        b.stream(payments).join(&limits, |time, since| time - since).to("out");
    });
    site.run(topology).await?;
    Ok(site.output().iter().filter(|age| (0..SECOND).contains(*age)).count())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delayed_payment_does_not_see_a_later_row() {
    assert_refused(
        payments_with_their_limit(timed("payments")).await,
        "`.sort_within(seconds(5))`",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn payments_with_a_bound_get_the_row_of_their_time() {
    assert_eq!(
        payments_with_their_limit(timed("payments").sort_within(seconds(5))).await,
        Ok(200)
    );
}

/// A customer registers, and pays at once. The row comes through a connector, and reaches Kafka 5 s later.
async fn joined_with_a_delayed_row(customers: Consumed<String, i64>) -> Outcome<usize> {
    let site = Site::new(1);
    let topology = exact(|b| {
        let customers = b.table_with(customers.tombstone_time(|tombstone| tombstone.timestamp), "customers");
        b.stream::<String, i64>("payments")
            .join(&customers, |cents, _| *cents)
            .to("out");
    });
    let app = site.start(site.app(), topology).await?;
    app.until_running(TIMEOUT).await.unwrap();
    let time = now();
    site.write("payments", [(card(0), 5, time)]);
    tokio::time::sleep(seconds(5)).await;
    site.write("customers", [(card(0), time - 100, now())]);
    app.finish(TIMEOUT).await.unwrap();
    Ok(site.output().len())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_payment_finds_an_earlier_row_that_arrives_later() {
    assert_refused(
        joined_with_a_delayed_row(timed("customers")).await,
        "`.sort_within(seconds(5))`",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_with_a_bound_is_awaited() {
    assert_eq!(
        joined_with_a_delayed_row(timed("customers").sort_within(seconds(60))).await,
        Ok(1)
    );
}
