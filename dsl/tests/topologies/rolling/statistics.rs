//! Compares the statistical features of `rolling`, and `preview`, with a model that keeps every record.
use millstream_dsl::prelude::*;

use super::{
    Changelogs, Random,
    bad_input::{dead_letter_driver, feature_error},
    pipe_one, rolling, row_count,
};
use crate::support::input;

const HALF_LIFE: i64 = 20;
const QUANTILE_ERROR: f64 = 0.0079;

#[derive(Clone, Copy, Debug)]
struct Settings {
    horizons: [i64; 2],
    grace: i64,
    tile: i64,
    exact_up_to: i64,
    last: usize,
    fraction: f64,
}

/// The features of one horizon, grouped by how precisely they are compared: `(last, since_previous, distinct)` exactly,
/// `[variance, std_dev, decayed_sum, decayed_mean]` up to rounding errors, and the quantile up to `QUANTILE_ERROR`.
type Results = ((Vec<i64>, Option<i64>, i64), [Option<f64>; 4], Option<f64>);

fn is_multiple_of_three(n: &i64) -> bool {
    n % 3 == 0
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
        let (last, gap) = (
            f.last("last", self.last, all, |n| *n),
            f.since_previous("gap", all, is_multiple_of_three),
        );
        let (variance, std_dev) = (
            f.variance("var", all, |n| *n),
            f.std_dev("sd", all, |n| (*n > 0).then_some(*n)),
        );
        let sum = f.decayed_sum("sum", ms(HALF_LIFE), all, |n| *n);
        let mean = f.decayed_mean("mean", ms(HALF_LIFE), all, |n| *n as f64);
        let quantile = f.quantile("quantile", self.fraction, all, |n| *n as f64 * 0.37);
        // With `distinct`, the records of one tile (time bucket) are stored as several entries, not in arrival order.
        let values = f.distinct("values", all, |n| (n % 2 == 0).then_some(n % 5));
        let show = move |r: &Features| {
            assert!(last.iter().all(|feature| r.is_complete(*feature)));
            let each = [0, 1].map(|h| -> Results {
                let floats = [r[variance[h]], r[std_dev[h]], Some(r[sum[h]]), r[mean[h]]];
                ((r[last[h]].clone(), r[gap[h]], r[values[h]]), floats, r[quantile[h]])
            });
            serde_json::to_string(&each).unwrap()
        };
        (f, show)
    }

    /// Computes the expected features at time `end`. `records` are the `(timestamp, value)` pairs of one key, in
    /// arrival order. `is_record_result` is true for the output of the last record, and false for an interactive query.
    fn expected(self, horizon: i64, records: &[(i64, i64)], end: i64, is_record_result: bool) -> Results {
        let tile = if horizon > self.exact_up_to { self.tile } else { 1 };
        let times = (end - horizon).div_euclid(tile) * tile..=end;
        let mut within: Vec<_> = records.iter().copied().filter(|(t, _)| times.contains(t)).collect();
        let others = within[..within.len() - usize::from(is_record_result)].iter();
        let gap = others
            .filter(|(_, n)| is_multiple_of_three(n))
            .map(|(t, _)| end - t)
            .min();
        within.sort_by_key(|(time, _)| *time);
        let mut numbers: Vec<_> = within.iter().map(|(_, n)| *n).collect();
        let last = numbers.iter().rev().take(self.last).copied().collect();
        let values = numbers.iter().filter(|n| *n % 2 == 0).map(|n| n % 5);
        let values = values.collect::<std::collections::BTreeSet<_>>().len() as i64;
        let decayed = |number: fn(i64) -> f64| -> f64 {
            let weight = |time: i64| 0.5_f64.powf((end - time) as f64 / HALF_LIFE as f64);
            within.iter().map(|(time, n)| number(*n) * weight(*time)).sum()
        };
        let positive: Vec<_> = numbers.iter().copied().filter(|n| *n > 0).collect();
        let floats = [
            variance(&numbers),
            variance(&positive).map(f64::sqrt),
            Some(decayed(|n| n as f64)),
            (!within.is_empty()).then(|| decayed(|n| n as f64) / decayed(|_| 1.0)),
        ];
        numbers.sort_unstable();
        let rank = (self.fraction * numbers.len() as f64).ceil() as usize;
        let quantile = numbers.get(rank.saturating_sub(1)).map(|n| *n as f64 * 0.37);
        ((last, gap, values), floats, quantile)
    }

    fn check(self, actual_json: &str, records: &[(i64, i64)], end: i64, is_record_result: bool, label: &str) {
        let is_near = |a: Option<f64>, b: Option<f64>, tolerance: f64| match a.zip(b) {
            Some((a, b)) => (a - b).abs() <= tolerance * b.abs() + 1e-7,
            None => a == b,
        };
        let actual: [Results; 2] = serde_json::from_str(actual_json).unwrap();
        for (actual, horizon) in actual.into_iter().zip(self.horizons) {
            let expected = self.expected(horizon, records, end, is_record_result);
            let are_near = (0..4).all(|n| is_near(actual.1[n], expected.1[n], 1e-10));
            assert!(
                actual.0 == expected.0 && are_near && is_near(actual.2, expected.2, QUANTILE_ERROR),
                "{label}, {self:?}, horizon {horizon}:\n{actual:?}\n{expected:?}"
            );
        }
    }
}

