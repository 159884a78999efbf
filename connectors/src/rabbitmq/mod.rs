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
