//! An exact topology loses no record with a null key, and counts no null value, by accident.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]
use millstream_dsl::prelude::*;

use crate::support::text;

type Nullable = KStream<Option<String>, i64>;

fn build(define: impl FnOnce(&StreamsBuilder)) -> Result<Topology, BuildError> {
    let builder = StreamsBuilder::exact();
    define(&builder);
    builder.build()
}

#[track_caller]
fn assert_rejected(built: Result<Topology, BuildError>, advice: &str) {
    let error = built.unwrap_err();
    let [violation] = &error.violations[..] else {
        panic!("{error:?}")
    };
    let message = &violation.message;
    assert!(message.contains(advice) && message.contains("nulls.rs"), "{error:?}");
}

struct Ignore;

#[async_trait]
impl<K: Send + 'static> AsyncProcessor<K, i64> for Ignore {
    type State = i64;
    type Out = i64;
    async fn process(&self, _: Call<K, i64>, _: &mut Option<i64>) -> Result<Vec<i64>, BoxError> {
        Ok(Vec::new())
    }
}

fn keyed_operators<K: Clone + Send + Sync + 'static>() -> [fn(&KStream<K, i64>); 9] {
    [
        |input| _ = input.group_by_key().count(),
        |input| {
            _ = input
                .group_by_key()
                .windowed_by(TimeWindows::of(hours(1)).grace(hours(1)))
                .count()
        },
        |input| {
            _ = input
                .group_by_key()
                .windowed_by(SessionWindows::of(hours(1)).grace(hours(1)))
                .count()
        },
        |input| _ = input.group_by_key().cogroup(|_, n, sum: i64| sum + n).aggregate(|| 0),
        |input| _ = input.group_by_key().top_values(Top::named("top", 3), |n| (*n, 1_i64)),
        |input| {
            let mut features = Rolling::named("recent");
            features.count("all", [hours(1)]);
            _ = input.group_by_key().rolling(features, |_, _| 0);
        },
        |input| _ = input.to_table(),
        |input| _ = input.process_keyed::<i64, i64>("state", |_, _, _| {}),
        |input| _ = input.process_async(Ignore, Async::named("calls")),
    ]
}

fn nullable(builder: &StreamsBuilder) -> Nullable {
    builder.stream("in")
}

#[test]
fn a_keyed_operator_needs_a_key_that_cannot_be_null() {
    for (rejected, fixed) in keyed_operators().into_iter().zip(keyed_operators()) {
        assert_rejected(build(|b| rejected(&nullable(b))), "`.drop_null_keys()`");
        build(|b| fixed(&nullable(b).drop_null_keys())).unwrap();
        build(|b| {
            rejected(&nullable(b));
            b.accept(Risk::NullKeys);
        })
        .unwrap();
    }
}

#[test]
fn a_key_whose_serde_is_known_only_in_build_is_checked_too() {
    let built = build(|b| {
        _ = b.stream::<String, i64>("in").group_by(|_, n| Some(vec![*n])).count();
        b.default_serde::<Vec<i64>>(json());
    });
    assert_rejected(built, "its key can be null");
}

#[test]
fn accepting_null_keys_keeps_the_generated_names_and_the_results() {
    let positive = |key: &String, n: &i64| (*n > 0).then(|| key.clone());
    let (old, new) = (StreamsBuilder::like_kafka_streams(), StreamsBuilder::exact());
    old.event_time(EventTime::ordered());
    old.stream("in").group_by(positive).count().to_stream().to("out");
    new.accept(Risk::NullKeys);
    new.stream("in").group_by(positive).count().to_stream().to("out");
    let [old, new] = [old, new].map(|builder| {
        let driver = TopologyTestDriver::new(&builder.build().unwrap()).unwrap();
        for n in [1_i64, 0, 2] {
            driver.pipe("in", text("a"), n).unwrap();
        }
        let name = "KSTREAM-AGGREGATE-STATE-STORE-0000000002";
        let topics = [
            format!("app-ordered-{name}-repartition"),
            format!("app-{name}-changelog"),
            text("out"),
        ];
        topics.map(|topic| {
            let records = driver.produced_to(&topic).into_iter();
            Vec::from_iter(records.map(|record| (record.key, record.value)))
        })
    });
    assert!(old.iter().all(|records| records.len() == 2), "{old:?}");
    assert_eq!(new, old);
}

