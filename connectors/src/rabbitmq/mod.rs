//! RabbitMQ: the settings of its adapters.

mod connection;
mod message;
mod reader;
mod relay;
mod writer;

use std::sync::{Arc, atomic::AtomicBool};
use std::time::Duration;

use millstream::connect::{ConnectError, Recovery, Sink, SinkPartition, SinkWriter, Source, SourceReader};
use millstream::prelude::async_trait;

use self::connection::{Connection, URL_FORMAT};
use self::{reader::Reader, writer::Writer};
use crate::endpoint::Server;

/// The adapters for RabbitMQ, over AMQP 0-9-1.
///
/// The URL is `amqp://user:password@host:5672/vhost`, or `amqps://` for TLS. Without credentials in it, they are read from
/// `AMQP_USER` and `AMQP_PASSWORD`, and default to `guest`. `auth_mechanism=external` logs in with the client certificate.
///
/// The URL also takes `heartbeat`, 10 seconds by default. A queue fails over only after the server has missed the
/// heartbeats of its previous owner.
#[derive(Debug)]
#[non_exhaustive]
pub struct RabbitMq;

impl RabbitMq {
    /// Returns a source that consumes an existing classic or quorum queue.
    pub fn queue(url: impl AsRef<str>, name: impl Into<String>) -> RabbitMqQueue {
        RabbitMqQueue {
            server: Server::new(url.as_ref(), &URL_FORMAT),
            name: name.into(),
            prefetch: 16_000,
            has_failed: Arc::default(),
        }
    }

    /// Returns a sink that publishes to an existing exchange. The empty name is the default exchange.
    pub fn exchange(url: impl AsRef<str>, name: impl Into<String>) -> RabbitMqExchange {
        RabbitMqExchange {
            server: Server::new(url.as_ref(), &URL_FORMAT),
            name: name.into(),
            routing_key: None,
        }
    }
}

/// A source, created by [`RabbitMq::queue`]. It must be the queue's only consumer.
///
/// A message is identified by its `message_id`, and its key is the routing key. Its time is the header `timestamp_in_ms`,
/// or else the property `timestamp`.
///
/// - `timestamp` may be in seconds or milliseconds. Headers, `content_type`, `content_encoding`, `correlation_id`,
///   `reply_to` and `type` become record headers.
/// - The source waits while the queue has another consumer. It rejects a RabbitMQ stream that has messages.
/// - A message can be stored twice if its publisher sends the ID again more than a minute after its acknowledgement, or
///   if a paused owner holds it for over a day.
/// - A message whose routing key, property or header name is not UTF-8 is invalid. Its dead letter has the body, and
///   the encoded exchange, routing key and properties in the header `millstream.amqp.unreadable`. It has no ID, so a
///   failure can repeat it. To receive such messages, the source relays its connection through loopback once a
///   connection has failed.
/// - Give a quorum queue a dead-letter exchange on RabbitMQ 4. It drops a message after 20 deliveries, and each restart
///   of the source uses up one of every prefetched message. Retries during a Kafka outage use up none.
#[derive(Clone, Debug)]
#[must_use]
pub struct RabbitMqQueue {
    server: Server,
    name: String,
    prefetch: u16,
    has_failed: Arc<AtomicBool>,
}

impl RabbitMqQueue {
    /// Limits the unacknowledged messages, which are all in memory. The default is 16,000; lower it for large messages.
    ///
    /// This also limits the size of a commit.
    pub fn prefetch(mut self, messages: u16) -> Self {
        self.prefetch = messages;
        self
    }
}

#[async_trait]
impl Source for RabbitMqQueue {
    fn describe(&self) -> String {
        format!("RabbitMQ queue {} at {}", self.name, self.server)
    }

    fn recovery(&self) -> Recovery {
        Recovery::Redelivery {
            window: Duration::from_secs(60),
        }
    }

    async fn splits(&self) -> Result<Vec<String>, ConnectError> {
        if self.prefetch == 0 {
            return Err(ConnectError::fatal(format!(
                "{}: `prefetch` must be at least 1",
                self.describe()
            )));
        }
        let connection = Connection::open(&self.server).await?;
        connection.inspect_queue(&connection.name(&self.name)?).await?;
        Ok(vec![self.name.clone()])
    }

    async fn open(&self, _: &str, _: Option<&[u8]>) -> Result<Box<dyn SourceReader>, ConnectError> {
        Ok(Box::new(Reader::open(self).await?))
    }
}

/// A sink, created by [`RabbitMq::exchange`]. It publishes persistent messages and waits for their confirmation.
///
/// A failure can repeat messages, with the same `message_id`. A message that no queue takes is rejected. A tombstone is an
/// empty message with the header `tombstone`.
///
/// - A message that is too large is rejected too.
/// - The sink retries while a queue is full or the server blocks publishers. RabbitMQ does not say which queue is full,
///   so the other queues of the exchange get the message again.
/// - The control headers are `CC`, `BCC`, `x-acquired-count`, `x-cache-ttl`, `x-death`, `x-deduplication-header`,
///   `x-delay`, `x-delivery-count`, `x-received-from`, `x-first-death-*`, `x-last-death-*`, `x-shovelled*` and
///   `x-stream-*`.
#[derive(Clone, Debug)]
#[must_use]
pub struct RabbitMqExchange {
    server: Server,
    name: String,
    routing_key: Option<String>,
}

impl RabbitMqExchange {
    /// Gives all messages this routing key, and puts the record's key in the header `key`. By default, the record's key is
    /// the routing key.
    pub fn routing_key(mut self, key: impl Into<String>) -> Self {
        self.routing_key = Some(key.into());
        self
    }
}

#[async_trait]
impl Sink for RabbitMqExchange {
    fn describe(&self) -> String {
        let key = self
            .routing_key
            .as_ref()
            .map(|key| format!(" with the routing key {key:?}"));
        format!(
            "RabbitMQ exchange {:?} at {}{}",
            self.name,
            self.server,
            key.unwrap_or_default()
        )
    }

    fn max_connections(&self) -> usize {
        4
    }

    fn is_control_header(&self, name: &str) -> bool {
        message::is_control_header(name)
    }

    async fn check(&self) -> Result<(), ConnectError> {
        Writer::open(self, &SinkPartition::default()).await.map(drop)
    }

    async fn open(&self, partition: &SinkPartition) -> Result<Box<dyn SinkWriter>, ConnectError> {
        Ok(Box::new(Writer::open(self, partition).await?))
    }
}
