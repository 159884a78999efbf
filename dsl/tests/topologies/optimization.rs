//! Tests topology optimization and `TopologyConfig`.

use millstream_dsl::{
    internal::testing::Runner,
    prelude::*,
    serde::SerdeError,
    topology::{StoreFormat, UpgradeFrom},
};
use millstream_state::StoreBackend;

use crate::support::{FnProcessor, TestResult, text, values};

fn optimizing_builder() -> StreamsBuilder {
    StreamsBuilder::like_kafka_streams_with_config(TopologyConfig {
        optimizations: Optimizations::ALL,
        ..TopologyConfig::default()
    })
}

#[derive(Clone)]
struct ReversingSerde;
impl Serde<String> for ReversingSerde {
    fn serialize(&self, value: &String, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        out.extend(value.bytes().rev());
        Ok(())
    }
    fn deserialize(&self, bytes: &[u8]) -> Result<String, SerdeError> {
        let bytes = bytes.iter().rev().copied().collect();
        String::from_utf8(bytes).map_err(|e| SerdeError::new(e.to_string()))
    }
}

#[test]
fn aggregations_after_a_merged_repartition_topic_keep_their_key_serdes() -> TestResult {
    let builder = optimizing_builder();
    let rekeyed = builder.stream::<String, String>("in").select_key(|_, v| v.clone());
    let forwards = Grouped::new().with(StringSerde, StringSerde);
    let backwards = Grouped::new().with(ReversingSerde, StringSerde);
    let _ = rekeyed.group_by_key_with(forwards).count_with("forwards");
    let reduced = rekeyed
        .group_by_key_with(backwards)
        .reduce_with(|a, b| a + b, "backwards");
    reduced
        .to_stream()
        .to(Produced::topic("out").with(ReversingSerde, OptionSerde::new(StringSerde)));
    let topology = builder.build()?;
    assert_eq!(topology.subtopologies().len(), 2);
    let driver = millstream_dsl::driver::TopologyTestDriver::new(&topology)?;
    driver.pipe_bytes("in", Some(b"k"), Some(b"ab"), 0, &Headers::new())?;
    // Internal topics are prefixed with the application ID.
    let keys = |topic: &str| -> Vec<_> {
        let records = driver.produced().into_iter().filter(|r| r.topic.ends_with(topic));
        records.filter_map(|r| r.key).collect()
    };
    assert_eq!(keys("forwards-repartition"), [b"ab"]);
    assert_eq!(keys("forwards-changelog"), [b"ab"]);
    assert_eq!(keys("backwards-changelog"), [b"ba"]);
    assert_eq!(keys("out"), [b"ba"]);
    Ok(())
}

fn set_key(ctx: &ProcessorContext<'_, String, String>, record: Record<'_, String, String>) -> Result<(), BoxError> {
    Ok(ctx.forward(record.with_key(record.value))?)
}

#[test]
fn repartition_topics_are_not_merged_across_a_processor() -> TestResult {
    let builder = optimizing_builder();
    let rekeyed = builder.stream::<String, String>("in").select_key(|_, _| text("x"));
    let _ = rekeyed.group_by_key().count();
    let processed = rekeyed.process(|| FnProcessor(set_key));
    processed.group_by_key().count().to_stream().to("out");
    let runner = Runner::new(&builder.build()?)?;
    runner.pipe("in", text("k"), text("a"))?;
    runner.pipe("in", text("k"), text("b"))?;
    let counts = [(text("a"), Some(1)), (text("b"), Some(1))];
    assert_eq!(runner.read::<String, Option<i64>>("out"), counts);
    Ok(())
}

#[test]
fn optimized_self_join_uses_one_store_and_emits_all_pairs() -> TestResult {
    let builder = optimizing_builder();
    let stream = builder.stream::<String, i64>("in");
    let other = builder.stream::<String, i64>("in");
    stream
        .join_stream(&other, |a, b| a * 10 + b, JoinWindows::of(seconds(1)))
        .to("out");
    let topology = builder.build()?;
    assert_eq!(topology.subtopologies()[0].stores.len(), 1);
    let runner = Runner::new(&topology)?;
    runner.pipe_at("in", text("k"), 1i64, 0)?;
    runner.pipe_at("in", text("k"), 2i64, 5)?;
    let results = values::<i64>(&runner, "out");
    assert_eq!(results, [11, 21, 12, 22]);
    Ok(())
}

#[test]
fn stores_use_the_default_backend_unless_overridden() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams_with_config(TopologyConfig {
        default_backend: StoreBackend::InMemory,
        store_format: StoreFormat::Headers,
        ..TopologyConfig::default()
    });
    let grouped = builder.stream::<String, String>("in").group_by_key();
    let _ = grouped.count_with("default");
    let _ = grouped.count_with(Materialized::named("on-disk").persistent());
    let topology = builder.build()?;
    let stores = &topology.subtopologies()[0].stores;
    let backends: Vec<_> = stores.iter().map(|s| (&*s.spec.name, s.spec.backend)).collect();
    let expected = [
        ("default", StoreBackend::InMemory),
        ("on-disk", StoreBackend::Persistent),
    ];
    assert_eq!(backends, expected);
    Ok(())
}

#[test]
fn upgrade_from_accepts_only_major_dot_minor() {
    let version = UpgradeFrom::parse("3.4");
    assert_eq!(version, Ok(UpgradeFrom { major: 3, minor: 4 }));
    for wrong in ["3", "three.4", "3.4.1", ""] {
        assert!(UpgradeFrom::parse(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn unknown_optimization_is_named_in_the_error() {
    let error = Optimizations::parse("all,merge.repartition.topics").unwrap_err();
    assert_eq!(error, "`all` cannot stand beside other topology optimizations");
    assert_eq!(Optimizations::parse("none"), Ok(Optimizations::NONE));
}
