//! Receives messages with concurrent long polls. Extends their visibility timeout until Kafka has committed them, and
//! then deletes them. A response is *full* if it has ten messages, the most that SQS returns.

use std::collections::VecDeque;
use std::mem::take;
use std::time::{Duration, UNIX_EPOCH};

use futures::future::try_join_all;
use millstream::connect::{Batch, ConnectError, Limit, Message, SourceReader};
use millstream::prelude::async_trait;
use serde::Deserialize;
use serde_json::json;
use tokio::runtime::Handle;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, timeout_at};

use super::client::Client;
use super::message::Incoming;
use super::{CONCURRENCY, MESSAGES_PER_REQUEST};
use crate::batch_builder::BatchBuilder;

/// After a full response, a read waits this long for the next one.
const RESPONSE_GAP: Duration = Duration::from_millis(30);
/// How long a read keeps collecting full responses.
const MAX_COLLECT_TIME: Duration = Duration::from_millis(200);
/// The maximum number of concurrent polls of a FIFO queue. SQS delivers no further messages of a group while this
/// reader has undeleted ones of it. With more polls or larger batches, the reader would mostly wait for groups that it
/// blocks itself.
const FIFO_POLLS: usize = 4;
const FIFO_BATCH: usize = 2 * FIFO_POLLS * MESSAGES_PER_REQUEST;
/// The longest delay that a publisher can give a message.
const MAX_DELAY_SECONDS: u64 = 900;
const COUNT_INTERVAL: Duration = Duration::from_secs(1);
/// The error codes that mean that the visibility timeout has passed, so there is nothing left to extend or release.
const EXPIRED_RECEIPT_CODES: [&str; 3] = ["ReceiptHandleIsInvalid", "MessageNotInflight", "InvalidParameterValue"];

/// The receipt handle of a received message, and when its visibility timeout was last renewed.
struct Lease {
    receipt: String,
    renewed_at: Instant,
    redeliveries: u32,
}

type Received = Vec<(Message, Lease)>;

pub(super) struct Reader {
    client: Client,
    visibility_timeout: Duration,
    base64: bool,
    /// The polls in flight. They outlive a read, because the shortest long poll takes a second.
    polls: JoinSet<Result<Received, ConnectError>>,
    /// The number of polls to keep in flight. It grows only with full responses, because SQS charges for empty ones
    /// too.
    concurrency: usize,
    /// Messages that were received but are not in a batch yet.
    buffered: VecDeque<(Message, Lease)>,
    unacknowledged: VecDeque<Vec<Lease>>,
    next_backlog_check: Instant,
    has_redrive_policy: bool,
}

impl Reader {
    pub(super) fn new(client: Client, visibility_timeout: Duration, base64: bool) -> Self {
        Self {
            client,
            visibility_timeout,
            base64,
            polls: JoinSet::new(),
            concurrency: 1,
            buffered: VecDeque::new(),
            unacknowledged: VecDeque::new(),
            next_backlog_check: Instant::now(),
            has_redrive_policy: false,
        }
    }

    fn start_polls(&mut self, limit: Limit) {
        while self.polls.len() < self.concurrency.min(limit.messages.div_ceil(MESSAGES_PER_REQUEST)) {
            let poll = receive(self.client.clone(), self.visibility_timeout, self.base64);
            self.polls.spawn(poll);
        }
    }

    /// Returns whether the response was full.
    fn accept(&mut self, poll: Result<Result<Received, ConnectError>, JoinError>) -> Result<bool, ConnectError> {
        let received = poll.map_err(|_| ConnectError::unavailable("a request to SQS was aborted"))??;
        let is_full = received.len() == MESSAGES_PER_REQUEST;
        // A full response raises `concurrency` to twice the number of polls in flight. A small `Limit` can keep that
        // number below `concurrency`. Doubling `concurrency` itself would then add no polls, but delay its decrease.
        let doubled = self.concurrency.max(2 * (self.polls.len() + 1));
        let max_concurrency = if self.client.is_fifo() { FIFO_POLLS } else { CONCURRENCY };
        self.concurrency = if is_full { doubled } else { self.concurrency - 1 }.clamp(1, max_concurrency);
        self.buffered.extend(received);
        Ok(is_full)
    }

