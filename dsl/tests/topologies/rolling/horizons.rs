//! Horizons without the current record, with an open start and with a delay.
use millstream_dsl::prelude::*;

use super::{Changelogs, bad_input::dead_letter_driver, pipe_one, rolling};

/// `horizons.sql` has computed the expected rows.
#[test]
fn horizons_equal_the_window_frames_of_duckdb() {
    let (mut f, cents) = (Rolling::<i64>::named("f"), |cents: &i64| *cents);
    {
        let mut others = f.without_current();
        others.mean("mean", [days(1)], cents);
        others.std_dev("spread", [days(1)], cents);
        others.distinct("others", [days(1)], cents);
    }
    f.open_start().sum("open", [days(1)], cents);
    f.delayed(days(3)).max("max", [days(2)], cents);
    f.delayed(days(3)).distinct("values", [days(2)], cents);
    f.delayed(days(3)).quantile("median", 0.5, [days(2)], cents);
    f.delayed(days(1)).open_start().count("count", [days(1)]);
    let driver = TopologyTestDriver::new(&rolling(f, |r| serde_json::to_string(r).unwrap())).unwrap();
    let rows = Vec::from_iter(
        include_str!("horizons.csv")
            .lines()
            .map(|row| Vec::from_iter(row.split(','))),
    );
    assert!(rows.len() > 200);
    for row in &rows[1..] {
        let found = pipe_one(&driver, row[1], row[2].parse().unwrap(), row[0].parse().unwrap());
        let found: FeatureColumns = serde_json::from_str(&found.unwrap()).unwrap();
        for (name, expected) in rows[0].iter().zip(row).skip(3) {
            let difference = found.get(name).unwrap_or(-1.0) - expected.parse::<f64>().unwrap_or(-1.0);
            assert!(difference.abs() < 1e-9, "{name}: {found:?} instead of {row:?}");
        }
    }
}

#[test]
fn an_added_delayed_feature_is_complete_once_its_start_is_after_the_deployment() {
    let version = |name: &str| {
        let mut f = Rolling::<i64>::named("f");
        let [count] = f.delayed(millis(70)).count(name, [millis(30)]);
        rolling(f, move |r| format!("{} {}", r[count], r.is_complete(count)))
    };
    let mut changelogs = Changelogs::default();
    let driver = changelogs.start(&version("old")).unwrap();
    assert_eq!(pipe_one(&driver, "a", 0, 10).unwrap(), "0 true");
    let driver = changelogs.restart(&driver, &version("new"));
    let results = [20, 51, 120, 121].map(|time| pipe_one(&driver, "a", 0, time).unwrap());
    assert_eq!(results, ["0 false", "0 false", "1 false", "1 true"]);
}

#[test]
fn a_record_that_would_overflow_later_results_is_rejected_itself() {
    for delay in [0, 5] {
        let mut f = Rolling::<i64>::named("f");
        let [sum] = f.without_current().delayed(millis(delay)).sum("sum", [days(1)], |n| *n);
        let driver = dead_letter_driver(&rolling(f, move |r| r[sum].to_string()));
        let results =
            [(1, 0), (i64::MAX, 1), (2, 10)].map(|(n, time)| pipe_one(&driver, "a", n, time).unwrap_or_default());
        assert_eq!(results, ["0", "", "1"]);
    }
}

#[test]
fn a_delayed_distinct_count_recovers_from_a_partly_written_changelog() {
    let mut f = Rolling::<i64>::named("f").grace(millis(0));
    let [values] = f.delayed(millis(5)).distinct("values", [millis(19)], |n| *n);
    let topology = rolling(f, move |r| r[values].to_string());
    let first = Changelogs::default().start(&topology).unwrap();
    (0..50).for_each(|time| drop(pipe_one(&first, "a", time, time)));
    let log = first.produced_to("app-f-changelog");
    for length in log.len() - 45..log.len() {
        let mut changelogs = Changelogs::default();
        changelogs.append(&log[..length]);
        let driver = changelogs.start(&topology).unwrap();
        (30..90).for_each(|time| drop(pipe_one(&driver, "a", time, time)));
        assert_eq!(pipe_one(&driver, "a", 90, 90).unwrap(), "20");
    }
}
