//! `top_values`: arithmetic, bad input, crashes and deployments. The random topologies check the order of its updates.
use std::collections::BTreeMap;

use millstream::{
    prelude::*,
    testing::{Faults, Simulator},
};

use crate::{
    shop::{HOUR, Shop, ago, topology},
    support::skip_failed,
};

const NOW: i64 = 1_700_000_000_000;

/// An item and its weight.
type Weighted = (String, f64);

/// Ranks records such as `tea 1.5`, which all have one key.
struct Ranking(TopologyTestDriver, Queryable<i64, Vec<Weighted>>);

impl Ranking {
    fn new(top: Top, handlers: Handlers) -> Self {
        let builder = StreamsBuilder::like_kafka_streams();
        let lists = builder
            .stream::<i64, String>("in")
            .group_by_key()
            .top_values(top, |text| {
                let (item, weight) = text.split_once(' ').unwrap();
                (item.to_owned(), weight.parse::<f64>().ok())
            });
        let (lists, topology) = (lists.queryable(), builder.build().unwrap());
        let driver = TopologyTestDriver::builder(&topology).handlers(handlers).build();
        Self(driver.unwrap(), lists)
    }

    /// Returns the list after a record.
    fn add(&self, text: &str, ms: i64) -> String {
        self.0.pipe_at("in", 0_i64, text.to_owned(), NOW + ms).unwrap();
        let list = self.0.query(&self.1, &0).unwrap().unwrap_or_default();
        Vec::from_iter(list.iter().map(|(item, score)| format!("{item} {score}"))).join(", ")
    }
}

#[test]
fn a_weight_leaves_the_horizon_without_a_rounding_error() {
    let ranking = Ranking::new(Top::named("top", 1).horizon(millis(10)), Handlers::default());
    ranking.add("tea 1e18", 0);
    ranking.add("jam 0.3", 1);
    assert_eq!(ranking.add("tea 0.1", 9), "tea 1000000000000000000");
    assert_eq!(ranking.add("no weight", 10), "jam 0.3");
    assert_eq!(ranking.add("no weight", 11), "tea 0.1");
    assert_eq!(ranking.add("tea 5", 1), "tea 0.1");
    assert_eq!(ranking.0.dropped_records(), 1);
    assert_eq!(ranking.add("no weight", 19), "");
}

#[test]
fn decayed_scores_keep_their_order_when_they_round_to_zero() {
    let ranking = Ranking::new(Top::named("top", 4).half_life(millis(1)), Handlers::default());
    ranking.add("a -0", 0);
    ranking.add("b 1", 0);
    assert_eq!(ranking.add("c 0.500000000001", 1), "c 0.500000000001, b 0.5, a 0");
    assert_eq!(ranking.add("d 1", HOUR), "d 1, c 0, b 0, a 0");
    assert_eq!(ranking.add("a 8", HOUR - 2), "a 2, d 1, c 0, b 0");
}

#[test]
fn a_bad_record_names_the_limit_and_changes_nothing() {
    let long = format!("{} 1", "x".repeat(1_025));
    for (record, limit) in [
        ("tea NaN", "NaN"),
        ("tea inf", "infinite"),
        ("tea -1", "negative"),
        ("tea 2e19", "1e19"),
        (long.as_str(), "1,024 bytes"),
    ] {
        let top = || Top::named("top", 2).horizon(hours(1));
        let failing = Ranking::new(top(), Handlers::default());
        let error = failing.0.pipe("in", 0_i64, record.to_owned()).unwrap_err().to_string();
        assert!(error.contains(limit) && error.contains("`top`"), "{error}");
        let skipping = Ranking::new(top(), skip_failed());
        assert_eq!(skipping.add(record, 0), "");
        assert_eq!(skipping.add("tea 2", 1), "tea 2");
        assert_eq!(skipping.add(record, HOUR), "tea 2");
    }
    let sums = topology(|builder| {
        drop(
            builder
                .stream::<i64, i64>("in")
                .group_by_key()
                .top_values(Top::named("top", 1), |n| (0_i64, *n)),
        )
    });
    let driver = TopologyTestDriver::new(&sums).unwrap();
    driver.pipe("in", 0_i64, i64::MAX).unwrap();
    assert!(
        driver
            .pipe("in", 0_i64, 1_i64)
            .unwrap_err()
            .to_string()
            .contains("overflows")
    );
}

/// Counts the values of each key, and writes a list such as `[(7, 2), (9, 1)]` as 7,291.
fn counts(top: Top) -> Result<Topology, BuildError> {
    let builder = StreamsBuilder::like_kafka_streams();
    let lists = builder
        .stream::<String, i64>("in")
        .group_by_key()
        .top_values(top, |item| (*item, 1_i64));
    let digits = |all: i64, (item, count): &(i64, i64)| all * 100 + item * 10 + count;
    lists
        .to_stream()
        .map_values(move |list| list.iter().flatten().fold(0, digits))
        .to("out");
    builder.build()
}

