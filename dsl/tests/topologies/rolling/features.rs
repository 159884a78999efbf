//! Compares rolling features with a model that filters all earlier records, and tests that work and state are bounded.
//!
//! A horizon is the length of time that a feature covers. The start of a horizon longer than `exact_up_to` is rounded
//! down to a multiple of `tile`.
use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use millstream_dsl::{internal::mutants, prelude::*};

use super::{Changelogs, Random, pipe_one, rolling, row_count};

#[derive(Clone, Copy, Debug)]
struct Settings {
    horizons: [i64; 3],
    grace: i64,
    tile: i64,
    exact_up_to: i64,
}

impl Settings {
    fn define(
        self,
    ) -> (
        Rolling<i64>,
        impl Fn(&Features) -> String + Copy + Send + Sync + 'static,
    ) {
        let ms = |n: i64| millis(n as u64);
        let mut f = Rolling::<i64>::named("f")
            .grace(ms(self.grace))
            .tiles(ms(self.tile), ms(self.exact_up_to));
        let all = self.horizons.map(ms);
        let (count, sum) = (f.count_if("even", all, |n| n % 2 == 0), f.sum("sum", all, |n| n * 100));
        let (min, max) = (
            f.min("min", all, |n| (*n > 0).then_some(*n)),
            f.max("max", all, |n| *n as f64 / 4.0),
        );
        let (mean, xor) = (f.mean("mean", all, |n| *n), f.fold("xor", all, |n| *n, |a, b| a ^ b));
        let (values, remainders) = (
            f.distinct("values", all, |n| *n),
            f.distinct("rest", [all[0]], |n| (*n > 0).then_some(n % 7)),
        );
        let show = move |r: &Features| {
            assert!(values.iter().all(|feature| r.is_complete(*feature)));
            let each = [0, 1, 2].map(|h| {
                (
                    r[count[h]],
                    r[sum[h]],
                    r[min[h]],
                    r[max[h]],
                    r[mean[h]],
                    r[xor[h]],
                    r[values[h]],
                )
            });
            format!("{each:?} {}", r[remainders[0]])
        };
        (f, show)
    }

    fn expected(self, records: &[(String, i64, i64)], key: &str, end: i64) -> String {
        let within = self.horizons.map(|horizon| {
            let tile = if horizon > self.exact_up_to { self.tile } else { 1 };
            let start = (end - horizon).div_euclid(tile) * tile;
            let records = records
                .iter()
                .filter(|(k, _, time)| start <= *time && *time <= end && k == key);
            records.map(|(_, n, _)| *n).collect::<Vec<_>>()
        });
        let remainders: BTreeSet<_> = within[0].iter().filter(|n| **n > 0).map(|n| n % 7).collect();
        let each = within.map(|all| {
            let sum: i64 = all.iter().sum();
            (
                all.iter().filter(|n| **n % 2 == 0).count(),
                sum * 100,
                all.iter().copied().filter(|n| *n > 0).min(),
                all.iter().max().map(|n| *n as f64 / 4.0),
                (!all.is_empty()).then(|| sum as f64 / all.len() as f64),
                all.iter().copied().reduce(|a, b| a ^ b),
                all.iter().collect::<BTreeSet<_>>().len(),
            )
        });
        format!("{each:?} {}", remainders.len())
    }
}

fn compare_with_model(seed: u64, records: usize) {
    let mut random = Random(seed);
    let settings = Settings {
        horizons: [
            random.int_below(60),
            random.int_below(records as i64 * 2),
            random.int_below(200),
        ],
        grace: random.pick(&[0, 5, 40, 150]),
        tile: random.pick(&[1, 2, 7, 50]),
        exact_up_to: random.pick(&[0, 60, 200]),
    };
    let (features, show) = settings.define();
    let query = features.queryable::<String>();
    let (topology, mut changelogs) = (rolling(features, show), Changelogs::default());
    let mut driver = changelogs.start(&topology).unwrap();
    let (step, spread, disorder) = (
        random.pick(&[2, 4, 12]),
        random.pick(&[3, 25, 400]),
        random.pick(&[1, 3, 40]),
    );
    let (mut accepted, mut now, mut clock) = (Vec::new(), 0, 0);
    for n in 0..records {
        now += if random.int_below(150) == 0 {
            random.int_below(500)
        } else {
            random.int_below(step)
        };
        let delay = if random.int_below(disorder) == 0 {
            random.int_below(settings.grace + 4)
        } else {
            0
        };
        let (key, value, time) = (
            random.key(),
            random.int_below(2 * spread) - spread,
            (now - delay).max(0),
        );
        clock = time.max(clock);
        let expected = (time >= clock - settings.grace).then(|| {
            accepted.push((key.clone(), value, time));
            settings.expected(&accepted, &key, time)
        });
        assert_eq!(
            pipe_one(&driver, &key, value, time),
            expected,
            "seed {seed}, record {n}, {settings:?}"
        );
        if random.int_below(10) == 0 {
            let (key, time) = (random.key(), (clock - settings.grace).max(0) + random.int_below(200));
            let found = driver.query_as_of(&query, &key, time).unwrap();
            let found = found.map_or_else(|| settings.expected(&[], "", 0), |r| show(&r));
            assert_eq!(
                found,
                settings.expected(&accepted, &key, time),
                "seed {seed}, query {n}, {settings:?}"
            );
        }
        if random.int_below(100) == 0 {
            driver = changelogs.restart(&driver, &topology);
        }
    }
    driver.advance_stream_time(clock + records as i64 * 3 + 500).unwrap();
    changelogs.append(&driver.produced());
    assert_eq!(
        (row_count(&driver, "f"), changelogs.0.len()),
        (1, 1),
        "only the catalog remains"
    );
}

