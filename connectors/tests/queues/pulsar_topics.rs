//! Pulsar topics with shared keys, compaction, new partitions, schemas and quotas.

use std::collections::{BTreeMap, BTreeSet};

use millstream::connect::{ConnectErrorKind::Fatal, Limit, Message, Sink, Source, SourceOptions};
use millstream::prelude::seconds;
use millstream_connectors::Pulsar;
use millstream_test_broker::{PULSAR_TOKEN, QueueMessage, QueueSystem};

use crate::support::application::{Application, TOPIC};
use crate::support::assert_fails;
use crate::system::{System, bytes, consume, open, partition, read_all, record, write};

fn start() -> System {
    let mut system = System::start(QueueSystem::Pulsar);
    // Deduplication would hide repeats, and its cursor would keep ledgers from being trimmed.
    administer(&mut system, "", &["keep-duplicates"]);
    system
}

fn create(system: &mut System, name: &str, partitions: u32) -> Pulsar {
    system.client.create(name, partitions).unwrap();
    Pulsar::topic(
        format!("pulsar://127.0.0.1:{}?token={PULSAR_TOKEN}", system.server.port()),
        name,
    )
}

fn administer(system: &mut System, name: &str, commands: &[&str]) {
    for command in commands {
        system.client.administer(name, command).unwrap();
    }
}

fn send(system: &mut System, name: &str, format: &str, keys: std::ops::Range<u32>, value: &str) {
    let messages = Vec::from_iter(keys.map(|key| QueueMessage::new(key.to_string(), value)));
    system.client.send(name, format, &messages).unwrap();
}

fn keys(messages: &[Message]) -> Vec<u32> {
    let key = |message: &Message| str::from_utf8(message.key.as_ref().unwrap()).unwrap().parse().unwrap();
    messages.iter().map(key).collect()
}

/// Consumes a topic with the Java client, and returns the keys by the value of a property.
fn keys_by(system: &mut System, name: &str, property: &str) -> BTreeMap<String, BTreeSet<Vec<u8>>> {
    let mut groups = BTreeMap::<_, BTreeSet<_>>::new();
    for message in system.client.receive(name).unwrap() {
        groups
            .entry(message.properties[property].clone())
            .or_default()
            .extend(message.key);
    }
    groups
}

#[tokio::test(flavor = "multi_thread")]
async fn the_adapters_follow_the_settings_of_a_topic() {
    let system = &mut start();
    a_key_reaches_one_key_shared_consumer(system).await;
    a_batched_sink_writes_one_entry(system).await;
    new_partitions_stop_a_source_and_are_used_by_a_sink(system).await;
    only_a_new_subscription_reads_a_topic_again(system).await;
    a_chunk_keeps_its_metadata(system).await;
    a_schema_is_named_by_a_source_and_refused_by_a_sink(system).await;
    for format in ["", "single"] {
        compacted_messages_are_read_once(system, format).await;
    }
    // The quota applies to the whole namespace, so this comes last.
    a_sink_gets_through_a_backlog_quota(system).await;
}

async fn a_key_reaches_one_key_shared_consumer(system: &mut System) {
    let mut writer = create(system, "shared", 0).open(&partition()).await.unwrap();
    administer(system, "shared", &["share-keys"]);
    let mut records = Vec::from_iter((0..20).map(|key| record(key, bytes(&key.to_string()), bytes("v"))));
    for _ in 0..12 {
        writer.write(&records).await.unwrap();
        records.rotate_left(1);
    }
    let counts = Vec::from_iter(keys_by(system, "shared", "consumer").values().map(BTreeSet::len));
    assert!(counts.len() > 1 && counts.iter().sum::<usize>() == 20, "{counts:?}");
}

async fn a_batched_sink_writes_one_entry(system: &mut System) {
    let topic = create(system, "batched", 0);
    let records = ["0", "1"].map(|key| record(0, bytes(key), bytes("v")));
    write(&topic.clone().batched(), &records).await.unwrap();
    let messages = consume(&topic.clone().subscription("app")).await;
    assert_eq!(keys(&messages), [0, 1]);
    assert!(messages[1].id.as_ref().unwrap().ends_with(b":0:1"));
    assert_fails(topic.batched().subscription("app").splits().await, Fatal, "`batched`");
}

async fn new_partitions_stop_a_source_and_are_used_by_a_sink(system: &mut System) {
    let topic = create(system, "grown", 2);
    let source = topic.clone().subscription("app");
    let (splits, mut running) = (source.splits().await.unwrap(), open(&source, None).await);
    read_all(&mut *running).await.unwrap();
    let mut writer = topic.open(&partition()).await.unwrap();
    administer(system, "grown", &["grow"]);
    for mut reader in [running, source.open(&splits[1], None).await.unwrap()] {
        assert_fails(read_all(&mut *reader).await, Fatal, "now has 4 partitions");
    }
    tokio::time::sleep(seconds(5)).await;
    let records = Vec::from_iter((0..100).map(|key| record(key, bytes(&key.to_string()), bytes("v"))));
    writer.write(&records).await.unwrap();
    assert_eq!(keys_by(system, "grown", "topic").len(), 4);
    let app = Application::new();
    app.run(app.builder().source(TOPIC, SourceOptions::new(source).arrival_time()))
        .await;
    assert_eq!(app.values().len(), 100);
}

