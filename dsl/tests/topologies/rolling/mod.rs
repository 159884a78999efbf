//! Compares rolling features, `top_n` and collection stores with naive models, including restarts from the changelog.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
mod bad_input;
mod collections;
mod columns;
mod features;
mod grace;
mod horizons;
mod options;
mod rows;
mod statistics;
mod top_n;

use std::collections::BTreeMap;

use millstream_dsl::{driver::ProducedRecord, prelude::*};
use millstream_state::{
    StateEngine,
    internal::{ChangelogRecord, MemoryDisk, StoreIndex},
};

use crate::{random::Random, support::row_count};

/// The compacted changelogs of earlier drivers. Maps `(store name, key)` to the latest `(value, timestamp)`.
#[derive(Default)]
struct Changelogs(BTreeMap<(String, Vec<u8>), (Vec<u8>, i64)>);

impl Changelogs {
    fn append(&mut self, records: &[ProducedRecord]) {
        for record in records {
            let store = record
                .topic
                .strip_prefix("app-")
                .and_then(|topic| topic.strip_suffix("-changelog"));
            let Some(store) = store else { continue };
            let key = (store.to_owned(), record.key.clone().unwrap());
            match &record.value {
                Some(value) => self.0.insert(key, (value.clone(), record.timestamp.unwrap())),
                None => self.0.remove(&key),
            };
        }
    }

    fn start(&self, topology: &Topology) -> millstream_dsl::driver::Result<TopologyTestDriver> {
        let engine = StateEngine::on_memory_disk(&MemoryDisk::new("test"));
        let specs: Vec<_> = topology.all_stores().map(|store| store.spec.clone()).collect();
        let mut database = engine.open_task("0_0", &specs)?;
        for (index, spec) in (0..).zip(&specs).filter(|(_, spec)| spec.logging) {
            let rows = self.0.iter().filter(|((store, _), _)| **store == *spec.name);
            let records = rows.map(|((_, key), (value, timestamp))| ChangelogRecord {
                key,
                value: Some(value),
                timestamp: *timestamp,
                offset: 0,
                headers: None,
            });
            database.restore(StoreIndex(index), &records.collect::<Vec<_>>(), 1)?;
        }
        drop(database);
        TopologyTestDriver::builder(topology)
            .application_id("app")
            .state(engine)
            .build()
    }

    fn restart(&mut self, old: &TopologyTestDriver, topology: &Topology) -> TopologyTestDriver {
        self.append(&old.produced());
        let new = self.start(topology).unwrap();
        new.advance_stream_time(old.stream_time_ms().max(0)).unwrap();
        new
    }
}

/// Pipes one record to `in`, and returns its result from `out`.
fn pipe_one(driver: &TopologyTestDriver, key: &str, value: i64, time: i64) -> Option<String> {
    driver.pipe_at("in", key.to_owned(), value, time).unwrap();
    let mut results = driver.read::<String, String>("out").unwrap();
    assert!(results.len() <= 1);
    results.pop().map(|(_, result)| result)
}

fn rolling(features: Rolling<i64>, show: impl Fn(&Features) -> String + Send + Sync + 'static) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    let groups = builder.stream::<String, i64>("in").group_by_key();
    groups.rolling(features, move |_, r| show(r)).to("out");
    builder.build().unwrap()
}
