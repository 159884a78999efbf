//! `join_many` with bad input, requests, restarts and faults. The random topologies combine it with other operators.
use std::collections::BTreeSet;

use millstream::{prelude::*, testing::Simulator};

use crate::support::{
    site::{TestEnv, ago, topology},
    skip_failed, skip_rejected,
};

/// Joins a text of keys with their rows. `-` is a null key, and `all` stands for endlessly many.
fn priced(builder: &StreamsBuilder, baskets: &KStream<Option<String>, String>) -> KStream<Option<String>, String> {
    let keys = |_: &Option<String>, basket: &String| {
        let listed = Vec::from_iter(
            basket
                .split_whitespace()
                .map(|key| (key != "-").then(|| key.to_owned())),
        );
        listed.into_iter().chain(std::iter::repeat_n(
            None,
            if basket == "all" { usize::MAX / 2 } else { 0 },
        ))
    };
    baskets.join_many(
        "priced",
        &builder.table::<Option<String>, i64>("prices"),
        keys,
        |basket, rows| {
            assert_ne!(basket, "bad");
            format!("{:?}", Vec::from_iter(rows.iter().map(|row| row.unwrap_or(0))))
        },
    )
}

fn driver(builder: &StreamsBuilder, handlers: Handlers) -> TopologyTestDriver {
    let driver = TopologyTestDriver::builder(&builder.build().unwrap())
        .handlers(handlers)
        .build()
        .unwrap();
    for (key, price) in [("a", 1_i64), ("b", 2), ("", 9)] {
        driver.pipe("prices", key.to_owned(), price).unwrap();
    }
    driver
}

#[test]
fn each_record_has_one_result_with_its_key_timestamp_and_headers() {
    for builder in [StreamsBuilder::like_kafka_streams(), StreamsBuilder::exact()] {
        priced(&builder, &builder.stream("in")).to("out");
        let driver = driver(&builder, Handlers::default());
        let input = driver.input("in", OptionSerde::new(StringSerde), StringSerde).unwrap();
        let output = driver
            .output("out", OptionSerde::new(StringSerde), StringSerde)
            .unwrap();
        let (most, ones) = ("a ".repeat(1_000), format!("{:?}", [1; 1_000]));
        for (basket, prices) in [
            ("b a", "[2, 1]"),
            ("", "[]"),
            ("a x - a", "[1, 0, 0, 1]"),
            (&*most, &*ones),
        ] {
            for key in [Some("ann".to_owned()), None] {
                input.at_ms(77).header("trace", "t").pipe(key.clone(), basket).unwrap();
                let results = output.read_all().unwrap();
                let results = results
                    .iter()
                    .map(|r| (&r.key, &*r.value, r.timestamp_ms, r.headers.len()));
                assert_eq!(Vec::from_iter(results), [(&key, prices, 77, 1)]);
            }
        }
        let error = input.pipe(None::<String>, "all").unwrap_err().to_string();
        assert!(error.contains("limit of 1000 keys"), "{error}");
    }
}

#[test]
fn a_skipped_record_is_a_dead_letter_and_blocks_no_other() {
    let builder = StreamsBuilder::exact();
    priced(&builder, &builder.stream("in")).to("out");
    let driver = driver(
        &builder,
        Handlers {
            dead_letter_topic: Some("dead".into()),
            ..skip_failed()
        },
    );
    for basket in ["all", "a", "bad", "b"] {
        driver.pipe("in", "ann".to_owned(), basket.to_owned()).unwrap();
    }
    let values = |topic| {
        driver
            .output(topic, StringSerde, StringSerde)
            .unwrap()
            .read_values()
            .unwrap()
    };
    assert_eq!([values("out"), values("dead")], [["[1]", "[2]"], ["all", "bad"]]);
    assert_eq!(driver.dropped_records(), 2);
}

#[test]
fn a_retry_gets_the_same_rows_and_a_failed_request_an_error() {
    let builder = StreamsBuilder::exact();
    priced(&builder, &builder.requests("in", "out")).reply();
    let driver = driver(&builder, Handlers::default());
    let ask = |id| {
        driver
            .request::<String, String, String>("in", id, "ann", "a b")
            .unwrap()
    };
    assert_eq!(ask("first"), "[1, 2]");
    driver.pipe("prices", "a".to_owned(), 5_i64).unwrap();
    assert_eq!([ask("first"), ask("second")], ["[1, 2]", "[5, 2]"]);
    for failing in ["all", "bad"] {
        let error = driver
            .request::<String, String, String>("in", failing, "ann", failing)
            .unwrap_err();
        assert!(error.to_string().contains("the operator priced has failed"), "{error}");
    }
}

#[test]
fn a_repeated_part_is_ignored() {
    let builder = StreamsBuilder::like_kafka_streams();
    priced(&builder, &builder.stream("in")).to("out");
    let driver = driver(&builder, Handlers::default());
    driver.pipe("in", "ann".to_owned(), "a b".to_owned()).unwrap();
    let mut parts = driver.produced();
    parts.retain(|record| record.topic.ends_with("-repartition"));
    assert_eq!(
        parts.len(),
        7,
        "the record, and a key and a row for a, b and the barrier"
    );
    for part in parts {
        driver.pipe(&part.topic, part.key, part.value).unwrap();
    }
    assert_eq!(driver.produced_to("out").len(), 1);
}

