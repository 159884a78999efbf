//! Checks on Kafka that stored rows move to their new changelog partitions when a deployment changes the key serde.

use std::{collections::BTreeMap, sync::Arc};

use millstream::{dsl::serde::SerdeError, prelude::*};
use millstream_integration_tests::kafka::KafkaServer;
use tempfile::tempdir;
use tokio::runtime::Runtime;

use crate::support::{TIMEOUT, unique};

const KEYS: i64 = 600;

/// A serde that writes a number after this many spaces, and reads a number with any padding.
struct Padded(usize);

impl Serde<i64> for Padded {
    fn serialize(&self, key: &i64, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        out.extend(format!("{}{key}", " ".repeat(self.0)).bytes());
        Ok(())
    }

    fn deserialize(&self, bytes: &[u8]) -> Result<i64, SerdeError> {
        let key = String::from_utf8_lossy(bytes).trim().parse();
        key.map_err(|_| SerdeError::new("not a number"))
    }
}

/// Joins two streams by key, and counts the pairs of each key.
fn topology(id: &str, padding: usize) -> Topology {
    let (builder, keys): (_, SharedSerde<i64>) = (StreamsBuilder::like_kafka_streams(), Arc::new(Padded(padding)));
    let by_key = |name: &str| {
        let input = builder.stream::<i64, i64>(format!("{id}.{name}").as_str());
        input.repartition_with(Repartitioned::named(name).key_serde(keys.clone()))
    };
    let (left, right) = (by_key("left"), by_key("right"));
    let pairs = left.join_stream(&right, |left, right| left + right, JoinWindows::of(hours(1)));
    let counts = pairs.group_by_key().count_with("counts").to_stream();
    let counts = counts.map(|key, count| (key.to_string(), count.unwrap_or(0)));
    counts.to(format!("{id}.out").as_str());
    builder.build().unwrap()
}

fn results_continue(guarantee: ProcessingGuarantee, protocol: GroupProtocol) {
    let (server, id) = (KafkaServer::shared().unwrap(), unique("moved"));
    let (cluster, runtime) = (server.access().connect().unwrap(), Runtime::new().unwrap());
    let [left, right, out] = ["left", "right", "out"].map(|name| format!("{id}.{name}"));
    cluster.create_topics(&[&left, &right, &out], 4).unwrap();
    let send = |topic: &str| {
        cluster
            .write(topic, I64Serde, I64Serde, (0..KEYS).map(|key| (key, 1)))
            .unwrap()
    };
    let dirs = [(); 2].map(|()| tempdir().unwrap());
    let start = |dir: usize, padding| {
        let builder = server.access().application(&id);
        let builder = builder.processing_guarantee(guarantee).group_protocol(protocol);
        let builder = builder.record_cache_bytes(0).stream_threads(2).startup_timeout(TIMEOUT);
        builder.state_dir(dirs[dir].path()).start(topology(&id, padding))
    };
    runtime.block_on(async {
        send(&left);
        send(&right);
        let previous = start(0, 1).await.unwrap();
        previous.until_caught_up(TIMEOUT).await.unwrap();
        previous.close(CloseOptions::default()).await.unwrap();

        send(&left);
        let (first, second) = tokio::try_join!(start(0, 0), start(1, 0)).unwrap();
        send(&right);
        first.until_caught_up(TIMEOUT).await.unwrap();
        for app in [first, second] {
            app.close(CloseOptions::default()).await.unwrap();
        }
    });
    let mut counts: BTreeMap<String, Vec<i64>> = BTreeMap::new();
    for (key, count) in cluster.read(&out, StringSerde, I64Serde).unwrap() {
        counts.entry(key).or_default().push(count);
    }
    let expected = (0..KEYS).map(|key| (key.to_string(), vec![1, 2, 3, 4]));
    assert_eq!(counts, expected.collect());
}

#[test]
fn joins_and_counts_continue_under_exactly_once_in_a_streams_group() {
    results_continue(ProcessingGuarantee::ExactlyOnce, GroupProtocol::Streams);
}

#[test]
fn joins_and_counts_continue_under_at_least_once_in_a_classic_group() {
    results_continue(ProcessingGuarantee::AtLeastOnce, GroupProtocol::Classic);
}
