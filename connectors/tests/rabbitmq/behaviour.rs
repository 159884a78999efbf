//! Messages, failures, credentials and TLS. The cases share one server, because it takes seconds to start.

use std::time::{Duration, Instant};

use amqprs::channel::{QueueBindArguments, QueueDeclareArguments, QueueDeleteArguments};
use amqprs::{BasicProperties, FieldTable, FieldValue};
use millstream::connect::{ConnectError, ConnectErrorKind::*, Limit, Message, Sink, Source, SourceReader};
use millstream_connectors::RabbitMq;
use millstream_test_broker::{RabbitServer, free_ports};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use super::client::{Client, message_with_id};
use crate::support::{Certificates, Output, SECRET, assert_fails, limit};

#[tokio::test(flavor = "multi_thread")]
async fn adapters_work_with_a_secured_server() {
    let (files, tls_port) = (Certificates::create(), free_ports(1).unwrap()[0]);
    let [ca, certificate, key] = ["ca.crt", "server.crt", "server.key"].map(|name| files.path(name));
    let settings = [
        "default_user = app\ndefault_pass = s3cret\nmax_message_size = 100000".to_owned(),
        format!("listeners.ssl.default = 127.0.0.1:{tls_port}\nssl_options.cacertfile = {ca}"),
        format!("ssl_options.certfile = {certificate}\nssl_options.keyfile = {key}"),
        "ssl_options.verify = verify_peer\nssl_options.fail_if_no_peer_cert = true".to_owned(),
    ];
    let server = RabbitServer::start_with(&settings.join("\n")).unwrap();
    let client = Client::connect(server.port(), "app", SECRET).await;
    let plain = format!("amqp://app:s3cret@127.0.0.1:{}/%2f", server.port());
    let url = format!("amqps://app:s3cret@127.0.0.1:{tls_port}?{}", files.parameters("ca.crt"));
    wrong_settings_fail_at_start_up(&client, &plain).await;
    deliveries_become_messages(&client, &url).await;
    records_become_messages(&client, &url).await;
    a_rejected_record_leaves_the_writer_usable(&client, &url).await;
    a_full_queue_is_retried(&client, &url).await;
    second_consumer_is_rejected_and_prefetch_is_respected(&client, &plain).await;
    a_stream_is_rejected(&client, &plain).await;

    assert_fails(
        splits(&url.replace("ca.crt", "other.crt"), "q").await,
        Fatal,
        "UnknownIssuer",
    );
    assert_fails(
        splits(&url.replace("127.0.0.1", "localhost"), "q").await,
        Fatal,
        "not valid for name",
    );
    assert!(splits(url.split_once("&cert_file").unwrap().0, "q").await.is_err());
    drop(server);
    assert_fails(splits(&plain, "q").await, Unavailable, "refused");
}

#[tokio::test(flavor = "multi_thread")]
async fn dropping_a_blocked_writer_closes_its_socket() {
    let server = RabbitServer::start_with("vm_memory_high_watermark.absolute = 1MB").unwrap();
    let (proxy, port) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), server.port());
    let sink = RabbitMq::exchange(format!("amqp://{}", proxy.local_addr().unwrap()), "amq.fanout");
    let connection = tokio::spawn(async move {
        let (mut from_client, mut to_client) = proxy.accept().await.unwrap().0.into_split();
        let (mut from_server, mut to_server) = TcpStream::connect(("127.0.0.1", port)).await.unwrap().into_split();
        tokio::spawn(async move { tokio::io::copy(&mut from_server, &mut to_client).await });
        tokio::io::copy(&mut from_client, &mut to_server).await
    });
    let mut writer = sink.open(&Default::default()).await.unwrap();
    // The server blocks a connection only after it has published.
    let (start, records) = (Instant::now(), [Default::default()]);
    while timeout(Duration::from_secs(3), writer.write(&records)).await.is_ok() {
        assert!(start.elapsed() < Duration::from_secs(30), "the writer was not blocked");
    }
    assert!(!connection.is_finished());
    drop(writer);
    assert!(timeout(Duration::from_secs(5), connection).await.is_ok());
}

