//! Reads the progress topic from its end, and writes to it outside any transaction, so that its failures abort no work.
//!
//! An instance waits for its own report to return before it sends the next. That proves that the topic works both ways.

use std::{sync::Arc, time::Duration};

use super::report::{Report, Topics};
use crate::{
    clock::Now,
    cluster::{
        Admin, ClusterError, Consumer, ConsumerConfig, ErrorClass, Fetched, Isolation, Producer, ProducerConfig,
        ProducerRecord, Result, StartOffset, Stopwatch, TopicPartition, Waker,
    },
    dsl::engine::repeats,
    runtime::{
        hash,
        shared::blueprint::Blueprint,
        topics::{self, Topic},
    },
};

pub(super) const RETURN_TIMEOUT: Duration = Duration::from_secs(10);
const BATCH_RECORDS: usize = 1_000;

#[derive(Clone, Copy, PartialEq)]
enum Phase {
    /// The consumer is looking for the end of the topic.
    Seeking,
    /// A report has not returned yet.
    Sending,
    Ready,
}

pub(super) struct Channel {
    partition: TopicPartition,
    consumer: Box<dyn Consumer>,
    producer: Box<dyn Producer>,
    sender: u64,
    phase: Phase,
    sent_at: Duration,
    delays: Stopwatch,
    /// The time that quotas had cost at `sent_at`.
    throttled: Duration,
}

impl Channel {
    /// Creates the topic if it is missing.
    pub(super) fn open(
        b: &Blueprint,
        admin: &mut dyn Admin,
        client_id: &str,
        waker: &Arc<dyn Waker>,
        now: Now,
    ) -> Result<Self> {
        let topic = Topic::progress(&b.config);
        let partition = TopicPartition::new(topic.name().as_str(), 0);
        topics::create(admin, &[topic])?;
        let config = ConsumerConfig::new(client_id, Isolation::ReadUncommitted);
        let mut consumer = b
            .cluster
            .consumer_of(&b.config.application_id, &config, waker.clone())?;
        consumer.assign(&partition, StartOffset::Latest)?;
        let config = ProducerConfig::new(client_id, None, b.config.transaction_timeout);
        Ok(Self {
            partition,
            consumer,
            producer: b.cluster.producer(&config, waker.clone())?,
            sender: hash((b.engine.process_id(), now.wall_ms, now.elapsed)),
            phase: Phase::Seeking,
            sent_at: now.elapsed,
            delays: b.cluster.throttling().stopwatch(),
            throttled: Duration::ZERO,
        })
    }

    /// Returns when the last report was sent, once it has returned.
    pub(super) fn ready_since(&self) -> Option<Duration> {
        (self.phase == Phase::Ready).then_some(self.sent_at)
    }

    /// Returns the reports that have arrived, including the instance's own. After an error, open another channel.
    pub(super) fn receive(&mut self, now: Duration) -> Result<Vec<Report>> {
        unless_retriable(self.producer.serve())?;
        unless_retriable(self.consumer.serve())?;
        let mut reports = Vec::<Report>::new();
        while let Some(fetched) = unless_retriable(self.consumer.fetch(&self.partition, BATCH_RECORDS))? {
            // An unknown sender makes the other instances repeat their reports, which the consumer can no longer miss.
            if self.phase == Phase::Seeking && !matches!(fetched, Fetched::Nothing) {
                self.send(-1, Topics::new(), now)?;
            }
            let Fetched::Records(batch) = fetched else { break };
            for record in (0..batch.len()).map(|n| batch.get(n)) {
                match serde_json::from_slice(record.value.unwrap_or_default()) {
                    Ok(report) => reports.push(report),
                    Err(_) => repeats::warn(
                        "another producer wrote to the progress topic; its records are ignored",
                        format!("{}, offset {}", self.partition.topic, record.offset),
                    ),
                }
            }
        }
        if reports.iter().any(|report| report.sender == self.sender) {
            self.phase = Phase::Ready;
        }
        let timeout = || RETURN_TIMEOUT + self.delays.throttled().saturating_sub(self.throttled);
        if self.phase != Phase::Ready && now > self.sent_at + timeout() {
            let message = format!("a report could not be written and read back within {RETURN_TIMEOUT:?}");
            return Err(ClusterError::new(ErrorClass::Retry, 0, message));
        }
        Ok(reports)
    }

    pub(super) fn send(&mut self, seen_ms: i64, topics: Topics, now: Duration) -> Result<()> {
        (self.phase, self.sent_at, self.throttled) = (Phase::Sending, now, self.delays.throttled());
        let sender = self.sender;
        let value = serde_json::to_vec(&Report {
            sender,
            seen_ms,
            topics,
        });
        let value = value.map_err(|error| ClusterError::new(ErrorClass::Fatal, 0, error.to_string()))?;
        let topic = self.producer.topic(&self.partition.topic)?;
        self.producer.partition_count(topic)?;
        // With a key, a topic that an administrator has made compacted works too.
        let key = sender.to_string();
        self.producer
            .send(&ProducerRecord::new(topic, 0, Some(key.as_bytes()), Some(&value)))?;
        unless_retriable(self.producer.poll_flush()).map(drop)
    }
}

fn unless_retriable<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.class == ErrorClass::Retry && !error.is_unknown_topic() => Ok(None),
        result => result.map(Some),
    }
}
