//! Generated values pass through each stateful operator. The result is right, or the record reaches the handler.
use std::collections::BTreeSet;

use millstream::prelude::*;

use super::{START, continuing, driver, exact, samples::Sample};
use crate::support::site::{HOUR, TestEnv, ago};

const SEEDS: i64 = 132;

type Samples = KStream<String, Sample>;
type Operator = fn(&StreamsBuilder) -> Samples;
type ReadFeature = Box<dyn Fn(&Features) -> Option<Sample> + Send + Sync>;
type Table = KTable<String, Sample>;

/// The topics `in` and `other` have each seed as key and value.
fn samples(builder: &StreamsBuilder, topic: &str) -> Samples {
    builder
        .stream::<String, i64>(topic)
        .map_values(|seed| Sample::of(*seed))
}

fn seeds(builder: &StreamsBuilder) -> KStream<String, i64> {
    builder.stream::<String, i64>("in")
}

fn table(builder: &StreamsBuilder) -> Table {
    samples(builder, "other").to_table()
}

fn rows(table: &Table) -> Samples {
    table.to_stream().flat_map_values(Clone::clone)
}

fn look_up(builder: &StreamsBuilder, table: &Table) -> Samples {
    seeds(builder).join(table, |_, sample| sample.clone())
}

fn unwindowed(table: &KTable<Windowed<String>, Sample>) -> Samples {
    let results = table.to_stream();
    results.flat_map(|window, sample| sample.clone().map(|sample| (window.key.clone(), sample)))
}

fn last(_: Sample, new: &Sample) -> Sample {
    new.clone()
}

fn by_key(builder: &StreamsBuilder) -> KGroupedStream<String, Sample> {
    samples(builder, "other").group_by_key()
}

fn join_windows() -> JoinWindows {
    JoinWindows::of(minutes(1)).grace(seconds(0))
}

fn minute_windows() -> TimeWindows {
    TimeWindows::of(minutes(1)).grace(seconds(0))
}

fn keyed_state(builder: &StreamsBuilder) -> Samples {
    let writes = builder.stream::<String, i64>("other").map_values(|seed| Some(*seed));
    let events = writes.merge(&seeds(builder).map_values(|_| None));
    events.process_keyed("state", |state: &mut Sample, event, out| match event {
        KeyedEvent::Record(Some(seed)) => *state = Sample::of(*seed),
        _ if *state == Sample::Empty => {}
        _ => out.emit(state.clone()),
    })
}

fn rolling(builder: &StreamsBuilder, is_fold: bool) -> Samples {
    let mut features = Rolling::<i64>::named("recent");
    let by_key = builder.stream::<String, i64>("other").group_by_key();
    let sample = |seed: &i64| Sample::of(*seed);
    let result: ReadFeature = if is_fold {
        let [fold] = features.fold("fold", [hours(1)], sample, |_, new| new.clone());
        Box::new(move |recent| recent[fold].clone())
    } else {
        let [list] = features.last("last", 1, [hours(1)], sample);
        Box::new(move |recent| recent[list].first().cloned())
    };
    by_key
        .rolling(features, move |_, recent| result(recent))
        .flat_map_values(Clone::clone)
}

/// Returns the samples as keys, and then as values again.
fn as_key(builder: &StreamsBuilder) -> Samples {
    let groups = builder
        .stream::<String, i64>("other")
        .group_by(|_, seed| Sample::of(*seed));
    let seeds = groups.reduce_with(|_, new| *new, Materialized::named("seeds").caching(false));
    seeds
        .to_stream()
        .map(|key, seed| (seed.unwrap().to_string(), key.clone()))
}

/// Each gives the sample of a seed under its key, after it has been in a store or an internal topic.
const OPERATORS: &[(&str, Operator)] = &[
    ("repartition", |b| samples(b, "other").repartition()),
    ("table", |b| look_up(b, &table(b))),
    ("versioned table", |b| {
        look_up(
            b,
            &samples(b, "other").to_table_with(Materialized::named("v").versioned(hours(1))),
        )
    }),
    ("reduce", |b| look_up(b, &by_key(b).reduce(last))),
    ("cogroup", |b| {
        look_up(
            b,
            &by_key(b).cogroup(|_, new, _| new.clone()).aggregate(Sample::default),
        )
    }),
    ("final windows", |b| {
        let windows = by_key(b).windowed_by(minute_windows());
        unwindowed(&windows.emit(EmitStrategy::OnWindowClose).reduce(last))
    }),
    ("sliding windows", |b| {
        let windows = by_key(b).windowed_by(SlidingWindows::of(minutes(1)).grace(seconds(0)));
        unwindowed(&windows.emit(EmitStrategy::OnWindowClose).reduce(last))
    }),
    ("sessions", |b| {
        let windows = by_key(b).windowed_by(SessionWindows::of(minutes(1)).grace(seconds(0)));
        unwindowed(&windows.emit(EmitStrategy::OnWindowClose).reduce(last))
    }),
    ("suppress", |b| {
        let table = b.table::<String, i64>("other").map_values(|seed| Sample::of(*seed));
        rows(&table.suppress(Suppressed::until_time_limit(seconds(1), BufferConfig::unbounded())))
    }),
    ("stream join", |b| {
        seeds(b).join_stream(&samples(b, "other"), |_, sample| sample.clone(), join_windows())
    }),
    ("unmatched record", |b| {
        let nothing = seeds(b).filter(|_, _| false);
        samples(b, "other").left_join_stream(&nothing, |sample, _| sample.clone(), join_windows())
    }),
    ("join with grace", |b| {
        let seeds = b.table_with::<String, i64>("other", Materialized::named("v").versioned(hours(1)));
        samples(b, "in").join_with(&seeds, |_, sample, _| sample.clone(), Joined::new().grace(seconds(1)))
    }),
    ("table group_by", |b| {
        let table = b.table::<String, i64>("other");
        rows(
            &table
                .group_by(|key, seed| (key.clone(), Sample::of(*seed)))
                .reduce(last, last),
        )
    }),
    ("group_by of final results", |b| {
        let windows = b
            .stream::<String, i64>("other")
            .group_by_key()
            .windowed_by(minute_windows());
        let seeds = windows.emit(EmitStrategy::OnWindowClose).reduce(|_, seed| *seed);
        rows(
            &seeds
                .group_by(|window, seed| (window.key.clone(), Sample::of(*seed)))
                .reduce(last, last),
        )
    }),
    ("foreign-key join", |b| {
        b.accept(millstream::dsl::topology::Risk::IntermediateResults);
        let foreign = b.table::<String, i64>("other").map_values(|seed| Sample::of(*seed));
        let table = b.table::<String, i64>("in");
        rows(&table.join_on(&foreign, |seed| seed.to_string(), |_, sample| sample.clone()))
    }),
    ("join_many", |b| {
        let table = b.table::<String, i64>("other");
        samples(b, "in").join_many("many", &table, |key, _| [key.clone()], |sample, _| sample.clone())
    }),
    ("process_keyed", keyed_state),
    ("async", |b| {
        let call = |call: Call<String, Sample>| async move { Ok::<_, BoxError>(call.value) };
        samples(b, "other").map_values_async(call, Async::named("call"))
    }),
    ("rolling fold", |b| rolling(b, true)),
    ("rolling last", |b| rolling(b, false)),
    ("top_values", |b| {
        let top = by_key(b).top_values(Top::named("top", 1), |sample| (sample.clone(), 1_i64));
        top.to_stream()
            .flat_map_values(|list| Some(list.as_ref()?.first()?.0.clone()))
    }),
    ("key", as_key),
];