/// Returns the sample variance. Integer arithmetic keeps it exact until the final division.
fn variance(numbers: &[i64]) -> Option<f64> {
    let sum = |power: u32| numbers.iter().map(|n| i128::from(*n).pow(power)).sum::<i128>();
    let count = sum(0);
    (count > 1).then(|| (count * sum(2) - sum(1).pow(2)) as f64 / (count * (count - 1)) as f64)
}

fn compare_with_model(seed: u64, records: i64) {
    let mut random = Random(seed);
    let settings = Settings {
        horizons: [random.int_below(60), random.int_below(records * 2)],
        grace: random.pick(&[0, 5, 40, 150]),
        tile: random.pick(&[1, 2, 7, 50]),
        exact_up_to: random.pick(&[0, 60, 200]),
        last: random.pick(&[1, 3, 40]),
        fraction: random.pick(&[0.0, 0.5, 0.9, 1.0]),
    };
    let (features, show) = settings.define();
    let query = features.queryable::<String>();
    let (topology, mut changelogs) = (rolling(features, show), Changelogs::default());
    let mut driver = changelogs.start(&topology).unwrap();
    let (step, spread, disorder) = (
        random.pick(&[2, 4, 12]),
        random.pick(&[3, 50_000]),
        random.pick(&[1, 3, 40]),
    );
    let (mut accepted, mut now, mut clock) = (std::collections::BTreeMap::<String, Vec<_>>::new(), 0, 0);
    for n in 0..records {
        let label = format!("seed {seed}, record {n}");
        let longest_gap = if random.int_below(150) == 0 { 500 } else { step };
        now += random.int_below(longest_gap) * i64::from(seed % 4 != 3 || n % 30 == 0);
        let delay = random.int_below(settings.grace + 4) * i64::from(random.int_below(disorder) == 0);
        let (key, value, time) = (
            random.key(),
            random.int_below(2 * spread) - spread,
            (now - delay).max(0),
        );
        clock = time.max(clock);
        // Until the store has its first record, a preview reports every feature as incomplete.
        let preview = (random.int_below(4) == 0 && n > 0).then(|| driver.preview(&query, &key, &value, time));
        let result = pipe_one(&driver, &key, value, time);
        assert_eq!(result.is_some(), time >= clock - settings.grace, "{label}");
        if let Some(result) = result {
            let records = accepted.entry(key).or_default();
            records.push((time, value));
            settings.check(&result, records, time, true, &label);
            assert!(
                preview.is_none_or(|preview| show(&preview.unwrap()) == result),
                "{label}"
            );
        }
        if random.int_below(10) == 0 {
            let (key, time) = (random.key(), (clock - settings.grace).max(0) + random.int_below(200));
            let (found, records) = (
                driver.query_as_of(&query, &key, time).unwrap(),
                accepted.entry(key).or_default(),
            );
            let nothing = || serde_json::to_string(&[0, 0].map(|_| settings.expected(0, &[], 0, false))).unwrap();
            settings.check(&found.map_or_else(nothing, |r| show(&r)), records, time, false, &label);
        }
        if random.int_below(100) == 0 {
            driver = changelogs.restart(&driver, &topology);
        }
    }
    driver.advance_stream_time(clock + records * 3 + 500).unwrap();
    assert_eq!(row_count(&driver, "f"), 1, "only the catalog remains");
}

