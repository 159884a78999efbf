//! Sends a batch without waiting, and collects the broker's outcomes.

use fe2o3_amqp::Sender;
use fe2o3_amqp::link::{DetachError, LinkStateError, SendError, SenderAttachError};
use fe2o3_amqp::types::definitions::{AmqpError, ErrorCondition, LinkError, SenderSettleMode};
use fe2o3_amqp::types::messaging::{Outcome, Rejected, Target};
use millstream::connect::{ConnectError, ConnectErrorKind, SinkPartition, SinkRecord, SinkWriter};
use millstream::prelude::async_trait;

use super::connection::{Channel, Queue};
use super::message::{AmqpMessage, to_amqp};

/// Records up to this size are assumed to fit every broker's size limit.
const SMALL_BYTES: u64 = 4 << 10;
/// How often a record must close the connection to count as oversized. A single time could be a coincidence.
const OVERSIZE_PROBES: usize = 3;

pub(super) struct Writer {
    sender: Sender,
    channel: Channel,
    queue: Queue,
    partition: SinkPartition,
    text: bool,
    /// The offsets that the broker has accepted in the last write.
    accepted: Vec<i64>,
}

impl Writer {
    pub(super) async fn open(queue: &Queue, partition: SinkPartition, text: bool) -> Result<Self, ConnectError> {
        let target = Target::builder().address(queue.name.as_str());
        Self::attach(
            queue,
            target.capabilities(Queue::capabilities()).build(),
            partition,
            text,
        )
        .await
    }

    async fn attach(queue: &Queue, target: Target, partition: SinkPartition, text: bool) -> Result<Self, ConnectError> {
        let mut channel = queue.connect().await?;
        let link = Sender::builder()
            .name("millstream-sink")
            .target(target)
            .sender_settle_mode(SenderSettleMode::Unsettled);
        let attached = queue.with_timeout(link.attach(&mut channel.session)).await?;
        let sender = attached.map_err(|error| match error {
            SenderAttachError::RemoteClosedWithError(error) => queue.classify_broker_error(&error),
            error => queue.connection_error(error),
        })?;
        Ok(Self {
            sender,
            channel,
            queue: queue.clone(),
            partition,
            text,
            accepted: Vec::new(),
        })
    }

    fn convert(&self, record: &SinkRecord) -> Result<AmqpMessage, ConnectError> {
        let bytes = size(record);
        let limits = [self.queue.max_message_bytes, self.sender.max_message_size()];
        if let Some(limit) = limits.into_iter().flatten().find(|limit| bytes > *limit) {
            return Err(rejected(
                &self.queue,
                &format!("its {bytes} bytes exceed the limit, which is at most {limit}"),
            ));
        }
        to_amqp(record, &self.partition, self.text).ok_or_else(|| rejected(&self.queue, "its value is not UTF-8"))
    }

    async fn publish(&mut self, records: &[SinkRecord]) -> Result<(), ConnectError> {
        self.accepted.clear();
        // Nothing is sent before all records are converted, so a rejection causes no duplicates.
        let messages: Result<Vec<_>, _> = records.iter().map(|record| self.convert(record)).collect();
        let messages = messages?;
        let accept = |index: usize| self.accepted.push(records[index].offset);
        // If the connection closes, the client never completes the pending sends. So also wait for the close.
        tokio::select! {
            biased;
            sent = send(&self.queue, &mut self.sender, messages, accept) => sent,
            _ = self.channel.connection.on_close() => Err(closed_error(&self.queue)),
        }
    }

