//! Reads one partition through an exclusive subscription, and skips what Kafka already has.
//!
//! The position of the last message is stored in Kafka with each batch. A *split* is one partition of the topic, and an
//! *entry* is Pulsar's unit of storage: one message, or one batch of a producer.

use std::collections::VecDeque;
use std::sync::{Arc, atomic::Ordering::Relaxed};
use std::time::Duration;

use futures::StreamExt;
use millstream::connect::{Batch, ConnectError, Limit, SourceReader};
use millstream::prelude::async_trait;
use pulsar::consumer::InitialPosition;
use pulsar::error::{ConnectionError, ConsumerError};
use pulsar::proto::MessageIdData;
use pulsar::{Consumer, ConsumerOptions, Error, SubType, TokioExecutor};
use tokio::time::{Instant, timeout, timeout_at};

use super::PulsarSubscription;
use super::client::{Client, PARTITION_CHECK_INTERVAL};
use super::message::{from_pulsar, is_compacted_out};
use super::position::Position;
use crate::batch_builder::BatchBuilder;

/// The number of messages that the broker may send in advance (flow permits), and the size of the receiver queue.
const PREFETCH: u32 = 4000;
/// The timeout of backlog queries. The client processes no query while its receiver queue is full. Only a read empties
/// that queue, so a query without a timeout could wait forever.
const QUERY_TIMEOUT: Duration = Duration::from_millis(500);
/// After a batch of at least `BURST.0` messages, non-empty reads skip the backlog query for the duration `BURST.1`. In
/// such a burst, the receiver queue would probably fill during the query, and the query would time out.
const BURST: (usize, Duration) = (200, Duration::from_secs(5));
/// A subscription's backlog omits compacted messages. With those, it counts only after this long without a message.
const COMPACTED_SILENCE: Duration = Duration::from_secs(10);
/// How much the clocks of producers, which set the publish time, are assumed to differ at most.
const CLOCK_SKEW_MS: u64 = 60_000;

pub(super) struct Reader {
    client: Arc<Client>,
    consumer: Consumer<Vec<u8>, TokioExecutor>,
    split: String,
    reads_compacted: bool,
    last_received_at: Instant,
    /// The last message that was returned, by this reader or an earlier one.
    position: Option<Position>,
    /// Whether the reader has skipped redelivered messages and has not yet seen the one at `position`.
    is_skipping: bool,
    /// The last entry whose messages have all been returned. The broker acknowledges only whole entries.
    last_complete_entry: Option<MessageIdData>,
    unacknowledged: VecDeque<Option<MessageIdData>>,
    burst_start: Option<Instant>,
    partitions: usize,
    next_partition_check: Instant,
}

impl Reader {
    pub(super) async fn open(
        client: Client,
        split: &str,
        subscription: &PulsarSubscription,
        position: Option<&[u8]>,
    ) -> Result<Self, ConnectError> {
        let invalid = || ConnectError::fatal(format!("the stored position of {split} is not one of Pulsar"));
        let position = position
            .map(|bytes| Position::parse(bytes).ok_or_else(invalid))
            .transpose()?;
        let partitions = match subscription.split_count.load(Relaxed) {
            0 => client.partitions().await?.len(),
            count => count,
        };
        let options = ConsumerOptions::default()
            .with_initial_position(InitialPosition::Earliest)
            .read_compacted(subscription.reads_compacted);
        let builder = (client.pulsar.consumer())
            .with_topic(split)
            .with_subscription(&subscription.name)
            .with_subscription_type(SubType::Exclusive)
            .with_batch_size(PREFETCH)
            .with_options(options.with_receiver_queue_size(PREFETCH));
        Ok(Self {
            consumer: builder.build().await.map_err(|error| client.topic.error(&error))?,
            client: Arc::new(client),
            split: split.into(),
            reads_compacted: subscription.reads_compacted,
            last_received_at: Instant::now(),
            position,
            is_skipping: false,
            last_complete_entry: None,
            unacknowledged: VecDeque::new(),
            burst_start: None,
            partitions,
            next_partition_check: Instant::now(),
        })
    }

    /// Returns whether the message is new. The broker repeats unacknowledged ones, also when the client reconnects.
    fn advance(&mut self, id: &MessageIdData, payload: &pulsar::Payload) -> Result<bool, ConnectError> {
        let received = Position::new(id, payload.metadata.publish_time);
        let is_new = self.position.is_none_or(|position| received.id() > position.id());
        if is_new && self.is_skipping {
            return Err(self.unknown_position_error());
        }
        self.is_skipping = !is_new && self.position != Some(received);
        if self.reads_compacted {
            self.last_received_at = Instant::now();
            // Compaction may have removed the message at the position. Then only a later time reveals another cluster.
            let stored_time = self.position.map_or(0, |position| position.published_at);
            self.is_skipping &= received.published_at.saturating_sub(stored_time) > CLOCK_SKEW_MS;
        }
        if is_new {
            self.position = Some(received);
        }
        // Skipped messages are acknowledged only after the message at the stored position has arrived. Until then, they
        // could be other messages with lower IDs, from another cluster.
        if received.index + 1 >= payload.metadata.num_messages_in_batch() as u32 && !self.is_skipping {
            self.last_complete_entry = Some(MessageIdData {
                batch_index: None,
                ..id.clone()
            });
        }
        Ok(is_new)
    }

    fn unknown_position_error(&self) -> ConnectError {
        ConnectError::fatal(format!(
            "{} does not have the message at the stored position, but has earlier ones, so it is probably in another \
             cluster now; rename the source to read the subscription without that position",
            self.split
        ))
    }

