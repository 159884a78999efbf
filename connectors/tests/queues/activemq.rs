//! Tests of the ActiveMQ adapter against ActiveMQ Classic.

use std::time::{Duration, Instant};

use fe2o3_amqp::connection::ConnectionHandle;
use fe2o3_amqp::link::CreditMode;
use fe2o3_amqp::session::SessionHandle;
use fe2o3_amqp::types::definitions::SenderSettleMode;
use fe2o3_amqp::types::messaging::{self, Body, Header};
use fe2o3_amqp::types::primitives::{Binary, LazyValue, Value};
use fe2o3_amqp::{Connection, Receiver, Sender, Session};
use millstream::connect::ConnectErrorKind::{Fatal, Rejected, Unavailable};
use millstream::connect::{Limit, Sink, SinkRecord, Source};
use millstream_connectors::ActiveMq;
use millstream_test_broker::{QueueMessage, QueueSystem};

use crate::application;
use crate::harness::{Server, SinkSystem, SourceSystem, operation};
use crate::support::application::{Application, MAX_BYTES, TOPIC};
use crate::support::{SECRET, assert_fails, rerun_in_child};
use crate::system::{CHILD_URL, System, bytes, ca_param, consume, limit, now, open, read_all, record, write};

const QUEUE: &str = "payments";

struct Classic(System);

impl Classic {
    fn queue(&self, name: &str) -> ActiveMq {
        ActiveMq::queue(self.url(), name)
    }

    async fn session(&self, port: u16) -> (ConnectionHandle<()>, SessionHandle<()>) {
        let url = format!("amqp://app:s3cret@127.0.0.1:{port}");
        let mut connection = Connection::open("bare", url.as_str()).await.unwrap();
        let session = Session::begin(&mut connection).await.unwrap();
        (connection, session)
    }
}

impl Server for Classic {
    const BACKLOG: usize = 6_000;

    async fn start() -> Self {
        Self(System::start(QueueSystem::ActiveMq))
    }

    fn url(&self) -> String {
        format!("amqp://app:s3cret@127.0.0.1:{}", self.0.server.port())
    }

    async fn restart(&mut self) {
        self.0.server.restart().unwrap();
    }
}

impl SourceSystem for Classic {
    fn source(url: String) -> impl Source {
        ActiveMq::queue(url, QUEUE)
    }

    async fn publish(&mut self, values: Vec<String>) {
        self.0.publish(QUEUE, values);
    }

    async fn bare_read(&mut self, count: usize) -> Option<Duration> {
        let (_connection, mut session) = self.session(self.0.server.port()).await;
        let start = Instant::now();
        let link = Receiver::builder().name("bare").source(QUEUE);
        let link = link
            .credit_mode(CreditMode::Manual)
            .sender_settle_mode(SenderSettleMode::Unsettled);
        let mut receiver = link.attach(&mut session).await.unwrap();
        receiver.set_credit(count as u32).await.unwrap();
        let mut deliveries = Vec::new();
        let mut accepted = 0;
        while accepted < count {
            // The broker sends only a page of messages ahead of the acknowledgements.
            let next = tokio::time::timeout(Duration::from_millis(5), receiver.recv::<Body<Value>>()).await;
            let is_paused = next.is_err();
            deliveries.extend(next.ok().map(Result::unwrap));
            if deliveries.len() == 100 || is_paused {
                accepted += deliveries.len();
                receiver.accept_all(deliveries.drain(..)).await.unwrap();
            }
        }
        let time = start.elapsed();
        receiver.close().await.unwrap();
        Some(time)
    }
}

impl SinkSystem for Classic {
    const IS_EXACTLY_ONCE: bool = false;

    fn sink(url: String) -> impl Sink {
        ActiveMq::queue(url, QUEUE)
    }

    async fn read_back(&mut self) -> Vec<u64> {
        self.0.read_back(QUEUE)
    }

    async fn bare_write(&mut self, records: &[(String, String)]) -> Option<Duration> {
        let (_connection, mut session) = self.session(self.0.server.port()).await;
        let mut sender = Sender::attach(&mut session, "bare", QUEUE).await.unwrap();
        let start = Instant::now();
        for batch in records.chunks(1000) {
            let mut outcomes = Vec::new();
            for (key, value) in batch {
                let message = messaging::Message::builder()
                    .header(Header::builder().durable(true).build())
                    .properties(
                        messaging::Properties::builder()
                            .message_id(key.clone())
                            .group_id(key.clone())
                            .build(),
                    )
                    .data(Binary::from(value.clone()));
                outcomes.push(sender.send_batchable(message.build()).await.unwrap());
            }
            for outcome in outcomes {
                assert!(outcome.await.unwrap().is_accepted());
            }
        }
        Some(start.elapsed())
    }
}