async fn splits(url: &str, queue: &str) -> Result<Vec<String>, ConnectError> {
    let source = RabbitMq::queue(url, queue);
    let output = format!("{source:?} {}", source.describe());
    assert!(!output.contains(SECRET), "{output}");
    source.splits().await
}

async fn next(reader: &mut dyn SourceReader) -> Result<Message, ConnectError> {
    let batch = reader.read(Limit::new(1, 1 << 20, Duration::from_secs(30))).await;
    Ok(batch?.messages.remove(0))
}

async fn wrong_settings_fail_at_start_up(client: &Client, url: &str) {
    client.declare("q", "classic").await;
    assert_eq!(splits(url, "q").await.unwrap(), ["q"]);
    assert_fails(
        splits(&url.replace("s3cret", "s3cret2"), "q").await,
        Fatal,
        "ACCESS_REFUSED",
    );
    assert_fails(splits(&url.replace("%2f", "other"), "q").await, Fatal, "vhost other");
    assert_fails(splits(&format!("{url}?heartbeat=0"), "q").await, Fatal, "`heartbeat`");
    assert_fails(splits(url, "missing").await, Fatal, "no queue 'missing'");
    assert_fails(splits(url, &"q".repeat(256)).await, Fatal, "255 bytes");
    assert_fails(
        RabbitMq::queue(url, "q").prefetch(0).splits().await,
        Fatal,
        "`prefetch`",
    );
    assert_fails(
        RabbitMq::exchange(url, "missing").check().await,
        Fatal,
        "no exchange 'missing'",
    );
}

async fn deliveries_become_messages(client: &Client, url: &str) {
    client.declare("in", "classic").await;
    let mut headers = FieldTable::new();
    headers.insert("count".try_into().unwrap(), FieldValue::I(-7));
    headers.insert("name".try_into().unwrap(), "Ann".into());
    headers.insert("none".try_into().unwrap(), FieldValue::V);
    let mut full = BasicProperties::default();
    full.with_message_id("m-1").with_timestamp(1_700_000_000);
    full.with_headers(headers).with_correlation_id("c-1");
    let in_ms = BasicProperties::default().with_timestamp(1_700_000_000_123).finish();
    let all = [full, in_ms, BasicProperties::default()];
    client
        .publish("in", all.map(|properties| (properties, "body".into())))
        .await;

    let mut reader = RabbitMq::queue(url, "in").open("in", None).await.unwrap();
    let first = next(&mut *reader).await.unwrap();
    assert_eq!((first.id, first.key), (Some("m-1".into()), Some("a".into())));
    assert_eq!(
        (first.value, first.timestamp),
        (Some("body".into()), Some(1_700_000_000_000))
    );
    let headers = [
        ("count", Some("-7")),
        ("name", Some("Ann")),
        ("none", None),
        ("correlation_id", Some("c-1")),
    ];
    assert_eq!(
        first.headers,
        headers.map(|(name, value)| (name.to_owned(), value.map(Vec::from)))
    );
    assert_eq!(next(&mut *reader).await.unwrap().timestamp, Some(1_700_000_000_123));
    let bare = next(&mut *reader).await.unwrap();
    assert_eq!((bare.id, bare.timestamp), (None, None));

    let mut output = Output::open(&RabbitMq::exchange(url, "in")).await;
    output.write(&[("b", None)]).await.unwrap();
    let tombstone = next(&mut *reader).await.unwrap();
    assert_eq!((tombstone.value, tombstone.timestamp), (None, Some(1_700_000_000_123)));

    client
        .channel
        .queue_delete(QueueDeleteArguments::new("in"))
        .await
        .unwrap();
    assert!(reader.read(limit(1)).await.is_err());
    assert_fails(
        RabbitMq::queue(url, "in").open("in", None).await,
        Fatal,
        "no queue 'in'",
    );
}