/// The value of a row is its size in bytes. A record `n` reads the row of its key `n` times, and sums the sizes.
fn sizes() -> Topology {
    let builder = StreamsBuilder::exact();
    builder.event_time(EventTime::ordered().max_delay(millis(20)));
    let text = |size: i64| "x".repeat(size as usize);
    let rows = builder
        .table::<String, i64>("sizes")
        .map_values(move |size| text(*size));
    let padding = move |key: &String, wanted: &str| text(i64::from(key == wanted) << 21);
    builder
        .stream::<String, i64>("in")
        .map_values_with_key(move |key, n| text(*n) + &padding(key, "large record"))
        .join_many(
            "sized",
            &rows,
            move |key, n| vec![key.clone() + &padding(key, "large key"); n.len().min(100)],
            |_, rows| rows.iter().flatten().map(|row| row.len() as i64).sum::<i64>(),
        )
        .to("out");
    builder.build().unwrap()
}

#[test]
fn the_rows_of_a_record_have_a_limit() {
    let driver = TopologyTestDriver::new(&sizes()).unwrap();
    driver.pipe("sizes", "k".to_owned(), 900_000_i64).unwrap();
    driver.pipe("in", "k".to_owned(), 3_i64).unwrap();
    assert_eq!(driver.read::<String, i64>("out").unwrap()[0].1, 2_700_000);
    let error = driver.pipe("in", "k".to_owned(), 75_i64).unwrap_err().to_string();
    assert!(error.contains("limit of 64 MiB"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_oversized_part_costs_only_its_record_and_a_drained_join_can_be_removed() {
    let (env, time) = (TestEnv::new(&["sizes", "in", "out"], 1), ago(9_000));
    env.write("sizes", [("large row", 1 << 21, time), ("k", 700_000, time)]);
    env.write(
        "in",
        ["large record", "large key", "large row", "k"].map(|key| (key, 3, time + 1)),
    );
    env.run_as(env.app().handlers(skip_rejected(None)), sizes())
        .await
        .unwrap();
    assert_eq!(env.read("out"), [("k".to_owned(), 2_100_000)]);
    assert_eq!(env.count_rows_with("shop-sized-parts-changelog", "xxx"), 0);
    let without_join = StreamsBuilder::exact();
    without_join.stream::<String, i64>("in").to("out");
    env.run(without_join.build().unwrap()).await.unwrap();
}

#[test]
fn a_new_sender_deletes_the_rows_of_its_predecessors() {
    let builder = StreamsBuilder::like_kafka_streams();
    priced(&builder, &builder.stream("in")).to("out");
    let [crashed, driver] = [(); 2].map(|()| driver(&builder, Handlers::default()));
    crashed.pipe("in", "ann".to_owned(), "a".to_owned()).unwrap();
    let record = crashed
        .produced()
        .into_iter()
        .find(|r| r.topic.contains("-records-"))
        .unwrap();
    driver.pipe(&record.topic, record.key, record.value).unwrap();
    let rows = || {
        driver
            .state()
            .unwrap()
            .key_value("priced-parts")
            .unwrap()
            .prefix(&[])
            .count()
    };
    assert_eq!(rows(), 2, "the record and its sender");
    driver.advance_wall_clock(hours(2)).unwrap();
    driver.pipe("in", "ann".to_owned(), "a".to_owned()).unwrap();
    assert_eq!((rows(), driver.produced_to("out").len()), (1, 1));
}

/// Without ordering, the rows of different records overtake each other.
fn results_keep_their_order(seeds: std::ops::Range<u64>) {
    let topology = topology(|builder| {
        let (rows, records) = (builder.table::<i64, i64>("rows"), builder.stream::<i64, i64>("in"));
        records
            .join_many("many", &rows, |_, n| *n..n + n % 4, |n, _| *n)
            .to("out");
    });
    for seed in seeds {
        let guarantee = [ProcessingGuarantee::ExactlyOnce, ProcessingGuarantee::AtLeastOnce][seed as usize % 2];
        let config = StreamsConfig::new("app").processing_guarantee(guarantee);
        let simulator = Simulator::new(config, topology.clone())
            .topic("rows", 3)
            .topic("in", 2)
            .topic("out", 1);
        let input = (0..200_i64).map(|n| (n % 5, n));
        let run = simulator
            .records("in", I64Serde, I64Serde, input.clone())
            .run(seed)
            .unwrap();
        let (mut results, mut seen) = (run.read("out", I64Serde, I64Serde).unwrap(), BTreeSet::new());
        results.retain(|result| seen.insert(*result) || guarantee == ProcessingGuarantee::ExactlyOnce);
        results.sort_by_key(|(key, _)| *key);
        assert_eq!(results, Vec::from_iter(BTreeSet::from_iter(input)), "seed {seed}");
    }
}

#[test]
fn the_results_of_a_key_keep_their_order_under_faults() {
    results_keep_their_order(0..6);
}

mod extended {
    #[test]
    fn the_results_of_a_key_keep_their_order_under_more_faults() {
        super::results_keep_their_order(6..200);
    }
}
