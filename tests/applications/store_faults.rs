//! Rows and dead letters that are too large for their topics, and stored rows that no longer deserialize.

use std::{sync::Arc, time::Duration};

use millstream::{
    ErrorKind,
    cluster::{ErrorClass, Isolation, TopicPartition},
    dsl::serde::SerdeError,
    internal::cluster::ProducerRecord,
    prelude::*,
};
use tempfile::{TempDir, tempdir};

use crate::support::{cluster_with, latest, plain_producer, set_topic_config, start_app, visit_partition};

const TIMEOUT: Duration = Duration::from_secs(90);

fn cluster(partitions: i32) -> MemoryCluster {
    cluster_with(&["in", "other", "out", "dead"], partitions)
}

fn lenient(dir: &TempDir) -> KafkaStreamsBuilder {
    let handlers = Handlers {
        deserialization: Arc::new(LogAndContinue),
        processing: Arc::new(LogAndContinue),
        production: Arc::new(LogAndContinue),
        dead_letter_topic: Some("dead".into()),
        ..Handlers::default()
    };
    KafkaStreams::builder("shop")
        .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
        .state_dir(dir.path())
        .handlers(handlers)
}

/// Processes all input and closes. Returns the number of aborts.
async fn run(app: KafkaStreamsBuilder, cluster: &MemoryCluster, topology: Topology) -> millstream::Result<u64> {
    let app = app.start_on(cluster.clone(), topology).await?;
    app.until_caught_up(TIMEOUT).await?;
    let aborts = app.metrics().aborts;
    app.close(CloseOptions::default()).await?;
    Ok(aborts)
}

/// Writes records with one key. Each record is given as (length of the value, timestamp).
fn write(cluster: &MemoryCluster, topic: &str, key: &str, records: &[(usize, i64)]) {
    let mut writer = cluster.writer(topic, StringSerde, StringSerde).unwrap();
    for (length, time) in records {
        writer.send_at(key, "x".repeat(*length), *time).unwrap();
    }
    writer.flush().unwrap();
}

fn set_max_message_bytes(cluster: &MemoryCluster, suffix: &str, bytes: usize) {
    for topic in cluster.topics().iter().filter(|topic| topic.ends_with(suffix)) {
        set_topic_config(cluster, topic, "max.message.bytes", &bytes.to_string());
    }
}

/// Returns the value of the header `name` for each dead letter.
fn dead_letter_headers(cluster: &MemoryCluster, name: &str) -> Vec<Option<String>> {
    let (mut found, headers) = (Vec::new(), Headers::new());
    let partition = TopicPartition::new("dead", 0);
    visit_partition(cluster, &partition, Isolation::ReadCommitted, |record| {
        record.headers.read_into(&headers);
        let value = headers.last(name).and_then(|header| header.value);
        found.push(value.map(|value| String::from_utf8_lossy(&value).into_owned()));
    });
    found
}

/// The serde of stored values. If `changed` is true, deserialization fails, as if the value type had changed.
#[derive(Clone, Copy)]
struct ChangeableSerde {
    changed: bool,
}

impl Serde<String> for ChangeableSerde {
    fn serialize(&self, value: &String, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        StringSerde.serialize(value, out)
    }

    fn deserialize(&self, bytes: &[u8]) -> Result<String, SerdeError> {
        if self.changed {
            return Err(SerdeError::new("missing field `country`"));
        }
        StringSerde.deserialize(bytes)
    }
}

struct Append;

impl Processor<String, String, String, String> for Append {
    fn process(
        &mut self,
        ctx: &ProcessorContext<'_, String, String>,
        record: Record<'_, String, String>,
    ) -> Result<(), BoxError> {
        let store: KeyValueStore<String, String> = ctx.store("processor")?;
        let list = store.get(record.key)?.unwrap_or_default() + record.value;
        store.put(record.key, &list)?;
        Ok(ctx.forward(record.with_value(&list))?)
    }
}

/// Each kind of store, and the length of its last result in the changelog size limit test below. The aggregations
/// concatenate the accepted values of 600, 10 and 1 bytes. The other operators emit a single value.
const KINDS: [(&str, i64); 9] = [
    ("plain", 611),
    ("lru", 611),
    ("versioned", 611),
    ("window", 611),
    ("session", 611),
    ("processor", 611),
    ("suppress", 1),
    ("grace", 10),
    ("join", 1),
];

