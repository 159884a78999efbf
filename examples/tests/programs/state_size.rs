//! The state of the examples stops growing, although every day brings new keys.
use std::collections::BTreeMap;

use millstream::dsl::driver::DriverError;
use millstream::prelude::*;
use millstream_examples::recommendations::{self, CLICKS, Click};

use crate::payment_alerts;

type TestResult = Result<(), Box<dyn std::error::Error>>;
const DAY: i64 = 86_400_000;

/// Counts the rows of each store by compacting its changelog.
fn rows_per_store(driver: &TopologyTestDriver) -> Result<BTreeMap<String, usize>, DriverError> {
    let mut latest = BTreeMap::new();
    for record in driver
        .produced()
        .into_iter()
        .filter(|record| record.topic.ends_with("-changelog"))
    {
        latest.insert((record.topic, record.key), record.value.is_some());
    }
    let mut rows = BTreeMap::new();
    for ((topic, _), exists) in latest {
        *rows.entry(topic.to_string()).or_default() += usize::from(exists);
    }
    Ok(rows)
}

fn assert_bounded(
    topology: &Topology,
    days: i64,
    feed: fn(&TopologyTestDriver, i64) -> Result<(), DriverError>,
) -> TestResult {
    let driver = TopologyTestDriver::new(topology)?;
    (0..days).try_for_each(|day| feed(&driver, day))?;
    let before = rows_per_store(&driver)?;
    assert!(before.values().filter(|rows| **rows > 0).count() >= 4, "{before:?}");
    (days..2 * days).try_for_each(|day| feed(&driver, day))?;
    assert_eq!(rows_per_store(&driver)?, before);
    Ok(())
}

#[test]
#[cfg(feature = "schemas")]
fn decisions_expire_payments_devices_and_cards() -> TestResult {
    use millstream_examples::decisions::{self, CHARGEBACKS, Chargeback, PAYMENTS};
    assert_bounded(&decisions::topology()?, 130, |driver, day| {
        let payment = crate::decisions::payment(day.unsigned_abs(), &format!("device-{day}"));
        driver.pipe_at(PAYMENTS, format!("card-{day}"), payment, day * DAY)?;
        driver.pipe_at(
            CHARGEBACKS,
            day.to_string(),
            Chargeback { reason: String::new() },
            day * DAY + 1,
        )
    })
}

#[test]
fn recommendations_expire_people_and_items() -> TestResult {
    assert_bounded(&recommendations::topology()?, 370, |driver, day| {
        (0..4).try_for_each(|n| {
            let item = format!("item-{day}-{n}");
            driver.pipe_at(
                CLICKS,
                format!("person-{day}"),
                Click { item },
                day * DAY + n / 2 * DAY / 2 + n,
            )
        })
    })
}

#[test]
fn payment_alerts_expire_cards_and_payments() -> TestResult {
    assert_bounded(&payment_alerts::topology()?, 10, |driver, day| {
        driver.advance_wall_clock(days(1))?;
        for declined in [false, true] {
            let payment = payment_alerts::payment(&format!("card-{day}"), 100, declined, (day + 1) * DAY);
            driver.pipe("payments", format!("{day}-{declined}"), payment)?;
        }
        driver.pipe("confirmations", format!("{day}-false"), String::new())
    })
}
