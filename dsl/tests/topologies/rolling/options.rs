//! Compares all options of `rolling_with` together with a model that filters all earlier records.
use std::collections::BTreeSet;

use millstream_dsl::prelude::*;

use super::{Changelogs, Random, row_count};

/// The unit of all times. It is long enough for purges and for pages that are far behind a record from the future.
const TICK: i64 = 100;

#[derive(Clone, Copy, Debug)]
struct Frame {
    horizons: [i64; 2],
    delay: i64,
    is_open: bool,
    has_current: bool,
}

#[derive(Clone, Copy, Debug)]
struct Settings {
    /// Of all payments, of the approved ones, and of labels.
    frames: [Frame; 3],
    grace: i64,
    tile: i64,
    exact_up_to: i64,
    has_last: bool,
}

/// A key, a value, a time, and the index of the frame in which they count.
type Counted = (String, i64, i64, usize);

fn ms(n: i64) -> std::time::Duration {
    millis(n as u64)
}

fn is_approved(result: &str) -> bool {
    !result.len().is_multiple_of(3)
}

impl Settings {
    fn draw(random: &mut Random) -> Self {
        Self {
            frames: [(); 3].map(|()| Frame {
                horizons: [40, 300].map(|most| (1 + random.int_below(most)) * TICK),
                delay: random.pick(&[0, 0, 0, 1, 30, 200]) * TICK,
                is_open: random.pick(&[false, true]),
                has_current: random.pick(&[false, true]),
            }),
            grace: random.pick(&[0, 5, 150, 150]) * TICK,
            tile: random.pick(&[1, 1, 7 * TICK, 50 * TICK]),
            exact_up_to: random.pick(&[0, 60, 200]) * TICK,
            has_last: random.pick(&[false, true]),
        }
    }

    fn define(self, n: usize, f: &mut Rolling<i64>) -> impl Fn(&Features) -> String + Copy + use<> {
        let (frame, name) = (self.frames[n], |name: &str| format!("{name}{n}"));
        let mut f = if frame.is_open {
            f.open_start()
        } else {
            f.delayed(ms(0))
        };
        let mut f = if frame.has_current {
            f.delayed(ms(0))
        } else {
            f.without_current()
        };
        let (mut f, all) = (f.delayed(ms(frame.delay)), frame.horizons.map(ms));
        let (sum, values) = (
            f.sum(&name("sum"), all, |n| *n),
            f.distinct(&name("values"), all, |n| *n),
        );
        let gap = f.since_previous(&name("gap"), all, |_| true);
        let last = self.has_last.then(|| f.last(&name("last"), 2, all, |n| *n));
        move |r| {
            assert!(sum.iter().all(|sum| r.is_complete(*sum)));
            format!(
                "{:?}",
                [0, 1].map(|h| (r[sum[h]], r[values[h]], r[gap[h]], last.map(|last| &r[last[h]])))
            )
        }
    }

    fn topology(self) -> (Topology, impl Fn(&Features) -> String) {
        let mut f = Rolling::named("f")
            .grace(ms(self.grace))
            .tiles(ms(self.tile), ms(self.exact_up_to));
        let (builder, mut labels) = (StreamsBuilder::like_kafka_streams(), Rolling::named("labels"));
        let parts = [
            self.define(0, &mut f),
            self.define(1, &mut f),
            self.define(2, &mut labels),
        ];
        let show = move |r: &Features| parts.map(|part| part(r)).concat();
        let grouped = |topic: &str| builder.stream::<String, i64>(topic).group_by_key();
        let approved = ["sum1", "values1", "gap1"]
            .into_iter()
            .chain(self.has_last.then_some("last1"));
        grouped("in")
            .rolling_with(f, move |_, r| show(r))
            .count_only_if(approved, |result| is_approved(result))
            .with_stream(&grouped("labels"), labels)
            .erased_by(&grouped("erasures"))
            .into_stream()
            .to("out");
        (builder.build().unwrap(), show)
    }

    fn starts(self, n: usize, time: i64) -> [i64; 2] {
        let frame = self.frames[n];
        frame.horizons.map(|horizon| {
            let reach = horizon + frame.delay - i64::from(frame.is_open);
            let tile = if reach > self.exact_up_to { self.tile } else { 1 };
            (time - reach).div_euclid(tile) * tile
        })
    }

    fn expected(self, counted: &[Counted], key: &str, time: i64, own: Option<i64>) -> String {
        let parts = [0, 1, 2].map(|n| {
            let frame = self.frames[n];
            let each = self.starts(n, time).map(|start| {
                let is_within = |r: &&Counted| r.3 == n && start <= r.2 && r.2 <= time - frame.delay && r.0 == key;
                let mut within = Vec::from_iter(counted.iter().filter(is_within));
                within.sort_by_key(|r| r.2);
                let own = own.filter(|_| n < 2 && frame.has_current && frame.delay == 0);
                let values = || within.iter().map(|r| r.1).chain(own);
                let last = self.has_last.then(|| Vec::from_iter(values().rev().take(2)));
                (
                    values().sum::<i64>(),
                    BTreeSet::from_iter(values()).len(),
                    within.last().map(|r| time - r.2),
                    last,
                )
            });
            format!("{each:?}")
        });
        parts.concat()
    }
}