#[test]
fn the_group_of_a_table_cannot_be_null() {
    let group = |n: &i64| (*n > 0).then(|| n.to_string());
    let rows = |b: &StreamsBuilder| b.table::<String, i64>("in");
    let rejected = build(|b| _ = rows(b).group_by(move |_, n| (group(n), *n)).count());
    assert_rejected(rejected, "`.unwrap_or_default()`");
    build(|b| _ = rows(b).group_by(move |_, n| (group(n).unwrap_or_default(), *n)).count()).unwrap();
    build(|b| {
        b.accept(Risk::NullKeys);
        _ = rows(b).group_by(move |_, n| (group(n), *n)).count();
    })
    .unwrap();
}

#[test]
fn a_join_takes_a_key_that_can_be_null() {
    build(|b| {
        nullable(b)
            .join(&b.table::<Option<String>, i64>("rows"), |n, _| *n)
            .to("out")
    })
    .unwrap();
}

#[test]
fn a_serde_for_nulls_must_precede_the_operator_that_skips_them() {
    let choose = |b: &StreamsBuilder| b.default_serde::<Option<Vec<i64>>>(OptionSerde::new(json()));
    let count = |b: &StreamsBuilder| {
        let lists = b.stream::<String, i64>("in").map_values(|n| (*n > 0).then(|| vec![*n]));
        lists.group_by_key().count().to_stream().to("out");
    };
    let late = build(|b| {
        count(b);
        choose(b);
    });
    assert_rejected(late, "move this call before the first source");
    let moved = build(|b| {
        choose(b);
        count(b);
    });
    let driver = TopologyTestDriver::new(&moved.unwrap()).unwrap();
    for n in [0_i64, 1] {
        driver.pipe("in", text("a"), n).unwrap();
    }
    assert_eq!(driver.read::<String, i64>("out").unwrap(), [(text("a"), 1)]);
}

#[test]
fn a_default_serde_must_precede_the_use_of_another() {
    let late = build(|b| {
        b.stream::<String, i64>("in").to("out");
        b.default_serde::<i64>(json());
    });
    assert_rejected(late, "read and write `i64`");
    let repeated = build(|b| {
        for topic in ["a", "b"] {
            b.default_serde::<i64>(json());
            b.stream::<String, i64>(topic).to(format!("{topic}-out").as_str());
        }
    });
    repeated.unwrap();
}

#[test]
fn an_option_does_not_silently_get_another_format_than_its_value() {
    let copy = |choose: fn(&StreamsBuilder)| {
        build(|b| {
            b.default_serde::<i64>(json());
            choose(b);
            b.stream::<String, Option<i64>>("in").to("out");
        })
    };
    assert_rejected(copy(|_| {}), "does not apply to `Option<i64>`");
    let same = copy(|b| b.default_serde::<Option<i64>>(OptionSerde::new(json())));
    let driver = TopologyTestDriver::new(&same.unwrap()).unwrap();
    driver.pipe("in", text("a"), text("7")).unwrap();
    assert_eq!(driver.read::<String, String>("out").unwrap(), [(text("a"), text("7"))]);
    let kept = copy(|b| b.default_serde(Option::<i64>::default_serde()));
    let driver = TopologyTestDriver::new(&kept.unwrap()).unwrap();
    driver.pipe("in", text("a"), 7_i64).unwrap();
    assert_eq!(driver.read::<String, i64>("out").unwrap(), [(text("a"), 7)]);
}

#[test]
fn a_count_of_an_option_without_a_serde_says_what_to_do_with_none() {
    let count = |choose: fn(&StreamsBuilder)| {
        build(|b| {
            choose(b);
            let lists = b.stream::<String, i64>("in").map_values(|n| (*n > 0).then(|| vec![*n]));
            lists.group_by_key().count().to_stream().to("out");
        })
    };
    assert_rejected(count(|_| {}), "`None` would be counted");
    assert_rejected(
        count(|b| b.default_serde::<Vec<i64>>(json())),
        "`None` would be counted",
    );
    let all = count(|b| b.default_serde::<Option<Vec<i64>>>(json()));
    let driver = TopologyTestDriver::new(&all.unwrap()).unwrap();
    driver.pipe("in", text("a"), 0_i64).unwrap();
    assert_eq!(driver.read::<String, i64>("out").unwrap(), [(text("a"), 1)]);
}
