//! After a change of the key encoding, start-up *moves* store rows to the partitions of their new key bytes. These
//! tests cover rows that cannot move: start-up must then report the cause and change nothing.
use std::path::Path;

use millstream::{ErrorKind, partition_of, prelude::*};

use super::{
    moved::PreviousVersion,
    recording::{Format, Key, Snapshot, append},
    repartitioned::{Count, IDS, Input, PARTITIONS, catch_up, instance, new_cluster},
};
use crate::support::Outcome;

type Build = fn(&StreamsBuilder, &KStream<Key, String>, &SharedSerde<Key>);

fn source(topic: &str, keys: &SharedSerde<Key>) -> Consumed<Key, String> {
    Consumed::topic(topic).with(keys.clone(), StringSerde)
}

/// Builds a topology that counts repartitioned clicks. `build` adds further operators to it.
fn counting(keys: &SharedSerde<Key>, build: Build) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    let clicks = builder
        .stream(source("clicks", keys))
        .repartition_with(Repartitioned::named("clicks"));
    let _ = clicks.group_by_key().count_with("counts");
    build(&builder, &clicks, keys);
    builder.build().unwrap()
}

/// Sends one click for each key, and returns the counts without consecutive duplicates: `[2]` if all counts are 2.
async fn count_clicks(cluster: &MemoryCluster, format: &Format, app: &KafkaStreams) -> Outcome<Vec<i64>> {
    app.until_running(seconds(120)).await?;
    Input::new(cluster, format, 2).send("clicks", IDS, "click", 0);
    catch_up(app).await;
    let counts = app.local(&app.store::<Key, i64>("counts")?)?;
    let mut counts: Vec<i64> = IDS.map(|id| counts.get(&Key { id }).unwrap().value.unwrap()).collect();
    counts.dedup();
    Ok(counts)
}

fn contents(cluster: &MemoryCluster) -> Outcome<Vec<u8>> {
    Ok(serde_json::to_vec(&Snapshot::capture(cluster))?)
}

/// Asserts that the move fails with `cause` and changes nothing, so that the previous schema still works. Returns the
/// cluster and the key format.
async fn assert_move_is_rejected(dir: &Path, build: Build, cause: &str) -> Outcome<(MemoryCluster, Format)> {
    let (cluster, [_, (_, avro)]) = (new_cluster(), Format::all());
    let start = |encoding| instance(dir).start_on(cluster.clone(), counting(&avro.serde(encoding), build));
    let app = start(1).await?;
    assert_eq!(count_clicks(&cluster, &avro, &app).await?, [1]);
    app.close(CloseOptions::default()).await?;
    let before = contents(&cluster)?;
    let error = start(0).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::TopologyChanged);
    assert!(error.message().contains(cause), "{error}");
    assert!(contents(&cluster)? == before);
    let app = start(1).await?;
    assert_eq!(count_clicks(&cluster, &avro, &app).await?, [2]);
    app.close(CloseOptions::default()).await?;
    Ok((cluster, avro))
}

#[tokio::test]
async fn a_move_is_rejected_if_a_joined_topic_has_a_custom_partitioner() -> Outcome {
    let build: Build = |builder, clicks, keys| {
        let by_id = |_: &str, key: &Key, _: &String, count: i32| Some(vec![key.id as i32 % count]);
        let names = builder.stream(source("names", keys));
        let names = names.repartition_with(Repartitioned::named("names").partitioner(by_id));
        let _ = clicks.join(&names.to_table(), |_, name| name.clone());
    };
    let cause = "keys-names-repartition, which has a custom partitioner";
    assert_move_is_rejected(tempfile::tempdir()?.path(), build, cause)
        .await
        .map(drop)
}

#[tokio::test]
async fn a_move_is_rejected_if_a_source_topic_is_joined() -> Outcome {
    let build: Build = |builder, clicks, keys| {
        let _ = clicks.join(&builder.table(source("names", keys)), |_, name| name.clone());
    };
    let cause = "names, which is partitioned by its producer";
    assert_move_is_rejected(tempfile::tempdir()?.path(), build, cause)
        .await
        .map(drop)
}

#[tokio::test]
async fn a_store_without_a_changelog_stops_the_move_until_it_is_deleted() -> Outcome {
    let build: Build = |_, clicks, keys| {
        let store = Store::<Key, i64>::key_value("local").with(keys.clone(), I64Serde);
        let _ = clicks.process_with(|| Count("local"), Processing::new().with_store(store.logging(false)));
    };
    let (dir, empty) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let (cluster, avro) = assert_move_is_rejected(dir.path(), build, "store has no changelog").await?;
    let topology = counting(&avro.serde(0), build);
    let app = instance(empty.path()).start_on(cluster.clone(), topology).await?;
    assert_eq!(count_clicks(&cluster, &avro, &app).await?, [3]);
    Ok(app.close(CloseOptions::default()).await?)
}

#[tokio::test]
async fn equal_keys_from_several_partitions_are_kept_until_they_can_be_merged() -> Outcome {
    let previous = PreviousVersion::release()?;
    let (cluster, dir, key) = (previous.snapshot.cluster(), previous.directory(false)?, Key { id: 99 });
    // Store a count of the same key in every partition, each under the first encoding that hashes to the partition.
    for partition in 0..PARTITIONS {
        let mut encodings = (0..100).map(|encoding| previous.format.key(key.id, encoding));
        let bytes = encodings.find(|bytes| partition_of(bytes, PARTITIONS) == partition);
        let row = (bytes, Some(5_i64.to_be_bytes().into()), 1, Vec::new());
        append(&cluster, "keys-counts-changelog", partition, &[row]);
    }
    let topology = super::repartitioned::topology(&previous.format.serde(0));
    let app = instance(dir.path()).start_on(cluster.clone(), topology.clone()).await?;
    let error = tokio::time::timeout(seconds(120), app.until_stopped())
        .await?
        .unwrap_err();
    assert!(error.advice().contains("merge_equal_keys"), "{error}");
    let topology = topology.merge_equal_keys("counts", |a: i64, b| a + b)?;
    let app = instance(dir.path()).start_on(cluster.clone(), topology).await?;
    app.until_running(seconds(120)).await?;
    assert_eq!(app.local(&app.store::<Key, i64>("counts")?)?.get(&key)?.value, Some(15));
    Ok(app.close(CloseOptions::default()).await?)
}

mod extended {
    use super::*;

    #[tokio::test]
    async fn a_move_waits_until_the_previous_version_has_stopped() -> Outcome {
        for protocol in [GroupProtocol::Streams, GroupProtocol::Classic] {
            let (cluster, [_, (_, avro)]) = (new_cluster(), Format::all());
            let dirs = [tempfile::tempdir()?, tempfile::tempdir()?];
            let start = |encoding: usize| {
                let builder = instance(dirs[encoding].path()).group_protocol(protocol);
                let builder = builder.session_timeout(seconds(6)).startup_timeout(seconds(3));
                builder.start_on(cluster.clone(), counting(&avro.serde(encoding), |_, _, _| {}))
            };
            let previous = start(1).await?;
            assert_eq!(count_clicks(&cluster, &avro, &previous).await?, [1]);
            let error = start(0).await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::TopologyChanged);
            assert!(error.message().contains("still running"), "{error}");
            assert_eq!(count_clicks(&cluster, &avro, &previous).await?, [2]);
            let (app, closed) = tokio::join!(start(0), previous.close(CloseOptions::default()));
            let app = closed.and(app)?;
            assert_eq!(count_clicks(&cluster, &avro, &app).await?, [3]);
            app.close(CloseOptions::default()).await?;
        }
        Ok(())
    }
}
