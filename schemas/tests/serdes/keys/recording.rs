//! An application with every kind of store. A *recording* is its topics, offsets and local state, saved after commit
//! cd8736c had processed keys from other producers. An *encoding* is one way to serialize a key; see `Format`.
//!
//! `files/keys-cd8736c/` is never changed. It was written by calling [`record`] in a checkout of that commit.
use std::{
    collections::{BTreeMap, HashMap},
    fs,
    ops::Range,
    path::Path,
    sync::Arc,
};

use millstream::{
    KafkaStreamsBuilder,
    cluster::{Cluster, Isolation, OffsetToCommit, StartOffset, TopicPartition, memory::MemoryCluster},
    internal::cluster::{
        ConsumerConfig, Fetched, GroupIdentity, GroupRequest, ProducerConfig, ProducerRecord, Step, Waker,
    },
    prelude::*,
};
use millstream_schemas::SchemaRegistry;
use serde::{Deserialize, Serialize};

const APP: &str = "keys";
const PARTITIONS: i32 = 2;
pub(super) const IDS: Range<i64> = 0..4;
/// The base timestamp. It is far in the future, so that retention deletes nothing.
pub(super) const T0: i64 = 4_000_000_020_000;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Key {
    pub(super) id: i64,
}

#[derive(Clone, Serialize, Deserialize)]
struct Order {
    customer: String,
    attributes: HashMap<String, i64>,
}

/// The key format: Avro if there is a registry, otherwise JSON. Its numbered encodings differ in schema ID or in
/// whitespace. The application writes encoding 0, and other producers write encodings 1 and 2.
pub(super) struct Format(Option<SchemaRegistry>);