#[test]
fn results_and_queries_equal_the_model_with_disorder_and_restarts() {
    (0..12).for_each(|seed| compare_with_model(seed, 300));
}

#[test]
fn the_model_detects_injected_bugs() {
    for bug in ["RollingSeesLaterRecords", "RollingTrimsWithinGrace"] {
        mutants::inject(Some(bug));
        let result = std::panic::catch_unwind(|| (0..12).for_each(|seed| compare_with_model(seed, 300)));
        mutants::inject(None);
        assert_eq!(result.is_err(), mutants::AVAILABLE, "{bug}");
    }
}

#[test]
fn a_hot_key_needs_few_merges_and_small_changelog_records() {
    let merges = Arc::new(AtomicUsize::new(0));
    let (mut f, counted) = (Rolling::<i64>::named("f").grace(millis(0)), merges.clone());
    let add = move |a: i64, b: &i64| {
        counted.fetch_add(1, Ordering::Relaxed);
        a + b
    };
    let ([count], [values]) = (
        f.fold("count", [millis(2_999)], |_| 1, add),
        f.distinct("values", [millis(2_999)], |n| *n),
    );
    let driver = TopologyTestDriver::new(&rolling(f, move |r| format!("{:?} {}", r[count], r[values]))).unwrap();
    for time in 0..4_000 {
        let expected = format!("Some({0}) {0}", 3_000.min(time + 1));
        assert_eq!(pipe_one(&driver, "hot", time, time), Some(expected));
        assert!(merges.swap(0, Ordering::Relaxed) < 80);
    }
    driver.for_each_produced(|record| assert!(record.value.unwrap_or_default().len() < 1_000));
    assert!(row_count(&driver, "f") < 3_220, "old values and pages are deleted");
}

#[test]
fn tiles_do_not_grow_with_the_number_of_records() {
    let mut f = Rolling::<i64>::named("f").grace(millis(5)).tiles(seconds(1), millis(0));
    let ([count], _) = (f.count("count", [days(1)]), f.distinct("values", [days(1)], |n| *n));
    let driver = TopologyTestDriver::new(&rolling(f, move |r| r[count].to_string())).unwrap();
    for time in 0..2_000 {
        assert_eq!(pipe_one(&driver, "a", time % 3, time), Some((time + 1).to_string()));
    }
    assert_eq!(row_count(&driver, "f"), 6, "catalog, index, head and three values");
}

#[test]
fn record_ignored_by_all_features_is_not_stored() {
    let mut f = Rolling::<i64>::named("f");
    let [labels] = f.count_if("labels", [days(1)], |n| *n == 0);
    let driver = TopologyTestDriver::new(&rolling(f, move |r| r[labels].to_string())).unwrap();
    for time in 0..500 {
        assert_eq!(
            pipe_one(&driver, "a", time % 100, time),
            Some((time / 100 + 1).to_string())
        );
    }
    assert_eq!(row_count(&driver, "f"), 3, "catalog, index and head");
}

#[test]
fn records_filtered_by_emit_if_still_count_towards_later_features() {
    for (has_distinct, tile) in [(false, 1), (false, 7), (true, 1), (true, 7)] {
        let mut f = Rolling::<i64>::named("f")
            .grace(millis(10))
            .tiles(millis(tile), millis(0));
        let (label, horizon) = (|n: &i64| (*n < 20).then_some(*n), [millis(150)]);
        let [sum] = f.sum("sum", horizon, label);
        let values = has_distinct.then(|| f.distinct("values", horizon, label)[0]);
        let show = move |r: &Features| format!("{} {:?}", r[sum], values.map(|values| r[values]));
        let topology = rolling(f.emit_if(|n| *n >= 15), show);
        let (mut changelogs, mut labels) = (Changelogs::default(), Vec::new());
        let mut driver = changelogs.start(&topology).unwrap();
        for n in 0..900_i64 {
            let (value, time) = (n * n * n % 41, 1_000 + n + n / 300 * 170 - n * n % 11);
            labels.extend(label(&value).map(|value| (time, value)));
            let times = (time - 150) / tile as i64 * tile as i64..=time;
            let recent = || {
                labels
                    .iter()
                    .filter(|(at, _)| times.contains(at))
                    .map(|(_, value)| *value)
            };
            let values = has_distinct.then(|| BTreeSet::from_iter(recent()).len());
            let expected = (value >= 15).then(|| format!("{} {values:?}", recent().sum::<i64>()));
            assert_eq!(pipe_one(&driver, "a", value, time), expected, "record {n}");
            if n % 250 == 0 {
                driver = changelogs.restart(&driver, &topology);
            }
        }
    }
}

