//! Receives messages, and accepts (acknowledges) them once Kafka has committed them.
//!
//! *Credit* is AMQP's flow control: the number of messages that the broker may still send on the link.

use std::collections::VecDeque;
use std::time::{Duration, UNIX_EPOCH};

use fe2o3_amqp::link::delivery::DeliveryInfo;
use fe2o3_amqp::link::{CreditMode, LinkStateError, ReceiverAttachError, RecvError};
use fe2o3_amqp::types::definitions::SenderSettleMode;
use fe2o3_amqp::types::messaging::{Body, Source};
use fe2o3_amqp::types::primitives::Value;
use fe2o3_amqp::{Receiver, Session};
use millstream::connect::{Batch, ConnectError, Limit, Message, SourceReader};
use millstream::prelude::async_trait;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout, timeout_at};

use super::connection::{Channel, Queue, TIMEOUT};
use super::message::from_amqp;
use crate::batch_builder::BatchBuilder;

/// The queue counts as empty once a responsive broker has sent nothing for this long. AMQP does not report its length.
const IDLE_THRESHOLD: Duration = Duration::from_millis(500);
/// The credit before the size of messages is known.
const FIRST_CREDIT: usize = 16;
/// The credit limit. The client's buffer for a link holds 65,535 frames, and the whole session blocks when it is full.
const MAX_CREDIT: usize = 20_000;

pub(super) struct Reader {
    queue: Queue,
    /// Taken only by `drop`.
    link: Option<Link>,
    unacknowledged: VecDeque<Vec<Receipt>>,
    /// The mean size of the values of the last batch.
    value_bytes: Option<usize>,
    idle_since: Option<Instant>,
    recent: Option<RecentBatches>,
}

/// Under steady input the broker is never silent. But once it has sent only messages from after some time, for as long as
/// [`IDLE_THRESHOLD`], none from before that time is left. A single message could have overtaken others by its priority.
struct RecentBatches {
    since: Instant,
    count: usize,
    /// The lowest timestamp, or `None` if any is missing or implausible.
    oldest_ms: Option<i64>,
}

impl RecentBatches {
    /// Adds a batch with messages. Returns the time up to which the reader has caught up, whenever that becomes known.
    fn add(slot: &mut Option<Self>, batch: &Batch) -> Option<i64> {
        const MAX_CLOCK_SKEW_MS: i64 = 1_000;
        let now_ms = UNIX_EPOCH.elapsed().ok()?.as_millis() as i64;
        let recent = slot.get_or_insert_with(|| Self {
            since: Instant::now(),
            count: 0,
            oldest_ms: Some(now_ms),
        });
        let time = |message: &Message| message.timestamp.filter(|time| *time <= now_ms + MAX_CLOCK_SKEW_MS);
        recent.oldest_ms = batch.messages.iter().map(time).fold(recent.oldest_ms, Ord::min);
        recent.count += 1;
        // The broker may withhold messages until earlier ones are acknowledged, which they are two batches later.
        slot.take_if(|recent| recent.count > 2 && recent.since.elapsed() >= IDLE_THRESHOLD)?
            .oldest_ms
    }
}

/// A delivery, or `Err` if its content is not available. The client withholds the bytes that it cannot decode, so such a
/// message is rejected, which moves it to the broker's dead-letter queue.
type Receipt = Result<DeliveryInfo, DeliveryInfo>;

fn undecodable(info: DeliveryInfo) -> (Receipt, Message) {
    let mut message = Message::default();
    message.error = Some("it is not a valid AMQP message, so only the broker's dead-letter queue can keep it".into());
    message
        .headers
        .push(("millstream.payload.omitted".into(), Some("key,value,headers".into())));
    (Err(info), message)
}

struct Link {
    receiver: Receiver,
    channel: Channel,
}

impl Reader {
    pub(super) async fn open(queue: &Queue) -> Result<Self, ConnectError> {
        let mut channel = queue.connect().await?;
        let source = Source::builder().address(queue.name.as_str());
        let link = Receiver::builder()
            .name("millstream-source")
            .source(source.capabilities(Queue::capabilities()).build())
            // Otherwise the broker may delete a message as it sends it.
            .sender_settle_mode(SenderSettleMode::Unsettled)
            .credit_mode(CreditMode::Manual);
        let attached = queue.with_timeout(link.attach(&mut channel.session)).await?;
        let receiver = attached.map_err(|error| match error {
            ReceiverAttachError::RemoteClosedWithError(error) => queue.classify_broker_error(&error),
            error => queue.connection_error(error),
        })?;
        Ok(Self {
            queue: queue.clone(),
            link: Some(Link { receiver, channel }),
            unacknowledged: VecDeque::new(),
            value_bytes: None,
            idle_since: None,
            recent: None,
        })
    }
}

