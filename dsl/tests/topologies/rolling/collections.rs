//! Compares `MapStore` and `ListStore` with a model that uses `BTreeMap` and `VecDeque`.
use std::collections::{BTreeMap, VecDeque};

use millstream_dsl::prelude::*;

use super::{Changelogs, Random, pipe_one, row_count};

type Context<'a, 'b> = FixedKeyContext<'a, 'b, String, String>;

/// Runs one store operation per record. The last digit of the value selects the operation, and the other digits are its
/// argument. The processor switches between two handles to the same list store.
struct Operations(Vec<ListStore<String, Option<i64>>>);

fn element(n: i64) -> Option<i64> {
    (n % 5 > 0).then_some(n)
}

fn field(n: i64) -> String {
    "b".repeat(n as usize % 4)
}

impl FixedKeyProcessor<String, i64, String> for Operations {
    fn init(&mut self, ctx: &Context<'_, '_>) -> Result<(), BoxError> {
        assert!(ctx.store::<KeyValueStore<String, Vec<Option<i64>>>>("list").is_err());
        assert!(ctx.store::<ListStore<String, i64>>("map").is_err());
        assert!(ctx.store::<MapStore<String, i64, i64>>("map").is_err());
        self.0 = vec![ctx.store("list")?, ctx.store("list")?];
        Ok(())
    }

    fn process(&mut self, ctx: &Context<'_, '_>, record: FixedKeyRecord<'_, String, i64>) -> Result<(), BoxError> {
        let (key, n) = (record.key(), record.value() / 10);
        let (list, map) = (
            &self.0[usize::from(n % 7 == 0)],
            ctx.store::<MapStore<String, String, i64>>("map")?,
        );
        let result = match record.value() % 10 {
            0 => format!("{:?}", (list.pop_front(key)?, map.delete(key, &field(n))?)),
            1 if n % 3 == 0 => list.clear(key).and(map.clear(key)).map(|()| String::new())?,
            1 => list.keep_last(key, n as u64 % 8).map(|()| String::new())?,
            2 => format!(
                "{:?}",
                list.values(key)?
                    .chain(list.reverse_values(key)?)
                    .collect::<Result<Vec<_>, _>>()?
            ),
            3 => format!(
                "{:?}",
                (
                    map.get(key, &field(n))?,
                    map.entries(key)?.collect::<Result<Vec<_>, _>>()?
                )
            ),
            _ => list
                .push(key, &element(n))
                .and(map.put(key, &field(n), &n))
                .map(|()| String::new())?,
        };
        Ok(ctx.forward(record.with_value(&format!("{result} {}", list.len(key)?)))?)
    }
}

fn topology(
    list: Store<String, Vec<Option<i64>>>,
    map: Store<String, Vec<(String, i64)>>,
) -> Result<Topology, BuildError> {
    let builder = StreamsBuilder::like_kafka_streams();
    let stores = Processing::new().with_store(list).with_store(map);
    builder
        .stream::<String, i64>("in")
        .process_values_with(|| Operations(Vec::new()), stores)
        .to("out");
    builder.build()
}

/// The expected list and map of one key. Each element is a pair of its value and its timestamp.
#[derive(Default)]
struct Model {
    list: VecDeque<(Option<i64>, i64)>,
    map: BTreeMap<String, (i64, i64)>,
}

impl Model {
    fn contents(&self) -> (Vec<Option<i64>>, Vec<(String, i64)>) {
        let entries = self.map.iter().map(|(field, (value, _))| (field.clone(), *value));
        (self.list.iter().map(|(value, _)| *value).collect(), entries.collect())
    }

    fn expire(&mut self, until: i64) {
        self.list.retain(|(_, time)| *time > until);
        self.map.retain(|_, (_, time)| *time > until);
    }

