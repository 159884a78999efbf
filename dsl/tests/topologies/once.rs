//! Tests that a record is deserialized only once, and that a full record cache is flushed after every update.
use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering::Relaxed},
};

use millstream_dsl::{
    driver::TopologyTestDriver,
    prelude::*,
    serde::SerdeError,
    stream::{Consumed, TimestampExtractor},
};

use crate::support::TestResult;

struct CountingSerde(Arc<AtomicU32>);
impl Serde<i64> for CountingSerde {
    fn serialize(&self, n: &i64, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        I64Serde.serialize(n, out)
    }
    fn deserialize(&self, bytes: &[u8]) -> Result<i64, SerdeError> {
        self.0.fetch_add(1, Relaxed);
        I64Serde.deserialize(bytes)
    }
}

#[test]
fn timestamp_extractor_does_not_cause_a_second_deserialization() -> TestResult {
    let reads = Arc::new(AtomicU32::new(0));
    let builder = StreamsBuilder::like_kafka_streams();
    let time = TimestampExtractor::custom(|record| *record.value);
    let consumed = Consumed::<String, i64>::topics(["one", "two"]);
    let consumed = consumed.value_serde(CountingSerde(reads.clone())).timestamps(time);
    builder.stream(consumed).to("out");
    let driver = TopologyTestDriver::new(&builder.build()?)?;
    for (topic, n) in [("one", 5i64), ("two", 6), ("one", 7)] {
        driver.pipe(topic, "a".to_owned(), n)?;
    }
    assert_eq!(reads.load(Relaxed), 3);
    let out = driver.output("out", StringSerde, I64Serde)?.read_all()?;
    let read: Vec<(i64, i64)> = out.iter().map(|record| (record.value, record.timestamp_ms)).collect();
    assert_eq!(read, [(5, 5), (6, 6), (7, 7)]);
    Ok(())
}

#[test]
fn a_full_cache_is_flushed_in_the_middle_of_a_record() -> TestResult {
    let counts = |cache_bytes| -> Result<Vec<i64>, Box<dyn std::error::Error>> {
        let builder = StreamsBuilder::like_kafka_streams();
        let words = builder.stream::<String, String>("lines");
        let words = words.flat_map_values(|line| line.split(' ').map(str::to_owned).collect::<Vec<_>>());
        words.group_by_key().count().to_stream().to("counts");
        let topology = builder.build()?;
        let driver = TopologyTestDriver::builder(&topology)
            .cache_bytes(cache_bytes)
            .build()?;
        driver.pipe("lines", "a".to_owned(), "x x x".to_owned())?;
        Ok(driver
            .read::<String, i64>("counts")?
            .into_iter()
            .map(|(_, n)| n)
            .collect())
    };
    assert_eq!(counts(1)?, [1, 2, 3], "as Kafka Streams with a cache of one byte");
    assert_eq!(counts(1 << 20)?, [3]);
    Ok(())
}
