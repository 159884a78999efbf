//! The application changes the schema of its own keys.
use std::{
    collections::{BTreeMap, HashMap},
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering::SeqCst},
    },
};

use millstream::{ErrorKind, dsl::serde::SerdeError, prelude::*};
use millstream_schemas::SchemaRegistry;
use serde::{Deserialize, Serialize};

use super::recording::{Format, Key, application};
use crate::support::{KEY, Outcome, assert_fails, schema};

fn counting(keys: SharedSerde<Key>) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.default_serde(keys);
    let _ = builder
        .stream::<i64, i64>("in")
        .group_by(|id, _| Key { id: *id })
        .count_with("counts");
    builder.build().unwrap()
}

fn send(cluster: &MemoryCluster, keys: i64) -> Outcome {
    cluster.write("in", I64Serde, I64Serde, (0..keys).map(|id| (id, id)))?;
    Ok(())
}

/// Runs the topology until it has caught up, and returns the counts of the keys, without consecutive duplicates.
async fn run_and_count(
    cluster: &MemoryCluster,
    builder: KafkaStreamsBuilder,
    topology: Topology,
    keys: i64,
) -> Outcome<Vec<i64>> {
    let app = builder.start_on(cluster.clone(), topology).await?;
    app.until_running(seconds(60)).await?;
    app.until_caught_up(seconds(60)).await?;
    let store = app.local(&app.store::<Key, i64>("counts")?)?;
    let mut counts: Vec<i64> = (0..keys)
        .map(|id| store.get(&Key { id }).unwrap().value.unwrap_or(0))
        .collect();
    assert_eq!(store.all().count(), counts.len());
    app.close(CloseOptions::default()).await?;
    counts.dedup();
    Ok(counts)
}

async fn run_until_error(
    cluster: &MemoryCluster,
    builder: KafkaStreamsBuilder,
    topology: Topology,
) -> Outcome<millstream::Error> {
    // A task can fail before the start has returned.
    let app = match builder.start_on(cluster.clone(), topology).await {
        Ok(app) => app,
        Err(error) => return Ok(error),
    };
    Ok(tokio::time::timeout(seconds(60), app.until_stopped())
        .await?
        .unwrap_err())
}

/// A serde that fails after it has serialized the given number of keys. This stops the application without a commit.
struct FailingSerde(SharedSerde<Key>, AtomicI64);
impl Serde<Key> for FailingSerde {
    fn serialize(&self, key: &Key, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        if self.1.fetch_sub(1, SeqCst) <= 0 {
            return Err(SerdeError::unavailable("interrupted"));
        }
        self.0.serialize(key, out)
    }
    fn deserialize(&self, bytes: &[u8]) -> Result<Key, SerdeError> {
        self.0.deserialize(bytes)
    }
}

#[tokio::test]
async fn counts_continue_after_an_interrupted_migration_over_several_commits() -> Outcome {
    const KEYS: i64 = 1_000;
    let [_, (_, avro)] = Format::all();
    for guarantee in [ProcessingGuarantee::AtLeastOnce, ProcessingGuarantee::ExactlyOnce] {
        let (cluster, dir) = (MemoryCluster::new(), tempfile::tempdir()?);
        let app = |dir: &Path| {
            application(dir)
                .processing_guarantee(guarantee)
                .commit_interval(millis(1))
        };
        cluster.create_topics(&["in"], 1)?;
        send(&cluster, KEYS)?;
        assert_eq!(
            run_and_count(&cluster, app(dir.path()), counting(avro.serde(1)), KEYS).await?,
            [1]
        );
        send(&cluster, KEYS)?;
        let changelog_length = || {
            cluster
                .read("keys-counts-changelog", BytesSerde, OptionSerde::new(BytesSerde))
                .unwrap()
                .len()
        };
        let before = changelog_length();
        // The migration first checks the keys, which serializes each key three times. The serde fails after that check.
        // The new schema ID sorts first, so a check that only sampled the first rows would see only migrated rows.
        let failing = Arc::new(FailingSerde(avro.serde(0), AtomicI64::new(3 * KEYS + 700)));
        assert!(
            run_until_error(&cluster, app(dir.path()), counting(failing))
                .await?
                .message()
                .contains("interrupted")
        );
        assert!(changelog_length() > before);
        assert_eq!(
            run_and_count(&cluster, app(dir.path()), counting(avro.serde(0)), KEYS).await?,
            [2]
        );
        let empty = tempfile::tempdir()?;
        assert_eq!(
            run_and_count(&cluster, app(empty.path()), counting(avro.serde(0)), KEYS).await?,
            [2]
        );
    }
    Ok(())
}

