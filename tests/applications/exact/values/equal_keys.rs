//! Keys and requests that are equal although they can have different bytes.
use std::collections::{HashMap, HashSet};

use millstream::prelude::*;
use serde::{Deserialize, Serialize};

use super::{START, driver, driver_of, exact};
use crate::support::site::{HOUR, TestEnv, ago, topology};

const NEGATIVE_NAN: f64 = f64::from_bits(0xfff8_0000_0000_0001);

#[derive(Clone, Serialize, Deserialize)]
struct Cell {
    longitude: f64,
}

#[derive(Clone, Serialize, Deserialize)]
struct Basket {
    items: HashSet<i64>,
    order: Vec<i64>,
    #[serde(flatten)]
    notes: HashMap<String, i64>,
}

millstream::json_serde!(Cell, Basket);

fn numbers(builder: &StreamsBuilder) -> KStream<String, f64> {
    builder.stream::<String, f64>("in")
}

/// Pipes each number under a key of its own, and returns the values of `out`.
fn results(driver: &TopologyTestDriver, numbers: &[f64]) -> Vec<i64> {
    for (key, number) in numbers.iter().enumerate() {
        driver.pipe_at("in", key.to_string(), *number, START).unwrap();
    }
    driver
        .output("out", BytesSerde, I64Serde)
        .unwrap()
        .read_values()
        .unwrap()
}

fn counts(builder: &StreamsBuilder) {
    numbers(builder).group_by(|_, x| *x).count().to_stream().to("out");
}

#[test]
fn computed_keys_have_one_zero_and_one_nan() {
    let input = [0.0, -0.0, f64::NAN, NEGATIVE_NAN];
    assert_eq!(results(&driver(&counts), &input), [1, 2, 1, 2]);
    assert_eq!(results(&driver_of(&topology(counts)), &input), [1, 1, 1, 1]);

    let cells = driver(&|b| {
        let cells = numbers(b).group_by(|_, x| Cell { longitude: *x });
        cells.count().to_stream().to("out");
    });
    assert_eq!(results(&cells, &[0.0, -0.0]), [1, 2]);

    let groups = driver(&|b| {
        let groups = b.table::<String, f64>("in").group_by(|_, x| (*x, 1_i64));
        groups.count().to_stream().to("out");
    });
    assert_eq!(results(&groups, &input), [1, 2, 1, 2]);
}

#[test]
fn output_has_the_normalized_key_but_the_same_value() {
    let driver = driver(&|b| numbers(b).select_key(|_, x| *x).to("out"));
    driver.pipe_at("in", "van".to_owned(), -0.0, START).unwrap();
    let (key, value) = driver.read::<f64, f64>("out").unwrap()[0];
    assert_eq!([key, value].map(f64::is_sign_negative), [false, true]);
}

#[test]
fn source_keys_keep_their_bytes() {
    let driver = driver(&|b| {
        let input = b.stream::<f64, i64>("in");
        input.repartition().group_by_key().count().to_stream().to("out");
    });
    for key in [0.0, -0.0] {
        driver.pipe_at("in", key, 1_i64, START).unwrap();
    }
    let output = driver.read::<f64, i64>("out").unwrap();
    let signs = Vec::from_iter(output.iter().map(|(key, count)| (key.is_sign_negative(), *count)));
    assert_eq!(signs, [(false, 1), (true, 1)]);
}

type Keyed = KStream<f64, i64>;

/// Merges the source keys of `keyed` with the computed keys of `in`.
fn mixed_keys(builder: &StreamsBuilder, is_source_first: bool) -> Keyed {
    let (source, computed) = (builder.stream("keyed"), numbers(builder).map(|_, x| (*x, 0_i64)));
    match is_source_first {
        true => source.merge(&computed),
        false => computed.merge(&source),
    }
}

