//! Rolling features keep their keys decoded within the row cache, without any change to the results.

use std::collections::BTreeSet;

use millstream::{prelude::*, testing::Simulator};

use crate::{
    shop::{HOUR, Shop, ago, topology},
    support::{skip_failed, start_app, until},
};

/// With four tasks and the least memory, two keys of this length do not fit into the cache of a task.
const LONG_KEY: usize = 25_000;
const HORIZONS: [i64; 2] = [100, 900];
/// The user's function panics for this value, after the record was added to its key.
const POISON: i64 = -1;
const ERASURE: i64 = -2;

/// A key, a value and a timestamp.
type Event = (String, i64, i64);

fn with_least_memory(config: StreamsConfig) -> StreamsConfig {
    config.state_memory_bytes(1 << 20).record_cache_bytes(0)
}

fn features(has_distinct: bool) -> Topology {
    topology(|builder| {
        let (mut f, horizons) = (Rolling::<i64>::named("f"), HORIZONS.map(|ms| millis(ms as u64)));
        let (count, sum) = (f.count("count", horizons), f.sum("sum", horizons, |n| *n));
        let values = has_distinct.then(|| f.distinct("values", horizons, |n| n % 13));
        let show = move |n: &i64, r: &Features| {
            assert_ne!(*n, POISON);
            let each = [0, 1].map(|h| (r[count[h]], r[sum[h]], values.map(|values| r[values[h]])));
            format!("{n} {each:?}")
        };
        let input = builder.stream::<String, i64>("in");
        (input.filter(|_, n| *n != ERASURE).group_by_key())
            .rolling_with(f.grace(millis(0)), show)
            .erased_by(&input.filter(|_, n| *n == ERASURE).group_by_key())
            .into_stream()
            .flat_map(|_, result| result.clone().map(|result| (0_i64, result)))
            .to("out");
    })
}

/// Half of the records have one of two keys. A pause lets all keys expire.
fn input(key_length: usize, is_poisoned: bool) -> Vec<Event> {
    let event = |n: i64| {
        let random = (n * 48_271 % 0x7fff_ffff) * 48_271 % 0x7fff_ffff;
        let key = random % if n % 2 == 0 { 2 } else { 11 };
        let value = match n {
            _ if n % 131 == 130 => ERASURE,
            _ if n % 17 == 16 && is_poisoned => POISON,
            _ => n,
        };
        let time = 1_000_000 + n * 5 + n / 350 * 2_000;
        (format!("{key:0key_length$}"), value, time)
    };
    (0..400).map(event).collect()
}

fn model(input: &[Event], has_distinct: bool) -> Vec<String> {
    let (mut counted, mut results) = (Vec::<&Event>::new(), Vec::new());
    for event @ (key, value, time) in input.iter().filter(|(_, value, _)| *value != POISON) {
        if *value == ERASURE {
            counted.retain(|(other, ..)| other != key);
            continue;
        }
        counted.push(event);
        let each = HORIZONS.map(|horizon| {
            let within = counted
                .iter()
                .filter(|(other, _, at)| *at >= time - horizon && other == key);
            let values = Vec::from_iter(within.map(|(_, value, _)| *value));
            let distinct = has_distinct.then(|| BTreeSet::from_iter(values.iter().map(|n| n % 13)).len());
            (values.len(), values.iter().sum::<i64>(), distinct)
        });
        results.push(format!("{value} {each:?}"));
    }
    results.sort();
    results
}

fn assert_model_under_crashes(key_length: usize) {
    for seed in 0..6 {
        let (has_distinct, is_poisoned) = (seed % 3 == 2, seed % 2 == 1);
        let config = with_least_memory(StreamsConfig::new("cards"))
            .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
            .commit_interval(millis(500))
            .handlers(if is_poisoned {
                skip_failed()
            } else {
                Handlers::default()
            });
        let input = input(key_length, is_poisoned);
        let run = Simulator::new(config, features(has_distinct))
            .instances(1)
            .topic("in", 4)
            .topic("out", 1)
            .timed_records("in", StringSerde, I64Serde, input.clone())
            .run(seed)
            .unwrap();
        let results = run.read("out", I64Serde, StringSerde).unwrap();
        let mut results = Vec::from_iter(results.into_iter().map(|(_, result)| result));
        results.sort();
        assert_eq!(results, model(&input, has_distinct), "seed {seed}");
    }
}

#[test]
fn results_equal_the_model_under_crashes() {
    assert_model_under_crashes(2);
}

#[test]
fn results_equal_the_model_under_crashes_with_a_cache_of_one_key() {
    assert_model_under_crashes(LONG_KEY);
}

#[tokio::test]
async fn a_head_is_logged_at_a_commit_or_an_eviction() {
    // The catalog, and for each key an index row and its first head. Then the last head, or all nine further ones.
    for (key_length, expected) in [(1, 1 + 2 * (2 + 1)), (4 * LONG_KEY, 1 + 2 * (2 + 9))] {
        let shop = Shop::new(&["in", "out"], 1);
        shop.write(
            "in",
            (0..20).map(|n| (["a", "b"][n as usize % 2].repeat(key_length), n, n)),
        );
        let config =
            with_least_memory(StreamsConfig::new("shop").processing_guarantee(ProcessingGuarantee::AtLeastOnce))
                .state_dir(shop.dir.path());
        let app = KafkaStreams::with_config(config.commit_interval(hours(1)));
        let app = start_app(app, &shop.cluster, features(false)).await;
        until("the input is processed", || app.metrics().records_processed == 20).await;
        app.close(CloseOptions::default()).await.unwrap();
        let logged = (shop.cluster).read("shop-f-changelog", BytesSerde, OptionSerde::new(BytesSerde));
        let of_operator = logged.unwrap().into_iter().filter(|(key, _)| key[0] <= 2);
        assert_eq!(of_operator.count(), expected);
    }
}

/// Otherwise the restored IDs would drop the records that the restored features lack.
#[tokio::test]
async fn an_upstream_changelog_waits_for_unwritten_heads_under_at_least_once() {
    let version = |is_fixed: bool| {
        topology(|builder| {
            let mut f = Rolling::<i64>::named("f");
            let [count] = f.count("count", [hours(1)]);
            (builder.stream::<String, i64>("in"))
                .try_map_values(move |n| if *n > 0 || is_fixed { Ok(*n) } else { Err("negative") })
                .deduplicate_with(|_, id| *id, hours(1), "once")
                .group_by_key()
                .rolling(f, move |_, r| r[count])
                .to("out");
        })
    };
    let (mut shop, t) = (Shop::new(&["in", "out"], 1), ago(HOUR));
    shop.write("in", (1..=10).map(|n| ("ann", n, t)));
    let app = start_app(shop.app().commit_interval(hours(1)), &shop.cluster, version(false)).await;
    until("all results are written", || shop.output().len() == 10).await;
    // An idle thread would now send the held changelog records.
    tokio::time::sleep(millis(500)).await;
    shop.write("in", [("ann", -1, t)]);
    until("the application fails", || app.error().is_some()).await;
    app.close(CloseOptions::default()).await.ok();
    shop.dir = tempfile::tempdir().unwrap();
    shop.run(version(true)).await;
    let (_, count) = shop.output().pop().unwrap();
    assert!(count >= 11, "{count}");
}
