//! Runs a topology on a backlog, on the test driver and with two instances on three partitions.
use std::collections::BTreeMap;

use millstream::prelude::*;

use crate::support::site::TestEnv;

const T0: i64 = 1_700_000_000_000;

/// Topic, key, value, and milliseconds after a fixed time.
pub(super) type Input = Vec<(&'static str, String, String, i64)>;
/// The values of each key, in order.
pub(super) type Output = BTreeMap<String, Vec<String>>;

pub(super) fn record(
    topic: &'static str,
    key: impl ToString,
    value: &str,
    at: i64,
) -> (&'static str, String, String, i64) {
    (topic, key.to_string(), value.to_owned(), at)
}

fn by_key(records: Vec<(String, String)>) -> Output {
    let mut output = Output::new();
    for (key, value) in records {
        output.entry(key).or_default().push(value);
    }
    output
}

pub(super) fn count(output: &Output, value: &str) -> usize {
    output.values().flatten().filter(|other| *other == value).count()
}

pub(super) fn on_driver(topology: &Topology, input: &Input) -> Output {
    let driver = TopologyTestDriver::new(topology).unwrap();
    for (topic, key, value, at) in input {
        driver.pipe_at(topic, key.clone(), value.clone(), T0 + at).unwrap();
    }
    by_key(driver.read("out").unwrap())
}

pub(super) fn cluster() -> TestEnv {
    TestEnv::new(&["in", "checks", "out"], 3)
}

pub(super) fn write(env: &TestEnv, input: &[(&'static str, String, String, i64)]) {
    let mut writers = BTreeMap::new();
    for (topic, key, value, at) in input {
        let new = || {
            env.cluster
                .writer::<String, String>(topic, StringSerde, StringSerde)
                .unwrap()
        };
        let writer = writers.entry(*topic).or_insert_with(new);
        writer.send_at(key.clone(), value.clone(), T0 + at).unwrap();
    }
    writers.values_mut().for_each(|writer| writer.flush().unwrap());
}

pub(super) fn read(env: &TestEnv, topic: &str) -> Output {
    by_key(env.cluster.read(topic, StringSerde, StringSerde).unwrap())
}

pub(super) async fn catch_up(env: &TestEnv, topology: &Topology) {
    let start = |name: &str| {
        let app = KafkaStreams::builder("app").state_dir(env.dir.path().join(name));
        app.start_on(env.cluster.clone(), topology.clone())
    };
    let (a, b) = tokio::try_join!(start("a"), start("b")).unwrap();
    tokio::try_join!(a.until_caught_up(seconds(120)), b.until_caught_up(seconds(120))).unwrap();
    tokio::try_join!(a.close(CloseOptions::default()), b.close(CloseOptions::default())).unwrap();
}

pub(super) async fn on_cluster(topology: &Topology, input: &Input, output: &str) -> Output {
    let env = cluster();
    write(&env, input);
    catch_up(&env, topology).await;
    read(&env, output)
}

/// Returns the number of repartition topics.
pub(super) fn internal_topics(topology: &Topology) -> usize {
    let sources = topology.plan().source_topics();
    sources.iter().filter(|source| source.serdes.is_none()).count()
}
