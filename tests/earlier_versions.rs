//! An application stopped by an earlier version resumes on this one, with the same state directory and group.
//!
//! `earlier_versions/<commit>/` holds the state directory, the topics and the committed offsets that this commit's
//! version left behind. Never change such a folder. To add a folder, run this test in a checkout of the earlier
//! version, with `MILLSTREAM_RECORD` set to the path of the new folder.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod support;

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use millstream::{
    KafkaStreams,
    cluster::{Cluster, Isolation, OffsetToCommit, TopicPartition, memory::MemoryCluster},
    dsl::{engine::RawRecord, prelude::*, topology::Topology},
    internal::cluster::{GroupIdentity, GroupRequest, GroupResponse, NoopWaker},
};
use serde_json::{Value, json};
use support::{RawWriter, TIMEOUT, close, cluster_with, start_app, visit_partition};

const APP: &str = "earlier";

/// Counts words in a separate sub-topology.
fn word_count_topology() -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    builder
        .stream::<Option<String>, String>("words")
        .group_by(|_, word| word.clone())
        .count_with("per-word")
        .to_stream()
        .to("counts");
    builder.build().unwrap()
}

fn write_words(cluster: &MemoryCluster, words: &[&str]) {
    let mut writer = RawWriter::new(cluster, "words");
    for word in words {
        writer.send(0, None, Some(word.as_bytes()), None);
    }
    writer.flush();
}

