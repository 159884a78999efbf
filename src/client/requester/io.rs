//! The I/O thread of a `Requester`. It produces requests, consumes replies, and replaces a failed producer or consumer.
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant, UNIX_EPOCH},
};

use super::{
    RequestError, metadata,
    pending::{Message, Pending},
};
use crate::{
    client::{POLL_INTERVAL, TIMEOUT, unknown_topic_error, writer::open_topic},
    cluster::{
        Admin, Cluster, ErrorClass, Headers, Isolation, Result as Polled, StartOffset, TopicPartition,
        internal::{
            Consumer, ConsumerConfig, Fetched, Producer, ProducerConfig, ProducerRecord, RecordPrint, Sent, Step,
            TopicHandle, TopicRules,
        },
    },
    dsl::internal::request_headers::{CORRELATION_ID, ERROR, NO_RESULT},
    error::{Error, ErrorKind, Result},
    runtime::io::wake::Park,
};

/// If a partition acknowledges nothing for this long, its further requests are not passed to the producer. They can
/// then fail with `NotSent`, instead of being processed long after their callers have stopped waiting.
const STALLED_AFTER: Duration = Duration::from_millis(500);
/// The backoff before a failed client is replaced.
const BACKOFF: Duration = Duration::from_secs(1);
/// The minimum time between flushes. It limits the rate of produce requests, and so of the application's fetches.
const FLUSH_INTERVAL: Duration = Duration::from_millis(4);
/// The backoff between metadata lookups for a partition that the producer does not know.
const REFRESH_BACKOFF: Duration = Duration::from_millis(100);
const MAX_FETCH_RECORDS: usize = 500;

struct RequestProducer {
    producer: Box<dyn Producer>,
    admin: Box<dyn Admin>,
    name: String,
    /// The rules of the request topic, and the time of the step that has read them.
    rules: (TopicRules, i64),
    topic: TopicHandle,
    /// The partition count of the request topic, as the producer knows it.
    partitions: i32,
    next_refresh: Instant,
    /// The time since which each partition has been waiting for an acknowledgement.
    unacknowledged_since: BTreeMap<i32, Instant>,
    next_flush: Instant,
    has_unflushed: bool,
}

impl RequestProducer {
    fn open(cluster: &dyn Cluster, name: &str, pending: &Pending) -> Result<Self> {
        let config = ProducerConfig::new(&format!("millstream-requester-{name}"), None, TIMEOUT);
        let mut producer = cluster.producer(&config, pending.waker.clone())?;
        let (topic, partitions) = open_topic(producer.as_mut(), name)?;
        pending.request_partitions.raise(partitions);
        let mut admin = cluster.admin(&config.client_id)?;
        Ok(Self {
            rules: (read_rules(admin.as_mut(), name), 0),
            admin,
            name: name.to_owned(),
            producer,
            topic,
            partitions,
            next_refresh: Instant::now(),
            unacknowledged_since: BTreeMap::new(),
            next_flush: Instant::now(),
            has_unflushed: false,
        })
    }

    fn step(&mut self, pending: &Pending) -> Polled<()> {
        // After a producer error, fail the requests that are known to have caused it.
        self.send_all(pending).inspect_err(|_| {
            for refused in self
                .producer
                .take_refused()
                .into_iter()
                .filter(|refused| refused.certain)
            {
                pending.table().reject(refused.print, refused.message);
            }
        })
    }

    fn send_all(&mut self, pending: &Pending) -> Polled<()> {
        pending.table().is_flush_scheduled = false;
        self.producer.serve()?;
        self.producer.take_acknowledged(&mut |_, partition, _| {
            self.unacknowledged_since.remove(&partition);
        });
        let (mut from, now) = (0, Instant::now());
        let now_ms = UNIX_EPOCH.elapsed().map_or(0, |since| since.as_millis() as i64);
        loop {
            let mut table = pending.table();
            let Some((&(partition, number), request)) = table.unsent.range((from, 0)..).next() else {
                break;
            };
            if partition >= self.partitions {
                drop(table);
                self.refresh_partitions(now)?;
                break;
            }
            if (self.unacknowledged_since.get(&partition)).is_some_and(|since| now > *since + STALLED_AFTER) {
                from = partition + 1;
                continue;
            }
            let fingerprint = RecordPrint::of(request.key.as_deref(), request.value.as_deref(), Some(now_ms));
            match self.send(partition, request, &pending.correlation_id(number), now_ms) {
                Ok(Sent::Queued) => {
                    self.unacknowledged_since.entry(partition).or_insert(now);
                    self.has_unflushed = true;
                    table.mark_sent(number, fingerprint);
                }
                Ok(Sent::Full) => break,
                Err(error) if error.class == ErrorClass::Refused => {
                    table.complete(number, Err(RequestError::Rejected(error.message)));
                }
                Err(error) => return Err(error),
            }
            table.unsent.remove(&(partition, number));
        }
        if now < self.next_flush {
            pending.table().is_flush_scheduled = self.has_unflushed;
            return Ok(());
        }
        let has_unflushed = std::mem::take(&mut self.has_unflushed);
        if has_unflushed {
            self.next_flush = now + FLUSH_INTERVAL;
        }
        // A flush sends lingering batches immediately. A completed flush also acknowledges all partitions. This matters
        // if a broker recognized a batch as a duplicate: `take_acknowledged` then reports no offset for it.
        if (has_unflushed || !self.unacknowledged_since.is_empty())
            && matches!(self.producer.poll_flush()?, Step::Done(()))
        {
            self.unacknowledged_since.clear();
        }
        Ok(())
    }