#[test]
fn bad_options_are_rejected() {
    let top = || Top::named("top", 1);
    for (top, advice) in [
        (Top::named("top", 0), "1 to 1,000"),
        (Top::named("top", 1_001), "1 to 1,000"),
        (top().horizon(millis(0)), "one millisecond"),
        (top().half_life(hours(1)), "f64"),
        (top().half_life(hours(1)).horizon(hours(1)), "a half-life or a horizon"),
        (top().horizon(hours(2)).ttl(hours(1)), "shorter than the horizon"),
    ] {
        let error = counts(top).unwrap_err().to_string();
        assert!(error.contains(advice), "{error}");
    }
}

#[tokio::test]
async fn a_deployment_changes_n_and_the_ttl_but_not_the_horizon() {
    let (mut shop, t) = (Shop::new(&["in", "out"], 1), ago(9 * HOUR));
    let clicks = [(7, 0), (7, 0), (7, 0), (9, 1), (9, 1), (8, 2)];
    shop.write("in", clicks.map(|(item, hour)| ("ann", item, t + hour * HOUR)));
    let top = |n| Top::named("top", n);
    for (top, list) in [
        (top(1), 73),
        (top(3), 739_281),
        (top(1), 73),
        (top(1).ttl(hours(2)), 92),
    ] {
        shop.run(counts(top).unwrap()).await;
        assert_eq!(shop.output().pop(), Some(("ann".to_owned(), list)));
    }
    // The index has no changelog, so restoration must fill it.
    shop.dir = tempfile::tempdir().unwrap();
    shop.write("in", [("bob", 1, t + 3 * HOUR)]);
    shop.run(counts(top(1).ttl(hours(2))).unwrap()).await;
    assert_eq!(BTreeMap::from_iter(shop.output())["ann"], 81);

    let started = shop
        .app()
        .start_on(shop.cluster.clone(), counts(top(1).horizon(hours(2))).unwrap());
    let error = started.await.err().unwrap().to_string();
    assert!(error.contains("was all time and is a horizon of 7200000 ms"), "{error}");
}

/// The item 0 is never idle, so only exact subtractions bring its score back to zero.
fn assert_repeated_weights_leave_the_horizon(seeds: std::ops::Range<u64>) {
    let lists = topology(|builder| {
        let (input, top) = (
            builder.stream::<i64, i64>("in"),
            Top::named("top", 3).horizon(millis(40)),
        );
        let lists = input
            .group_by_key()
            .top_values(top, |n| (if n % 2 == 0 { 0 } else { n % 7 }, *n));
        lists.to_stream().map_values(|list| format!("{list:?}")).to("out");
    });
    let input = (0..300_i64).map(|n| (n % 3, if n < 250 { n } else { 0 }, NOW + n));
    let crashes = Faults {
        kills: true,
        power_cuts: true,
        erased_disks: true,
        restarts: true,
        ..Faults::none()
    };
    let simulator = Simulator::new(
        StreamsConfig::new("shop")
            .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
            .commit_interval(millis(100)),
        lists,
    )
    .faults(crashes);
    let simulator = simulator
        .topic("in", 1)
        .topic("out", 1)
        .timed_records("in", I64Serde, I64Serde, input);
    for seed in seeds {
        let lists = BTreeMap::from_iter(simulator.run(seed).unwrap().read("out", I64Serde, StringSerde).unwrap());
        assert_eq!(
            Vec::from_iter(lists.into_values()),
            ["Some([(0, 0)])"; 3],
            "seed {seed}"
        );
    }
}

#[test]
fn weights_that_at_least_once_repeats_leave_the_horizon() {
    assert_repeated_weights_leave_the_horizon(0..4);
}

mod extended {
    use millstream::replay::{MemoryInput, MemoryOutput, Replay};

    use super::*;

    #[test]
    fn weights_that_at_least_once_repeats_leave_the_horizon() {
        assert_repeated_weights_leave_the_horizon(4..100);
    }

    /// Each expiry removes the leader, so a scan of the key for its successor would take hours.
    #[test]
    fn one_key_has_a_million_values() {
        let (lists, topology) = (
            MemoryOutput::<String, i64>::new(),
            counts(Top::named("top", 1).ttl(seconds(1_000))),
        );
        let input = MemoryInput::new((0..1_020_000_i64).map(|n| ("ann".to_owned(), n, NOW + n)));
        let replay = Replay::new(&topology.unwrap()).partitions(1).memory_bytes(32 << 20);
        replay.input("in", input).output("out", lists.clone()).run().unwrap();
        let leaders = lists.take().into_iter().filter_map(|row| row.value);
        assert!(leaders.eq((0..=20_000).map(|item| item * 10 + 1)));
    }
}