/// Stores the values of `in` in one store of each given kind. Writes the length of each result to `out`, keyed by kind.
fn stores(kinds: &[&'static str], changed: bool) -> Topology {
    fn updates<K: 'static>(table: &KTable<K, String>) -> KStream<String, String> {
        let present = table.to_stream().filter(|_, list| list.is_some());
        present.map(|_, list| (String::new(), list.clone().unwrap()))
    }
    let builder = StreamsBuilder::like_kafka_streams();
    let input = builder.stream::<String, String>("in");
    let other = builder.stream::<String, String>("other");
    let (grouped, serde) = (input.group_by_key(), ChangeableSerde { changed });
    for &kind in kinds {
        let store = Materialized::<String, String>::named(kind).with(StringSerde, serde);
        let results = match kind {
            "plain" => updates(&grouped.reduce_with(|a, b| format!("{a}{b}"), store)),
            "lru" => updates(&grouped.reduce_with(|a, b| format!("{a}{b}"), store.lru(5))),
            "versioned" => updates(&grouped.reduce_with(|a, b| format!("{a}{b}"), store.versioned(hours(1)))),
            "window" => updates(
                &grouped
                    .windowed_by(TimeWindows::of(hours(1)))
                    .reduce_with(|a, b| format!("{a}{b}"), store),
            ),
            "session" => updates(
                &grouped
                    .windowed_by(SessionWindows::of(hours(1)))
                    .reduce_with(|a, b| format!("{a}{b}"), store),
            ),
            "processor" => {
                let store = Store::<String, String>::key_value(kind).with(StringSerde, serde);
                input.process_with(|| Append, Processing::new().with_store(store.caching(true)))
            }
            "suppress" => {
                let rule = Suppressed::until_time_limit(millis(50), BufferConfig::unbounded()).named(kind);
                // The table has no changelog and does not survive a restart, so only the buffer can fail.
                updates(
                    &input
                        .to_table_with(store.lru(1).logging(false).caching(false))
                        .suppress(rule),
                )
            }
            "grace" => {
                let table = other.to_table_with(Materialized::<String, String>::named("rows").versioned(hours(1)));
                let joined = Joined::named(kind).with(StringSerde, serde).grace(millis(50));
                input.left_join_with(&table, |_, value, _| value.clone(), joined)
            }
            _ => {
                let joined = StreamJoined::named(kind).with(StringSerde, serde, serde);
                input.try_join_stream_with(
                    &other,
                    |_, value, _| Ok::<_, BoxError>(value.clone()),
                    JoinWindows::of(hours(1)),
                    joined,
                )
            }
        };
        results
            .map(move |_, list| (kind.to_owned(), list.len() as i64))
            .to("out");
    }
    builder.build().unwrap()
}

#[tokio::test]
async fn every_store_rejects_an_update_that_exceeds_the_limit_of_its_changelog() {
    let kinds = KINDS.map(|(kind, _)| kind);
    for (cache_bytes, guarantee) in [
        (0, ProcessingGuarantee::ExactlyOnce),
        (10 << 20, ProcessingGuarantee::AtLeastOnce),
    ] {
        let (cluster, first, second) = (cluster(1), tempdir().unwrap(), tempdir().unwrap());
        let app = |dir| {
            lenient(dir)
                .record_cache_bytes(cache_bytes)
                .processing_guarantee(guarantee)
        };
        write(&cluster, "in", "ann", &[(600, 1)]);
        run(app(&first), &cluster, stores(&kinds, false)).await.unwrap();
        set_max_message_bytes(&cluster, "-changelog", 2_000);
        write(&cluster, "in", "ann", &[(3_000, 2), (10, 3)]);
        let aborts = run(app(&first), &cluster, stores(&kinds, false)).await.unwrap();
        assert_eq!(aborts, 0);
        let offsets = dead_letter_headers(&cluster, "__streams.errors.offset");
        let rejected = offsets.iter().filter(|offset| offset.as_deref() == Some("1"));
        assert_eq!(rejected.count(), KINDS.len(), "{offsets:?}");

        // Use another directory, so that the state is restored from the changelogs.
        write(&cluster, "in", "ann", &[(1, 100)]);
        write(&cluster, "other", "ann", &[(1, 101)]);
        run(app(&second), &cluster, stores(&kinds, false)).await.unwrap();
        assert_eq!(
            latest(&cluster),
            KINDS.map(|(kind, length)| (kind.to_owned(), length)).into()
        );
        let results = cluster.read("out", StringSerde, I64Serde).unwrap();
        assert!(results.iter().all(|(_, length)| *length <= 611), "{results:?}");
    }
}

#[tokio::test]
async fn a_row_too_large_for_the_producer_stops_the_application_only_if_the_handler_fails_it() {
    let (cluster, dir) = (cluster(1), tempdir().unwrap());
    write(&cluster, "in", "robot", &[(400_000, 1); 3]);
    write(&cluster, "in", "ann", &[(5, 2)]);
    let app = || lenient(&dir).processing_guarantee(ProcessingGuarantee::ExactlyOnce);
    let strict = app().handlers(Handlers::default());
    let error = run(strict, &cluster, stores(&["plain"], false)).await.unwrap_err();
    let location = (error.context().store.as_deref(), error.context().offset);
    assert_eq!(
        (error.kind(), location),
        (ErrorKind::Production, (Some("plain"), Some(2))),
        "{error}"
    );
    run(app(), &cluster, stores(&["plain"], false)).await.unwrap();
    assert_eq!(latest(&cluster)["plain"], 5);
}

