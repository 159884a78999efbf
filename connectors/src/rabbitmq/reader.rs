//! Consumes a queue with manual acknowledgements.

use std::collections::VecDeque;
use std::time::Duration;

use futures::{FutureExt, StreamExt};
use lapin::Consumer;
use lapin::message::Delivery;
use lapin::options::{BasicAckOptions, BasicConsumeOptions, BasicQosOptions};
use lapin::types::{AMQPValue, FieldTable, ShortString};
use millstream::connect::{Batch, ConnectError, Limit, SourceReader};
use millstream::prelude::async_trait;
use tokio::time::{Instant, timeout};

use super::{RabbitMqQueue, connection::Connection, message};
use crate::endpoint::Server;

/// While the queue has a backlog, a read waits up to `LINGER.0` for each delivery, and collects for up to `LINGER.1`.
const LINGER: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(100));
const STREAM_OFFSET: &str = "x-stream-offset";
const COUNT_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Reader {
    consumer: Consumer,
    connection: Connection,
    queue: ShortString,
    /// Deliveries that no batch has taken yet.
    received: VecDeque<Delivery>,
    /// The last delivery tag of each unacknowledged batch.
    unacknowledged: VecDeque<u64>,
    /// The target batch size. It leaves most of the prefetch free, so the server keeps delivering during a commit.
    target_batch_size: usize,
    /// The estimated number of messages in the queue: the server's last count, minus the deliveries received since.
    ready_messages: u32,
    counted_at: Instant,
    /// The server, until the queue is known not to be a stream.
    unchecked: Option<Server>,
}

impl Reader {
    pub(super) async fn open(source: &RabbitMqQueue) -> Result<Self, ConnectError> {
        let connection = Connection::for_consumer(&source.server, &source.has_failed).await?;
        let (queue, channel) = (connection.name(&source.name)?, &connection.channel);
        // The instance that read this queue before keeps its unacknowledged messages until the server notices that it
        // is gone. Starting before that would read later messages first. An exclusive consumer would prevent this too,
        // but quorum queues do not support exclusive consumers.
        let counts = connection.inspect_queue(&queue).await?;
        if counts.consumer_count() > 0 {
            return Err(ConnectError::unavailable(format!(
                "the queue {queue} has another consumer; stop it unless it is this source's previous owner"
            )));
        }
        let failed = |error| connection.classify(&error);
        let limit = channel.basic_qos(source.prefetch, BasicQosOptions::default());
        limit.await.map_err(failed)?;
        let options = BasicConsumeOptions::default();
        let consumer = channel.basic_consume(queue.clone(), "".into(), options, FieldTable::default());
        Ok(Self {
            consumer: consumer.await.map_err(failed)?,
            connection,
            queue,
            received: VecDeque::new(),
            unacknowledged: VecDeque::new(),
            target_batch_size: usize::from(source.prefetch / 4),
            ready_messages: counts.message_count(),
            counted_at: Instant::now(),
            unchecked: Some(source.server.clone()),
        })
    }

    fn receive(&mut self, next: Option<lapin::Result<Delivery>>) -> Result<(), ConnectError> {
        let queue = &self.queue;
        let cancelled = || ConnectError::unavailable(format!("RabbitMQ cancelled the consumer of {queue}"));
        let delivery = next
            .ok_or_else(cancelled)?
            .map_err(|error| self.connection.classify(&error))?;
        self.received.push_back(delivery);
        self.ready_messages = self.ready_messages.saturating_sub(1);
        Ok(())
    }

