//! Publishes records in batches, to the partitions of their keys.

use futures::future::try_join_all;
use millstream::connect::{ConnectError, SinkPartition, SinkRecord, SinkWriter};
use millstream::prelude::async_trait;
use pulsar::proto::ServerError;
use pulsar::{Error, Producer, ProducerOptions, TokioExecutor, producer::Message};

use super::client::{Client, server_error};
use super::message::{hash, size, to_pulsar};

const BATCH_MESSAGES: usize = 1000;
const BATCH_BYTES: usize = 512 << 10;

pub(super) struct Writer {
    client: Client,
    /// One producer per partition. The client's own routing is unusable: it orders partitions by which connects first.
    producers: Vec<Producer<TokioExecutor>>,
    partition: SinkPartition,
}

impl Writer {
    pub(super) async fn open(client: Client, partition: SinkPartition) -> Result<Self, ConnectError> {
        let options = ProducerOptions {
            // This size is never reached, because `publish` ends each batch itself.
            batch_size: Some(BATCH_MESSAGES as u32 + 1),
            block_queue_if_full: true,
            ..ProducerOptions::default()
        };
        let mut producers = Vec::new();
        for name in client.partitions().await? {
            // Do not set a producer name. A new producer restarts its sequence IDs at zero, so if it reused a name, the
            // broker would drop its messages as duplicates.
            let builder = client.pulsar.producer().with_topic(name).with_options(options.clone());
            producers.push(builder.build().await.map_err(|error| client.topic.error(&error))?);
        }
        Ok(Self {
            client,
            producers,
            partition,
        })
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
        let mut routed = vec![Vec::new(); self.producers.len()];
        // Nothing is sent before all records are converted, so a rejection causes no duplicates.
        for record in records {
            let message = self.convert(record)?;
            // All keyless records of a Kafka partition go to the same Pulsar partition, so they stay in order.
            let route = (message.partition_key.as_deref()).map_or(self.partition.partition as usize, hash);
            routed[route % self.producers.len()].push(message);
        }
        let batch_bytes = BATCH_BYTES.min(self.client.max_message_bytes);
        let mut sends = Vec::new();
        for (producer, messages) in self.producers.iter_mut().zip(routed) {
            sends.push(publish(producer, messages, batch_bytes));
        }
        match try_join_all(sends).await {
            Ok(_) => Ok(()),
            Err(error) if server_error(&error) == Some(ServerError::NotAllowedError) => {
                Err(self.rejected("a policy of the topic, such as its size limit, does not allow it"))
            }
            Err(error) => Err(self.client.topic.error(&error)),
        }
    }
}

/// Sends a batch only after the receipt for the previous one, so a failure leaves no gap.
async fn publish(
    producer: &mut Producer<TokioExecutor>,
    messages: Vec<Message>,
    batch_bytes: usize,
) -> Result<(), Error> {
    let mut messages = messages.into_iter().peekable();
    while messages.peek().is_some() {
        let (mut receipts, mut bytes) = (Vec::new(), 0);
        while receipts.len() < BATCH_MESSAGES
            && let Some(message) = messages.next_if(|message| bytes == 0 || bytes + size(message) <= batch_bytes)
        {
            bytes += size(&message);
            receipts.push(producer.send_non_blocking(message).await?);
        }
        producer.send_batch().await?;
        for receipt in receipts {
            receipt.await?;
        }
    }
    Ok(())
}
