//! Tests of the Pulsar adapters against a standalone server.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures::StreamExt;
use millstream::connect::ConnectErrorKind::{Fatal, Rejected, Unavailable};
use millstream::connect::{Limit, Sink, Source};
use millstream_connectors::{Pulsar, PulsarSubscription};
use millstream_test_broker::{PULSAR_TOKEN, QueueMessage, QueueSystem};
use pulsar::consumer::InitialPosition;
use pulsar::{Authentication, ConsumerOptions, ProducerOptions, SubType, TokioExecutor};

use crate::application;
use crate::harness::{Server, SinkSystem, SourceSystem};
use crate::support::application::MAX_BYTES;
use crate::support::{SECRET, assert_fails, rerun_in_child};
use crate::system::{CHILD_URL, System, bytes, ca_param, consume, limit, now, open, read_all, record, write};

const TOPIC: &str = "payments";

struct Standalone<const PARTITIONS: u32>(System);

type Single = Standalone<0>;

impl<const PARTITIONS: u32> Standalone<PARTITIONS> {
    fn topic(&self, name: &str) -> Pulsar {
        Pulsar::topic(self.url(), name)
    }

    fn create(&mut self, name: &str) -> PulsarSubscription {
        self.0.client.create(name, 0).unwrap();
        self.topic(name).subscription("app")
    }

    async fn bare_client(&self) -> pulsar::Pulsar<TokioExecutor> {
        let token = Authentication {
            name: "token".into(),
            data: PULSAR_TOKEN.into(),
        };
        let builder = pulsar::Pulsar::builder(format!("pulsar://127.0.0.1:{}", self.0.server.port()), TokioExecutor);
        builder.with_auth(token).build().await.unwrap()
    }
}

impl<const PARTITIONS: u32> Server for Standalone<PARTITIONS> {
    async fn start() -> Self {
        let mut system = System::start(QueueSystem::Pulsar);
        system.client.create(TOPIC, PARTITIONS).unwrap();
        Self(system)
    }

    fn url(&self) -> String {
        format!("pulsar://127.0.0.1:{}?token={PULSAR_TOKEN}", self.0.server.port())
    }

    async fn restart(&mut self) {
        self.0.server.restart().unwrap();
    }
}

impl<const PARTITIONS: u32> SourceSystem for Standalone<PARTITIONS> {
    fn source(url: String) -> impl Source {
        Pulsar::topic(url, TOPIC).subscription("app")
    }

    async fn publish(&mut self, values: Vec<String>) {
        self.0.publish(TOPIC, values);
    }

    async fn bare_read(&mut self, count: usize) -> Option<Duration> {
        let options = ConsumerOptions::default().with_initial_position(InitialPosition::Earliest);
        let builder = self
            .bare_client()
            .await
            .consumer()
            .with_topic(TOPIC)
            .with_options(options);
        let builder = builder
            .with_subscription("bare")
            .with_subscription_type(SubType::Exclusive);
        let mut consumer = builder.build::<Vec<u8>>().await.unwrap();
        let start = Instant::now();
        for number in 1..=count {
            let message = consumer.next().await.unwrap().unwrap();
            if number % 1000 == 0 {
                consumer.cumulative_ack(&message).await.unwrap();
            }
        }
        Some(start.elapsed())
    }
}

impl SinkSystem for Single {
    const IS_EXACTLY_ONCE: bool = false;

    fn sink(url: String) -> impl Sink {
        Pulsar::topic(url, TOPIC)
    }

    async fn read_back(&mut self) -> Vec<u64> {
        self.0.read_back(TOPIC)
    }