    /// Fails for a stream. Its consumer starts at the end and ignores acknowledgements, so each restart would lose messages.
    async fn refuse_stream(&mut self) -> Result<(), ConnectError> {
        let first = self.received.front();
        let Some(server) = self.unchecked.take_if(|_| first.is_some() || self.ready_messages > 0) else {
            return Ok(());
        };
        // A stream adds this header to every message, but so can a publisher.
        if first.is_some_and(|first| {
            !first
                .properties
                .headers()
                .iter()
                .any(|all| all.contains_key(STREAM_OFFSET))
        }) {
            return Ok(());
        }
        // AMQP does not report the type of a queue, but each refuses this consumer in its own way: a stream for the missing
        // prefetch limit, and any other for the argument.
        let (probe, queue, mut arguments) = (Connection::open(&server).await?, &self.queue, FieldTable::default());
        arguments.insert(STREAM_OFFSET.into(), AMQPValue::LongString("next".into()));
        let unlimited = probe.channel.basic_qos(0, BasicQosOptions::default());
        unlimited.await.map_err(|error| probe.classify(&error))?;
        let consumer = probe
            .channel
            .basic_consume(queue.clone(), "".into(), BasicConsumeOptions::default(), arguments);
        match consumer.await.map_err(|error| probe.classify(&error)) {
            Err(error) if error.to_string().contains("prefetch count") => Err(ConnectError::fatal(format!(
                "{queue} is a RabbitMQ stream; use a classic or quorum queue"
            ))),
            Err(error) if !error.to_string().contains(STREAM_OFFSET) => Err(error),
            _ => Ok(()),
        }
    }

    async fn collect(&mut self, limit: Limit) -> Result<(), ConnectError> {
        if self.received.is_empty()
            && let Ok(next) = timeout(limit.wait, self.consumer.next()).await
        {
            self.receive(next)?;
        }
        let start = Instant::now();
        while self.ready_messages > 0
            && (1..self.target_batch_size.min(limit.messages)).contains(&self.received.len())
            && start.elapsed() < LINGER.1
            && let Ok(next) = timeout(LINGER.0, self.consumer.next()).await
        {
            self.receive(next)?;
        }
        Ok(())
    }

    /// Requests the queue's message count if the queue may be empty, or if `COUNT_INTERVAL` has passed. A busy reader
    /// counts rarely, because the response is queued behind all deliveries and acknowledgements in flight.
    async fn count_if_due(&mut self) -> Result<Option<u32>, ConnectError> {
        let may_be_empty = self.unacknowledged.is_empty() && (self.ready_messages == 0 || self.received.is_empty());
        if !may_be_empty && self.counted_at.elapsed() < COUNT_INTERVAL {
            return Ok(None);
        }
        let count = self.connection.inspect_queue(&self.queue).await?.message_count();
        if count == 0 {
            // A count of zero can overtake the last deliveries, so the reader could report too early that it has caught
            // up. The response to a second request always arrives after those deliveries, so wait for that response.
            self.connection.inspect_queue(&self.queue).await?;
        }
        self.counted_at = Instant::now();
        Ok(Some(count))
    }
}

#[async_trait]
impl SourceReader for Reader {
    async fn read(&mut self, limit: Limit) -> Result<Batch, ConnectError> {
        self.collect(limit).await?;
        let count = self.count_if_due().await?;
        while let Some(next) = self.consumer.next().now_or_never() {
            self.receive(next)?;
        }
        self.refuse_stream().await?;
        let (mut batch, mut bytes, mut last_tag) = (Batch::default(), 0, None);
        while batch.messages.len() < limit.messages
            && bytes < limit.bytes
            && let Some(delivery) = self.received.pop_front()
        {
            (bytes, last_tag) = (bytes + delivery.data.len(), Some(delivery.delivery_tag));
            batch.redeliveries = batch.redeliveries.max(message::redeliveries(&delivery).unwrap_or(0));
            batch.messages.push(message::from_delivery(delivery));
        }
        self.unacknowledged.extend(last_tag);
        self.ready_messages = count.unwrap_or(self.ready_messages);
        let backlog = u64::from(self.ready_messages) + self.received.len() as u64;
        (batch.backlog, batch.caught_up) = (Some(backlog), backlog == 0 && count.is_some());
        Ok(batch)
    }

    async fn acknowledge(&mut self) -> Result<(), ConnectError> {
        let Some(tag) = self.unacknowledged.pop_front() else {
            return Ok(());
        };
        let sent = self
            .connection
            .channel
            .basic_ack(tag, BasicAckOptions { multiple: true });
        sent.await.map_err(|error| self.connection.classify(&error))
    }
}
