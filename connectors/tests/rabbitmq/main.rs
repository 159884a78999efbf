//! The RabbitMQ adapters against a real server.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod bad_input;
mod behaviour;
mod client;
mod delivery_limit;
#[macro_use]
#[path = "../harness/mod.rs"]
mod harness;
mod operation;
#[path = "../support/mod.rs"]
mod support;

use std::time::{Duration, Instant};

use futures::{StreamExt, future::try_join_all};
use lapin::options::{BasicAckOptions, BasicPublishOptions};
use millstream::connect::{Sink, Source};
use millstream_connectors::RabbitMq;
use millstream_test_broker::RabbitServer;

use self::client::{Client, message_with_id, table};
use self::harness::{Server, SinkSystem, SourceSystem, number_of};

const BARE_BATCH: usize = 1000;

struct Queue<const IS_QUORUM: bool> {
    server: RabbitServer,
    arrived: Vec<u64>,
}

impl<const IS_QUORUM: bool> Queue<IS_QUORUM> {
    async fn client(&self) -> Client {
        Client::connect(self.server.port(), "guest", "guest").await
    }

    async fn bare_channel(&self) -> lapin::Channel {
        let connection = lapin::Connection::connect(&self.url(), Default::default()).await;
        connection.unwrap().create_channel().await.unwrap()
    }
}

impl<const IS_QUORUM: bool> Server for Queue<IS_QUORUM> {
    const BACKLOG: usize = 40_000;

    async fn start() -> Self {
        let queue = Self {
            server: RabbitServer::start().unwrap(),
            arrived: Vec::new(),
        };
        let kind = if IS_QUORUM { "quorum" } else { "classic" };
        queue.client().await.declare("q", kind).await;
        queue
    }

    fn url(&self) -> String {
        format!("amqp://guest:guest@127.0.0.1:{}/%2f", self.server.port())
    }

    async fn restart(&mut self) {
        self.server.restart().unwrap();
    }
}

impl<const IS_QUORUM: bool> SourceSystem for Queue<IS_QUORUM> {
    fn source(url: String) -> impl Source {
        RabbitMq::queue(url, "q")
    }

    async fn publish(&mut self, values: Vec<String>) {
        self.client()
            .await
            .publish("q", values.into_iter().map(message_with_id))
            .await;
    }

    async fn limit_deliveries(&mut self) {
        if IS_QUORUM {
            let (client, queue) = (self.client().await, amqprs::channel::QueueDeleteArguments::new("q"));
            client.channel.queue_delete(queue).await.unwrap();
            client
                .declare_with("q", "quorum", table([("x-delivery-limit", amqprs::FieldValue::I(1))]))
                .await;
        }
    }

    async fn bare_read(&mut self, count: usize) -> Option<Duration> {
        let channel = self.bare_channel().await;
        channel.basic_qos(16_000, Default::default()).await.unwrap();
        let start = Instant::now();
        let consumer = channel.basic_consume("q".into(), "".into(), Default::default(), Default::default());
        let mut batches = consumer.await.unwrap().take(count).chunks(BARE_BATCH);
        while let Some(mut batch) = batches.next().await {
            batch
                .pop()?
                .unwrap()
                .ack(BasicAckOptions { multiple: true })
                .await
                .unwrap();
        }
        let time = start.elapsed();
        channel.close(200, "".into()).await.unwrap();
        Some(time)
    }
}

impl SinkSystem for Queue<false> {
    const IS_EXACTLY_ONCE: bool = false;

    fn sink(url: String) -> impl Sink {
        RabbitMq::exchange(url, "q").routing_key("a")
    }

    async fn read_back(&mut self) -> Vec<u64> {
        let messages = self.client().await.take("q").await;
        self.arrived
            .extend(messages.iter().filter_map(|(.., body)| number_of(body)));
        self.arrived.clone()
    }

    async fn bare_write(&mut self, records: &[(String, String)]) -> Option<Duration> {
        let channel = self.bare_channel().await;
        channel.confirm_select(Default::default()).await.unwrap();
        let options = BasicPublishOptions {
            mandatory: true,
            immediate: false,
        };
        let publish = async |(key, value): &(String, String)| {
            let properties = lapin::BasicProperties::default().with_delivery_mode(2);
            let properties = properties.with_message_id(key.as_str().into());
            let sent = channel.basic_publish("q".into(), "a".into(), options, value.as_bytes(), properties);
            sent.await?.await
        };
        let start = Instant::now();
        for batch in records.chunks(BARE_BATCH) {
            try_join_all(batch.iter().map(&publish)).await.unwrap();
        }
        Some(start.elapsed())
    }
}

source_tests!(rabbitmq_classic_source, Queue<false>);
source_tests!(rabbitmq_quorum_source, Queue<true>);
sink_tests!(rabbitmq_sink, Queue<false>);