#[test]
fn results_previews_and_queries_equal_the_model_with_disorder_and_restarts() {
    let seeds = std::env::var("MILLSTREAM_ROLLING_SEEDS").map_or(12, |n| n.parse().unwrap());
    (0..seeds).for_each(|seed| compare_with_model(seed, 300));
}

#[test]
fn variance_of_large_numbers_does_not_lose_precision() {
    let mut f = Rolling::<i64>::named("f");
    let [feature] = f.variance("var", [millis(99)], |n| *n);
    let driver = TopologyTestDriver::new(&rolling(f, move |r| r[feature].unwrap_or(0.0).to_string())).unwrap();
    // The huge first number leaves the horizon at time 100. It must not leave a rounding error in later results.
    let numbers: Vec<_> = [i64::MAX]
        .into_iter()
        .chain((1..300).map(|n| 1_000_000_000 + n % 7))
        .collect();
    for (time, n) in numbers.iter().enumerate() {
        let result: f64 = pipe_one(&driver, "a", *n, time as i64).unwrap().parse().unwrap();
        if time >= 100 {
            let expected = variance(&numbers[time - 99..=time]).unwrap();
            assert!((result / expected - 1.0).abs() < 1e-6, "{result} {expected}");
        }
    }
}

#[test]
fn a_quantile_is_within_its_error_at_every_magnitude() {
    let mut f = Rolling::<i64>::named("f");
    let [feature] = f.quantile("q", 0.5, [millis(0)], |bits| f64::from_bits(*bits as u64));
    let driver = TopologyTestDriver::new(&rolling(f, move |r| r[feature].unwrap().to_string())).unwrap();
    let mut time = 0;
    let mut rounded = |x: f64| -> f64 {
        time += 1;
        pipe_one(&driver, "a", x.to_bits() as i64, time)
            .unwrap()
            .parse()
            .unwrap()
    };
    for x in (0..1_000)
        .map(|n| 2.4e-10 * (-1.068_f64).powi(n))
        .chain([1e19, 1.0 + 1.0 / 128.0])
    {
        assert!((rounded(x) / x - 1.0).abs() <= QUANTILE_ERROR, "{x}");
    }
    assert_eq!([0.0, 1e-300, 127.0, -3.0].map(rounded), [0.0, 0.0, 127.0, -3.0]);
}

