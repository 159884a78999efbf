//! Short forms of common calls, and the type inference that existing programs rely on.
use millstream_dsl::{internal::testing::with_store, prelude::*, store::WindowOptions};

use crate::support::{TestResult, input};

#[test]
fn filter_map_drops_none_and_only_a_new_key_repartitions() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    let numbers = input::<String>(&builder).filter_map_values(|text| text.parse::<i64>().ok());
    numbers.group_by_key().count().to_stream().to("numbers");
    let positive = numbers.filter_map(|_, n| (*n > 0).then(|| (n.to_string(), *n)));
    positive.group_by_key().count().to_stream().to("positive");
    let topology = builder.build()?;
    assert_eq!(topology.subtopologies().len(), 2);
    let driver = TopologyTestDriver::new(&topology)?;
    for text in ["7", "seven", "-7"] {
        driver.pipe("in", "a".to_owned(), text.to_owned())?;
    }
    assert_eq!(driver.output("numbers", StringSerde, I64Serde)?.read_values()?, [1, 2]);
    assert_eq!(driver.read::<String, i64>("positive")?, [("7".to_owned(), 1)]);
    Ok(())
}

#[test]
fn event_time_comes_from_the_value() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    builder
        .stream::<String, _>(Consumed::topic("in").event_time(|seconds: &i64| seconds * 1_000))
        .to("out");
    let driver = TopologyTestDriver::new(&builder.build()?)?;
    driver.pipe_at("in", "a".to_owned(), 7_i64, 1)?;
    assert_eq!(driver.produced_to("out")[0].timestamp, Some(7_000));
    Ok(())
}

#[test]
fn topic_names_may_be_computed_and_as_ref_stays_unambiguous() -> TestResult {
    let (builder, name) = (StreamsBuilder::like_kafka_streams(), "orders".to_owned());
    let stream = builder.stream::<String, i64>(format!("{name}-in"));
    stream.to(name.clone());
    stream.to(name.as_ref());
    stream.to(Produced::topic(name.as_ref()));
    let driver = TopologyTestDriver::new(&builder.build()?)?;
    driver.pipe("orders-in", "a".to_owned(), 7_i64)?;
    assert_eq!(driver.produced_to("orders").len(), 3);
    Ok(())
}

#[test]
fn a_record_has_the_accessors_of_a_fixed_key_record() {
    let headers = Headers::new();
    let record = Record::new("key", "value", 7, &headers);
    assert_eq!((record.key(), record.value(), record.timestamp()), ("key", "value", 7));
    assert!(std::ptr::eq(record.headers(), &headers));
}

#[test]
fn stores_take_borrowed_keys_and_named_options() -> TestResult {
    with_store(
        Store::<String, i64>::key_value("rows"),
        |store: &KeyValueStore<String, i64>| {
            store.put(&"a".into(), &1)?;
            assert_eq!((store.lookup("a")?, store.lookup("b")?), (Some(1), None));
            assert_eq!(store.get(&"a".into())?, Some(1));
            Ok(())
        },
    )?;
    let options = WindowOptions::retention(days(1)).retain_duplicates();
    with_store(
        Store::<String, i64>::window_with("recent", options),
        |store: &WindowStore<String, i64>| {
            let key = "a".to_owned();
            for (start, value) in [(1, 1), (1, 2), (2, 3), (3, 4)] {
                store.put(&key, Some(&value), start)?;
            }
            let rows = store.oldest_first(&key, 1..=2)?.collect::<Result<Vec<_>, _>>()?;
            assert_eq!(rows, [(1, 1), (1, 2), (2, 3)]);
            assert_eq!(store.newest_first(&key, 1..=2)?.next().transpose()?, Some((2, 3)));
            Ok(())
        },
    )?;
    let store = Store::<String, i64>::window_with("sums", options.size(hours(1)).timestamped());
    with_store(store, |store: &TimestampedWindowStore<String, i64>| {
        let key = "a".to_owned();
        store.put(&key, &1, 0, 7)?;
        let row = store.newest_first(&key, 0..=0)?.next().transpose()?;
        assert_eq!(row.map(|(_, row)| row.timestamp), Some(7));
        Ok(())
    })?;
    Ok(())
}