#[test]
fn features_can_be_added_removed_and_reordered() {
    let version = |names: &[&str]| {
        let mut f = Rolling::<i64>::named("f");
        let features = names.iter().flat_map(|name| match *name {
            "values" => f.distinct(name, [millis(100)], |n| *n),
            _ => f.sum(name, [millis(100)], |n| *n),
        });
        let features: Vec<_> = features.collect();
        rolling(f, move |r| {
            format!(
                "{:?}",
                features.iter().map(|f| (r[*f], r.is_complete(*f))).collect::<Vec<_>>()
            )
        })
    };
    let mut changelogs = Changelogs::default();
    let driver = changelogs.start(&version(&["old", "kept", "values"])).unwrap();
    (0..40).for_each(|time| drop(pipe_one(&driver, "a", time % 2, time)));
    let driver = changelogs.restart(&driver, &version(&["new", "values", "kept"]));
    assert_eq!(
        pipe_one(&driver, "a", 5, 50).unwrap(),
        "[(5, false), (3, true), (25, true)]"
    );
    let driver = changelogs.restart(&driver, &version(&["old", "new"]));
    assert_eq!(pipe_one(&driver, "a", 1, 60).unwrap(), "[(1, false), (6, false)]");
    assert_eq!(pipe_one(&driver, "a", 1, 151).unwrap(), "[(2, false), (2, true)]");
}

#[test]
fn results_recover_after_restoring_a_partly_written_changelog() {
    let mut f = Rolling::<i64>::named("f").grace(millis(0));
    let ([count], [values]) = (
        f.count("count", [millis(19)]),
        f.distinct("values", [millis(19)], |n| *n),
    );
    let topology = rolling(f, move |r| format!("{} {}", r[count], r[values]));
    let first = Changelogs::default().start(&topology).unwrap();
    (0..38).for_each(|time| drop(pipe_one(&first, "a", time, time)));
    let log = first.produced_to("app-f-changelog");
    for length in log.len() - 36..log.len() {
        let mut changelogs = Changelogs::default();
        changelogs.append(&log[..length]);
        let driver = changelogs.start(&topology).unwrap();
        (25..75).for_each(|time| drop(pipe_one(&driver, "a", time, time)));
        assert_eq!(pipe_one(&driver, "a", 75, 75).unwrap(), "20 20");
        driver.advance_stream_time(200).unwrap();
        assert_eq!(row_count(&driver, "f"), 1);
    }
}

#[test]
fn late_stream_merges_with_results_without_shifting_generated_names() {
    for event_time in [EventTime::default(), EventTime::ordered()] {
        let builder = StreamsBuilder::like_kafka_streams();
        builder.event_time(event_time);
        let mut f = Rolling::<i64>::named("f").grace(millis(10));
        let [count] = f.count("count", [millis(100)]);
        let groups = builder.stream::<String, i64>("in").group_by(|_, _| "all".to_owned());
        let late = groups.late("late").map_values(|_| "late".to_owned());
        late.merge(&groups.rolling(f, move |_, r| r[count].to_string()))
            .to("out");
        let topology = builder.build().unwrap();
        assert!(topology.describe().contains("KSTREAM-MERGE-0000000003"));
        assert!(topology.plan().interleaving()[0].across_tasks);
        let driver = TopologyTestDriver::new(&topology).unwrap();
        assert_eq!(
            [50, 39, 40, 50].map(|time| pipe_one(&driver, "a", 0, time).unwrap()),
            ["1", "late", "1", "3"]
        );
        assert_eq!(driver.dropped_records(), 0);
    }
}

/// If the digest differs, then the format of the stored rows or the value of a result has changed.
#[test]
fn the_bytes_of_rows_and_results_match_the_recorded_digest() {
    let (mut features, show) = Settings {
        horizons: [30, 900, 200],
        grace: 40,
        tile: 7,
        exact_up_to: 200,
    }
    .define();
    let [inexact] = features.sum("inexact", [millis(900)], |n| *n as f64 / 7.0);
    let driver = TopologyTestDriver::new(&rolling(features, move |r| format!("{} {}", show(r), r[inexact]))).unwrap();
    let mut random = Random(1);
    for now in 40..1_500 {
        let (key, value, time) = (random.key(), random.int_below(50) - 25, now - random.int_below(40));
        driver.pipe_at("in", key, value, time).unwrap();
    }
    let records = driver.produced().into_iter();
    let bytes = records
        .flat_map(|record| [record.key, record.value])
        .flatten()
        .flatten();
    let digest = millstream_dsl::internal::fnv::extend(0, bytes);
    assert_eq!(digest, 12_539_644_252_384_821_313);
}
