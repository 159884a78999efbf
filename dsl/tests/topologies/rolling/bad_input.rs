//! Tests `rolling` with invalid numbers, invalid feature definitions, extreme timestamps and corrupt store rows.

use millstream_dsl::{driver::DriverError, engine::ProcessErrorKind, prelude::*};

use super::{Changelogs, Random, pipe_one, rolling};
use crate::support::{driver_with, input, with_dead_letters};

pub(super) fn dead_letter_driver(topology: &Topology) -> TopologyTestDriver {
    driver_with(topology, with_dead_letters("dead"))
}

pub(super) fn feature_error(error: DriverError) -> Option<FeatureError> {
    let DriverError::Process(error) = error else {
        return None;
    };
    error.source?.downcast_ref().cloned()
}

#[test]
fn a_rejected_record_has_a_typed_error_and_is_not_counted() {
    let mut f = Rolling::<i64>::named("f");
    let [values] = f.distinct("text", [days(1)], |n| {
        "x".repeat(*n as usize % 2_000 * usize::from(*n < 2_000))
    });
    let [sum] = f.sum("cents", [days(1)], |n| *n);
    f.sum("ratio", [days(1)], |n| {
        *[0.0, f64::MAX, f64::NAN, f64::INFINITY]
            .get(*n as usize)
            .unwrap_or(&0.0)
    });
    let topology = rolling(f, move |r| {
        assert_ne!(r[sum], 13);
        format!("{} {}", r[sum], r[values])
    });
    for (value, expected) in [
        (1, Some(FeatureError::Overflow("ratio".into()))),
        (2, Some(FeatureError::NotFinite("ratio".into()))),
        (3, Some(FeatureError::NotFinite("ratio".into()))),
        (i64::MAX, Some(FeatureError::Overflow("cents".into()))),
        (1_025, Some(FeatureError::TooLong("text".into()))),
        (12, None),
    ] {
        let driver = TopologyTestDriver::new(&topology).unwrap();
        pipe_one(&driver, "a", 1, 0);
        assert_eq!(
            feature_error(driver.pipe_at("in", "a".to_owned(), value, 1).unwrap_err()),
            expected
        );
        let driver = dead_letter_driver(&topology);
        let results = [1, value, 5].map(|value| pipe_one(&driver, "a", value, 0).unwrap_or_default());
        assert_eq!(results, ["1 1", "", "6 2"]);
        assert_eq!((driver.dropped_records(), driver.produced_to("dead").len()), (1, 1));
    }
}

#[test]
fn an_overflow_rejects_the_record_even_if_it_is_not_emitted() {
    for values in [[i64::MAX, 1, 0], [-1, -1, 0]] {
        let mut f = Rolling::<i64>::named("f").emit_if(|n| *n == 0);
        let [count] = f.count("count", [days(1)]);
        f.sum("cents", [days(1)], |n| (*n > 0).then_some(*n));
        f.mean("ratio", [days(1)], |n| (*n < 0).then_some(f64::MAX));
        let driver = dead_letter_driver(&rolling(f, move |r| r[count].to_string()));
        let results = values.map(|value| pipe_one(&driver, "a", value, 0).unwrap_or_default());
        assert_eq!(results, ["", "", "2"]);
        assert_eq!(driver.produced_to("dead").len(), 1);
    }
}

#[test]
fn extreme_numbers_times_and_horizons_are_exact() {
    let forever = std::time::Duration::MAX;
    let mut f = Rolling::<i64>::named("f").grace(forever).tiles(days(1), days(1));
    let ([sum], [all, now]) = (
        f.sum("sum", [forever], |n| *n),
        f.distinct("values", [forever, millis(0)], |n| *n),
    );
    let driver = TopologyTestDriver::new(&rolling(f, move |r| format!("{} {} {}", r[sum], r[all], r[now]))).unwrap();
    assert_eq!(pipe_one(&driver, "a", i64::MIN, 0).unwrap(), "-9223372036854775808 1 1");
    assert_eq!(pipe_one(&driver, "a", i64::MAX, i64::MAX).unwrap(), "-1 2 1");
    assert_eq!(pipe_one(&driver, "a", i64::MAX, 7).unwrap(), "-1 2 1");
}

#[test]
fn invalid_definitions_fail_to_build() {
    for (names, tile, message) in [
        (&[][..], 1, "at least one feature"),
        (&["a", "a"], 1, "named `a`"),
        (&["a"], 0, "tiles"),
    ] {
        let mut f = Rolling::<i64>::named("f").tiles(millis(tile), days(1));
        for name in names {
            f.count(name, [days(1)]);
        }
        let builder = StreamsBuilder::like_kafka_streams();
        input::<i64>(&builder).group_by_key().rolling(f, |n, _| *n).to("out");
        assert!(builder.build().err().unwrap().to_string().contains(message));
    }
}

#[test]
fn a_feature_of_another_operator_and_an_expired_query_time_are_errors() {
    let [foreign] = Rolling::<i64>::named("other").count("count", [millis(10)]);
    let mut f = Rolling::<i64>::named("f").grace(millis(5));
    let ([count], query) = (f.count("count", [millis(10)]), f.queryable::<String>());
    let driver = TopologyTestDriver::new(&rolling(f, move |r| {
        r[if r[count] > 1 { foreign } else { count }].to_string()
    }))
    .unwrap();
    assert_eq!(
        [0, 100, 94].map(|time| pipe_one(&driver, "a", 0, time).is_some()),
        [true, true, false]
    );
    assert_eq!(driver.dropped_records(), 1);
    assert!(
        driver
            .query_as_of(&query, &"a".to_owned(), 3)
            .unwrap_err()
            .to_string()
            .contains("expired")
    );
    assert!(
        driver
            .pipe_at("in", "a".to_owned(), 0i64, 100)
            .unwrap_err()
            .to_string()
            .contains("another `Rolling`")
    );
}

#[test]
fn corrupt_rows_cause_no_panic() {
    let mut f = Rolling::<i64>::named("f").grace(millis(5)).tiles(millis(2), millis(40));
    let horizons = [millis(40), millis(90)];
    let _ = (
        f.sum("a", horizons, |n| *n),
        f.mean("b", horizons, |n| *n),
        f.distinct("c", horizons, |n| *n),
    );
    let query = f.queryable::<String>();
    let (topology, mut intact) = (rolling(f, |_| String::new()), Changelogs::default());
    let first = intact.start(&topology).unwrap();
    (0..127).for_each(|time| drop(pipe_one(&first, "a", time % 2, time)));
    intact.append(&first.produced());
    for mut random in (0..200).map(Random) {
        let mut changelogs = Changelogs(intact.0.clone());
        let (row, _) = changelogs
            .0
            .values_mut()
            .nth(random.int_below(intact.0.len() as i64) as usize)
            .unwrap();
        let (at, byte) = (
            random.int_below(row.len() as i64 + 1) as usize,
            random.pick(&[0, 1, 0x7f, 0x80, 0xff]),
        );
        match random.int_below(4) {
            0 => row.truncate(at),
            _ => row
                .iter_mut()
                .skip(at)
                .take(random.pick(&[1, 9]))
                .for_each(|old| *old = byte),
        }
        let driver = changelogs.start(&topology).unwrap();
        let _ = driver.query(&query, &"a".to_owned());
        let result = [124, 160, 900]
            .into_iter()
            .try_for_each(|time| driver.pipe_at("in", "a".to_owned(), 1i64, time));
        assert!(
            !matches!(&result, Err(DriverError::Process(e)) if e.kind == ProcessErrorKind::Panic),
            "{result:?}"
        );
    }
}
