//! A quorum queue deletes a message after its delivery limit, which is 20 by default since RabbitMQ 4.

use std::time::Instant;

use amqprs::{BasicProperties, FieldTable, FieldValue};
use millstream::cluster::{Cluster, TopicInfo};
use millstream::connect::SourceOptions;
use millstream::prelude::*;
use millstream_connectors::RabbitMq;
use millstream_test_broker::{JvmCluster, RabbitServer, ServerConfig};

use super::client::{Client, message_with_id};
use crate::support::application::{Application, DLQ, TOPIC};

const MESSAGES: usize = 1_000;

async fn queue_with_limit(limit: i32) -> (RabbitServer, Client) {
    let server = RabbitServer::start().unwrap();
    let (client, mut arguments) = (
        Client::connect(server.port(), "guest", "guest").await,
        FieldTable::new(),
    );
    arguments.insert("x-delivery-limit".try_into().unwrap(), FieldValue::I(limit));
    client.declare_with("q", "quorum", arguments).await;
    (server, client)
}

fn source(server: &RabbitServer) -> SourceOptions {
    SourceOptions::new(RabbitMq::queue(format!("amqp://127.0.0.1:{}", server.port()), "q")).arrival_time()
}

fn bodies() -> Vec<String> {
    (0..MESSAGES).map(|n| format!("payment {n}")).collect()
}

/// Waits until the source has failed `count` times, and returns its last error.
async fn error_after_retries(app: &KafkaStreams, count: u64) -> String {
    let start = Instant::now();
    loop {
        if let Some(part) = app
            .metrics_handle()
            .report()
            .connectors
            .pop()
            .filter(|part| part.errors >= count)
        {
            return part.last_error.unwrap();
        }
        assert!(
            start.elapsed() < minutes(3) && app.error().is_none(),
            "{:?}",
            app.error()
        );
        tokio::time::sleep(millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn restarts_at_an_invalid_message_end_in_a_stall_and_lose_nothing() {
    let ((server, client), app) = (queue_with_limit(5).await, Application::new());
    let without_id = (BasicProperties::default(), "invalid".to_owned());
    client
        .publish(
            "q",
            [without_id]
                .into_iter()
                .chain(bodies().into_iter().map(message_with_id)),
        )
        .await;
    let strict = || app.builder().source(TOPIC, source(&server));
    for _ in 0..3 {
        app.assert_stops(strict(), "no ID").await;
    }
    let stalled = app.start(strict()).await.unwrap();
    let error = error_after_retries(&stalled, 7).await;
    assert!(
        error.contains("delivery limit") && error.contains("dead_letter_topic"),
        "{error}"
    );
    stalled.close(CloseOptions::default()).await.unwrap();
    app.run(app.builder().source(TOPIC, source(&server).dead_letter_topic(DLQ)))
        .await;
    assert_eq!(app.values().len(), MESSAGES);
    app.assert_dead_letters(&["no ID"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unwritable_kafka_partition_uses_up_no_delivery() {
    let (server, client) = queue_with_limit(1).await;
    let mut kafka = JvmCluster::start(&ServerConfig::new(3)).unwrap();
    let (cluster, dir) = (
        KafkaCluster::connect(&kafka.bootstrap(), &[]).unwrap(),
        tempfile::tempdir().unwrap(),
    );
    let topic = TopicInfo::new(TOPIC, 1, 3, &[("min.insync.replicas", "3")]);
    cluster
        .admin("test")
        .unwrap()
        .create_topics(&[topic], minutes(1))
        .unwrap();
    let topology = StreamsBuilder::like_kafka_streams();
    topology.stream::<String, String>(TOPIC).for_each(|_, _| {});
    let app = KafkaStreams::builder("app")
        .bootstrap_servers(kafka.bootstrap())
        .state_dir(dir.path());
    let app = app
        .source(TOPIC, source(&server))
        .start(topology.build().unwrap())
        .await
        .unwrap();
    app.until_caught_up(minutes(2)).await.unwrap();

    // The other topics need only two replicas, so the source can still claim its split.
    kafka.kill_broker(2).unwrap();
    client.publish("q", bodies().into_iter().map(message_with_id)).await;
    error_after_retries(&app, 5).await;
    kafka.start_broker(2).unwrap();
    app.finish(minutes(3)).await.unwrap();
    let stored = cluster.read::<String, String>(TOPIC, StringSerde, StringSerde).unwrap();
    assert_eq!(Vec::from_iter(stored.into_iter().map(|(_, body)| body)), bodies());
}
