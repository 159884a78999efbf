//! Publishes records to the partitions of their keys.

use futures::future::join_all;
use millstream::connect::{ConnectError, SinkPartition, SinkRecord, SinkWriter};
use millstream::prelude::async_trait;
use pulsar::proto::ServerError;
use pulsar::{Error, Producer, ProducerOptions, TokioExecutor, producer::Message};
use tokio::time::Instant;

use super::client::{Client, PARTITION_CHECK_INTERVAL, server_error};
use super::message::{hash, size, to_pulsar};

const BATCH_MESSAGES: usize = 1000;
const BATCH_BYTES: usize = 512 << 10;
/// At a backlog quota, the broker closes a producer without confirming what is in flight, so that is repeated. A producer
/// therefore pipelines only one message for each `PIPELINE.0` confirmed ones, but at least `PIPELINE.1`.
const PIPELINE: (usize, usize) = (200, 16);

pub(super) struct Writer {
    client: Client,
    is_batched: bool,
    /// One publisher per partition. The client's own routing is unusable: it orders partitions by which connects first.
    publishers: Vec<Publisher>,
    next_partition_check: Instant,
    partition: SinkPartition,
}

impl Writer {
    pub(super) async fn open(client: Client, partition: SinkPartition, is_batched: bool) -> Result<Self, ConnectError> {
        let mut writer = Self {
            client,
            is_batched,
            publishers: Vec::new(),
            next_partition_check: Instant::now(),
            partition,
        };
        writer.add_new_partitions().await?;
        Ok(writer)
    }

    async fn add_new_partitions(&mut self) -> Result<(), ConnectError> {
        let options = ProducerOptions {
            // This size is never reached, because `publish` ends each batch itself.
            batch_size: self.is_batched.then_some(BATCH_MESSAGES as u32 + 1),
            block_queue_if_full: true,
            ..ProducerOptions::default()
        };
        for name in self.client.partitions().await?.into_iter().skip(self.publishers.len()) {
            // Do not set a producer name. A new producer restarts its sequence IDs at zero, so if it reused a name, the
            // broker would drop its messages as duplicates.
            let builder = self
                .client
                .pulsar
                .producer()
                .with_topic(name)
                .with_options(options.clone());
            let producer = builder.build().await.map_err(|error| self.client.topic.error(&error))?;
            self.publishers.push(Publisher {
                producer,
                written: Vec::new(),
                confirmed: 0,
            });
        }
        self.next_partition_check = Instant::now() + PARTITION_CHECK_INTERVAL;
        Ok(())
    }

    fn convert(&self, record: &SinkRecord) -> Result<Message, ConnectError> {
        let message = to_pulsar(record, &self.partition);
        let message = message.ok_or_else(|| self.rejected("it has a header that is not UTF-8"))?;
        match (size(&message), self.client.max_message_bytes) {
            (bytes, limit) if bytes > limit => {
                Err(self.rejected(&format!("its {bytes} bytes exceed the limit of {limit}")))
            }
            _ => Ok(message),
        }
    }

    fn rejected(&self, reason: &str) -> ConnectError {
        ConnectError::rejected(format!("{} cannot take the record: {reason}", self.client.topic))
    }
}

#[async_trait]
impl SinkWriter for Writer {
    async fn write(&mut self, records: &[SinkRecord]) -> Result<(), ConnectError> {
        self.publishers
            .iter_mut()
            .for_each(|publisher| publisher.written.clear());
        if Instant::now() >= self.next_partition_check {
            self.add_new_partitions().await?;
        }
        let mut routed = vec![Vec::new(); self.publishers.len()];
        // Nothing is sent before all records are converted, so a rejection causes no duplicates.
        for record in records {
            let message = self.convert(record)?;
            // All keyless records of a Kafka partition go to the same Pulsar partition, so they stay in order.
            let route = (message.partition_key.as_deref()).map_or(self.partition.partition as usize, hash);
            routed[route % self.publishers.len()].push((record.offset, message));
        }
        let batch_bytes = BATCH_BYTES.min(self.client.max_message_bytes);
        let mut sends = Vec::new();
        for (publisher, messages) in self.publishers.iter_mut().zip(routed) {
            sends.push(publisher.publish(messages, batch_bytes));
        }
        match join_all(sends).await.into_iter().collect::<Result<(), Error>>() {
            Ok(()) => Ok(()),
            Err(error) if is_rejection(&error) => {
                Err(self.rejected("a policy of the topic, such as its size limit, does not allow it"))
            }
            Err(error) => Err(self.client.topic.error(&error)),
        }
    }

    fn partly_written(&self) -> Vec<i64> {
        self.publishers
            .iter()
            .flat_map(|publisher| &publisher.written)
            .copied()
            .collect()
    }

    async fn reopen(&mut self, partition: &SinkPartition) -> Result<bool, ConnectError> {
        self.partition = partition.clone();
        // The previous writer may know more partitions. A key must not return to the partition of the old count.
        self.add_new_partitions().await.map(|()| true)
    }
}

/// The producer of one Pulsar partition.
struct Publisher {
    producer: Producer<TokioExecutor>,
    /// The offsets of the last write that the broker has confirmed.
    written: Vec<i64>,
    /// The number of confirmed messages of all writes.
    confirmed: usize,
}

impl Publisher {
    /// Sends the messages in groups, each as a batch or pipelined, and each after all receipts for the previous one.
    async fn publish(&mut self, messages: Vec<(i64, Message)>, batch_bytes: usize) -> Result<(), Error> {
        let (mut messages, mut result) = (messages.into_iter().peekable(), Ok(()));
        let is_batched = self.producer.options().batch_size.is_some();
        while result.is_ok() && messages.peek().is_some() {
            let limit = if is_batched {
                BATCH_MESSAGES
            } else {
                (self.confirmed / PIPELINE.0).clamp(PIPELINE.1, BATCH_MESSAGES)
            };
            let (mut receipts, mut bytes) = (Vec::new(), 0);
            while result.is_ok()
                && receipts.len() < limit
                && let Some((offset, message)) =
                    messages.next_if(|(_, next)| bytes == 0 || bytes + size(next) <= batch_bytes)
            {
                bytes += size(&message);
                result = self
                    .producer
                    .send_non_blocking(message)
                    .await
                    .map(|receipt| receipts.push((offset, receipt)));
            }
            if is_batched {
                self.producer.send_batch().await?;
            }
            for (offset, receipt) in receipts {
                match receipt.await {
                    Ok(_) => {
                        self.written.push(offset);
                        self.confirmed += 1;
                    }
                    Err(error) if is_rejection(&error) => result = result.and(Err(error)),
                    // Later messages are repeated with this one, so that the last value of a key stays the last.
                    Err(error) => return Err(error),
                }
            }
        }
        result
    }
}

fn is_rejection(error: &Error) -> bool {
    server_error(error) == Some(ServerError::NotAllowedError)
}
