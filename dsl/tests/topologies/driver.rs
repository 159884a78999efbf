//! The public behaviour of the test driver.
#![allow(clippy::unwrap_used, missing_docs, reason = "tests")]
use std::{cell::RefCell, rc::Rc, time::Duration};

use millstream_dsl::{
    driver::{DriverError, TestInput, TestOutput, TopologyTestDriver},
    serde::{I64Serde, StringSerde},
    stream::{Consumed, KStream, StreamsBuilder},
    topology::Topology,
};

use crate::support::topology;

fn source(builder: &StreamsBuilder, topic: &str) -> KStream<String, String> {
    builder.stream(Consumed::topic(topic).with(StringSerde, StringSerde))
}

fn text_input(driver: &TopologyTestDriver, topic: &str) -> TestInput<String, String> {
    driver.input(topic, StringSerde, StringSerde).unwrap()
}

fn text_output(driver: &TopologyTestDriver, topic: &str) -> TestOutput<String, String> {
    driver.output(topic, StringSerde, StringSerde).unwrap()
}

fn uppercase_topology() -> Topology {
    topology(|b| source(b, "in").map_values(|v| v.to_uppercase()).to("out"))
}

#[test]
fn output_keeps_timestamp_and_headers() {
    let driver = TopologyTestDriver::new(&uppercase_topology()).unwrap();
    let input = text_input(&driver, "in");
    let output = text_output(&driver, "out");
    input.at_ms(1_000).header("trace", b"42").pipe("k", "value").unwrap();
    let record = output.read_record().unwrap().unwrap();
    assert_eq!(
        (record.key.as_str(), record.value.as_str(), record.timestamp_ms),
        ("k", "VALUE", 1_000)
    );
    assert_eq!(record.headers.len(), 1);
    assert_eq!(
        (&*record.headers[0].key, record.headers[0].value.as_deref()),
        ("trace", Some(b"42".as_slice()))
    );
    assert!(output.is_empty());
    assert_eq!(output.read_record().unwrap(), None);
}

#[test]
fn auto_advance_increments_timestamps() {
    let driver = TopologyTestDriver::builder(&uppercase_topology())
        .initial_wall_clock_ms(7)
        .build()
        .unwrap();
    let output = text_output(&driver, "out");
    text_input(&driver, "in").pipe("a", "1").unwrap();
    let input = text_input(&driver, "in");
    let input = input.auto_advance(100, Duration::from_millis(10));
    input.pipe("b", "2").unwrap();
    input.pipe("c", "3").unwrap();
    let times: Vec<_> = output.read_all().unwrap().into_iter().map(|r| r.timestamp_ms).collect();
    assert_eq!(times, [7, 100, 110]);
}

#[test]
fn an_unknown_topic_or_store_is_named_in_the_error() {
    let driver = TopologyTestDriver::new(&uppercase_topology()).unwrap();
    let error = driver
        .input::<String, String>("nope", StringSerde, StringSerde)
        .err()
        .unwrap();
    assert!(
        matches!(&error, DriverError::UnknownInputTopic { topic, .. } if topic == "nope"),
        "{error}"
    );
    assert!(
        error.to_string().contains("`nope`") && error.to_string().contains("in"),
        "{error}"
    );
    let error = driver
        .output::<String, String>("nope", StringSerde, StringSerde)
        .err()
        .unwrap();
    assert!(
        matches!(&error, DriverError::UnknownOutputTopic { topic, .. } if topic == "nope"),
        "{error}"
    );
    let error = driver
        .key_value_store::<String, i64>("nope", StringSerde, I64Serde)
        .err()
        .unwrap();
    assert!(
        matches!(&error, DriverError::UnknownStore { store, .. } if store == "nope"),
        "{error}"
    );
}

#[test]
fn repartition_records_are_captured_and_processed() {
    let topology = topology(|b| source(b, "in").select_key(|_, v| v.clone()).repartition().to("out"));
    let driver = TopologyTestDriver::builder(&topology)
        .application_id("shop")
        .build()
        .unwrap();
    text_input(&driver, "in").at_ms(5).pipe("k", "v").unwrap();
    let topics: Vec<_> = driver.produced().iter().map(|r| r.topic.to_string()).collect();
    assert_eq!(topics.len(), 2);
    assert!(
        topics[0].starts_with("shop-") && topics[0].ends_with("-repartition"),
        "{topics:?}"
    );
    assert_eq!(topics[1], "out");
    let first = &driver.produced()[0];
    assert_eq!(
        (first.key.as_deref(), first.timestamp),
        (Some(b"v".as_slice()), Some(5))
    );
}

