//! Publishes a batch, and waits for all its confirmations.

use std::collections::BTreeSet;

use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
use lapin::options::{BasicPublishOptions, ConfirmSelectOptions, ExchangeDeclareOptions};
use lapin::types::{FieldTable, ShortString};
use lapin::{BasicProperties, Confirmation, ExchangeKind};
use millstream::connect::{ConnectError, ConnectErrorKind, SinkPartition, SinkRecord, SinkWriter};
use millstream::prelude::async_trait;

use super::{RabbitMqExchange, connection::Connection, message};

const MANDATORY: BasicPublishOptions = BasicPublishOptions {
    mandatory: true,
    immediate: false,
};

pub(super) struct Writer {
    connection: Connection,
    exchange: ShortString,
    routing_key: Option<ShortString>,
    partition: SinkPartition,
    /// The offsets that RabbitMQ accepted although their batch was rejected. A caller may write parts of such a batch
    /// again to find the bad record, and must not repeat these.
    delivered: BTreeSet<i64>,
    /// The outcomes of the last write so far, with their offsets, and the number of its messages.
    outcomes: Vec<(i64, lapin::Result<Confirmation>)>,
    sent: usize,
}

impl Writer {
    pub(super) async fn open(sink: &RabbitMqExchange, partition: &SinkPartition) -> Result<Self, ConnectError> {
        let connection = Connection::open(&sink.server).await?;
        let exchange = connection.name(&sink.name)?;
        // The default exchange always exists, and cannot be declared.
        if !exchange.is_empty() {
            let options = ExchangeDeclareOptions {
                passive: true,
                ..Default::default()
            };
            let channel = &connection.channel;
            let found =
                channel.exchange_declare(exchange.clone(), ExchangeKind::Direct, options, FieldTable::default());
            found.await.map_err(|error| connection.classify(&error))?;
        }
        let writer = Self {
            routing_key: sink.routing_key.as_ref().map(|key| connection.name(key)).transpose()?,
            connection,
            exchange,
            partition: partition.clone(),
            delivered: BTreeSet::new(),
            outcomes: Vec::new(),
            sent: 0,
        };
        writer.request_confirmations().await?;
        Ok(writer)
    }

    async fn request_confirmations(&self) -> Result<(), ConnectError> {
        let selected = self.connection.channel.confirm_select(ConfirmSelectOptions::default());
        selected.await.map_err(|error| self.connection.classify(&error))
    }

    async fn publish(&mut self, messages: Vec<(&SinkRecord, ShortString, BasicProperties)>) {
        self.sent = messages.len();
        let mut pending = FuturesUnordered::new();
        for (record, routing_key, properties) in messages {
            let (channel, body) = (&self.connection.channel, record.value.as_deref().unwrap_or_default());
            let sent = channel.basic_publish(self.exchange.clone(), routing_key, MANDATORY, body, properties);
            let mut outcome = Box::pin(async move { (record.offset, async { sent.await?.await }.await) });
            // Poll the future once, which queues the message's frames and so keeps the messages in order. Awaiting the
            // future here would wait for the socket once per message.
            match outcome.as_mut().now_or_never() {
                Some(outcome) => self.outcomes.push(outcome),
                None => pending.push(outcome),
            }
        }
        while let Some(outcome) = pending.next().await {
            self.outcomes.push(outcome);
        }
    }

    /// Returns the failure of a batch, if any. A rejection takes precedence over an `Unavailable` error, because a
    /// rejected message can close the channel, which makes the other messages fail too.
    fn failure(&self) -> Option<ConnectError> {
        let exchange = &self.exchange;
        let errors = self.outcomes.iter().filter_map(|(_, outcome)| match outcome {
            Ok(Confirmation::Ack(None)) => None,
            Ok(Confirmation::Ack(Some(_))) => Some(ConnectError::rejected(format!(
                "the exchange {exchange} routes the message to no queue; bind one, or give it an alternate exchange"
            ))),
            Ok(_) => Some(ConnectError::full(format!(
                "a queue of the exchange {exchange} refused a message; it may be full"
            ))),
            Err(error) => Some(self.connection.classify(error)),
        });
        errors.min_by_key(|error| error.kind() == ConnectErrorKind::Unavailable)
    }
}

#[async_trait]
impl SinkWriter for Writer {
    async fn write(&mut self, records: &[SinkRecord]) -> Result<(), ConnectError> {
        self.outcomes.clear();
        let Some(first) = records.first() else { return Ok(()) };
        self.delivered = self.delivered.split_off(&first.offset);
        let frame_max = self.connection.client.configuration().frame_max() as usize;
        let mut messages = Vec::with_capacity(records.len());
        for record in records.iter().filter(|record| !self.delivered.contains(&record.offset)) {
            let id = self.partition.message_id(record);
            let (routing_key, properties) = message::envelope(record, id, self.routing_key.as_ref(), frame_max)
                .map_err(|reason| ConnectError::rejected(format!("RabbitMQ cannot take the record: {reason}")))?;
            messages.push((record, routing_key, properties));
        }
        self.publish(messages).await;
        let Some(error) = self.failure() else {
            return Ok(());
        };
        if error.kind() != ConnectErrorKind::Rejected {
            return Err(error);
        }
        self.delivered.extend(self.partly_written());
        if !self.connection.channel.status().connected() {
            let channel = self.connection.client.create_channel().await;
            self.connection.channel = channel.map_err(|error| self.connection.classify(&error))?;
            self.request_confirmations().await?;
        }
        Err(error)
    }

    fn partly_written(&self) -> Vec<i64> {
        let confirmed = || {
            self.outcomes
                .iter()
                .filter_map(|(offset, outcome)| Some((*offset, outcome.as_ref().ok()?)))
        };
        // The client can attach a returned (unroutable) message to the confirmation of another message. So the offset
        // is taken from the ID of the returned message, and a missing confirmation can hide a further one.
        let returned = confirmed().filter_map(|(_, confirmation)| match confirmation {
            Confirmation::Ack(Some(message)) | Confirmation::Nack(Some(message)) => {
                message.properties.message_id().as_ref()
            }
            _ => None,
        });
        let returned: BTreeSet<i64> = returned
            .filter_map(|id| id.as_str().rsplit('-').next()?.parse().ok())
            .collect();
        if !returned.is_empty() && confirmed().count() < self.sent {
            return Vec::new();
        }
        let stored = confirmed().filter(|(offset, confirmation)| confirmation.is_ack() && !returned.contains(offset));
        stored.map(|(offset, _)| offset).collect()
    }

    async fn reopen(&mut self, partition: &SinkPartition) -> Result<bool, ConnectError> {
        self.partition.clone_from(partition);
        self.delivered.clear();
        Ok(true)
    }
}