    fn apply(&mut self, value: i64, time: i64) -> String {
        let (n, (values, entries)) = (value / 10, self.contents());
        match value % 10 {
            0 => {
                return format!(
                    "{:?}",
                    (
                        self.list.pop_front().map(|e| e.0),
                        self.map.remove(&field(n)).map(|e| e.0)
                    )
                );
            }
            1 if n % 3 == 0 => *self = Self::default(),
            1 => drop(self.list.drain(..values.len().saturating_sub(n as usize % 8))),
            2 => return format!("{:?}", values.iter().chain(values.iter().rev()).collect::<Vec<_>>()),
            3 => return format!("{:?}", (self.map.get(&field(n)).map(|e| e.0), entries)),
            _ => {
                self.list
                    .push_back((element(n), self.list.back().map_or(time, |last| last.1.max(time))));
                let entry = self.map.entry(field(n)).or_default();
                *entry = (n, entry.1.max(time));
            }
        }
        String::new()
    }
}

fn compare_with_model(topology: &Topology, ttl: i64) -> TopologyTestDriver {
    let lists = topology.queryable::<String, Vec<Option<i64>>>("list").unwrap();
    let maps = topology.queryable::<String, Vec<(String, i64)>>("map").unwrap();
    let (mut random, mut changelogs, mut clock) = (Random(1), Changelogs::default(), 0);
    let (mut driver, mut models) = (changelogs.start(topology).unwrap(), BTreeMap::<String, Model>::new());
    for now in 0..1_000 {
        let (key, value, time) = (random.key(), random.int_below(10_000), now + random.int_below(30));
        let model = models.entry(key.clone()).or_default();
        clock = time.max(clock);
        model.expire(clock - ttl);
        let result = model.apply(value, time);
        model.expire(clock - ttl);
        assert_eq!(
            pipe_one(&driver, &key, value, time),
            Some(format!("{result} {}", model.list.len())),
            "record {now}"
        );
        let (list, map) = (driver.query(&lists, &key).unwrap(), driver.query(&maps, &key).unwrap());
        assert_eq!(
            (list.unwrap_or_default(), map.unwrap_or_default()),
            model.contents(),
            "record {now}"
        );
        if random.int_below(150) == 0 {
            driver = changelogs.restart(&driver, topology);
        }
    }
    driver
}

#[test]
fn random_operations_equal_the_model_across_restarts() {
    let map = Store::map_with("map", StringSerde, json(), I64Serde).caching(true);
    compare_with_model(&topology(Store::list("list"), map).unwrap(), i64::MAX);
}

#[test]
fn each_element_expires_by_its_own_timestamp() {
    let (list, map) = (Store::list("list").ttl(millis(20)), Store::map("map").ttl(millis(20)));
    let driver = compare_with_model(&topology(list, map).unwrap(), 20);
    driver.advance_stream_time(2_000).unwrap();
    let dropped = driver.dropped_records();
    pipe_one(&driver, "a", 19, 1_980);
    assert_eq!(
        (
            row_count(&driver, "list"),
            row_count(&driver, "map"),
            driver.dropped_records() - dropped
        ),
        (0, 0, 2)
    );
}

#[test]
fn a_push_writes_one_changelog_record_regardless_of_list_length() {
    let driver = Changelogs::default()
        .start(&topology(Store::list("list"), Store::map("map")).unwrap())
        .unwrap();
    (0..500).for_each(|time| drop(pipe_one(&driver, "a", 19, time)));
    let log = driver.produced_to("app-list-changelog");
    let sizes = log
        .into_iter()
        .map(|record| record.key.unwrap().len() + record.value.unwrap().len());
    assert_eq!(sizes.collect::<Vec<_>>(), [21; 500]);
    assert_eq!(row_count(&driver, "list"), 500);
}

#[test]
fn list_store_rejects_caching_and_plain_serdes() {
    for (list, message) in [
        (Store::list("list").caching(true), "caching"),
        (Store::list("list").with(StringSerde, json()), "list_with"),
    ] {
        assert!(
            topology(list, Store::map("map"))
                .err()
                .unwrap()
                .to_string()
                .contains(message)
        );
    }
}