    /// Returns the next messages. Their leases go to the last unacknowledged batch, where `drop` finds them.
    async fn fill(&mut self, mut limit: Limit) -> Result<Batch, ConnectError> {
        let mut collect = MAX_COLLECT_TIME;
        if self.client.is_fifo() {
            (limit.messages, collect) = (limit.messages.min(FIFO_BATCH), Duration::ZERO);
        }
        let mut builder = BatchBuilder::new(limit);
        let mut collect_until = None;
        let mut was_full = self.buffered.len() >= MESSAGES_PER_REQUEST;
        loop {
            while builder.has_room()
                && let Some((message, lease)) = self.buffered.pop_front()
                && let Some(leases) = self.unacknowledged.back_mut()
            {
                builder.push(message);
                leases.push(lease);
            }
            if !builder.has_room() {
                break;
            }
            if was_full {
                let now = Instant::now();
                builder.deadline = (now + RESPONSE_GAP).min(*collect_until.get_or_insert(now + collect));
            }
            self.start_polls(limit);
            let Ok(Some(poll)) = timeout_at(builder.deadline, self.polls.join_next()).await else {
                break;
            };
            was_full = self.accept(poll)?;
        }
        Ok(builder.finish())
    }

    /// Sets the batch's backlog from the queue's attributes. An empty poll does not prove that the queue is empty. SQS
    /// hides the messages that a crashed reader received, and all later messages of their FIFO groups.
    async fn count_backlog(&mut self, batch: &mut Batch) -> Result<(), ConnectError> {
        let now = UNIX_EPOCH.elapsed().unwrap_or_default();
        let attributes = self.client.attributes().await?;
        self.next_backlog_check = Instant::now() + COUNT_INTERVAL;
        self.has_redrive_policy = attributes.has("RedrivePolicy");
        let counts = ["", "NotVisible", "Delayed"].map(|kind| format!("ApproximateNumberOfMessages{kind}"));
        let stored: u64 = counts.iter().filter_map(|name| attributes.number(name)).sum();
        let read: usize = self.unacknowledged.iter().map(Vec::len).sum();
        let backlog = stored.saturating_sub(read as u64).max(self.buffered.len() as u64);
        batch.backlog = Some(backlog);
        // The approximate counts lag behind a burst of messages. A concurrency above 1 reveals such a burst, because it
        // means that recent responses were full.
        batch.caught_up = backlog == 0 && self.concurrency == 1;
        // Under steady input some messages are always delayed, but those were sent within the delay.
        if self.concurrency == 1 && self.buffered.is_empty() && Some(backlog) <= attributes.number(&counts[2]) {
            let delay = attributes.number("DelaySeconds").filter(|seconds| *seconds > 0);
            let delay = Duration::from_secs(delay.unwrap_or(MAX_DELAY_SECONDS));
            batch.caught_up_to_ms = Some(now.saturating_sub(delay).as_millis() as i64);
        }
        Ok(())
    }
}

#[async_trait]
impl SourceReader for Reader {
    async fn read(&mut self, limit: Limit) -> Result<Batch, ConnectError> {
        self.keep_alive().await?;
        self.unacknowledged.push_back(Vec::new());
        let mut batch = self.fill(limit).await?;
        self.unacknowledged.retain(|leases| !leases.is_empty());
        if Instant::now() >= self.next_backlog_check {
            self.count_backlog(&mut batch).await?;
        }
        if let Some(leases) = self
            .unacknowledged
            .back()
            .filter(|_| self.has_redrive_policy && !batch.messages.is_empty())
        {
            batch.redeliveries = leases.iter().map(|lease| lease.redeliveries).max().unwrap_or(0);
        }
        Ok(batch)
    }

    async fn acknowledge(&mut self) -> Result<(), ConnectError> {
        let leases = self.unacknowledged.pop_front().unwrap_or_default();
        let receipts: Vec<_> = leases.iter().map(|lease| lease.receipt.as_str()).collect();
        change_visibility_or_delete(&self.client, &receipts, None).await
    }

