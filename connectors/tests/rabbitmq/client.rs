//! An independent client, on another implementation of AMQP.

use amqprs::callbacks::DefaultChannelCallback;
use amqprs::channel::*;
use amqprs::connection::{Connection, OpenConnectionArguments};
use amqprs::{BasicProperties, FieldTable, FieldValue};

pub(crate) struct Client {
    pub(crate) channel: Channel,
    connection: Connection,
}

impl Client {
    pub(crate) async fn connect(port: u16, user: &str, password: &str) -> Self {
        let address = OpenConnectionArguments::new("127.0.0.1", port, user, password);
        let connection = Connection::open(&address).await.unwrap();
        let channel = connection.open_channel(None).await.unwrap();
        channel.register_callback(DefaultChannelCallback).await.unwrap();
        Self { channel, connection }
    }

    /// Declares a durable queue, and a direct exchange of the same name that routes the keys `a` and `b` to it.
    pub(crate) async fn declare(&self, name: &str, kind: &str) {
        self.declare_with(name, kind, FieldTable::new()).await;
    }

    pub(crate) async fn declare_with(&self, name: &str, kind: &str, mut arguments: FieldTable) {
        arguments.insert("x-queue-type".try_into().unwrap(), kind.into());
        let queue = QueueDeclareArguments::durable_client_named(name)
            .arguments(arguments)
            .finish();
        self.channel.queue_declare(queue).await.unwrap();
        let exchange = ExchangeDeclareArguments::new(name, "direct").durable(true).finish();
        self.channel.exchange_declare(exchange).await.unwrap();
        for key in ["a", "b"] {
            self.channel
                .queue_bind(QueueBindArguments::new(name, name, key))
                .await
                .unwrap();
        }
    }

    /// Uses transactions, so that the server has the messages afterwards.
    pub(crate) async fn publish(&self, exchange: &str, messages: impl IntoIterator<Item = (BasicProperties, String)>) {
        let channel = self.connection.open_channel(None).await.unwrap();
        channel.register_callback(DefaultChannelCallback).await.unwrap();
        channel.tx_select().await.unwrap();
        for (count, (mut properties, body)) in (1..).zip(messages) {
            let (properties, route) = (
                properties.with_persistence(true).finish(),
                BasicPublishArguments::new(exchange, "a"),
            );
            channel.basic_publish(properties, body.into(), route).await.unwrap();
            if count % 1000 == 0 {
                channel.tx_commit().await.unwrap();
            }
        }
        channel.tx_commit().await.unwrap();
        channel.close().await.unwrap();
    }

    /// Consumes the messages that the queue has now.
    pub(crate) async fn take(&self, queue: &str) -> Vec<(String, BasicProperties, String)> {
        // `basic_get` sends its request without waiting until the channel's task has registered the responder. On another
        // thread, that task can find no registration, be preempted, and then panic at the response. So both share a thread.
        let (connection, queue) = (self.connection.clone(), queue.to_owned());
        let taken = tokio::task::spawn_blocking(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .unwrap();
            runtime.block_on(take_on_new_channel(&connection, &queue))
        });
        taken.await.unwrap()
    }
}

async fn take_on_new_channel(connection: &Connection, queue: &str) -> Vec<(String, BasicProperties, String)> {
    let channel = connection.open_channel(None).await.unwrap();
    channel.register_callback(DefaultChannelCallback).await.unwrap();
    let mut messages = Vec::new();
    let arguments = BasicGetArguments::new(queue).no_ack(true).finish();
    while let Some((got, properties, body)) = channel.basic_get(arguments.clone()).await.unwrap() {
        messages.push((
            got.routing_key().clone(),
            properties,
            String::from_utf8_lossy(&body).into(),
        ));
    }
    channel.close().await.unwrap();
    messages
}

pub(crate) fn message_with_id(text: String) -> (BasicProperties, String) {
    (BasicProperties::default().with_message_id(&text).finish(), text)
}

pub(crate) fn table<const N: usize>(fields: [(&str, FieldValue); N]) -> FieldTable {
    let mut table = FieldTable::new();
    for (name, value) in fields {
        table.insert(name.try_into().unwrap(), value);
    }
    table
}
