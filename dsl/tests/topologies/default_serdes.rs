//! Primitive types and types registered with `json_serde!` need no explicit serde.
#![forbid(unsafe_code)]
use std::fmt::Debug;

use millstream_dsl::prelude::*;

use crate::support::{TestResult, input};

#[derive(serde::Serialize, serde::Deserialize)]
struct Parity(i64);
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Total<T> {
    sum: T,
}
millstream_dsl::json_serde!(Parity, Total<i64>);

#[test]
fn json_serde_type_is_serialized_as_json_in_repartition_topics_stores_and_sinks() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    let groups = builder.stream::<String, i64>("in").group_by(|_, n| Parity(n % 2));
    let totals = groups.aggregate(Total::<i64>::default, |_, n, total| Total { sum: total.sum + n });
    totals.filter(|_, total| total.sum < 4).to_stream().to("out");
    let driver = TopologyTestDriver::new(&builder.build()?)?;
    for n in [1_i64, 3] {
        driver.pipe("in", "a".to_owned(), n)?;
    }
    let expected = [
        ("1".to_owned(), Some(r#"{"sum":1}"#.to_owned())),
        ("1".to_owned(), None),
    ];
    assert_eq!(driver.read::<String, Option<String>>("out")?, expected);
    Ok(())
}

fn check_default_serde<T: DefaultSerde + Copy + Debug + PartialEq + Send + Sync + ToString>(
    value: T,
    bytes: &[u8],
) -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    let values = builder.stream::<String, i64>("in").map(move |_, _| (value, value));
    let latest = values.group_by_key().reduce_with(|_, new| *new, "rows");
    latest.to_stream().to("out");
    let topology = builder.build()?;
    let driver = TopologyTestDriver::new(&topology)?;
    driver.pipe("in", "a".to_owned(), 1_i64)?;
    assert_eq!(driver.read::<T, Vec<u8>>("out")?, [(value, bytes.to_vec())]);
    let text = topology.row_text("rows").ok_or("no store")?;
    assert_eq!(text.key_bytes(&value.to_string())?, bytes);
    assert_eq!(text.value_json(bytes).trim_matches('"'), value.to_string());
    assert!(text.key_bytes("not a value").is_err());
    assert!(T::default_serde().deserialize(&[0; 3]).is_err());
    Ok(())
}

#[test]
fn every_primitive_type_has_a_serde() -> TestResult {
    check_default_serde(true, &[1])?;
    check_default_serde('é', &[0, 0, 0, 0xe9])?;
    check_default_serde(u64::MAX, &[0xff; 8])?;
    fn bytes<T: DefaultSerde + Debug + PartialEq>(value: T) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        T::default_serde().serialize(&value, &mut bytes).ok()?;
        (T::default_serde().deserialize(&bytes).ok()? == value).then_some(bytes)
    }
    let encodings_of_one = [
        bytes(1_i8),
        bytes(1_u8),
        bytes(1_u16),
        bytes(1_u32),
        bytes(1_isize),
        bytes(1_usize),
        bytes(1_i128),
        bytes(1_u128),
    ];
    assert_eq!(
        encodings_of_one,
        [1, 1, 2, 4, 8, 8, 16, 16].map(|size| Some([vec![0; size - 1], vec![1]].concat()))
    );
    assert!(bool::default_serde().deserialize(&[2]).is_err());
    assert!(char::default_serde().deserialize(&[0, 0, 0xd8, 0]).is_err());
    Ok(())
}

#[test]
fn a_default_serde_set_after_a_primitive_type_is_used_still_applies() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    let numbers = builder.stream::<String, i64>("in");
    numbers.map_values(|n| n.unsigned_abs()).to("out");
    numbers.flat_map_values(|_| [Some(8_u64), None]).to("out");
    builder.default_serde::<u64>(json());
    let driver = TopologyTestDriver::new(&builder.build()?)?;
    driver.pipe("in", "a".to_owned(), 7_i64)?;
    let values = driver
        .output("out", StringSerde, OptionSerde::new(StringSerde))?
        .read_values()?;
    assert_eq!(values, [Some("7".to_owned()), Some("8".to_owned()), None]);
    Ok(())
}

#[test]
fn a_foreign_key_join_stores_a_primitive_result() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    let (orders, names) = (
        builder.table::<String, String>("orders"),
        builder.table::<String, String>("names"),
    );
    let lengths = orders.join_on(&names, String::clone, |_, name| name.len());
    input::<String>(&builder).join(&lengths, |_, length| *length).to("out");
    let driver = TopologyTestDriver::new(&builder.build()?)?;
    for (topic, key, value) in [("names", "c", "Ann"), ("orders", "o", "c"), ("in", "o", "")] {
        driver.pipe(topic, key.to_owned(), value.to_owned())?;
    }
    assert_eq!(driver.read::<String, usize>("out")?, [("o".to_owned(), 3)]);
    Ok(())
}