fn draw_topic_and_age(random: &mut Random, settings: &Settings, disorder: i64) -> (&'static str, i64) {
    match random.int_below(200) {
        0 => ("erasures", random.int_below(600) * TICK),
        1..4 => ("in", -settings.grace),
        4..50 if random.int_below(disorder) < 5 => ("labels", random.int_below(600) * TICK),
        4..50 => ("labels", 0),
        _ if random.int_below(disorder) == 0 => ("in", random.int_below(settings.grace / TICK + 4) * TICK),
        _ => ("in", 0),
    }
}

fn compare_with_model(seed: u64) {
    let mut random = Random(seed);
    let settings = Settings::draw(&mut random);
    let ((topology, show), mut changelogs) = (settings.topology(), Changelogs::default());
    let query = topology.queryable::<String, Features>("f").unwrap();
    let mut driver = changelogs.start(&topology).unwrap();
    let (step, spread, disorder) = (
        random.pick(&[2, 4, 12]),
        random.pick(&[3, 25, 400]),
        random.pick(&[3, 100]),
    );
    let (mut counted, mut now, mut clock) = (Vec::<Counted>::new(), 0, 0);
    for n in 0..500 {
        let is_pause = random.int_below(150) == 0;
        now += random.int_below(if is_pause { 500 } else { step }) * TICK;
        let (topic, age) = draw_topic_and_age(&mut random, &settings, disorder);
        let (key, value, time) = (random.key(), random.int_below(spread), (now - age).max(0));
        let (case, dropped) = (
            format!("seed {seed}, record {n}, {settings:?}"),
            driver.dropped_records(),
        );
        clock = if topic == "erasures" { clock } else { time.max(clock) };
        let (cutoff, mut expected, mut late) = (clock - settings.grace, Vec::new(), 0);
        match topic {
            "erasures" => {
                counted.retain(|r| r.0 != key);
                expected.push((key.clone(), None));
            }
            "labels" => {
                let mut starts = (0..3).flat_map(|n| settings.starts(n, cutoff));
                late = u64::from(starts.all(|start| time < start));
                counted.push((key.clone(), value, time, 2));
            }
            _ if time < cutoff => late = 1,
            _ => {
                let result = settings.expected(&counted, &key, time, Some(value));
                if n % 10 == 9 {
                    assert_eq!(
                        show(&driver.preview(&query, &key, &value, time).unwrap()),
                        result,
                        "{case}"
                    );
                }
                counted.extend((0..=usize::from(is_approved(&result))).map(|n| (key.clone(), value, time, n)));
                expected.push((key.clone(), Some(result)));
            }
        }
        driver.pipe_at(topic, key, value, time).unwrap();
        assert_eq!(
            driver.read::<String, Option<String>>("out").unwrap(),
            expected,
            "{case}"
        );
        assert_eq!(driver.dropped_records(), dropped + late, "{case}");
        if n % 10 == 5 {
            let (key, time) = (random.key(), cutoff.max(0) + random.int_below(200) * TICK);
            let found = driver.query_as_of(&query, &key, time).unwrap();
            let found = found.map_or_else(|| settings.expected(&[], "", 0, None), |r| show(&r));
            assert_eq!(found, settings.expected(&counted, &key, time, None), "query, {case}");
        }
        if random.int_below(150) == 0 && driver.stream_time_ms() == clock {
            driver = changelogs.restart(&driver, &topology);
        }
    }
    for key in ["a", "a\0", "ab", ""] {
        driver.pipe_at("erasures", key.to_owned(), 0_i64, 0).unwrap();
    }
    assert_eq!(row_count(&driver, "f"), 1, "only the catalog remains");
}

#[test]
fn results_previews_and_queries_equal_the_model() {
    (0..6).for_each(compare_with_model);
}

#[test]
fn invalid_options_fail_to_build() {
    for (mut labels, feature, conditional, horizon, message) in [
        (Rolling::named("l"), "b", "b", 1, "count_only_if names `b`"),
        (Rolling::named("l"), "a", "a", 1, "two features are named `a`"),
        (Rolling::named("f"), "b", "a", 1, "two streams are named `f`"),
        (Rolling::named("l").grace(days(1)), "b", "a", 1, "on `f`, not on `l`"),
        (Rolling::named("l"), "b", "a", 0, "their start is open"),
    ] {
        let (builder, mut f) = (StreamsBuilder::like_kafka_streams(), Rolling::named("f"));
        f.open_start().count("a", [days(horizon)]);
        labels.count(feature, [days(1)]);
        let grouped = |topic: &str| builder.stream::<String, i64>(topic).group_by_key();
        let results = grouped("in")
            .rolling_with(f, |n, _| *n)
            .with_stream(&grouped("labels"), labels);
        results.count_only_if([conditional], |_| true).into_stream().to("out");
        let error = builder.build().unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
    }
}

mod extended {
    #[test]
    fn further_seeds_equal_the_model() {
        (6..80).for_each(super::compare_with_model);
    }
}