    async fn bare_write(&mut self, records: &[(String, String)]) -> Option<Duration> {
        let options = ProducerOptions {
            batch_size: Some(1001),
            ..ProducerOptions::default()
        };
        let builder = self.bare_client().await.producer().with_topic(TOPIC);
        let mut producer = builder.with_options(options).build().await.unwrap();
        let start = Instant::now();
        for batch in records.chunks(1000) {
            let mut receipts = Vec::new();
            for (key, value) in batch {
                let message = producer.create_message().with_key(key).with_content(value);
                receipts.push(message.send_non_blocking().await.unwrap());
            }
            producer.send_batch().await.unwrap();
            for receipt in receipts {
                receipt.await.unwrap();
            }
        }
        Some(start.elapsed())
    }
}

source_tests!(pulsar_source, Standalone<2>);
sink_tests!(pulsar_sink, Single);

#[tokio::test(flavor = "multi_thread")]
async fn converts_messages_and_reports_bad_input() {
    if let Ok(url) = std::env::var(CHILD_URL) {
        Pulsar::topic(&url, TOPIC).check().await.unwrap();
        application::log_clients_at(log::LevelFilter::Trace);
        let source = Pulsar::topic(&url, TOPIC).subscription("logged");
        assert_fails(source.splits().await, Fatal, "`pulsar::consumer::engine=info`");
        return assert_fails(
            Pulsar::topic(url, TOPIC).check().await,
            Fatal,
            "`pulsar::connection=debug`",
        );
    }
    let mut broker = Single::start().await;
    let url = format!("pulsar://127.0.0.1:{}", broker.0.server.port());
    rerun_in_child(&[(CHILD_URL, &url), ("PULSAR_TOKEN", PULSAR_TOKEN)]);
    rerun_in_child(&[(CHILD_URL, &url), ("PULSAR_USER", "app"), ("PULSAR_PASSWORD", SECRET)]);
    wrong_settings_are_fatal_at_start_up(&broker).await;
    each_login_works_over_tls(&mut broker).await;
    java_messages_keep_their_fields(&mut broker).await;
    undecodable_entries_are_never_skipped(&mut broker).await;
    a_reader_resumes_inside_a_batch(&mut broker).await;
    a_position_of_another_cluster_is_fatal(&mut broker).await;
    keys_go_to_the_partitions_that_java_chooses(&mut broker).await;
    records_keep_their_fields_or_are_rejected(&mut broker).await;
    an_application_handles_bad_input(&mut broker).await;
    a_stopped_broker_is_unavailable(&mut broker).await;
}

async fn wrong_settings_are_fatal_at_start_up(broker: &Single) {
    let address = format!("127.0.0.1:{}", broker.0.server.port());
    for (url, topic, text) in [
        (format!("pulsar://{address}?token=s3cret"), TOPIC, "check the token"),
        (format!("pulsar://app:s3cret!@{address}"), TOPIC, "check the token"),
        (format!("pulsar://{address}"), TOPIC, "check the token"),
        (format!("pulsar://{address}?token_file=s3cret"), TOPIC, "token_file"),
        (format!("pulsar://app:s3cret@{address}?token=s3cret"), TOPIC, "only one"),
        (
            format!("pulsar+ssl://{address}?cert_file=a"),
            TOPIC,
            "client certificate",
        ),
        (broker.url(), "non-persistent://public/default/a", "persistent topic"),
    ] {
        let topic = Pulsar::topic(url, topic);
        assert_fails(topic.check().await, Fatal, text);
        let source = topic.subscription("app");
        assert_fails(source.splits().await, Fatal, text);
        let output = format!("{source:?} {}", source.describe());
        assert!(!output.contains("s3cret") && !output.contains(PULSAR_TOKEN));
    }
    for missing in ["missing", "public/missing/payments"] {
        let source = broker.topic(missing).subscription("app");
        assert_fails(source.splits().await, Fatal, "create the topic");
    }
    assert_fails(broker.topic("public/missing/payments").check().await, Fatal, "topic");
}