source_tests!(activemq_source, Classic);
sink_tests!(activemq_sink, Classic);

#[tokio::test(flavor = "multi_thread")]
async fn converts_messages_and_reports_bad_input() {
    if let Ok(url) = std::env::var(CHILD_URL) {
        return ActiveMq::queue(url, QUEUE).check().await.unwrap();
    }
    let mut broker = Classic::start().await;
    let url = broker.url().replace("app:s3cret@", "");
    rerun_in_child(&[
        (CHILD_URL, &url),
        ("ACTIVEMQ_USER", "app"),
        ("ACTIVEMQ_PASSWORD", SECRET),
    ]);
    wrong_settings_are_fatal_at_start_up(&broker).await;
    tls_needs_a_trusted_certificate(&broker).await;
    jms_messages_keep_their_fields(&mut broker).await;
    an_application_handles_bad_input(&mut broker).await;
    records_keep_their_fields(&mut broker).await;
    bad_records_are_rejected_before_anything_is_sent(&mut broker).await;
    reads_continue_while_a_large_batch_is_unacknowledged(&mut broker).await;
    a_stopped_broker_is_unavailable(&mut broker).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_closes_the_connection_is_rejected() {
    let mut broker = Classic::start().await;
    let mut writer = Sink::open(&broker.queue("large"), &Default::default()).await.unwrap();
    let large = |mebibytes: usize| record(0, None, Some(vec![b'a'; mebibytes << 20]));
    assert_fails(writer.write(&[large(6)]).await, Rejected, "maxFrameSize");
    assert_fails(writer.write(&[large(6)]).await, Rejected, "exceed");
    assert_fails(writer.write(&[large(5)]).await, Rejected, "maxFrameSize");
    writer.write(&[large(1)]).await.unwrap();
    assert_eq!(broker.0.consume_bodies("large").len(), 1);
    broker.0.server.kill();
    assert_fails(writer.write(&[large(1)]).await, Unavailable, "large");
}

#[tokio::test(flavor = "multi_thread")]
async fn adapters_handle_ordinary_failures() {
    let mut broker = Classic::start().await;
    an_invalid_message_keeps_its_content(&mut broker).await;
    an_undecodable_message_stays_in_the_broker(&broker).await;
    control_headers_are_not_forwarded(&mut broker).await;
    operation::catches_up_under_steady_input(broker.queue("steady"), |values| broker.0.publish("steady", values)).await;
    operation::drains_into_a_bounded_queue(broker.queue("bounded"), async || broker.0.consume_bodies("bounded")).await;
    let sink_at = |port| ActiveMq::queue(format!("amqp://app:s3cret@127.0.0.1:{port}"), QUEUE);
    operation::abandoned_write_closes_its_connection(broker.0.server.port(), sink_at).await;
}

async fn an_invalid_message_keeps_its_content(broker: &mut Classic) {
    broker.0.send("maps", "map", Some("card"), "abc");
    let map = consume(&broker.queue("maps")).await.remove(0);
    // An `amqp-value` section with a map from the string `body` to three bytes.
    assert_eq!(map.value.unwrap(), b"\0\x53\x77\xc1\x0c\x02\xa1\x04body\xa0\x03abc");
    for (name, value) in [
        ("correlation_id", "c-1"),
        ("type", "payment"),
        ("reply_to", "queue://replies"),
    ] {
        assert!(map.headers.contains(&(name.into(), bytes(value))), "{name}");
    }
}

async fn an_undecodable_message_stays_in_the_broker(broker: &Classic) {
    let port = broker.0.server.unconverted_port();
    let (_connection, mut session) = broker.session(port).await;
    let mut sender = Sender::attach(&mut session, "bare", "odd").await.unwrap();
    // Half of a surrogate pair is a character in Java, but not in Rust.
    let character: LazyValue = serde_amqp::from_slice(b"\x73\0\0\xd8\0").unwrap();
    let message = messaging::Message::builder().header(Header::builder().durable(true).build());
    assert!(
        sender
            .send(message.value(character).build())
            .await
            .unwrap()
            .is_accepted()
    );
    let message = consume(&broker.queue("odd")).await.remove(0);
    assert!(message.error.unwrap().contains("dead-letter queue"));
    let mut dead_letters = Receiver::attach(&mut session, "dead", "ActiveMQ.DLQ").await.unwrap();
    let kept = tokio::time::timeout(Duration::from_secs(30), dead_letters.recv::<Body<Value>>()).await;
    assert!(
        matches!(kept, Ok(Err(fe2o3_amqp::link::RecvError::MessageDecode(_)))),
        "{kept:?}"
    );
}

async fn control_headers_are_not_forwarded(broker: &mut Classic) {
    let (mut sent, names) = (
        record(0, bytes("card"), bytes("a")),
        ["_AMQ_DUPL_ID", "AMQ_SCHEDULED_DELAY", "trace"],
    );
    (sent.timestamp, sent.headers) = (now(), names.map(|name| (name.to_owned(), bytes("1"))).into());
    write(&broker.queue("from"), &[sent]).await.unwrap();
    let app = Application::new();
    app.run(
        app.builder()
            .source(TOPIC, broker.queue("from"))
            .sink(TOPIC, broker.queue("to")),
    )
    .await;
    let properties = broker.0.client.receive("to").unwrap().remove(0).properties;
    assert_eq!(names.map(|name| properties.contains_key(name)), [false, false, true]);
}

async fn wrong_settings_are_fatal_at_start_up(broker: &Classic) {
    let url = broker.url();
    for (queue, text) in [
        (ActiveMq::queue(url.replace("s3cret", "s3cret!"), QUEUE), "password"),
        (ActiveMq::queue(url.replace("app:s3cret@", ""), QUEUE), "password"),
        (ActiveMq::queue(url.replace("amqp", "tcp"), QUEUE), "amqp://"),
        (ActiveMq::queue(format!("{url}/queue"), QUEUE), "path"),
        (
            ActiveMq::queue(format!("{url}?max_message_bytes=1MB"), QUEUE),
            "positive number",
        ),
        (broker.queue("forbidden"), "permissions"),
        (broker.queue("topic://news"), "name must be that of a queue"),
    ] {
        assert_fails(queue.splits().await, Fatal, text);
        assert_fails(queue.check().await, Fatal, text);
        assert!(!format!("{queue:?} {}", Source::describe(&queue)).contains("s3cret"));
    }
}

async fn tls_needs_a_trusted_certificate(broker: &Classic) {
    let port = broker.0.server.tls_port();
    let queue = |host: &str, ca| {
        let trust = ca_param(&broker.0.certificates, ca);
        ActiveMq::queue(format!("amqps://app:s3cret@{host}:{port}?{trust}"), "tls")
    };
    let trusted = queue("127.0.0.1", "ca.crt");
    write(&trusted, &[record(0, None, bytes("a"))]).await.unwrap();
    assert_eq!(consume(&trusted).await[0].value, bytes("a"));
    assert_fails(queue("127.0.0.1", "other.crt").check().await, Fatal, "ca_file");
    let other_name = queue("localhost", "ca.crt");
    assert_fails(other_name.check().await, Fatal, "host name");
}

async fn jms_messages_keep_their_fields(broker: &mut Classic) {
    let before = now();
    for format in ["text", "bytes", "map"] {
        let message = QueueMessage::new("card", "é");
        broker.0.client.send("in", format, &[message]).unwrap();
    }
    broker.0.client.send("in", "", &[QueueMessage::default()]).unwrap();
    let [text, binary, map, empty] = &consume(&broker.queue("in")).await[..] else {
        panic!("expected four messages")
    };
    for message in [text, binary] {
        assert_eq!((&message.key, &message.value), (&bytes("card"), &bytes("é")));
        assert!(message.id.is_some() && message.timestamp >= Some(before) && message.error.is_none());
        assert!(message.headers.contains(&("amount".into(), bytes("7"))));
    }
    assert_eq!(map.error.as_deref(), Some("its body is neither text nor bytes"));
    assert_eq!((&empty.key, &empty.value, &empty.error), (&None, &None, &None));
    assert_eq!(broker.0.client.receive("in").unwrap(), [], "all four are acknowledged");
}

async fn an_application_handles_bad_input(broker: &mut Classic) {
    application::assert_start_fails(
        ActiveMq::queue(broker.url().replace(SECRET, "s3cret2"), "app"),
        "password",
    )
    .await;
    broker.0.send("app", "map", Some("card"), SECRET);
    broker.0.send("app", "", None, SECRET);
    broker.0.send("app", "", Some("card"), &SECRET.repeat(MAX_BYTES));
    let (_connection, mut session) = broker.session(broker.0.server.unconverted_port()).await;
    let mut sender = Sender::attach(&mut session, "bare", "app").await.unwrap();
    let grouped = || messaging::Properties::builder().group_id("card".to_owned());
    for properties in [grouped(), grouped().message_id("1".to_owned())] {
        let message = messaging::Message::builder().properties(properties.build());
        sender.send(message.value(SECRET).build()).await.unwrap();
    }
    broker.0.send("app", "", Some("card"), "good");
    let reasons = [
        "neither text nor bytes",
        "no key",
        "MESSAGE_TOO_LARGE",
        "no ID",
        "no timestamp",
    ];
    application::assert_invalid_messages_are_handled(broker.queue("app"), &reasons).await;
    application::assert_publishes(broker.queue("app"), &["1", SECRET], &[]).await;
    assert_eq!(broker.0.consume_bodies("app"), ["1", SECRET]);
}

async fn records_keep_their_fields(broker: &mut Classic) {
    let mut first = record(5, bytes("card"), bytes("é"));
    first.headers = vec![("trace".into(), bytes("t"))];
    write(&broker.queue("out"), &[first.clone()]).await.unwrap();
    write(&broker.queue("out").text(), &[first.clone()]).await.unwrap();
    let received = broker.0.client.receive("out").unwrap();
    assert_eq!(received.len(), 2);
    for (message, format) in received.iter().zip(["bytes", "text"]) {
        assert_eq!((&message.key, &message.body), (&first.key, &first.value));
        let found = ["format", "trace", "time", "persistent"].map(|name| message.properties[name].as_str());
        assert_eq!(found, [format, "t", "1700000000000", "true"]);
        assert!(message.properties["id"].ends_with("id-0-5"), "{message:?}");
    }
    let mut binary = record(6, Some(vec![0xff, 1]), Some(vec![0xfe; 600_000]));
    assert_round_trip(&broker.queue("out"), binary.clone()).await;
    // The conversion to JMS does not keep a binary header.
    binary.headers = vec![("raw".into(), Some(vec![0xfd]))];
    let url = format!("amqp://app:s3cret@127.0.0.1:{}", broker.0.server.unconverted_port());
    assert_round_trip(&ActiveMq::queue(url, "unconverted"), binary).await;
}

async fn assert_round_trip(queue: &ActiveMq, first: SinkRecord) {
    let records = [first, record(7, bytes("card"), None), record(8, None, bytes(""))];
    write(queue, &records).await.unwrap();
    let messages = consume(queue).await;
    assert_eq!(messages.len(), 3);
    for (message, record) in messages.iter().zip(&records) {
        assert!(message.value == record.value, "record {}", record.offset);
        assert_eq!((&message.key, &message.headers), (&record.key, &record.headers));
    }
}

async fn bad_records_are_rejected_before_anything_is_sent(broker: &mut Classic) {
    let good = record(0, None, bytes("a"));
    let records = [good.clone(), record(1, None, Some(vec![0xff]))];
    assert_fails(write(&broker.queue("bad").text(), &records).await, Rejected, "UTF-8");
    let records = [good, record(1, None, Some(vec![0; 5 << 20]))];
    let limited = ActiveMq::queue(format!("{}?max_message_bytes=4000000", broker.url()), "bad");
    assert_fails(write(&limited, &records).await, Rejected, "exceed");
    assert_eq!(broker.0.client.receive("bad").unwrap(), []);
}

async fn reads_continue_while_a_large_batch_is_unacknowledged(broker: &mut Classic) {
    broker.0.publish("many", (0..3000).map(|n| n.to_string()).collect());
    let mut reader = open(&broker.queue("many"), None).await;
    let (mut count, mut unacknowledged) = (0, 0);
    while count < 3000 {
        let batch = reader
            .read(Limit::new(1000, 1 << 20, Duration::from_secs(10)))
            .await
            .unwrap();
        assert!(!batch.messages.is_empty() && !batch.caught_up, "stalled after {count}");
        count += batch.messages.len();
        // As in the runtime, a read overlaps with the commit of only one batch.
        if std::mem::replace(&mut unacknowledged, batch.messages.len()) > 0 {
            reader.acknowledge().await.unwrap();
        }
    }
    drop(reader);
    let mut reader = open(&broker.queue("many"), None).await;
    assert_eq!(read_all(&mut *reader).await.unwrap().len(), unacknowledged);
}

async fn a_stopped_broker_is_unavailable(broker: &mut Classic) {
    let queue = broker.queue("idle");
    let mut reader = open(&queue, None).await;
    let mut writer = Sink::open(&queue, &Default::default()).await.unwrap();
    read_all(&mut *reader).await.unwrap();
    broker.0.server.kill();
    assert_fails(reader.read(limit()).await, Unavailable, "idle");
    assert_fails(writer.write(&[record(0, None, None)]).await, Unavailable, "idle");
    assert_fails(queue.check().await, Unavailable, "cannot connect");
}
