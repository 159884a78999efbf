//! Copies a RabbitMQ queue to a topic. A crash can repeat messages but cannot lose any.
use amqprs::callbacks::{DefaultChannelCallback, DefaultConnectionCallback};
use amqprs::channel::{BasicAckArguments, BasicConsumeArguments, BasicQosArguments};
use amqprs::connection::{Connection, OpenConnectionArguments};
use millstream::prelude::*;
use serde::{Deserialize, Serialize};
use tokio::task::block_in_place;

pub(crate) const TOPIC: &str = "messages";
/// The limit for unacknowledged messages, and so for the duplicates of one crash.
const PREFETCH: u16 = 100;

/// The value of a record. Its key is the routing key, so a duplicate goes to the partition of the original.
#[derive(Serialize, Deserialize)]
pub(crate) struct Message {
    pub(crate) id: String,
    body: String,
}

#[derive(clap::Args)]
pub(crate) struct Options {
    /// An existing queue.
    queue: String,
    #[arg(long, default_value = "127.0.0.1")]
    host: String,
    #[arg(long, default_value_t = 5672)]
    port: u16,
}

pub(crate) async fn run(options: &Options, cluster: &KafkaCluster) -> Result<(), BoxError> {
    let mut writer = block_in_place(|| cluster.writer(TOPIC, StringSerde, json::<Message>()))?;
    let [user, password] = ["AMQP_USER", "AMQP_PASSWORD"].map(|name| std::env::var(name).unwrap_or("guest".into()));
    let address = OpenConnectionArguments::new(&options.host, options.port, &user, &password);
    let connection = Connection::open(&address).await?;
    connection.register_callback(DefaultConnectionCallback).await?;
    let channel = connection.open_channel(None).await?;
    // Without a callback, the client would ignore that the queue was deleted.
    channel.register_callback(DefaultChannelCallback).await?;
    channel.basic_qos(BasicQosArguments::new(0, PREFETCH, false)).await?;
    let (_, mut deliveries) = channel
        .basic_consume_rx(BasicConsumeArguments::new(&options.queue, ""))
        .await?;

    let mut batch = Vec::new();
    while deliveries.recv_many(&mut batch, PREFETCH.into()).await > 0 {
        let mut last_tag = 0;
        for message in batch.drain(..) {
            let delivery = message
                .deliver
                .ok_or("RabbitMQ sent a message without a delivery tag")?;
            // A delivery tag changes on redelivery, so only the publisher can identify a message.
            let id = message
                .basic_properties
                .and_then(|properties| properties.message_id().cloned());
            let id = id.ok_or("a message has no `message_id` and stays in the queue; the publisher must set one")?;
            let body = String::from_utf8(message.content.unwrap_or_default())
                .map_err(|_| "a message is not UTF-8 text and stays in the queue; remove it or adapt `Message`")?;
            block_in_place(|| writer.send(delivery.routing_key(), Message { id, body }))?;
            last_tag = delivery.delivery_tag();
        }
        // RabbitMQ may delete the messages only after Kafka has them.
        block_in_place(|| writer.flush())?;
        channel.basic_ack(BasicAckArguments::new(last_tag, true)).await?;
    }
    Err("RabbitMQ closed the connection or cancelled the consumer; restart the bridge".into())
}