    async fn is_at_end(&mut self) -> Result<bool, ConnectError> {
        let Ok(last) = timeout(QUERY_TIMEOUT, self.consumer.get_last_message_id()).await else {
            return Ok(false);
        };
        let last = last.map_err(|error| self.client.topic.error(&error))?;
        let Some(last) = last.first() else { return Ok(false) };
        let end = Position::new(last, 0);
        // A partition without entries reports the entry -1.
        if last.entry_id == u64::MAX {
            return Ok(true);
        }
        if self.is_skipping && self.position.is_some_and(|position| end.entry < position.entry) {
            return Err(self.unknown_position_error());
        }
        match self.position {
            Some(position) if position.entry == end.entry => Ok(position.index >= end.index),
            // Compaction has removed the last messages, which were tombstones.
            Some(position) if self.reads_compacted && position.entry > end.entry => Ok(true),
            _ if self.reads_compacted && self.last_received_at.elapsed() < COMPACTED_SILENCE => Ok(false),
            // The subscription may be past entries that this source never saw, because they expired or were skipped.
            _ => self.has_no_backlog().await,
        }
    }

    async fn has_no_backlog(&mut self) -> Result<bool, ConnectError> {
        let Ok(statistics) = timeout(QUERY_TIMEOUT, self.consumer.get_stats()).await else {
            return Ok(false);
        };
        let statistics = statistics.map_err(|error| self.client.topic.error(&error))?;
        Ok(statistics.first().is_some_and(|first| first.msg_backlog == Some(0)))
    }

    /// Fails if the partition count has changed. Splits are fixed at start-up, so a new partition would remain unread.
    fn check_partitions(&mut self, partitions: &[String]) -> Result<(), ConnectError> {
        self.next_partition_check = Instant::now() + PARTITION_CHECK_INTERVAL;
        match partitions.len() {
            count if count == self.partitions => Ok(()),
            count => Err(ConnectError::fatal(format!(
                "{} now has {count} partitions; restart the application to read them all",
                self.client.topic
            ))),
        }
    }

    async fn acknowledge_through(&mut self, entry: Option<MessageIdData>) -> Result<(), ConnectError> {
        let Some(entry) = entry else { return Ok(()) };
        let sent = self.consumer.cumulative_ack_with_id(&self.split, entry).await;
        sent.map_err(|error| self.client.topic.connection_error(error))
    }

    /// Classifies a receive error. A decoding error is fatal, because the client would skip the entry and continue.
    fn classify_receive_error(&self, error: &Error) -> ConnectError {
        match error {
            Error::Consumer(ConsumerError::Io(_)) | Error::Connection(ConnectionError::Decoding(_)) => {
                ConnectError::fatal(format!(
                    "cannot decode the next entry of {}; its producer must not use Snappy, zlib or encryption, or \
                     compress chunks. Skip it with `pulsar-admin topics skip`",
                    self.split
                ))
            }
            _ => self.client.topic.error(error),
        }
    }
}

#[async_trait]
impl SourceReader for Reader {
    async fn read(&mut self, limit: Limit) -> Result<Batch, ConnectError> {
        if Instant::now() >= self.next_partition_check {
            let partitions = self.client.partitions().await?;
            self.check_partitions(&partitions)?;
        }
        let mut builder = BatchBuilder::new(limit);
        while builder.has_room() {
            let Ok(next) = timeout_at(builder.deadline, self.consumer.next()).await else {
                break;
            };
            let next = next.ok_or_else(|| self.client.topic.connection_error("the consumer was closed"))?;
            let message = next.map_err(|error| self.classify_receive_error(&error))?;
            let is_placeholder = self.reads_compacted && is_compacted_out(&message.payload);
            if self.advance(message.message_id(), &message.payload)? && !is_placeholder {
                let id = message.message_id();
                let id = format!("{}:{}:{}", id.ledger_id, id.entry_id, id.batch_index());
                builder.push(from_pulsar(id, message.payload));
            }
        }
        let has_room = builder.has_room();
        let mut batch = builder.finish();
        if !batch.messages.is_empty() {
            batch.position = self.position.map(|position| position.to_string().into_bytes());
            self.unacknowledged.push_back(self.last_complete_entry.take());
        } else if self.unacknowledged.is_empty() {
            let skipped = self.last_complete_entry.take();
            self.acknowledge_through(skipped).await?;
        }
        // Skip the backlog query for an empty read during a commit. Such reads are frequent, and the broker's backlog
        // would still include the batch that is being committed.
        let is_waiting = batch.messages.is_empty() && !self.unacknowledged.is_empty();
        if batch.messages.len() >= BURST.0 {
            self.burst_start.get_or_insert_with(Instant::now);
        }
        let in_burst = !batch.messages.is_empty() && self.burst_start.is_some_and(|at| at.elapsed() < BURST.1);
        if has_room && !is_waiting && !in_burst {
            // The source has not caught up if the topic has a partition without a split.
            let client = self.client.clone();
            let (is_at_end, partitions) = tokio::try_join!(self.is_at_end(), client.partitions())?;
            self.check_partitions(&partitions)?;
            (batch.caught_up, self.burst_start) = (is_at_end, None);
        }
        Ok(batch)
    }

    async fn acknowledge(&mut self) -> Result<(), ConnectError> {
        let entry = self.unacknowledged.pop_front().flatten();
        self.acknowledge_through(entry).await
    }
}