    async fn keep_alive(&mut self) -> Result<(), ConnectError> {
        while let Some(poll) = self.polls.try_join_next() {
            self.accept(poll)?;
        }
        let (now, timeout) = (Instant::now(), self.visibility_timeout);
        let buffered = self.buffered.iter_mut().map(|(_, lease)| lease);
        let mut receipts = Vec::new();
        for lease in self.unacknowledged.iter_mut().flatten().chain(buffered) {
            if now - lease.renewed_at >= timeout / 3 {
                lease.renewed_at = now;
                receipts.push(lease.receipt.as_str());
            }
        }
        change_visibility_or_delete(&self.client, &receipts, Some(timeout)).await
    }
}

/// Makes the messages visible again, so that the next owner need not wait for their timeout.
impl Drop for Reader {
    fn drop(&mut self) {
        let Ok(runtime) = Handle::try_current() else { return };
        let (client, mut polls) = (self.client.clone(), take(&mut self.polls));
        let mut leases: Vec<_> = self.unacknowledged.drain(..).flatten().collect();
        leases.extend(self.buffered.drain(..).map(|(_, lease)| lease));
        runtime.spawn(async move {
            // Wait for the pending polls first, because they would receive the released messages again.
            while let Some(poll) = polls.join_next().await {
                leases.extend(poll.into_iter().flatten().flatten().map(|(_, lease)| lease));
            }
            let receipts: Vec<_> = leases.iter().map(|lease| lease.receipt.as_str()).collect();
            // If this fails, the messages become visible when their timeout ends.
            let _ = change_visibility_or_delete(&client, &receipts, Some(Duration::ZERO)).await;
        });
    }
}

async fn receive(client: Client, visibility_timeout: Duration, base64: bool) -> Result<Received, ConnectError> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Response {
        #[serde(default)]
        messages: Vec<Incoming>,
    }
    let parameters = json!({
        "MaxNumberOfMessages": MESSAGES_PER_REQUEST,
        "WaitTimeSeconds": 1,
        "VisibilityTimeout": visibility_timeout.as_secs(),
        "MessageSystemAttributeNames": ["SentTimestamp", "MessageGroupId", "ApproximateReceiveCount"],
        "MessageAttributeNames": ["All"],
    });
    let response: Response = client.call("ReceiveMessage", parameters).await?;
    let renewed_at = Instant::now();
    let leased = response.messages.into_iter().map(|incoming| {
        let (redeliveries, (message, receipt)) = (incoming.redeliveries(), incoming.convert(base64));
        (
            message,
            Lease {
                receipt,
                renewed_at,
                redeliveries,
            },
        )
    });
    Ok(leased.collect())
}

/// Sets the visibility timeout of the messages, or deletes the messages if `visibility_timeout` is `None`.
async fn change_visibility_or_delete(
    client: &Client,
    receipts: &[&str],
    visibility_timeout: Option<Duration>,
) -> Result<(), ConnectError> {
    let (action, ignored_codes) = match visibility_timeout {
        Some(_) => ("ChangeMessageVisibilityBatch", &EXPIRED_RECEIPT_CODES[..]),
        // No failure of a deletion is harmless. The message may be redelivered only after the whole backlog, and the
        // runtime needs the error in order to keep the message's ID and recognize the duplicate.
        None => ("DeleteMessageBatch", &[][..]),
    };
    let mut entries = Vec::with_capacity(receipts.len());
    for (index, receipt) in receipts.iter().enumerate() {
        let mut entry = json!({"Id": index.to_string(), "ReceiptHandle": receipt});
        if let Some(timeout) = visibility_timeout {
            entry["VisibilityTimeout"] = timeout.as_secs().into();
        }
        entries.push(entry);
    }
    let lane_size = entries.len().div_ceil(CONCURRENCY * MESSAGES_PER_REQUEST).max(1) * MESSAGES_PER_REQUEST;
    let mut lanes = Vec::new();
    for lane in entries.chunks(lane_size) {
        lanes.push(async move {
            for request in lane.chunks(MESSAGES_PER_REQUEST) {
                client.batch(action, request, ignored_codes, |_| {}).await?;
            }
            Ok::<_, ConnectError>(())
        });
    }
    try_join_all(lanes).await.map(drop)
}