impl Format {
    pub(super) fn all() -> [(&'static str, Self); 2] {
        let avro = Self(Some(SchemaRegistry::in_memory()));
        // Register the schemas in a fixed order, so that their IDs are the same in every run.
        for encoding in 0..3 {
            avro.key(0, encoding);
        }
        [("json", Self(None)), ("avro", avro)]
    }

    pub(super) fn serde(&self, encoding: usize) -> SharedSerde<Key> {
        let fields = r#""fields":[{"name":"id","type":"long"}]"#;
        let schema = format!(r#"{{"type":"record","name":"Key","doc":"{encoding}",{fields}}}"#);
        match &self.0 {
            Some(registry) => Arc::new(registry.avro_of::<Key>(&schema).unwrap()),
            None => Arc::new(json()),
        }
    }

    pub(super) fn key(&self, id: i64, encoding: usize) -> Vec<u8> {
        if self.0.is_none() {
            return format!(r#"{{"id":{}{id}}}"#, " ".repeat(encoding)).into_bytes();
        }
        let mut bytes = Vec::new();
        self.serde(encoding).serialize(&Key { id }, &mut bytes).unwrap();
        bytes
    }

    /// Builds the application's topology. With Avro keys, tables reuse their source topics as changelogs.
    pub(super) fn topology(&self) -> Topology {
        let mut config = TopologyConfig::default();
        config.optimizations.reuse_table_source_topics = self.0.is_some();
        let builder = StreamsBuilder::like_kafka_streams_with_config(config);
        let topic = |name: &str| Consumed::<Key, String>::topic(name).with(self.serde(0), StringSerde);
        let clicks = builder.stream(topic("clicks"));
        let grouped = clicks.group_by_key();
        let held = Suppressed::until_time_limit(seconds(30), BufferConfig::unbounded()).named("held");
        report("held", &grouped.count_with("counts").suppress(held).to_stream());
        let _ = grouped.count_with(Materialized::named("recent").lru(10));
        let _ = grouped.count_with(Materialized::named("unlogged").logging(false));
        let _ = grouped.count_with(Materialized::named("versions").versioned(minutes(10)));
        let _ = grouped
            .windowed_by(TimeWindows::of(minutes(1)).grace(hours(1)))
            .count_with("windows");
        let _ = grouped
            .windowed_by(SessionWindows::of(seconds(10)).grace(hours(1)))
            .count_with("sessions");
        let names = builder.table_with(topic("names"), "names");
        report("name", &clicks.join(&names, |_, name| name.clone()));
        let prices = builder.table_with(topic("prices"), Materialized::named("prices").versioned(minutes(10)));
        let waiting = Joined::named("priced").grace(seconds(30));
        report(
            "price",
            &clicks.join_with(&prices, |_, _, price| price.clone(), waiting),
        );
        let regions = builder.global_table_with(topic("regions"), "regions");
        report(
            "region",
            &clicks.join_global(&regions, |key, _| key.clone(), |_, region| region.clone()),
        );
        let (views, window) = (builder.stream(topic("views")), JoinWindows::of(seconds(10)));
        report(
            "view",
            &clicks.left_join_stream(&views, |_, view| view.is_some(), window),
        );
        let orders = builder.table(Consumed::topic("orders").with(self.serde(0), json::<Order>()));
        let customers = builder.table::<String, String>("customers");
        let joined = orders.join_on(&customers, |order| order.customer.clone(), |_, name| name.clone());
        report("order", &joined.to_stream());
        builder.build().unwrap()
    }

    /// Sends one record. `key` is (key ID, encoding), and an empty `value` stands for a tombstone.
    pub(super) fn send(&self, cluster: &MemoryCluster, topic: &str, key: (i64, usize), value: &str, after_ms: i64) {
        let value = (!value.is_empty()).then(|| value.into());
        let row = (Some(self.key(key.0, key.1)), value, T0 + after_ms, Vec::new());
        append(cluster, topic, i32::try_from(key.0).unwrap() % PARTITIONS, &[row]);
    }

    /// Sends a record for each ID, with its key in encoding 1, to the partition that these key bytes hash to.
    pub(super) fn send_each(&self, cluster: &MemoryCluster, topic: &str, ids: Range<i64>, value: &str, after_ms: i64) {
        for key in ids.map(|id| self.key(id, 1)) {
            let partition = millstream::partition_of(&key, partition_count(cluster, topic));
            let row = (Some(key), Some(value.into()), T0 + after_ms, Vec::new());
            append(cluster, topic, partition, &[row]);
        }
    }
}

/// Writes a stream to the topic `out` as text, with keys such as `count 7`: the label and the key ID.
pub(super) fn report<V: std::fmt::Debug + 'static>(label: &'static str, stream: &KStream<Key, V>) {
    let text = stream.map(move |key, value| (format!("{label} {}", key.id), format!("{value:?}").replace('"', "")));
    text.to("out");
}

pub(super) fn rename_customer(cluster: &MemoryCluster, name: &str) {
    let row = (Some(b"c".into()), Some(name.into()), T0, Vec::new());
    let partition = millstream::partition_of(b"c", partition_count(cluster, "customers"));
    append(cluster, "customers", partition, &[row]);
}

fn partition_count(cluster: &MemoryCluster, topic: &str) -> i32 {
    let mut admin = cluster.admin("test").unwrap();
    admin.partition_counts(&[topic.to_owned()], seconds(1)).unwrap()[0].1
}

pub(super) fn application(dir: &Path) -> KafkaStreamsBuilder {
    KafkaStreams::builder(APP)
        .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
        .commit_interval(millis(10))
        .state_dir(dir)
}

/// A record: key, value, timestamp and headers.
pub(super) type Row = (Option<Vec<u8>>, Option<Vec<u8>>, i64, Vec<(String, Option<Vec<u8>>)>);

struct NoWaker;
impl Waker for NoWaker {
    fn wake(&self) {}
}

pub(super) fn append(cluster: &MemoryCluster, topic: &str, partition: i32, rows: &[Row]) {
    let config = ProducerConfig {
        client_id: "test".into(),
        transactional_id: None,
        transaction_timeout: seconds(10),
    };
    let mut producer = cluster.producer(&config, Arc::new(NoWaker)).unwrap();
    for (key, value, timestamp, pairs) in rows {
        let headers = Headers::new();
        pairs
            .iter()
            .for_each(|(name, value)| headers.add(name, value.as_deref()));
        let record = ProducerRecord {
            topic: producer.topic(topic).unwrap(),
            partition,
            key: key.as_deref(),
            value: value.as_deref(),
            timestamp: Some(*timestamp),
            headers: Some(&headers),
        };
        producer.send(&record).unwrap();
    }
    while matches!(producer.poll_flush().unwrap(), Step::Pending) {}
}

/// Reads a partition. Offset gaps, which purging leaves, are filled with empty records.
fn read(cluster: &MemoryCluster, topic: &str, partition: i32) -> Vec<Row> {
    let config = ConsumerConfig {
        client_id: "test".into(),
        isolation: Isolation::ReadUncommitted,
    };
    let mut consumer = cluster.consumer(&config, Arc::new(NoWaker)).unwrap();
    let partition = TopicPartition {
        topic: topic.into(),
        partition,
    };
    consumer.assign(&partition, StartOffset::Earliest).unwrap();
    let mut rows: Vec<Row> = Vec::new();
    loop {
        match consumer.fetch(&partition, 1000).unwrap() {
            Fetched::Records(records) => {
                for record in (0..records.len()).map(|index| records.get(index)) {
                    let (headers, mut pairs) = (Headers::new(), Vec::new());
                    record.headers.read_into(&headers);
                    headers.for_each(|name, value| pairs.push((name.to_owned(), value.map(Vec::from))));
                    rows.resize(record.offset.try_into().unwrap(), Row::default());
                    rows.push((
                        record.key.map(Vec::from),
                        record.value.map(Vec::from),
                        record.timestamp,
                        pairs,
                    ));
                }
            }
            Fetched::End { position } => {
                rows.resize(position.try_into().unwrap(), Row::default());
                return rows;
            }
            Fetched::Nothing => {}
        }
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Topic {
    configs: Vec<(String, String)>,
    pub(super) partitions: Vec<Vec<Row>>,
}

/// The topics of a cluster and the committed offsets of the application.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Snapshot {
    pub(super) topics: BTreeMap<String, Topic>,
    /// The committed offsets, as (topic, partition, offset, metadata).
    pub(super) committed: Vec<(String, i32, i64, String)>,
}

impl Snapshot {
    pub(super) fn capture(cluster: &MemoryCluster) -> Self {
        let topic = |name: String| {
            let configs = cluster.topic_configs(&name).unwrap();
            let partitions = (0..partition_count(cluster, &name))
                .map(|partition| read(cluster, &name, partition))
                .collect();
            (name, Topic { configs, partitions })
        };
        let offset = |o: OffsetToCommit| {
            (
                o.partition.topic.to_string(),
                o.partition.partition,
                o.offset,
                o.metadata,
            )
        };
        // A snapshot represents an earlier release, and those releases had no manifest topic.
        let recorded = cluster.topics().into_iter().filter(|name| !name.ends_with("-manifest"));
        Self {
            topics: recorded.map(topic).collect(),
            committed: cluster.committed_offsets(APP).into_iter().map(offset).collect(),
        }
    }

    pub(super) fn save(&self, folder: &Path) {
        fs::write(folder.join("topics.json"), serde_json::to_vec(self).unwrap()).unwrap();
    }

    /// Creates a cluster from the snapshot, with an empty output topic.
    pub(super) fn cluster(&self) -> MemoryCluster {
        let cluster = MemoryCluster::new();
        for (name, topic) in &self.topics {
            let configs: Vec<(&str, &str)> = topic.configs.iter().map(|(k, v)| (k.as_str(), v.as_str())).collect();
            let count = topic.partitions.len().try_into().unwrap();
            cluster.create_topic(name, count, &configs).unwrap();
            for (partition, rows) in (0..).zip(&topic.partitions).filter(|_| name != "out") {
                append(&cluster, name, partition, rows);
            }
        }
        let offsets = self
            .committed
            .iter()
            .cloned()
            .map(|(topic, partition, offset, metadata)| OffsetToCommit {
                partition: TopicPartition {
                    topic: topic.into(),
                    partition,
                },
                offset,
                metadata,
            });
        let identity = GroupIdentity {
            group_id: APP.to_owned(),
            member_id: String::new(),
            member_epoch: -1,
        };
        let mut group = cluster.group("test", APP, Arc::new(NoWaker)).unwrap();
        group.send(GroupRequest::CommitOffsets {
            identity,
            offsets: offsets.collect(),
        });
        group.poll().unwrap().1.unwrap();
        cluster
    }
}

/// Copies a state directory, except for RocksDB's logs and options, lock files, and the file with the host name.
pub(super) fn copy_state(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        if entry.path().is_dir() {
            copy_state(&entry.path(), &to.join(name));
        } else if !["LOG", "OPTIONS", "LOCK", ".lock", "millstream-home"]
            .iter()
            .any(|skip| name.starts_with(skip))
        {
            fs::copy(entry.path(), to.join(name)).unwrap();
        }
    }
}

/// Writes the recordings. Each key gets a click in encoding 1. Key 0 also gets clicks in encodings 0 and 2.
#[expect(dead_code, reason = "only a checkout of the earlier release calls it")]
pub(super) async fn record(folder: &Path) {
    for (name, format) in Format::all() {
        let (cluster, dir) = (MemoryCluster::new(), tempfile::tempdir().unwrap());
        let topics = [
            "clicks",
            "names",
            "prices",
            "regions",
            "views",
            "orders",
            "customers",
            "out",
        ];
        cluster.create_topics(&topics, PARTITIONS).unwrap();
        rename_customer(&cluster, "Ann");
        for id in IDS {
            // Older than the history retention.
            format.send(&cluster, "prices", (id, 1), "ancient", -86_400_000);
            format.send(&cluster, "names", (id, 1), "old", -9);
            format.send(&cluster, "regions", (id, 1), "north", -9);
            format.send(&cluster, "clicks", (id, 1), "click", 0);
            let order = r#"{"customer":"c","attributes":{"a":1,"b":2,"c":3,"d":4,"e":5,"f":6}}"#;
            format.send(&cluster, "orders", (id, 1), order, 0);
        }
        for (encoding, value, after_ms) in [(1, "first", -30), (2, "second", -20), (2, "", -15), (1, "third", -10)] {
            format.send(&cluster, "prices", (0, encoding), value, after_ms);
        }
        for (encoding, value, after_ms) in [(0, "older", -7), (2, "newest", -5)] {
            format.send(&cluster, "names", (0, encoding), value, after_ms);
            format.send(&cluster, "regions", (0, encoding), value, after_ms);
            format.send(&cluster, "clicks", (0, encoding), "click", 0);
        }
        let app = application(dir.path())
            .start_on(cluster.clone(), format.topology())
            .await
            .unwrap();
        app.until_caught_up(seconds(60)).await.unwrap();
        app.close(CloseOptions::default()).await.unwrap();
        copy_state(dir.path(), &folder.join(name).join("state"));
        Snapshot::capture(&cluster).save(&folder.join(name));
    }
}