async fn records_become_messages(client: &Client, url: &str) {
    client.declare("out", "classic").await;
    let mut output = Output::open(&RabbitMq::exchange(url, "").routing_key("out")).await;
    let mut record = output.record("card", Some("body"));
    record.headers.push(("trace".into(), Some("t-1".into())));
    output.writer.write(&[record]).await.unwrap();
    let (key, properties, body) = client.take("out").await.remove(0);
    assert_eq!(
        (&*key, &*body, &**properties.message_id().unwrap()),
        ("out", "body", "topic-0-0")
    );
    assert_eq!(
        (properties.delivery_mode(), properties.timestamp()),
        (Some(2), Some(1_700_000_000))
    );
    for (name, value) in [("key", "card"), ("trace", "t-1")] {
        assert_eq!(
            properties.headers().unwrap().get(&name.try_into().unwrap()),
            Some(&value.into())
        );
    }
}

async fn a_rejected_record_leaves_the_writer_usable(client: &Client, url: &str) {
    let bodies = async || Vec::from_iter(client.take("out").await.into_iter().map(|(.., body)| body));
    let mut output = Output::open(&RabbitMq::exchange(url, "out")).await;
    let records = [("a", "1"), (SECRET, "2"), ("b", "3")].map(|(key, value)| output.record(key, Some(value)));
    assert_fails(output.writer.write(&records).await, Rejected, "to no queue");
    output.writer.write(&records[..1]).await.unwrap();
    assert_fails(output.writer.write(&records[1..2]).await, Rejected, "to no queue");
    output.writer.write(&records[2..]).await.unwrap();
    assert_eq!(bodies().await, ["1", "3"]);

    let large = SECRET.repeat(40_000);
    assert_fails(
        output.write(&[("a", Some(&large)), ("a", Some("4"))]).await,
        Rejected,
        "message size",
    );
    assert_fails(output.write(&[(&large, Some("4"))]).await, Rejected, "255 bytes");
    for (name, value, reason) in [("CC", "a", "reserves"), ("large", large.as_str(), "frame_max")] {
        let mut record = output.record("a", Some("4"));
        record.headers.push((name.into(), Some(value.into())));
        assert_fails(output.writer.write(&[record]).await, Rejected, reason);
    }
    output.write(&[("a", Some("5"))]).await.unwrap();
    assert_eq!(bodies().await, ["5"]);
}

async fn a_full_queue_is_retried(client: &Client, url: &str) {
    let mut arguments = FieldTable::new();
    arguments.insert("x-max-length".try_into().unwrap(), FieldValue::I(1));
    arguments.insert("x-overflow".try_into().unwrap(), "reject-publish".into());
    let queue = QueueDeclareArguments::durable_client_named("small")
        .arguments(arguments)
        .finish();
    client.channel.queue_declare(queue).await.unwrap();
    let binding = QueueBindArguments::new("small", "amq.fanout", "");
    client.channel.queue_bind(binding).await.unwrap();
    let mut output = Output::open(&RabbitMq::exchange(url, "amq.fanout")).await;
    assert_fails(output.write(&[("a", Some("1")); 3]).await, Unavailable, "may be full");
}

async fn second_consumer_is_rejected_and_prefetch_is_respected(client: &Client, url: &str) {
    client
        .publish("q", (0..5).map(|n| message_with_id(n.to_string())))
        .await;
    let source = RabbitMq::queue(url, "q").prefetch(2);
    let mut reader = source.open("q", None).await.unwrap();
    assert_fails(source.open("q", None).await, Unavailable, "another consumer");
    next(&mut *reader).await.unwrap();
    next(&mut *reader).await.unwrap();
    let held_back = reader.read(limit(9)).await.unwrap();
    assert_eq!(
        (held_back.messages.len(), held_back.backlog, held_back.caught_up),
        (0, Some(3), false)
    );
}

async fn a_stream_is_rejected(client: &Client, url: &str) {
    client.declare("log", "stream").await;
    let mut reader = RabbitMq::queue(url, "log").open("log", None).await.unwrap();
    let mut output = Output::open(&RabbitMq::exchange(url, "log")).await;
    output.write(&[("a", Some("1"))]).await.unwrap();
    assert_fails(next(&mut *reader).await, Fatal, "is a RabbitMQ stream");
}