#[test]
fn a_topic_written_and_read_is_looped_back_in_order() {
    let topology = topology(|b| {
        source(b, "in").to("middle");
        source(b, "middle").map_values(|v| format!("{v}!")).to("out");
    });
    let driver = TopologyTestDriver::new(&topology).unwrap();
    let input = text_input(&driver, "in");
    let output = text_output(&driver, "out");
    input.at_ms(2).pipe("a", "1").unwrap();
    input.at_ms(1).pipe("b", "2").unwrap();
    assert_eq!(output.read_values().unwrap(), ["1!", "2!"]);
}

#[test]
fn outputs_can_be_taken_by_a_callback_or_discarded() {
    let driver = TopologyTestDriver::new(&uppercase_topology()).unwrap();
    let input = text_input(&driver, "in");
    let seen = Rc::new(RefCell::new(Vec::new()));
    let sink = seen.clone();
    driver.on_output("out", move |r| sink.borrow_mut().push(r.value.map(<[u8]>::to_vec)));
    input.pipe("a", "x").unwrap();
    assert_eq!(*seen.borrow(), [Some(b"X".to_vec())]);
    assert!(driver.produced().is_empty());
    driver.discard_outputs();
    input.pipe("a", "y").unwrap();
    assert_eq!(seen.borrow().len(), 1);
    assert!(driver.produced().is_empty());
}

#[test]
fn reentrant_driver_call_from_an_output_callback_returns_busy() {
    let driver = Rc::new(TopologyTestDriver::new(&uppercase_topology()).unwrap());
    let outcome = Rc::new(RefCell::new(None));
    let (inner, result) = (driver.clone(), outcome.clone());
    driver.on_output("out", move |_| {
        let none = millstream_state::Headers::new();
        *result.borrow_mut() = Some(inner.pipe_bytes("in", None, Some(b"x"), 0, &none));
    });
    text_input(&driver, "in").pipe("a", "x").unwrap();
    assert!(matches!(outcome.borrow().as_ref(), Some(Err(DriverError::Busy))));
}

#[test]
fn failed_step_is_rolled_back_and_the_driver_continues() {
    let topology = topology(|b| {
        let stream = source(b, "in");
        stream.to("before");
        stream
            .try_map_values(|v| if v == "bad" { Err("refused") } else { Ok(v.clone()) })
            .to("after");
    });
    let driver = TopologyTestDriver::new(&topology).unwrap();
    let input = text_input(&driver, "in");
    let before = text_output(&driver, "before");
    assert!(matches!(input.pipe("a", "bad"), Err(DriverError::Process(_))));
    assert!(before.is_empty());
    input.pipe("a", "good").unwrap();
    assert_eq!(before.read_values().unwrap(), ["good"]);
    let after = text_output(&driver, "after");
    assert_eq!(after.read_values().unwrap(), ["good"]);
}

#[test]
fn a_task_waits_for_an_idle_topic_until_max_task_idle() {
    let topology = topology(|b| source(b, "left").merge(&source(b, "right")).to("out"));
    let driver = TopologyTestDriver::builder(&topology)
        .max_task_idle(Duration::from_millis(100))
        .build()
        .unwrap();
    let left = text_input(&driver, "left");
    let right = text_input(&driver, "right");
    let out = text_output(&driver, "out");
    left.at_ms(20).pipe("k", "l20").unwrap();
    assert!(out.is_empty());
    right.at_ms(10).pipe("k", "r10").unwrap();
    assert_eq!(out.read_values().unwrap(), ["r10"]);
    driver.advance_wall_clock(Duration::from_millis(99)).unwrap();
    assert!(out.is_empty());
    driver.advance_wall_clock(Duration::from_millis(1)).unwrap();
    assert_eq!(out.read_values().unwrap(), ["l20"]);
}