#[test]
fn source_keys_keep_their_bytes_in_a_merge_with_computed_keys() {
    type Step = fn(&StreamsBuilder, Keyed) -> Keyed;
    let steps: [Step; 7] = [
        |_, keys| keys,
        |_, keys| keys.repartition(),
        |b, keys| keys.join(&b.table::<f64, i64>("rows"), |_, row| *row),
        |_, keys| keys.group_by_key().count().to_stream().filter_map_values(|n| *n),
        |_, keys| keys.deduplicate(|_, _| None::<i64>, hours(1)),
        |b, keys| keys.merge(&b.stream::<f64, i64>("more").select_key(|key, _| *key)),
        |b, keys| {
            keys.repartition()
                .merge(&b.stream::<f64, i64>("more").select_key(|key, _| *key))
        },
    ];
    for (number, step) in steps.into_iter().enumerate() {
        for (is_source_first, merge_repartition_topics) in [(true, false), (false, false), (true, true), (false, true)]
        {
            let mut config = millstream::dsl::topology::TopologyConfig::default();
            config.optimizations.merge_repartition_topics = merge_repartition_topics;
            let builder = StreamsBuilder::exact_with_config(config);
            step(&builder, mixed_keys(&builder, is_source_first)).to("out");
            let topology = builder.build().unwrap();
            let driver = driver_of(&topology);
            let keys = [-0.0, NEGATIVE_NAN, 0.0, f64::NAN];
            for key in keys.into_iter().filter(|_| topology.describe().contains("[rows]")) {
                driver.pipe_at("rows", key, 7_i64, START).unwrap();
            }
            for topic in ["keyed", "in"] {
                for key in [-0.0, NEGATIVE_NAN] {
                    match topic {
                        "keyed" => driver.pipe_at(topic, key, 0_i64, START).unwrap(),
                        _ => driver.pipe_at(topic, "van".to_owned(), key, START).unwrap(),
                    }
                }
            }
            let output = driver.read::<f64, i64>("out").unwrap();
            let bits = Vec::from_iter(output.iter().map(|(key, _)| key.to_bits()));
            assert_eq!(bits, keys.map(f64::to_bits), "step {number}: {topology}");
        }
    }
}

#[test]
fn a_merged_source_key_finds_the_row_with_its_bytes() {
    let driver = driver(&|b| {
        let computed = numbers(b).map(|_, x| (Cell { longitude: *x }, 0_i64));
        let cells = b.stream::<Cell, i64>("keyed").merge(&computed);
        cells.join(&b.table::<Cell, i64>("rows"), |_, row| *row).to("out");
    });
    for (topic, longitude, value) in [("rows", -0.0, 1_i64), ("rows", 0.0, 2), ("keyed", -0.0, 0)] {
        driver.pipe_at(topic, Cell { longitude }, value, START).unwrap();
    }
    assert_eq!(results(&driver, &[-0.0]), [1, 2]);
}

#[test]
fn distinct_values_and_rankings_have_one_zero() {
    let one_key = |b: &StreamsBuilder| numbers(b).group_by(|_, _| String::new());
    let distinct = driver(&|b| {
        let mut features = Rolling::<f64>::named("recent");
        let [cells] = features.distinct("cells", [hours(1)], |x| *x);
        one_key(b).rolling(features, move |_, recent| recent[cells]).to("out");
    });
    let length = |list: &Option<Vec<(f64, i64)>>| list.as_ref().map_or(0, |list| list.len() as i64);
    let top_values = driver(&|b| {
        let top = one_key(b).top_values(Top::named("top", 2), |x| (*x, 1_i64));
        top.to_stream().map_values(length).to("out");
    });
    let top_n = driver(&|b| {
        let top = b.table::<String, f64>("in").top_n("top", 2, |_, x| *x, |_| 1_i64);
        top.to_stream()
            .map_values(|list| list.as_ref().unwrap().len() as i64)
            .to("out");
    });
    let lengths = [distinct, top_values, top_n].map(|driver| results(&driver, &[0.0, -0.0]));
    assert_eq!(lengths, [[1, 1], [1, 1], [1, 2]]);
}

#[test]
fn a_computed_negative_zero_finds_the_row_of_zero() {
    let joins: [fn(&StreamsBuilder); 4] = [
        |b| {
            numbers(b)
                .select_key(|_, x| *x)
                .join(&b.table::<f64, i64>("rows"), |_, n| *n)
                .to("out")
        },
        |b| {
            let rows = b.table::<f64, i64>("rows");
            let found = b.table::<String, f64>("in").join_on(&rows, |x| *x, |_, n| *n);
            found.to_stream().to("out");
        },
        |b| {
            let rows = b.table::<f64, i64>("rows");
            numbers(b)
                .join_many("many", &rows, |_, x| [*x], |_, rows| rows[0].unwrap_or(0))
                .to("out");
        },
        |b| {
            let rows = b.versioned_global_table::<f64, i64>("rows", seconds(1));
            numbers(b).join_global(&rows, |_, x| *x, |_, n| *n).to("out");
        },
    ];
    for join in joins {
        let driver = driver(&join);
        driver.pipe_at("rows", 0.0, 7_i64, START - HOUR).unwrap();
        assert_eq!(results(&driver, &[-0.0]), [7]);
    }
}