/// Writes 1 for each right result and 0 for a wrong one.
fn define(operator: Operator) -> impl Fn(&StreamsBuilder) {
    move |builder| {
        let is_right = |key: &String, sample: &Sample| i64::from(Sample::of(key.parse().unwrap()) == *sample);
        operator(builder)
            .map(move |key, sample| (key.clone(), is_right(key, sample)))
            .to("out");
    }
}

fn check(name: &str, results: &[(String, i64)], dead_letters: usize) {
    let wrong = Vec::from_iter(results.iter().filter(|(_, is_right)| *is_right == 0));
    assert!(wrong.is_empty(), "{name}: wrong results {wrong:?}");
    let found = BTreeSet::from_iter(results.iter().map(|(key, _)| key.parse::<i64>().unwrap()));
    let is_too_long = |seed: &i64| {
        ["rolling last", "top_values"].contains(&name) && serde_json::to_vec(&Sample::of(*seed)).unwrap().len() > 1_024
    };
    let readable = (0..SEEDS).filter(|seed| Sample::of(*seed).survives() && !is_too_long(seed));
    let missing = Vec::from_iter(readable.filter(|seed| !found.contains(seed)));
    assert!(missing.is_empty(), "{name}: no results for {missing:?}");
    assert!(found.len() + dead_letters >= SEEDS as usize, "{name}: records are lost");
    assert!(dead_letters > 0, "{name}: nothing was stored");
}

/// Returns the source topics, with `other` first.
fn inputs(topology: &Topology) -> Vec<&'static str> {
    let sources = Vec::from_iter(topology.subtopologies().iter().flat_map(|part| &part.sources));
    let is_read = |topic: &&str| sources.iter().any(|source| source.full_name("shop") == *topic);
    ["other", "in"].into_iter().filter(is_read).collect()
}

#[test]
fn the_driver_gives_right_results_or_dead_letters() {
    for (name, operator) in OPERATORS {
        let driver = driver(&define(*operator));
        for (topic, time) in inputs(&exact(&define(*operator))).into_iter().zip(START..) {
            for seed in 0..SEEDS {
                let piped = driver.pipe_at(topic, seed.to_string(), seed, time);
                piped.unwrap_or_else(|error| panic!("{name}: {error}"));
            }
        }
        driver.finish().unwrap_or_else(|error| panic!("{name}: {error}"));
        check(name, &driver.read("out").unwrap(), driver.produced_to("dead").len());
    }
}

#[tokio::test]
async fn an_application_gives_right_results_or_dead_letters() {
    for (name, operator) in OPERATORS {
        let (env, topology) = (
            TestEnv::new(&["in", "other", "out", "dead"], 1),
            exact(&define(*operator)),
        );
        for (topic, time) in inputs(&topology).into_iter().zip(ago(HOUR)..) {
            env.write(topic, (0..SEEDS).map(|seed| (seed.to_string(), seed, time)));
        }
        env.finish(env.app().handlers(continuing()), topology).await;
        let bytes = || OptionSerde::new(BytesSerde);
        check(
            name,
            &env.read("out"),
            env.cluster.read("dead", bytes(), bytes()).unwrap().len(),
        );
    }
}

#[test]
fn deduplicate_needs_no_readable_value() {
    let driver = driver(&define(|b| {
        samples(b, "in").deduplicate(|key, _| key.clone(), minutes(1))
    }));
    for seed in 0..SEEDS {
        driver.pipe_at("in", seed.to_string(), seed, START).unwrap();
    }
    let expected = Vec::from_iter((0..SEEDS).map(|seed| (seed.to_string(), 1)));
    assert_eq!(driver.read::<String, i64>("out").unwrap(), expected);
}