async fn only_a_new_subscription_reads_a_topic_again(system: &mut System) {
    let (topic, app) = (create(system, "renamed", 0), Application::new());
    for (name, subscription) in [("a", "first"), ("b", "first"), ("c", "second")] {
        send(system, "renamed", "", 0..1, name);
        let source = SourceOptions::new(topic.clone().subscription(subscription)).named(name);
        app.run(app.builder().source(TOPIC, source)).await;
    }
    assert_eq!(app.values(), ["a", "b", "a", "b", "c"]);
}

async fn a_chunk_keeps_its_metadata(system: &mut System) {
    let source = create(system, "chunks", 0).subscription("app");
    send(system, "chunks", "chunked", 0..1, &"a".repeat(1500));
    let (name, encoded) = consume(&source).await[1].headers.pop().unwrap();
    let metadata: pulsar::proto::MessageMetadata = prost::Message::decode(&encoded.unwrap()[..]).unwrap();
    assert_eq!(
        (name.as_str(), metadata.chunk_id),
        ("millstream.pulsar.metadata", Some(1))
    );
}

async fn a_schema_is_named_by_a_source_and_refused_by_a_sink(system: &mut System) {
    let topic = create(system, "typed", 0);
    administer(system, "typed", &["enforce-schema", "unload"]);
    send(system, "typed", "schema", 0..2, "text");
    assert_fails(topic.check().await, Fatal, "`schemaValidationEnforced`");
    let header = consume(&topic.subscription("app")).await[1].headers.pop();
    assert_eq!(header, Some(("millstream.pulsar.schema_version".into(), bytes("0"))));
}

async fn compacted_messages_are_read_once(system: &mut System, format: &str) {
    let name = &format!("compacted{format}");
    let topic = create(system, name, 0);
    send(system, name, format, 0..100, "old");
    administer(system, name, &["compact", "release", "unload"]);
    send(system, name, format, 100..101, "old");
    administer(system, name, &["compact", "trim"]);
    assert!(consume(&topic.clone().subscription("original")).await.len() <= 1);
    let whole = consume(&topic.clone().subscription("whole").read_compacted()).await;
    assert_eq!(keys(&whole), Vec::from_iter(0..101));

    let source = topic.subscription("app").read_compacted();
    let (mut reader, mut position) = (open(&source, None).await, None);
    for key in 0..40 {
        let batch = reader.read(Limit::new(1, 1 << 20, seconds(30))).await.unwrap();
        assert_eq!((keys(&batch.messages), batch.caught_up), (vec![key], false));
        reader.acknowledge().await.unwrap();
        position = batch.position;
    }
    drop(reader);
    // Compaction removes the message at the position, some after it, and the last one of the topic.
    send(system, name, format, 35..45, "new");
    send(system, name, format, 44..45, "");
    administer(system, name, &["compact", "unload"]);
    let mut reader = open(&source, position.as_deref()).await;
    assert_eq!(
        keys(&read_all(&mut *reader).await.unwrap()),
        Vec::from_iter((45..101).chain(35..44))
    );
    send(system, name, format, 0..2, "");
    assert_eq!(keys(&read_all(&mut *reader).await.unwrap()), [0, 1]);
}

async fn a_sink_gets_through_a_backlog_quota(system: &mut System) {
    let (topic, app) = (create(system, "bounded", 0), Application::new());
    administer(system, "bounded", &["bound", "release"]);
    let instance = app.start(app.builder().sink(TOPIC, topic.clone())).await.unwrap();
    for round in 0..2 {
        app.write_numbers(round * 5000..(round + 1) * 5000);
        let start = std::time::Instant::now();
        while !topic
            .check()
            .await
            .is_err_and(|error| error.to_string().contains("QuotaExceeded"))
        {
            assert!(start.elapsed() < seconds(60), "the topic is never full");
            tokio::time::sleep(seconds(1)).await;
        }
        // The broker closes its producers at its next check of the quota.
        tokio::time::sleep(seconds(2)).await;
        while (BTreeSet::from_iter(system.read_back("bounded")).len() as u64) < (round + 1) * 5000 {
            assert!(start.elapsed() < seconds(300) && instance.error().is_none());
        }
    }
    instance.until_caught_up(seconds(60)).await.unwrap();
    let received = system.read_back("bounded").len();
    eprintln!("10000 records arrived in {received} messages");
    assert!(received < 10_100);
}