#[tokio::test]
async fn a_limit_that_changes_while_the_application_runs_is_followed() {
    let (cluster, dir) = (cluster(8), tempdir().unwrap());
    let app = lenient(&dir).processing_guarantee(ProcessingGuarantee::ExactlyOnce);
    let app = start_app(app, &cluster, stores(&["plain"], false)).await;
    app.until_running(TIMEOUT).await.unwrap();
    for (limit, records, expected) in [(100_000, 1, 600), (2_000, 40, 1_800), (100_000, 2, 3_000)] {
        set_max_message_bytes(&cluster, "-changelog", limit);
        write(&cluster, "in", "ann", &vec![(600, 1); records]);
        app.until_caught_up(TIMEOUT).await.unwrap();
        assert_eq!(latest(&cluster)["plain"], expected);
    }
}

#[tokio::test]
async fn many_results_that_are_too_large_for_their_sink_cause_no_abort() {
    let (cluster, dir) = (cluster(1), tempdir().unwrap());
    set_max_message_bytes(&cluster, "out", 1_000);
    let records: Vec<_> = (0..40).map(|time| (2_000, time)).chain([(5, 40)]).collect();
    write(&cluster, "in", "ann", &records);
    let builder = StreamsBuilder::like_kafka_streams();
    builder.stream::<String, String>("in").to("out");
    assert_eq!(run(lenient(&dir), &cluster, builder.build().unwrap()).await.unwrap(), 0);
    assert_eq!(cluster.read("out", StringSerde, StringSerde).unwrap().len(), 1);
}

#[tokio::test]
async fn oversized_dead_letter_reports_what_it_omits() {
    let (cluster, dir) = (cluster(1), tempdir().unwrap());
    set_max_message_bytes(&cluster, "dead", 10_000);
    // The second record fits into the dead letter topic only without the headers that a dead letter adds.
    write(&cluster, "in", "ann", &[(3, 1), (9_990, 2), (200_000, 3)]);
    write(&cluster, "in", &"k".repeat(20_000), &[(3, 4)]);
    cluster.write("in", StringSerde, I64Serde, [("ben", 7)]).unwrap();
    let builder = StreamsBuilder::like_kafka_streams();
    builder.stream::<String, i64>("in").to("out");
    assert_eq!(run(lenient(&dir), &cluster, builder.build().unwrap()).await.unwrap(), 0);
    assert_eq!(latest(&cluster)["ben"], 7);
    let omitted = [None, Some("value"), Some("value"), Some("key,value,headers")];
    assert_eq!(
        dead_letter_headers(&cluster, "millstream.payload.omitted"),
        omitted.map(|parts| parts.map(str::to_owned))
    );
    assert_eq!(
        dead_letter_headers(&cluster, "__streams.errors.offset"),
        [0, 1, 2, 3].map(|n| Some(n.to_string()))
    );
}

#[test]
fn the_in_process_producer_counts_headers() {
    let cluster = cluster(1);
    let mut producer = plain_producer(&cluster);
    let headers = Headers::new();
    headers.add("trace", Some(&vec![0; 2 << 20]));
    let record = ProducerRecord {
        headers: Some(&headers),
        ..ProducerRecord::new(producer.topic("in").unwrap(), 0, None, None)
    };
    assert_eq!(
        producer.send(&record).err().map(|error| error.class),
        Some(ErrorClass::Refused)
    );
}

#[tokio::test]
async fn a_row_that_no_longer_deserializes_is_a_state_error_in_every_store() {
    for (kind, _) in KINDS {
        let (cluster, dir) = (cluster(1), tempdir().unwrap());
        write(&cluster, "in", "ann", &[(5, 1)]);
        run(lenient(&dir), &cluster, stores(&[kind], false)).await.unwrap();
        write(&cluster, "in", "ann", &[(5, 100)]);
        write(&cluster, "other", "ann", &[(5, 101)]);
        let error = run(lenient(&dir), &cluster, stores(&[kind], true)).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::State, "{error}");
        let store = error.context().store.as_deref().unwrap();
        assert!(store.to_lowercase().contains(kind), "{kind}: {error}");
        for part in ["String", "missing field", "#[serde(default)]"] {
            assert!(error.to_string().contains(part), "{error}");
        }
        assert_eq!(dead_letter_headers(&cluster, "__streams.errors.offset"), []);
    }
}