impl Link {
    /// Grants credit for about one batch. Never lowers the credit, because the broker may already have used it.
    async fn grant(&mut self, queue: &Queue, limit: Limit, value_bytes: Option<usize>) -> Result<(), ConnectError> {
        let fitting = value_bytes.map_or(FIRST_CREDIT, |bytes| limit.bytes / bytes.max(1));
        let credit = fitting.min(limit.messages).clamp(1, MAX_CREDIT) as u32;
        if credit <= self.receiver.credit() {
            return Ok(());
        }
        self.receiver
            .set_credit(credit)
            .await
            .map_err(|e| queue.connection_error(e))
    }

    /// Checks that the broker responds. AMQP has no heartbeat request, so this begins and ends an empty session.
    async fn ping(&mut self, queue: &Queue) -> Result<(), ConnectError> {
        let session = queue.with_timeout(Session::begin(&mut self.channel.connection)).await?;
        let mut session = session.map_err(|error| queue.connection_error(error))?;
        queue
            .with_timeout(session.end())
            .await?
            .map_err(|error| queue.connection_error(error))
    }

    /// Receives the next message. This method is cancel safe.
    async fn receive(&mut self, queue: &Queue) -> Result<(Receipt, Message), ConnectError> {
        match self.receiver.recv::<Body<Value>>().await {
            Ok(delivery) => {
                let (info, message) = delivery.into_parts();
                Ok(match from_amqp(message) {
                    Ok(message) => (Ok(info), message),
                    Err(_) => undecodable(info),
                })
            }
            Err(RecvError::MessageDecode(error)) => Ok(undecodable(error.info)),
            Err(RecvError::LinkStateError(LinkStateError::RemoteClosedWithError(error))) => {
                Err(queue.classify_broker_error(&error))
            }
            Err(error) => Err(queue.connection_error(error)),
        }
    }
}

#[async_trait]
impl SourceReader for Reader {
    async fn read(&mut self, limit: Limit) -> Result<Batch, ConnectError> {
        let queue = &self.queue;
        let link = self
            .link
            .as_mut()
            .ok_or_else(|| queue.connection_error("it is closed"))?;
        link.grant(queue, limit, self.value_bytes).await?;
        let is_idle = self.idle_since.is_some_and(|since| since.elapsed() >= IDLE_THRESHOLD);
        if self.idle_since.is_some() {
            link.ping(queue).await?;
        }
        let (mut batch_builder, mut deliveries) = (BatchBuilder::new(limit), Vec::new());
        while batch_builder.has_room() && link.receiver.credit() > 0 {
            let Ok(received) = timeout_at(batch_builder.deadline, link.receive(queue)).await else {
                break;
            };
            let (delivery, message) = received?;
            deliveries.push(delivery);
            batch_builder.push(message);
        }
        let mut batch = batch_builder.finish();
        if deliveries.is_empty() {
            // The broker may withhold messages until earlier messages are acknowledged. So an empty read suggests an
            // empty queue only if all batches are acknowledged.
            if self.unacknowledged.is_empty() {
                self.idle_since.get_or_insert_with(Instant::now);
            }
            batch.caught_up = is_idle;
            return Ok(batch);
        }
        let bytes: usize = batch.messages.iter().flat_map(|m| &m.value).map(Vec::len).sum();
        self.value_bytes = Some(bytes / deliveries.len());
        self.idle_since = None;
        batch.caught_up_to_ms = RecentBatches::add(&mut self.recent, &batch);
        self.unacknowledged.push_back(deliveries);
        link.grant(queue, limit, self.value_bytes).await?;
        Ok(batch)
    }

    async fn acknowledge(&mut self) -> Result<(), ConnectError> {
        let link = self
            .link
            .as_mut()
            .ok_or_else(|| self.queue.connection_error("it is closed"))?;
        let mut deliveries = Vec::new();
        for receipt in self.unacknowledged.pop_front().unwrap_or_default() {
            match receipt {
                Ok(info) => deliveries.push(info),
                Err(info) => (link.receiver.reject(info, None).await).map_err(|e| self.queue.connection_error(e))?,
            }
        }
        let accepted = link.receiver.accept_all(deliveries).await;
        accepted.map_err(|error| self.queue.connection_error(error))
    }
}

/// Closes the link first. Otherwise the end of the connection could overtake the last acknowledgements.
impl Drop for Reader {
    fn drop(&mut self) {
        if let (Some(Link { receiver, channel }), Ok(runtime)) = (self.link.take(), Handle::try_current()) {
            runtime.spawn(async move {
                let _ = timeout(TIMEOUT, receiver.close()).await;
                drop(channel);
            });
        }
    }
}
