//! The programs of `docs/pipelines.md`. Kafka settings come from `MILLSTREAM_*` environment variables.
mod amqp_bridge;
mod message_counts;
mod order_details;

use clap::Parser;
use millstream::{TopologyChanges, prelude::*};
use millstream_connectors::Redis;
use millstream_examples_common::setup::require_exact_state;

use crate::amqp_bridge::TOPIC;

#[derive(Parser)]
enum Program {
    /// Join two PostgreSQL tables from Debezium's topics, for a JDBC sink.
    OrderDetails,
    /// Copy a RabbitMQ queue to the topic `messages`. Logs in with AMQP_USER and AMQP_PASSWORD, or as guest.
    AmqpBridge(amqp_bridge::Options),
    /// Count each of those messages once, by routing key.
    MessageCounts,
    /// Publish the topic `recommendations` to Redis.
    RedisSink {
        /// The server, as redis://HOST:PORT.
        url: String,
    },
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    tracing_subscriber::fmt().init();
    let (app, topology) = match Program::parse() {
        Program::OrderDetails => (
            app("order-details")?,
            order_details::topology(&builder("order-details")?)?,
        ),
        Program::MessageCounts => (
            app("message-counts")?,
            message_counts::topology(&builder("message-counts")?)?,
        ),
        Program::AmqpBridge(options) => {
            let app = app("amqp-bridge")?.source(TOPIC, amqp_bridge::source(&options));
            (app, no_op_topology(TOPIC)?)
        }
        Program::RedisSink { url } => {
            // An earlier version called Redis from an async operator, whose store may still contain pending calls. The
            // store can be dropped, because the sink publishes those records too.
            let app = app("redis-sink")?.topology_changes(TopologyChanges::Always);
            let app = app.sink("recommendations", Redis::keys(url, "recommendations:"));
            (app, no_op_topology("recommendations")?)
        }
    };
    Ok(app.start(topology).await?.until_stopped().await?)
}

fn config(id: &str) -> millstream::Result<StreamsConfig> {
    StreamsConfig::new(id)
        .bootstrap_servers("localhost:9092")
        .read_env("MILLSTREAM_")
}

fn app(id: &str) -> millstream::Result<KafkaStreamsBuilder> {
    // Only the topologies of `StreamsBuilder::like_kafka_streams()` need this setting.
    let config = config(id)?.processing_guarantee(ProcessingGuarantee::ExactlyOnce);
    Ok(KafkaStreams::with_config(config))
}

/// Returns an exact builder. Fails if the program has the state of an earlier version.
fn builder(id: &str) -> Result<StreamsBuilder, BoxError> {
    let id = std::env::var("MILLSTREAM_APPLICATION_ID").unwrap_or_else(|_| id.to_owned());
    require_exact_state(&config(&id)?.cluster()?, &id)?;
    Ok(StreamsBuilder::exact())
}

/// Returns a topology that reads `topic` and discards the records. Source and sink connectors run only on instances
/// that have a task, so even a program that only copies records needs a topology. It has no result, so `exact()` would
/// only stop the copy at a timestamp from the future.
fn no_op_topology(topic: &str) -> Result<Topology, BuildError> {
    let (builder, bytes) = (StreamsBuilder::like_kafka_streams(), || OptionSerde::new(BytesSerde));
    builder
        .stream(Consumed::topic(topic).with(bytes(), bytes()))
        .for_each(|_, _| {});
    builder.build()
}