#[tokio::test]
async fn a_serde_that_cannot_read_stored_keys_stops_the_application_and_can_be_reverted() -> Outcome {
    let [(_, json), (_, avro)] = Format::all();
    let (cluster, dir) = (MemoryCluster::new(), tempfile::tempdir()?);
    let app = || application(dir.path());
    cluster.create_topics(&["in"], 4)?;
    send(&cluster, 100)?;
    assert_eq!(run_and_count(&cluster, app(), counting(avro.serde(0)), 100).await?, [1]);
    send(&cluster, 100)?;
    let error = run_until_error(&cluster, app(), counting(json.serde(0))).await?;
    assert_eq!(error.kind(), ErrorKind::TopologyChanged);
    assert!(
        error.message().contains("cannot be converted") && error.message().contains("counts"),
        "{error}"
    );
    assert_eq!(run_and_count(&cluster, app(), counting(avro.serde(0)), 100).await?, [2]);
    send(&cluster, 100)?;
    assert_eq!(run_and_count(&cluster, app(), counting(avro.serde(1)), 100).await?, [3]);
    Ok(())
}

#[tokio::test]
async fn a_partitioner_keeps_rows_reachable_under_a_new_schema() -> Outcome {
    let [_, (_, avro)] = Format::all();
    let (cluster, dir) = (MemoryCluster::new(), tempfile::tempdir()?);
    cluster.create_topics(&["in"], 4)?;
    let topology = |repartitioned: Repartitioned<Key, i64>| {
        let builder = StreamsBuilder::like_kafka_streams();
        let keyed = builder.stream::<i64, i64>("in").select_key(|id, _| Key { id: *id });
        let _ = keyed
            .repartition_with(repartitioned)
            .group_by_key()
            .count_with("counts");
        builder.build().unwrap()
    };
    let by = |encoding| Repartitioned::named("by-key").key_serde(avro.serde(encoding));
    let previous = avro.serde(0);
    let as_before = move |_: &str, key: &Key, _: &i64, partitions: i32| {
        let mut bytes = Vec::new();
        previous.serialize(key, &mut bytes).unwrap();
        Some(vec![millstream::partition_of(&bytes, partitions)])
    };
    for (count, repartitioned) in [(1, by(0)), (2, by(1).partitioner(as_before))] {
        send(&cluster, 100)?;
        assert_eq!(
            run_and_count(&cluster, application(dir.path()), topology(repartitioned), 100).await?,
            [count]
        );
    }
    Ok(())
}

#[tokio::test]
async fn stored_key_check_works_when_registration_is_disabled() -> Outcome {
    let (registry, cluster, dir) = (SchemaRegistry::in_memory(), MemoryCluster::new(), tempfile::tempdir()?);
    registry.register("in-key", &schema(KEY))?;
    cluster.create_topics(&["in"], 1)?;
    for count in 1..3 {
        let (builder, keys) = (StreamsBuilder::like_kafka_streams(), || {
            registry.avro_of::<Key>(KEY).unwrap().never_register()
        });
        let _ = builder
            .stream(Consumed::topic("in").with(keys(), I64Serde))
            .group_by_key()
            .count_with("counts");
        cluster.write("in", keys(), I64Serde, [(Key { id: 0 }, 0_i64)])?;
        assert_eq!(
            run_and_count(&cluster, application(dir.path()), builder.build()?, 1).await?,
            [count]
        );
    }
    Ok(())
}

#[test]
fn ordered_json_keys_keep_their_bytes_and_a_flattened_hash_map_is_rejected() -> Outcome {
    #[derive(Serialize, Deserialize)]
    struct Flat<M> {
        z: Vec<i64>,
        numbers: BTreeMap<i64, f64>,
        #[serde(flatten)]
        rest: M,
    }
    fn flat<M: FromIterator<(String, i64)>>() -> Flat<M> {
        Flat {
            z: vec![2, 1],
            numbers: [(9, 0.5), (10, 1.0)].into(),
            rest: (0..30).map(|n| (n.to_string(), n)).collect(),
        }
    }
    let (ordered, mut bytes) = (flat::<BTreeMap<_, _>>(), Vec::new());
    json().serialize_key(&ordered, &mut bytes)?;
    assert_eq!(bytes, serde_json::to_vec(&ordered)?);
    json().serialize(&flat::<HashMap<_, _>>(), &mut bytes)?;
    assert_fails(json().serialize_key(&flat::<HashMap<_, _>>(), &mut bytes), "BTreeMap");
    Ok(())
}