#[test]
fn last_feature_has_one_typed_column_per_value() {
    let mut f = Rolling::<i64>::named("f");
    f.last("n", 2, [days(1)], |n| *n as f64);
    f.last("text", 2, [days(1)], |n| (*n > 1).then(|| n.to_string()));
    f.since_previous("gap", [days(1)], |_| true);
    let topology = rolling(f, |r| serde_json::to_string(r).unwrap());
    let row = |[a, b, c, d, e]: [&str; 5]| {
        format!(r#"{{"f_n_1d_1":{a},"f_n_1d_2":{b},"f_text_1d_1":{c},"f_text_1d_2":{d},"f_gap_1d":{e}}}"#)
    };
    let driver = TopologyTestDriver::new(&topology).unwrap();
    assert_eq!(
        pipe_one(&driver, "a", 1, 0),
        Some(row(["1.0", "null", "null", "null", "null"]))
    );
    assert_eq!(
        pipe_one(&driver, "a", 2, 9),
        Some(row(["2.0", "1.0", r#""2""#, "null", "9"]))
    );
    let sample = serde_json::to_string(&topology.feature_columns()).unwrap();
    assert_eq!(sample, row(["0.0", "0.0", r#""""#, r#""""#, "0"]));
}

#[test]
fn changing_the_length_or_half_life_resets_a_feature_but_changing_the_quantile_does_not() {
    let version = |n: usize, fraction: f64| {
        let (mut f, all) = (Rolling::<i64>::named("f"), [millis(100)]);
        let ([last], [quantile]) = (f.last("last", n, all, |n| *n), f.quantile("q", fraction, all, |n| *n));
        let [sum] = f.decayed_sum("sum", millis(n as u64), all, |n| *n);
        let query = f.queryable::<String>();
        let show = move |r: &Features| {
            let are_complete = [r.is_complete(last), r.is_complete(sum), r.is_complete(quantile)];
            format!("{:?} {} {:?} {are_complete:?}", r[last], r[sum], r[quantile])
        };
        (rolling(f, show), query, show)
    };
    let mut changelogs = Changelogs::default();
    let driver = changelogs.start(&version(2, 0.5).0).unwrap();
    (0..40).for_each(|time| drop(pipe_one(&driver, "a", time, time)));
    let (topology, query, show) = version(3, 1.0);
    let driver = changelogs.restart(&driver, &topology);
    for (key, expected) in [
        ("a", "[5] 5 Some(39.0) [false, false, true]"),
        ("new", "[5] 5 Some(5.0) [false, false, true]"),
    ] {
        assert_eq!(
            show(&driver.preview(&query, &key.to_owned(), &5i64, 50).unwrap()),
            expected
        );
        assert_eq!(pipe_one(&driver, key, 5, 50).unwrap(), expected);
    }
    assert_eq!(
        pipe_one(&driver, "a", 1, 151).unwrap(),
        "[1] 1 Some(1.0) [true, true, true]"
    );
}

#[test]
fn a_preview_writes_nothing_and_fails_where_processing_would() {
    let mut f = Rolling::<i64>::named("f").grace(millis(10));
    let [last] = f.last("text", 1, [days(1)], |n| "x".repeat(*n as usize % 2_000));
    f.std_dev("sd", [days(1)], |n| {
        *[0.0, 0.0, f64::NAN, -2e19].get(*n as usize).unwrap_or(&0.0)
    });
    let (query, key) = (f.queryable::<String>(), "a".to_owned());
    let topology = rolling(f, move |r| r[last].concat());
    let driver = dead_letter_driver(&topology);
    pipe_one(&driver, "a", 1, 100);
    let written = driver.produced().len();
    assert_eq!(driver.preview(&query, &key, &4i64, 90).unwrap()[last], ["xxxx"]);
    let failure = |result: millstream_dsl::driver::Result<Features>| result.unwrap_err().to_string();
    assert!(failure(driver.preview(&query, &key, &4i64, 89)).contains("late"));
    assert!(failure(driver.preview(&query, &"new".to_owned(), &4i64, -1)).contains("late"));
    assert!(failure(driver.preview(&query, &key, &4i32, 100)).contains("type"));
    for (value, error) in [
        (2, FeatureError::NotFinite("sd".into())),
        (3, FeatureError::TooLarge("sd".into())),
        (1_025i64, FeatureError::TooLong("text".into())),
    ] {
        assert!(failure(driver.preview(&query, &key, &value, 100)).contains(&error.to_string()));
        let failing = TopologyTestDriver::new(&topology).unwrap();
        assert_eq!(
            feature_error(failing.pipe_at("in", key.clone(), value, 0).unwrap_err()),
            Some(error)
        );
    }
    assert_eq!(driver.produced().len(), written);
}

#[test]
fn invalid_parameters_fail_to_build() {
    for (n, fraction, half_life, message) in [
        (0, 0.5, 1, "`last` from 1 to 100"),
        (101, 0.5, 1, "`last` from 1 to 100"),
        (1, 95.0, 1, "`q` a share"),
        (1, f64::NAN, 1, "`q` a share"),
        (1, 0.5, 0, "`sum` a half-life"),
    ] {
        let (builder, mut f, all) = (
            StreamsBuilder::like_kafka_streams(),
            Rolling::<i64>::named("f"),
            [days(1)],
        );
        f.last("last", n, all, |n| *n);
        f.quantile("q", fraction, all, |n| *n);
        f.decayed_sum("sum", millis(half_life), all, |n| *n);
        input::<i64>(&builder).group_by_key().rolling(f, |n, _| *n).to("out");
        assert!(builder.build().err().unwrap().to_string().contains(message));
    }
}
