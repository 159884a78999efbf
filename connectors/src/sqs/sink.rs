//! Sends records in concurrent batch requests.
//!
//! The records of a write are divided into *lanes*, which are sent concurrently. The requests of one lane are sent in
//! order, and all messages of a FIFO group are in the same lane.

use std::hash::{BuildHasher, RandomState};
use std::sync::{Mutex, MutexGuard, PoisonError};

use futures::future::join_all;
use millstream::connect::{ConnectError, ConnectErrorKind, SinkPartition, SinkRecord, SinkWriter};
use millstream::prelude::async_trait;

use super::client::Client;
use super::message::Outgoing;
use super::{CONCURRENCY, MESSAGES_PER_REQUEST};

/// The limit of a message, and of all messages of a request.
const MAX_BYTES: usize = 1 << 20;
/// The size limit of a request with several messages. It is SQS's former limit, which other implementations still have.
const MAX_BATCH_BYTES: usize = 256 << 10;

pub(super) struct Writer {
    client: Client,
    partition: SinkPartition,
    max_bytes: usize,
    base64: bool,
    /// The offsets that SQS has accepted in the last write.
    accepted: Mutex<Vec<i64>>,
}

impl Writer {
    pub(super) async fn open(client: Client, partition: SinkPartition, base64: bool) -> Result<Self, ConnectError> {
        let max_bytes = client.attributes().await?.number("MaximumMessageSize");
        Ok(Self {
            client,
            partition,
            max_bytes: max_bytes.map_or(MAX_BYTES, |bytes| bytes as usize),
            base64,
            accepted: Mutex::default(),
        })
    }

    fn accepted(&self) -> MutexGuard<'_, Vec<i64>> {
        self.accepted.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn convert(&self, record: &SinkRecord) -> Result<Outgoing, String> {
        let message = Outgoing::new(record, &self.partition, self.client.is_fifo(), self.base64)?;
        match message.bytes <= self.max_bytes {
            true => Ok(message),
            false => Err(format!(
                "its {} bytes exceed the limit of {}",
                message.bytes, self.max_bytes
            )),
        }
    }

    /// Sends one request after another, which keeps the order of a message group.
    async fn send(&self, mut messages: &[Outgoing]) -> Result<(), ConnectError> {
        while !messages.is_empty() {
            let mut bytes = 0;
            let fitting = messages.iter().take(MESSAGES_PER_REQUEST).take_while(|message| {
                bytes += message.bytes;
                bytes <= MAX_BATCH_BYTES
            });
            let (request, rest) = messages.split_at(fitting.count().max(1));
            let accept = |id: &str| self.accepted().extend(id.parse::<i64>());
            self.client.batch("SendMessageBatch", request, &[], accept).await?;
            messages = rest;
        }
        Ok(())
    }
}

#[async_trait]
impl SinkWriter for Writer {
    async fn write(&mut self, records: &[SinkRecord]) -> Result<(), ConnectError> {
        self.accepted().clear();
        let count = records.len().div_ceil(MESSAGES_PER_REQUEST).clamp(1, CONCURRENCY);
        let mut lanes: Vec<Vec<Outgoing>> = (0..count).map(|_| Vec::new()).collect();
        let hasher = RandomState::new();
        // Nothing is sent before all records are converted, so a rejection causes no duplicates.
        for (index, record) in records.iter().enumerate() {
            let message = self.convert(record).map_err(|reason| {
                let queue = self.client.queue_name();
                ConnectError::rejected(format!("the SQS queue {queue} cannot take the record: {reason}"))
            })?;
            let lane = match &message.message_group_id {
                Some(group) => hasher.hash_one(group) as usize,
                None => index / MESSAGES_PER_REQUEST,
            };
            lanes[lane % count].push(message);
        }
        let sends: Vec<_> = lanes.iter().map(|lane| self.send(lane)).collect();
        // Every lane runs to its end, because a request cannot be recalled, and only its response says what was stored.
        let errors = join_all(sends).await.into_iter().filter_map(Result::err);
        errors
            .min_by_key(|error| error.kind() == ConnectErrorKind::Rejected)
            .map_or(Ok(()), Err)
    }

    fn partly_written(&self) -> Vec<i64> {
        self.accepted().clone()
    }

    async fn reopen(&mut self, partition: &SinkPartition) -> Result<bool, ConnectError> {
        self.partition.clone_from(partition);
        Ok(true)
    }
}