fn once(builder: &StreamsBuilder) {
    let numbers = builder.stream::<String, i64>("in");
    numbers
        .deduplicate(|_, n| (*n as f64 / 10.0).round(), days(1))
        .to("out");
}

#[tokio::test]
async fn equal_ids_are_duplicates_and_stored_ids_keep_counting() {
    for (is_first_exact, second_input) in [(true, 3), (false, -4)] {
        let env = TestEnv::new(&["in", "out"], 1);
        env.write("in", [("a", -3, ago(HOUR))]);
        env.run(if is_first_exact { exact(&once) } else { topology(once) })
            .await
            .unwrap();
        env.write("in", [("b", second_input, ago(HOUR) + 1), ("c", 20, ago(HOUR) + 2)]);
        env.run(exact(&once)).await.unwrap();
        assert_eq!(env.read("out"), [("a".to_owned(), -3), ("c".to_owned(), 20)]);
    }
}

/// A serde that ignores the normalization writes the state as earlier releases did.
struct Unnormalized;

impl Serde<Cell> for Unnormalized {
    fn serialize(&self, cell: &Cell, out: &mut Vec<u8>) -> Result<(), millstream::dsl::serde::SerdeError> {
        json().serialize(cell, out)
    }
    fn deserialize(&self, bytes: &[u8]) -> Result<Cell, millstream::dsl::serde::SerdeError> {
        json().deserialize(bytes)
    }
}

#[tokio::test]
async fn a_stored_negative_zero_stays_readable_and_is_retracted() {
    let version = |is_earlier: bool| {
        exact(&|b| {
            if is_earlier {
                b.default_serde::<Cell>(Unnormalized);
            }
            let cell = |n: &i64| Cell {
                longitude: (*n as f64 / 10.0).round(),
            };
            let table = b.table::<String, i64>("in");
            let counts = table.group_by(move |_, n| (cell(n), *n)).count_with("counts");
            counts.to_stream().to("out");
            drop(
                table
                    .to_stream()
                    .group_by(move |_, n| cell(&n.unwrap()))
                    .count_with("updates"),
            );
        })
    };
    let env = TestEnv::new(&["in", "out"], 3);
    env.write("in", [("a", -3, ago(HOUR)), ("b", 3, ago(HOUR))]);
    env.run(version(true)).await.unwrap();
    env.write("in", [("a", -4, ago(HOUR) + 1)]);
    env.run(version(false)).await.unwrap();
    let counts: HashMap<_, _> = env.read("out").into_iter().collect();
    assert_eq!(counts[r#"{"longitude":-0.0}"#], 0);
    assert_eq!(counts[r#"{"longitude":0.0}"#], 2);
}

fn check_retries<T: DefaultSerde + From<Basket>>() {
    let driver = driver(&|b| b.requests::<String, T>("in", "out").map_values(|_| 7_i64).reply());
    let replies = [(20, [1, 2]), (20, [1, 2]), (19, [1, 2]), (20, [2, 1])].map(|(items, order)| {
        let basket = Basket {
            items: (0..items).collect(),
            order: order.into(),
            notes: (0..20).map(|n| (format!("note{n}"), n)).collect(),
        };
        driver.request::<String, T, i64>("in", "request-1", "ann", basket).ok()
    });
    assert_eq!(replies, [Some(7), Some(7), None, None]);
}

#[test]
fn a_retry_with_an_equal_set_gets_its_reply() {
    check_retries::<Basket>();
}

#[cfg(feature = "msgpack")]
#[test]
fn a_retry_with_an_equal_map_in_message_pack_gets_its_reply() {
    #[derive(Serialize, Deserialize)]
    struct Packed(Basket);
    impl From<Basket> for Packed {
        fn from(basket: Basket) -> Self {
            Self(basket)
        }
    }
    impl DefaultSerde for Packed {
        fn default_serde() -> SharedSerde<Self> {
            std::sync::Arc::new(msgpack())
        }
    }
    check_retries::<Packed>();
}
