//! What an application does with messages that it cannot copy.

use std::time::UNIX_EPOCH;

use amqprs::BasicProperties;
use amqprs::channel::{BasicPublishArguments, QueueBindArguments};
use millstream::connect::SourceOptions;
use millstream_connectors::RabbitMq;
use millstream_test_broker::RabbitServer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::client::Client;
use crate::support::SECRET;
use crate::support::application::{Application, DLQ, MAX_BYTES, TOPIC};

#[tokio::test(flavor = "multi_thread")]
async fn invalid_messages_stop_the_application_or_become_dead_letters() {
    let server = RabbitServer::start_with("default_user = app\ndefault_pass = s3cret").unwrap();
    let client = Client::connect(server.port(), "app", SECRET).await;
    let url = format!("amqp://app:s3cret@127.0.0.1:{}", server.port());
    client.declare("q", "quorum").await;
    source(&client, &url).await;
    sink(&client, &url).await;
    non_utf8_deliveries_are_invalid_messages(&client, server.port(), &url).await;
}

/// Returns the port of a proxy that replaces `~~~~` with bytes that are not UTF-8, which no Rust client would send.
async fn corrupting_proxy(port: u16) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let own_port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        let (mut from_client, mut to_client) = listener.accept().await?.0.into_split();
        let (mut from_server, mut to_server) = TcpStream::connect(("127.0.0.1", port)).await?.into_split();
        tokio::spawn(async move { tokio::io::copy(&mut from_server, &mut to_client).await });
        let mut bytes = Vec::with_capacity(1 << 16);
        while from_client.read_buf(&mut bytes).await? > 0 {
            while let Some(at) = bytes.windows(4).position(|window| window == b"~~~~") {
                bytes[at] = 0xff;
            }
            to_server.write_all(&bytes).await?;
            bytes.clear();
        }
        std::io::Result::Ok(())
    });
    own_port
}

async fn non_utf8_deliveries_are_invalid_messages(client: &Client, port: u16, url: &str) {
    let publisher = Client::connect(corrupting_proxy(port).await, "app", SECRET).await;
    let binding = QueueBindArguments::new("q", "amq.fanout", "");
    publisher.channel.queue_bind(binding).await.unwrap();
    publisher.channel.tx_select().await.unwrap();
    for (id, key, body) in [
        ("1", "a", "before"),
        ("~~~~", "a", SECRET),
        ("2", "~~~~", SECRET),
        ("3", "a", "after"),
    ] {
        let properties = BasicProperties::default().with_message_id(id).finish();
        let route = BasicPublishArguments::new("amq.fanout", key);
        let published = publisher.channel.basic_publish(properties, body.into(), route);
        published.await.unwrap();
    }
    publisher.channel.tx_commit().await.unwrap();
    let app = Application::new();
    let source = || SourceOptions::new(RabbitMq::queue(url, "q")).arrival_time();
    app.assert_stops(app.builder().source(TOPIC, source()), "not UTF-8")
        .await;
    app.run(app.builder().source(TOPIC, source().dead_letter_topic(DLQ)))
        .await;
    assert_eq!(app.values(), ["before", "after"]);
    app.assert_dead_letters(&["not UTF-8"; 2]);
    assert!(client.take("q").await.is_empty());
}

async fn source(client: &Client, url: &str) {
    let app = Application::new();
    let strict = |url: &str, queue| app.builder().source(TOPIC, RabbitMq::queue(url, queue));
    app.assert_start_fails(strict(&url.replace(SECRET, "s3cret2"), "q"), "ACCESS_REFUSED")
        .await;
    app.assert_start_fails(strict(url, "missing"), "no queue 'missing'")
        .await;

    let now = UNIX_EPOCH.elapsed().unwrap().as_secs();
    let valid = |id| {
        BasicProperties::default()
            .with_message_id(id)
            .with_timestamp(now)
            .finish()
    };
    let cases = [
        (BasicProperties::default().with_timestamp(now).finish(), 1, "no ID"),
        (
            BasicProperties::default().with_message_id("1").finish(),
            1,
            "no timestamp",
        ),
        (valid("2").with_timestamp(1).finish(), 1, "retention.ms"),
        (valid("3"), MAX_BYTES, "MESSAGE_TOO_LARGE"),
    ];
    for (done, (properties, size, reason)) in cases.iter().enumerate() {
        let invalid = (properties.clone(), SECRET.repeat(*size));
        client.publish("q", [invalid, (valid(reason), "good".into())]).await;
        app.assert_stops(strict(url, "q"), reason).await;
        assert_eq!(app.values().len(), done);
        let source = SourceOptions::new(RabbitMq::queue(url, "q")).dead_letter_topic(DLQ);
        app.run(app.builder().source(TOPIC, source)).await;
    }
    assert_eq!(app.values(), ["good"; 4]);
    app.assert_dead_letters(&cases.map(|(.., reason)| reason));
    assert!(client.take("q").await.is_empty());
}

async fn sink(client: &Client, url: &str) {
    let (app, sink) = (Application::new(), || RabbitMq::exchange(url, "q"));
    app.write(&[("a", "1"), (SECRET, SECRET), ("b", "3")]);
    for _ in 0..2 {
        app.run(app.lenient_builder().sink(TOPIC, sink())).await;
    }
    let bodies = client.take("q").await.into_iter().map(|(.., body)| body);
    assert_eq!(Vec::from_iter(bodies), ["1", "3"]);
    app.assert_dead_letters(&["to no queue"]);
    app.write(&[(SECRET, SECRET)]);
    app.assert_stops(app.builder().sink(TOPIC, sink()), "to no queue").await;
}
