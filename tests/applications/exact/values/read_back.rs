//! Which keys and values are read back before they are stored.
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use millstream::{dsl::serde::SerdeError, prelude::*};
use serde::{Deserialize, Serialize};

use super::{START, continuing, driver, driver_of, exact, pipe, text, values};
use crate::support::site::{HOUR, TestEnv, ago, topology};

/// Without `#[serde(default)]`, an empty cart can be written but not read.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Cart {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    items: Vec<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Latest {
    document: serde_json::Value,
}

millstream::json_serde!(Cart, Latest);

const EMPTY_CART: &str = r#"{"items":[]}"#;

fn update(cart: &mut Cart, item: &str) {
    match item {
        "clear" => cart.items.clear(),
        item => cart.items.push(item.to_owned()),
    }
}

fn carts(builder: &StreamsBuilder) {
    let carts = text(builder, "in")
        .group_by_key()
        .aggregate(Cart::default, |_, item, mut cart| {
            update(&mut cart, item);
            cart
        });
    carts.to_stream().to("out");
}

#[test]
fn an_unreadable_aggregate_is_not_stored() {
    let driver = driver(&carts);
    for item in ["tea", "clear", "jam"] {
        pipe(&driver, "in", "ann", item);
    }
    assert_eq!(values(&driver), [r#"{"items":["tea"]}"#, r#"{"items":["tea","jam"]}"#]);
    assert_eq!(driver.produced_to("dead").len(), 1);
}

#[test]
fn the_error_names_the_type_and_the_field() {
    let driver = TopologyTestDriver::new(&exact(&carts)).unwrap();
    let error = driver.pipe("in", "ann".to_owned(), "clear".to_owned()).unwrap_err();
    for part in ["Cart` cannot read back", "missing field `items`", "#[serde(default)]"] {
        assert!(error.to_string().contains(part), "{error}");
    }
}

#[tokio::test]
async fn an_unreadable_aggregate_is_not_committed() {
    let (env, time) = (TestEnv::new(&["in", "out", "dead"], 1), ago(HOUR));
    let mut writer = env.cluster.writer("in", StringSerde, StringSerde).unwrap();
    for item in ["tea", "clear"] {
        writer.send_at("ann".to_owned(), item.to_owned(), time).unwrap();
    }
    writer.flush().unwrap();
    let error = env.run(exact(&carts)).await.unwrap_err();
    assert!(format!("{error:?}").contains("cannot read back"), "{error}");

    writer.send_at("ann".to_owned(), "jam".to_owned(), time).unwrap();
    writer.flush().unwrap();
    let skipping = env.app().handlers(continuing());
    env.run_as(skipping, exact(&carts)).await.unwrap();
    let output = env.cluster.read("out", StringSerde, StringSerde).unwrap();
    assert_eq!(output.last().unwrap().1, r#"{"items":["tea","jam"]}"#);
}

#[test]
fn an_unreadable_row_of_a_source_table_goes_to_the_handler() {
    let count = |_: &String, cart: Option<&Cart>| cart.is_some().to_string();
    let local = driver(&|b| {
        text(b, "in")
            .left_join(&b.table::<String, Cart>("carts"), count)
            .to("out")
    });
    let global = driver(&|b| {
        let carts = b.versioned_global_table::<String, Cart>("carts", seconds(1));
        text(b, "in")
            .left_join_global(&carts, |key, _| key.clone(), count)
            .to("out");
    });
    for driver in [local, global] {
        pipe(&driver, "carts", "ann", EMPTY_CART);
        driver
            .pipe_at("in", "ann".to_owned(), String::new(), START + HOUR)
            .unwrap();
        assert_eq!(values(&driver), ["false"]);
        assert_eq!(driver.produced_to("dead").len(), 1);
    }
}

#[test]
fn a_document_at_the_depth_limit_does_not_block_its_key() {
    let driver = driver(&|b| {
        let documents = b.stream(Consumed::topic("in").with(StringSerde, json::<serde_json::Value>()));
        let latest = documents
            .group_by_key()
            .aggregate(Latest::default, |_, document, _| Latest {
                document: document.clone(),
            });
        latest.to_stream().to("out");
    });
    for depth in [2, 127, 1] {
        pipe(&driver, "in", "ann", &("[".repeat(depth) + &"]".repeat(depth)));
    }
    assert_eq!(values(&driver), [r#"{"document":[[]]}"#, r#"{"document":[]}"#]);
}

#[test]
fn a_default_state_need_not_be_readable_because_it_has_no_row() {
    let driver = driver(&|b| {
        let sizes = text(b, "in").process_keyed("carts", |cart: &mut Cart, event, out| {
            if let KeyedEvent::Record(item) = event {
                update(cart, item);
                out.emit(cart.items.len().to_string());
            }
        });
        sizes.to("out");
    });
    for item in ["tea", "clear", "jam"] {
        pipe(&driver, "in", "ann", item);
    }
    assert_eq!(values(&driver), ["1", "0", "1"]);
}

/// Writes any text, but reads only lower case.
struct LowerCase;

impl Serde<String> for LowerCase {
    fn serialize(&self, text: &String, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        StringSerde.serialize(text, out)
    }
    fn deserialize(&self, bytes: &[u8]) -> Result<String, SerdeError> {
        match bytes.iter().any(u8::is_ascii_uppercase) {
            true => Err(SerdeError::new("upper case")),
            false => StringSerde.deserialize(bytes),
        }
    }
}

#[test]
fn the_driver_checks_any_serde_but_only_for_what_an_exact_topology_stores() {
    let define = |b: &StreamsBuilder| {
        let input = text(b, "in");
        drop(input.to_table_with(Materialized::named("rows").value_serde(LowerCase)));
        input.to(Produced::topic("out").value_serde(LowerCase));
    };
    let dead_letters = [topology(define), exact(&define)].map(|topology| {
        let driver = driver_of(&topology);
        pipe(&driver, "in", "ann", "tea");
        pipe(&driver, "in", "ann", "JAM");
        assert_eq!(values(&driver), ["tea", "JAM"]);
        driver.produced_to("dead").len()
    });
    assert_eq!(dead_letters, [0, 1]);
}

static READS: AtomicUsize = AtomicUsize::new(0);

#[derive(Clone, Serialize, Deserialize)]
struct Ordinary {
    #[serde(deserialize_with = "counted")]
    cents: Option<i64>,
    by_shop: std::collections::HashMap<i64, Vec<i64>>,
}

fn counted<'a, D: serde::Deserializer<'a>>(from: D) -> Result<Option<i64>, D::Error> {
    READS.fetch_add(1, Relaxed);
    Option::deserialize(from)
}

#[tokio::test]
async fn an_application_reads_an_ordinary_shape_back_only_once() {
    let env = TestEnv::new(&["in"], 1);
    env.write("in", (0..100).map(|n| (n.to_string(), n, ago(HOUR))));
    let topology = exact(&|b| {
        let rows = b.stream::<String, i64>("in").map_values(|n| Ordinary {
            cents: Some(*n).filter(|n| n % 2 == 0),
            by_shop: [(*n, vec![*n])].into(),
        });
        drop(rows.to_table_with(Materialized::named("rows").value_serde(json())));
    });
    env.run(topology).await.unwrap();
    assert_eq!(READS.load(Relaxed), 1);
}

#[cfg(feature = "msgpack")]
#[tokio::test]
async fn an_application_checks_message_pack_too() {
    let env = TestEnv::new(&["in"], 1);
    env.write("in", [("ann", 1, ago(HOUR)), ("bob", 0, ago(HOUR))]);
    let topology = exact(&|b| {
        let carts = b.stream::<String, i64>("in").map_values(|n| Cart {
            items: vec![String::new(); *n as usize],
        });
        drop(carts.to_table_with(Materialized::named("rows").value_serde(msgpack())));
    });
    let error = env.run(topology).await.unwrap_err();
    assert!(format!("{error:?}").contains("cannot read back"), "{error}");
}

#[test]
fn a_json_null_in_an_option_is_stored_if_the_output_stays_the_same() {
    let driver = driver(&|b| {
        b.default_serde::<Vec<Option<serde_json::Value>>>(json());
        let lists = text(b, "in").group_by_key().aggregate(Vec::new, |_, field, mut list| {
            list.push(field.parse::<serde_json::Value>().ok());
            list
        });
        lists.to_stream().to("out");
    });
    for field in ["null", "7"] {
        pipe(&driver, "in", "ann", field);
    }
    assert_eq!(values(&driver), ["[null]", "[null,7]"]);
}