    /// Refreshes the partition count after a request named an unknown partition. Lookups are `REFRESH_BACKOFF` apart,
    /// because each one blocks the other requests, and the partition may no longer exist.
    fn refresh_partitions(&mut self, now: Instant) -> Polled<()> {
        if now >= self.next_refresh {
            self.next_refresh = now + REFRESH_BACKOFF;
            self.partitions = self.producer.partition_count_now(self.topic)?;
        }
        Ok(())
    }

    fn send(&mut self, partition: i32, request: &Message, correlation_id: &[u8], now_ms: i64) -> Polled<Sent> {
        let headers = request.headers();
        headers.add(CORRELATION_ID, Some(correlation_id));
        let record = ProducerRecord {
            topic: self.topic,
            partition,
            key: request.key.as_deref(),
            value: request.value.as_deref(),
            timestamp: Some(now_ms),
            headers: Some(&headers),
        };
        // A broker's rejection would also fail the requests in flight.
        let mut check =
            |(rules, _): (TopicRules, i64)| rules.check(&self.name, &record, now_ms, self.producer.as_mut());
        if let Err(error) = check(self.rules) {
            if self.rules.1 == now_ms {
                return Err(error);
            }
            self.rules = (read_rules(self.admin.as_mut(), &self.name), now_ms);
            check(self.rules)?;
        }
        self.producer.send(&record)
    }
}

/// If the rules cannot be read, the broker decides.
fn read_rules(admin: &mut dyn Admin, topic: &str) -> TopicRules {
    TopicRules::read(admin, topic, BACKOFF)
        .ok()
        .flatten()
        .unwrap_or_default()
}

struct ReplyConsumer {
    consumer: Box<dyn Consumer>,
    topic: Arc<str>,
    partitions: Vec<TopicPartition>,
}

impl ReplyConsumer {
    fn open(cluster: &dyn Cluster, name: &str, pending: &Pending) -> Result<Self> {
        let config = ConsumerConfig::new(format!("millstream-requester-{name}"), Isolation::ReadCommitted);
        let mut consumer = cluster.consumer(&config, pending.waker.clone())?;
        let (mut admin, topic) = (cluster.admin(&config.client_id)?, [name.to_owned()]);
        let partitions = admin.partitions(&topic, TIMEOUT)?;
        if partitions.is_empty() {
            return Err(unknown_topic_error(name));
        }
        // Resolve the end offsets before the first request is sent, so that no reply is skipped.
        let bounds = admin.offsets(&partitions, Isolation::ReadCommitted, TIMEOUT)?;
        for (partition, (_, end)) in partitions.iter().zip(bounds) {
            consumer.assign(partition, StartOffset::At(end))?;
        }
        pending.reply_partitions.raise(partitions.len() as i32);
        Ok(Self {
            consumer,
            topic: name.into(),
            partitions,
        })
    }

    /// Fetches replies and completes their requests. Returns whether any records have arrived.
    fn step(&mut self, pending: &Pending) -> Polled<bool> {
        let count = pending.reply_partitions.get();
        while let Some(deleted) = self.partitions.pop_if(|last| last.partition >= count) {
            self.consumer.unassign(&deleted);
        }
        for added in self.partitions.len() as i32..count {
            let partition = TopicPartition::new(self.topic.clone(), added);
            self.consumer.assign(&partition, StartOffset::Earliest)?;
            self.partitions.push(partition);
        }
        self.consumer.serve()?;
        let (headers, mut has_records) = (Headers::new(), false);
        for partition in &self.partitions {
            let Fetched::Records(batch) = self.consumer.fetch(partition, MAX_FETCH_RECORDS)? else {
                continue;
            };
            has_records = true;
            for record in (0..batch.len()).map(|index| batch.get(index)) {
                record.headers.read_into(&headers);
                deliver(pending, record.value, &headers);
            }
        }
        Ok(has_records)
    }
}

