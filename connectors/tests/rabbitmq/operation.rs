//! Bounded queues, control headers, streams and a silent server. The cases share one server.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use amqprs::FieldValue;
use millstream::connect::{Source, SourceOptions};
use millstream_connectors::RabbitMq;
use millstream_test_broker::RabbitServer;

use super::client::{Client, message_with_id, table};
use crate::harness::operation::{abandoned_write_closes_its_connection, drains_into_a_bounded_queue};
use crate::support::{
    Output,
    application::{Application, TOPIC},
    limit,
};

fn url(port: u16) -> String {
    format!("amqp://guest:guest@127.0.0.1:{port}")
}

#[tokio::test(flavor = "multi_thread")]
async fn adapters_handle_ordinary_failures() {
    let server = RabbitServer::start().unwrap();
    let (client, own_url) = (
        Client::connect(server.port(), "guest", "guest").await,
        url(server.port()),
    );
    a_stream_with_only_old_messages_is_refused(&client, &own_url).await;
    for kind in ["classic", "quorum"] {
        control_headers_affect_neither_source_nor_sink(&client, &own_url, kind).await;
        let bounds = table([
            ("x-max-length", FieldValue::I(100)),
            ("x-overflow", "reject-publish".into()),
        ]);
        client.declare_with(kind, kind, bounds).await;
        let take = async || client.take(kind).await.into_iter().map(|(.., body)| body).collect();
        drains_into_a_bounded_queue(RabbitMq::exchange(&own_url, kind).routing_key("a"), take).await;
    }
    a_slow_consumer_gets_all_records(&own_url, "classic").await;
    abandoned_write_closes_its_connection(server.port(), |port| RabbitMq::exchange(url(port), "amq.fanout")).await;
}

async fn a_stream_with_only_old_messages_is_refused(client: &Client, url: &str) {
    client.declare("log", "stream").await;
    let mut output = Output::open(&RabbitMq::exchange(url, "log")).await;
    output.write(&[("a", Some("1"))]).await.unwrap();
    let app = Application::new();
    app.assert_stops(
        app.builder().source(TOPIC, RabbitMq::queue(url, "log")),
        "is a RabbitMQ stream",
    )
    .await;
}

async fn control_headers_affect_neither_source_nor_sink(client: &Client, url: &str, kind: &str) {
    let (input, app) = (format!("in-{kind}"), Application::new());
    client.declare(&input, kind).await;
    client.declare("out", "classic").await;
    let (mut properties, body) = message_with_id("1".into());
    let copies = FieldValue::A(vec![FieldValue::from("b")].try_into().unwrap());
    properties.with_headers(table([
        ("CC", copies),
        ("x-stream-offset", FieldValue::I(7)),
        ("x-trace", "t".into()),
    ]));
    client.publish(&input, [(properties, body)]).await;
    let source = SourceOptions::new(RabbitMq::queue(url, input)).arrival_time();
    app.run(
        app.builder()
            .source(TOPIC, source)
            .sink(TOPIC, RabbitMq::exchange(url, "out")),
    )
    .await;
    let (_, properties, _) = client.take("out").await.remove(0);
    let has = |name: &str| properties.headers().unwrap().get(&name.try_into().unwrap()).is_some();
    assert_eq!(["CC", "x-stream-offset", "x-trace"].map(has), [false, false, true]);
}

/// The consumer takes at most 200 messages a second, so the queue stays full.
async fn a_slow_consumer_gets_all_records(url: &str, queue: &str) {
    let (app, values) = (Application::new(), Vec::from_iter((0..1000).map(|n| n.to_string())));
    app.write(&Vec::from_iter(values.iter().map(|value| ("a", value.as_str()))));
    let _instance = app
        .start(app.builder().sink(TOPIC, RabbitMq::exchange(url, queue)))
        .await
        .unwrap();
    let mut reader = RabbitMq::queue(url, queue)
        .prefetch(10)
        .open(queue, None)
        .await
        .unwrap();
    let (start, mut bodies, mut count) = (Instant::now(), BTreeSet::new(), 0);
    while bodies.len() < 1000 && start.elapsed().as_secs() < 75 {
        let batch = reader.read(limit(10)).await.unwrap();
        count += batch.messages.len();
        bodies.extend(batch.messages.into_iter().map(|message| message.value));
        tokio::time::sleep(Duration::from_millis(50)).await;
        reader.acknowledge().await.unwrap();
    }
    eprintln!("{} records of one key in {count} messages", bodies.len());
    assert!(bodies.len() == 1000 && count < 1500);
}