async fn each_login_works_over_tls(broker: &mut Single) {
    broker.create("tls");
    let address = format!("127.0.0.1:{}", broker.0.server.tls_port());
    let [trust, other] = ["ca.crt", "other.crt"].map(|ca| ca_param(&broker.0.certificates, ca));
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, format!("{PULSAR_TOKEN}\n")).unwrap();
    for url in [
        format!("pulsar+ssl://app:s3cret@{address}?{trust}"),
        format!("pulsar+ssl://{address}?{trust}&token_file={}", file.path().display()),
    ] {
        write(&Pulsar::topic(url, "tls"), &[record(0, None, bytes("a"))])
            .await
            .unwrap();
    }
    let url = |trust| format!("pulsar+ssl://{address}?{trust}&token={PULSAR_TOKEN}");
    let source = Pulsar::topic(url(trust), "tls").subscription("app");
    assert_eq!(consume(&source).await.len(), 2);
    assert_fails(Pulsar::topic(url(other), "tls").check().await, Fatal, "ca_file");
}

async fn java_messages_keep_their_fields(broker: &mut Single) {
    let (source, before, value) = (broker.create("in"), now(), "é".repeat(750));
    let mut tombstone = QueueMessage::new("card", "");
    tombstone.body = None;
    let sent = [QueueMessage::new("card", value.as_str()), tombstone];
    for format in ["", "single", "LZ4", "ZSTD"] {
        broker.0.client.send("in", format, &sent).unwrap();
    }
    broker.0.client.send("in", "chunked", &sent[..1]).unwrap();
    let messages = consume(&source).await;
    assert_eq!(messages.len(), 10);
    for (message, sent) in messages[..8].iter().zip(sent.iter().cycle()) {
        assert_eq!((&message.key, &message.value), (&sent.key, &sent.body));
        assert!(message.timestamp >= Some(before) && message.error.is_none());
        assert_eq!(message.headers, [("amount".into(), bytes("7"))]);
    }
    for chunk in &messages[8..] {
        assert_eq!(chunk.error.as_deref(), Some("it is a chunk of a larger message"));
    }
}

async fn undecodable_entries_are_never_skipped(broker: &mut Single) {
    for codec in ["SNAPPY", "ZLIB"] {
        let source = broker.create(codec);
        for format in [codec, ""] {
            broker.0.send(codec, format, Some("card"), &"a".repeat(10_000));
        }
        for _ in 0..2 {
            assert_fails(read_all(&mut *open(&source, None).await).await, Fatal, "Snappy, zlib");
        }
    }
}

/// There are no cases for a missing ID or timestamp, because Pulsar gives every message both.
async fn an_application_handles_bad_input(broker: &mut Single) {
    let url = format!("pulsar://app:s3cret@127.0.0.1:{}", broker.0.server.port());
    let wrong = Pulsar::topic(url.replace(SECRET, "s3cret2"), TOPIC).subscription("app");
    application::assert_start_fails(wrong, "password").await;
    broker.create("app");
    broker.0.send("app", "", None, SECRET);
    broker.0.send("app", "chunked", Some("card"), &SECRET.repeat(250));
    broker.0.send("app", "", Some("card"), &SECRET.repeat(MAX_BYTES));
    broker.0.send("app", "", Some("card"), "good");
    let source = Pulsar::topic(&url, "app").subscription("app");
    let reasons = ["no key", "chunk", "chunk", "MESSAGE_TOO_LARGE"];
    application::assert_invalid_messages_are_handled(source, &reasons).await;
    application::assert_publishes(Pulsar::topic(&url, "published"), &["1", SECRET], &[]).await;
    assert_eq!(broker.0.consume_bodies("published"), ["1", SECRET]);
}