/// Passes each record of a single-partition topic to `f`.
fn read(cluster: &MemoryCluster, topic: &str, f: impl FnMut(RawRecord<'_>)) {
    visit_partition(cluster, &TopicPartition::new(topic, 0), Isolation::ReadUncommitted, f);
}

fn counts(cluster: &MemoryCluster) -> BTreeMap<String, i64> {
    let mut counts = BTreeMap::new();
    read(cluster, "counts", |record| {
        let word = String::from_utf8(record.key.unwrap().to_vec()).unwrap();
        counts.insert(word, i64::from_be_bytes(record.value.unwrap().try_into().unwrap()));
    });
    counts
}

/// Runs the application on the words `new` until the counts equal `expected`. Returns the number of restored records.
async fn run(cluster: &MemoryCluster, dir: &Path, new: &[&str], expected: &[(&str, i64)]) -> u64 {
    let starting = KafkaStreams::builder(APP)
        .processing_guarantee(millstream::ProcessingGuarantee::AtLeastOnce)
        .commit_interval(Duration::from_millis(50))
        .record_cache_bytes(0)
        .state_dir(dir);
    let app = start_app(starting, cluster, word_count_topology()).await;
    write_words(cluster, new);
    let expected: BTreeMap<String, i64> = expected.iter().map(|(word, n)| ((*word).to_owned(), *n)).collect();
    let start = Instant::now();
    while counts(cluster) != expected {
        assert!(start.elapsed() < TIMEOUT, "{:?}", counts(cluster));
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let restored = app.metrics().records_restored;
    close(app).await;
    restored
}

/// Copies a state directory, without lock files and RocksDB's info files. `millstream-home` is omitted too. It names
/// the host and the cluster of the recording, but the test loads the recorded topics into another cluster.
fn copy_state_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        let name = entry.file_name().into_string().unwrap();
        if entry.path().is_dir() {
            copy_state_dir(&entry.path(), &target);
        } else if !["LOG", "OPTIONS", "LOCK", ".lock", "millstream-home"]
            .iter()
            .any(|ignored| name.starts_with(ignored))
        {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}

fn group_request(cluster: &MemoryCluster, request: GroupRequest) -> GroupResponse {
    let mut group = cluster.group("recording", APP, Arc::new(NoopWaker)).unwrap();
    group.send(request);
    group.poll().unwrap().1.unwrap()
}

fn bytes_to_json(bytes: Option<&[u8]>) -> Value {
    bytes.map_or(Value::Null, |bytes| json!(bytes))
}

fn bytes_from_json(value: &Value) -> Option<Vec<u8>> {
    let bytes = value.as_array()?.iter().map(|byte| byte.as_u64().unwrap() as u8);
    Some(bytes.collect())
}

/// Serializes the single-partition topics and the group's committed offsets.
fn export_cluster(cluster: &MemoryCluster) -> Value {
    let mut topics = BTreeMap::new();
    for topic in cluster.topics() {
        let mut records = Vec::new();
        read(cluster, &topic, |r| {
            assert_eq!(r.offset, records.len() as i64, "{topic} has offset gaps");
            records.push(json!([bytes_to_json(r.key), bytes_to_json(r.value), r.timestamp]));
        });
        let request = GroupRequest::FetchOffsets {
            identity: None,
            partitions: vec![TopicPartition::new(topic.as_str(), 0)],
            require_stable: false,
        };
        let GroupResponse::FetchOffsets(committed) = group_request(cluster, request) else {
            panic!("no offsets");
        };
        let committed: Vec<Value> = committed.iter().map(|o| json!([o.offset, o.metadata])).collect();
        let configs = cluster.topic_configs(&topic).unwrap();
        topics.insert(
            topic,
            json!({"configs": configs, "records": records, "committed": committed}),
        );
    }
    json!(topics)
}

fn import_cluster(topics: &Value) -> MemoryCluster {
    let cluster = MemoryCluster::new();
    for (topic, recorded) in topics.as_object().unwrap() {
        let configs: Vec<(String, String)> = serde_json::from_value(recorded["configs"].clone()).unwrap();
        let configs: Vec<(&str, &str)> = configs.iter().map(|(k, v)| (k.as_str(), v.as_str())).collect();
        cluster.create_topic(topic, 1, &configs).unwrap();
        let mut writer = RawWriter::new(&cluster, topic);
        for row in recorded["records"].as_array().unwrap() {
            let (key, value) = (bytes_from_json(&row[0]), bytes_from_json(&row[1]));
            writer.send(0, key.as_deref(), value.as_deref(), row[2].as_i64());
        }
        writer.flush();
        for committed in recorded["committed"].as_array().unwrap() {
            let offset = OffsetToCommit {
                partition: TopicPartition::new(topic.as_str(), 0),
                offset: committed[0].as_i64().unwrap(),
                metadata: committed[1].as_str().unwrap().to_owned(),
            };
            let identity = GroupIdentity::non_member(APP);
            let offsets = vec![offset];
            group_request(&cluster, GroupRequest::CommitOffsets { identity, offsets });
        }
    }
    cluster
}

async fn write_fixture(folder: &Path) {
    let (cluster, dir) = (cluster_with(&["words", "counts"], 1), tempfile::tempdir().unwrap());
    run(
        &cluster,
        dir.path(),
        &["a", "b", "a", "c", "a"],
        &[("a", 3), ("b", 1), ("c", 1)],
    )
    .await;
    copy_state_dir(dir.path(), &folder.join("state"));
    fs::write(folder.join("topics.json"), export_cluster(&cluster).to_string()).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn application_stopped_by_an_earlier_version_resumes() {
    if let Some(folder) = std::env::var_os("MILLSTREAM_RECORD") {
        return write_fixture(&PathBuf::from(folder)).await;
    }
    let all = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/earlier_versions");
    for version in fs::read_dir(all).unwrap().map(|entry| entry.unwrap().path()) {
        let topics: Value = serde_json::from_slice(&fs::read(version.join("topics.json")).unwrap()).unwrap();
        let (cluster, dir) = (import_cluster(&topics), tempfile::tempdir().unwrap());
        copy_state_dir(&version.join("state"), dir.path());
        let restored = run(
            &cluster,
            dir.path(),
            &["b", "a", "d"],
            &[("a", 4), ("b", 2), ("c", 1), ("d", 1)],
        )
        .await;
        assert_eq!(restored, 0, "{version:?}: local state was not reused");
    }
}