    /// Returns whether the record exceeds the broker's size limit. ActiveMQ Classic closes the connection on such a
    /// message without giving a reason, which looks like an outage. To distinguish the two, this sends an empty message
    /// and then the record to a temporary queue. The record is oversized if each time only the second send closes the
    /// connection.
    async fn is_oversized(&mut self, record: &SinkRecord) -> Result<bool, ConnectError> {
        for _ in 0..OVERSIZE_PROBES {
            let temporary = Target::builder().dynamic(true).build();
            let mut probe = Self::attach(&self.queue, temporary, self.partition.clone(), self.text).await?;
            probe.publish(&[SinkRecord::default()]).await?;
            let sent = probe.publish(std::slice::from_ref(record)).await;
            if !sent.is_err_and(|error| is_closed(&self.queue, &error)) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

fn size(record: &SinkRecord) -> u64 {
    let length = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(0, Vec::len);
    let headers = record.headers.iter().map(|(name, value)| name.len() + length(value));
    (length(&record.key) + length(&record.value) + headers.sum::<usize>()) as u64
}

fn is_closed(queue: &Queue, error: &ConnectError) -> bool {
    error.kind() == ConnectErrorKind::Unavailable && error.to_string() == closed_error(queue).to_string()
}

fn rejected(queue: &Queue, reason: &str) -> ConnectError {
    ConnectError::rejected(format!("{queue} cannot take the record: {reason}"))
}

fn closed_error(queue: &Queue) -> ConnectError {
    queue.connection_error(
        "it was closed during a write; if that repeats, set the URL's parameter `max_message_bytes` below the broker's \
         `wireFormat.maxFrameSize`",
    )
}

fn classify_send_error(queue: &Queue, error: SendError) -> ConnectError {
    match error {
        SendError::MessageSizeExceeded(_) | SendError::MessageEncodeError => rejected(queue, &error.to_string()),
        SendError::LinkStateError(LinkStateError::RemoteClosedWithError(error))
        | SendError::Detached(DetachError::RemoteClosedWithError(error)) => queue.classify_broker_error(&error),
        _ => closed_error(queue),
    }
}

/// Classifies a send outcome. The broker also rejects messages while it is full or stopping, so only some error
/// conditions count as a rejection of the record.
fn require_accepted(queue: &Queue, outcome: Outcome) -> Result<(), ConnectError> {
    match outcome {
        Outcome::Accepted(_) => Ok(()),
        Outcome::Rejected(Rejected { error: Some(error) }) => Err(match &error.condition {
            ErrorCondition::AmqpError(AmqpError::DecodeError | AmqpError::InvalidField)
            | ErrorCondition::LinkError(LinkError::MessageSizeExceeded) => {
                rejected(queue, &format!("{:?}", error.condition))
            }
            ErrorCondition::AmqpError(AmqpError::ResourceLimitExceeded) => {
                ConnectError::full(format!("{queue} is full"))
            }
            _ => queue.classify_broker_error(&error),
        }),
        _ => Err(queue.connection_error("the broker did not accept a message")),
    }
}

/// Passes the index of each accepted message to `accept`, also while later ones wait for the broker's flow control.
async fn send(
    queue: &Queue,
    sender: &mut Sender,
    messages: Vec<AmqpMessage>,
    mut accept: impl FnMut(usize),
) -> Result<(), ConnectError> {
    let (pending, mut outcomes) = tokio::sync::mpsc::unbounded_channel();
    let send_all = async move {
        for (index, message) in messages.into_iter().enumerate() {
            let sent = sender.send_batchable(message).await;
            let _ = pending.send((index, sent.map_err(|error| classify_send_error(queue, error))?));
        }
        Ok::<_, ConnectError>(())
    };
    let collect = async {
        let mut result = Ok(());
        while let Some((index, outcome)) = outcomes.recv().await {
            let outcome = outcome.await.map_err(|error| classify_send_error(queue, error))?;
            result = result.and(require_accepted(queue, outcome).map(|()| accept(index)));
        }
        result
    };
    tokio::try_join!(send_all, collect).map(drop)
}

#[async_trait]
impl SinkWriter for Writer {
    async fn write(&mut self, records: &[SinkRecord]) -> Result<(), ConnectError> {
        let Err(error) = self.publish(records).await else {
            return Ok(());
        };
        if is_closed(&self.queue, &error)
            && let Some(largest) = records.iter().max_by_key(|record| size(record))
            && size(largest) > SMALL_BYTES
            && self.is_oversized(largest).await.unwrap_or(false)
        {
            self.queue.max_message_bytes = Some(size(largest) - 1);
            let reopened = Self::open(&self.queue, self.partition.clone(), self.text).await?;
            (self.sender, self.channel) = (reopened.sender, reopened.channel);
            return Err(rejected(
                &self.queue,
                "it exceeds the broker's `wireFormat.maxFrameSize`",
            ));
        }
        Err(error)
    }

    fn partly_written(&self) -> Vec<i64> {
        self.accepted.clone()
    }

    async fn reopen(&mut self, partition: &SinkPartition) -> Result<bool, ConnectError> {
        self.partition.clone_from(partition);
        Ok(true)
    }
}