async fn a_reader_resumes_inside_a_batch(broker: &mut Single) {
    let source = broker.create("resume");
    broker.0.publish("resume", (0..10).map(|n| n.to_string()).collect());
    let mut reader = open(&source, None).await;
    let batch = reader
        .read(Limit::new(4, 1 << 20, Duration::from_secs(10)))
        .await
        .unwrap();
    assert_eq!((batch.messages.len(), batch.caught_up), (4, false));
    reader.acknowledge().await.unwrap();
    // Opening a second consumer takes long enough for an erroneous acknowledgement of the whole batch to arrive.
    assert_fails(
        source.open(&source.splits().await.unwrap()[0], None).await,
        Unavailable,
        "another consumer",
    );
    drop(reader);
    let rest = read_all(&mut *open(&source, batch.position.as_deref()).await)
        .await
        .unwrap();
    let values: Vec<_> = rest.into_iter().map(|message| message.value).collect();
    assert_eq!(values, ["4", "5", "6", "7", "8", "9"].map(bytes));
}

async fn a_position_of_another_cluster_is_fatal(broker: &mut Single) {
    let source = broker.create("moved");
    broker.0.publish("moved", vec!["a".into()]);
    let mut reader = open(&source, Some(b"999999:5:0:1700000000000")).await;
    assert_fails(read_all(&mut *reader).await, Fatal, "another cluster");
    drop(reader);
    assert_eq!(consume(&source).await.len(), 1, "nothing was acknowledged");
}

async fn keys_go_to_the_partitions_that_java_chooses(broker: &mut Single) {
    broker.0.client.create("routed", 3).unwrap();
    let keys: Vec<_> = (0..30).map(|n| format!("a long key with ü and 🂡 {n}")).collect();
    let messages: Vec<_> = keys.iter().map(|key| QueueMessage::new(key.as_str(), "java")).collect();
    broker.0.client.send("routed", "", &messages).unwrap();
    let records: Vec<_> = keys.iter().map(|key| record(0, bytes(key), bytes("sink"))).collect();
    write(&broker.topic("routed"), &records).await.unwrap();
    let mut partitions = BTreeMap::<_, Vec<_>>::new();
    for mut message in broker.0.client.receive("routed").unwrap() {
        partitions
            .entry(message.key)
            .or_default()
            .extend(message.properties.remove("topic"));
    }
    assert_eq!(partitions.len(), keys.len());
    assert!(
        partitions
            .values()
            .all(|found| found.len() == 2 && found[0] == found[1])
    );
}

async fn records_keep_their_fields_or_are_rejected(broker: &mut Single) {
    broker.create("out");
    let mut good = record(5, Some(vec![0xff, 1]), Some(vec![0xfe; 5_000_000]));
    good.headers = vec![("trace".into(), bytes("t"))];
    let (large, mut binary) = (record(6, None, Some(vec![0; 5 << 20])), record(6, None, bytes("a")));
    binary.headers = vec![("raw".into(), Some(vec![0xff]))];
    let topic = broker.topic("out");
    assert_fails(write(&topic, &[good.clone(), large]).await, Rejected, "exceed");
    assert_fails(write(&topic, &[good.clone(), binary]).await, Rejected, "header");
    let records = [
        record(4, None, Some(vec![1; 400_000])),
        good.clone(),
        record(7, bytes("card"), None),
    ];
    write(&topic, &records).await.unwrap();
    let [_, message, tombstone] = &broker.0.client.receive("out").unwrap()[..] else {
        panic!("expected three messages")
    };
    assert!(message.key == good.key && message.body == good.value);
    let found = ["trace", "time", "millstream_id"].map(|name| message.properties[name].as_str());
    assert_eq!(found, ["t", "1700000000000", "id-0-5"]);
    assert_eq!((&tombstone.key, &tombstone.body), (&bytes("card"), &bytes("")));
}

async fn a_stopped_broker_is_unavailable(broker: &mut Single) {
    let source = broker.create("idle");
    let mut reader = open(&source, None).await;
    read_all(&mut *reader).await.unwrap();
    broker.0.server.kill();
    assert!(!reader.read(limit()).await.is_ok_and(|batch| batch.caught_up));
    assert_fails(read_all(&mut *reader).await, Unavailable, "idle");
    assert_fails(broker.topic("idle").check().await, Unavailable, "cannot connect");
}