/// Completes the request that a reply belongs to. Replies to other clients are ignored.
fn deliver(pending: &Pending, value: Option<&[u8]>, headers: &Headers) {
    let header = |name| headers.last(name).and_then(|header| header.value);
    let Some(number) = header(CORRELATION_ID).and_then(|id| pending.attempt_number(&id)) else {
        return;
    };
    let outcome = match header(ERROR).map(|why| String::from_utf8_lossy(&why).into_owned()) {
        Some(why) if headers.last(NO_RESULT).is_some() => Err(RequestError::NoResult(why)),
        Some(why) => Err(RequestError::Rejected(why)),
        None => Ok(Message::new(None, value, headers)),
    };
    let mut table = pending.table();
    table.last_error = None;
    table.complete(number, outcome);
}

struct IoThread {
    cluster: Box<dyn Cluster>,
    pending: Arc<Pending>,
    requests: Arc<str>,
    replies: Arc<str>,
    sender: Option<RequestProducer>,
    listener: Option<ReplyConsumer>,
    /// The end of the backoff. A failed producer or consumer is not replaced before this time.
    reopen_at: Instant,
}

/// Creates the clients, and starts the I/O thread and the metadata thread.
pub(super) fn start(
    cluster: Box<dyn Cluster>,
    (requests, replies): (Arc<str>, Arc<str>),
    pending: Arc<Pending>,
) -> Result<()> {
    let sender = RequestProducer::open(&*cluster, &requests, &pending)?;
    let io = IoThread {
        listener: Some(ReplyConsumer::open(&*cluster, &replies, &pending)?),
        sender: Some(sender),
        cluster,
        pending,
        requests,
        replies,
        reopen_at: Instant::now(),
    };
    let (topics, pending) = ([io.requests.clone(), io.replies.clone()], io.pending.clone());
    let admin = io.cluster.admin(&format!("millstream-requester-{}", io.requests))?;
    spawn("millstream-requester", move || io.run())?;
    let metadata_pending = pending.clone();
    spawn("millstream-metadata", move || {
        metadata::refresh_counts(admin, topics, &metadata_pending)
    })
    .inspect_err(|_| pending.close())
}

fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> Result<()> {
    match std::thread::Builder::new().name(name.into()).spawn(work) {
        Ok(_) => Ok(()),
        Err(error) => Err(Error::new(ErrorKind::Fatal, "cannot start the thread of a requester").caused_by(error)),
    }
}

impl IoThread {
    fn run(mut self) {
        while !self.pending.is_closed() {
            let has_records = self.step().unwrap_or_else(|error| {
                let topic = &*self.requests;
                tracing::warn!(topic, %error, "a client of the requester has failed, and will be replaced");
                let mut table = self.pending.table();
                table.last_error = Some(format!("the last error was: {error}"));
                // Skip the backoff after a rejection, so that one bad request does not block the others.
                let backoff = if std::mem::take(&mut table.has_rejected) {
                    Duration::ZERO
                } else {
                    BACKOFF
                };
                self.reopen_at = Instant::now() + backoff;
                false
            });
            if !has_records {
                self.pending.waker.wait(self.idle_timeout());
            }
        }
    }

    fn idle_timeout(&self) -> Duration {
        match (&self.sender, &self.listener) {
            // Never wait for zero time. The flush stays overdue during retriable errors, so the thread would spin.
            (Some(sender), Some(_)) if sender.has_unflushed => {
                (sender.next_flush.checked_duration_since(Instant::now())).unwrap_or(FLUSH_INTERVAL / 4)
            }
            _ => POLL_INTERVAL,
        }
    }

    fn step(&mut self) -> Result<bool> {
        let may_open = Instant::now() >= self.reopen_at;
        if self.listener.is_none() && may_open {
            self.listener = Some(ReplyConsumer::open(&*self.cluster, &self.replies, &self.pending)?);
        }
        // Without a consumer, replies would be missed, so no request is sent.
        if self.listener.is_none() {
            return Ok(false);
        }
        let has_records = use_or_drop(&mut self.listener, |listener| listener.step(&self.pending))?;
        if self.sender.is_none() && may_open {
            self.sender = Some(RequestProducer::open(&*self.cluster, &self.requests, &self.pending)?);
        }
        use_or_drop(&mut self.sender, |sender| sender.step(&self.pending))?;
        Ok(has_records)
    }
}

/// Calls `f` on the client, if there is one, and drops the client after an error that is not retriable.
fn use_or_drop<C, T: Default>(client: &mut Option<C>, f: impl FnOnce(&mut C) -> Polled<T>) -> Result<T> {
    match client.as_mut().map(f) {
        Some(Ok(result)) => Ok(result),
        Some(Err(error)) if error.class != ErrorClass::Retry => {
            *client = None;
            Err(error.into())
        }
        _ => Ok(T::default()),
    }
}
