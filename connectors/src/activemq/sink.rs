//! Sends a batch without waiting, then collects the broker's outcomes.

use fe2o3_amqp::Sender;
use fe2o3_amqp::link::{DetachError, LinkStateError, SendError, SenderAttachError};
use fe2o3_amqp::types::definitions::{AmqpError, ErrorCondition, LinkError, SenderSettleMode};
use fe2o3_amqp::types::messaging::{Outcome, Rejected, Target};
use millstream::connect::{ConnectError, SinkPartition, SinkRecord, SinkWriter};
use millstream::prelude::async_trait;

use super::connection::{Channel, Queue};
use super::message::{AmqpMessage, outgoing};

pub(super) struct Writer {
    sender: Sender,
    channel: Channel,
    queue: Queue,
    partition: SinkPartition,
    text: bool,
}

impl Writer {
    pub(super) async fn open(queue: &Queue, partition: SinkPartition, text: bool) -> Result<Self, ConnectError> {
        let mut channel = queue.connect().await?;
        let target = Target::builder().address(queue.name.as_str());
        let link = Sender::builder()
            .name("millstream-sink")
            .target(target.capabilities(Queue::capabilities()).build())
            .sender_settle_mode(SenderSettleMode::Unsettled);
        let attached = queue.in_time(link.attach(&mut channel.session)).await?;
        let sender = attached.map_err(|error| match error {
            SenderAttachError::RemoteClosedWithError(error) => queue.refused(&error),
            error => queue.lost(error),
        })?;
        Ok(Self {
            sender,
            channel,
            queue: queue.clone(),
            partition,
            text,
        })
    }

    fn convert(&self, record: &SinkRecord) -> Result<AmqpMessage, ConnectError> {
        let length = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(0, Vec::len);
        let headers: usize = record
            .headers
            .iter()
            .map(|(name, value)| name.len() + length(value))
            .sum();
        let bytes = (length(&record.key) + length(&record.value) + headers) as u64;
        let limits = [self.queue.max_message_bytes, self.sender.max_message_size()];
        if let Some(limit) = limits.into_iter().flatten().find(|limit| bytes > *limit) {
            return Err(rejected(
                &self.queue,
                &format!("its {bytes} bytes exceed the limit of {limit}"),
            ));
        }
        outgoing(record, &self.partition, self.text).ok_or_else(|| rejected(&self.queue, "its value is not UTF-8"))
    }
}

fn rejected(queue: &Queue, reason: &str) -> ConnectError {
    ConnectError::rejected(format!("{queue} cannot take the record: {reason}"))
}

fn closed(queue: &Queue) -> ConnectError {
    queue.lost(
        "it was closed during a write; if that repeats, set the URL's parameter `max_message_bytes` below the broker's \
         `wireFormat.maxFrameSize`",
    )
}

fn not_sent(queue: &Queue, error: SendError) -> ConnectError {
    match error {
        SendError::MessageSizeExceeded(_) | SendError::MessageEncodeError => rejected(queue, &error.to_string()),
        SendError::LinkStateError(LinkStateError::RemoteClosedWithError(error))
        | SendError::Detached(DetachError::RemoteClosedWithError(error)) => queue.refused(&error),
        _ => closed(queue),
    }
}

/// The broker also rejects messages while it is full or stopping, so only some conditions blame the record.
fn require_accepted(queue: &Queue, outcome: Outcome) -> Result<(), ConnectError> {
    match outcome {
        Outcome::Accepted(_) => Ok(()),
        Outcome::Rejected(Rejected { error: Some(error) }) => Err(match &error.condition {
            ErrorCondition::AmqpError(AmqpError::DecodeError | AmqpError::InvalidField)
            | ErrorCondition::LinkError(LinkError::MessageSizeExceeded) => {
                rejected(queue, &format!("{:?}", error.condition))
            }
            _ => queue.refused(&error),
        }),
        _ => Err(queue.lost("the broker did not accept a message")),
    }
}

async fn send(queue: &Queue, sender: &mut Sender, messages: Vec<AmqpMessage>) -> Result<(), ConnectError> {
    let mut outcomes = Vec::with_capacity(messages.len());
    for message in messages {
        let sent = sender.send_batchable(message).await;
        outcomes.push(sent.map_err(|error| not_sent(queue, error))?);
    }
    for outcome in outcomes {
        let outcome = outcome.await;
        require_accepted(queue, outcome.map_err(|error| not_sent(queue, error))?)?;
    }
    Ok(())
}

#[async_trait]
impl SinkWriter for Writer {
    async fn write(&mut self, records: &[SinkRecord]) -> Result<(), ConnectError> {
        // Nothing is sent before all records are converted, so a rejection causes no duplicates.
        let messages: Result<Vec<_>, _> = records.iter().map(|record| self.convert(record)).collect();
        let messages = messages?;
        // The client never resolves the outcomes that are pending when the connection ends.
        tokio::select! {
            biased;
            sent = send(&self.queue, &mut self.sender, messages) => sent,
            _ = self.channel.connection.on_close() => Err(closed(&self.queue)),
        }
    }
}
