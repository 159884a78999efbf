//! Reads the progress topic from its end, and writes to it outside any transaction, so that its failures abort no work.
//!
//! An instance waits for its own report to return before it sends the next. That proves that the topic works both ways.

use std::{sync::Arc, time::Duration};

use super::{
    reader::{Reader, unless_retriable},
    report::Report,
};
use crate::{
    clock::Now,
    cluster::{
        Admin, ClusterError, ErrorClass, Result, StartOffset,
        internal::{Producer, ProducerConfig, ProducerRecord, Stopwatch, Waker},
    },
    runtime::{
        hash,
        shared::blueprint::Blueprint,
        topics::{self, Topic},
    },
};

pub(super) const RETURN_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, PartialEq)]
enum Phase {
    /// The consumer is looking for the end of the topic.
    Seeking,
    /// A report has not returned yet.
    Sending,
    Ready,
}

pub(super) struct Channel {
    reader: Reader,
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
        (client_id, waker): (&str, &Arc<dyn Waker>),
        now: Now,
    ) -> Result<Self> {
        let topic = Topic::progress(&b.config.application_id, &b.config);
        let name = topic.name().clone();
        topics::create(admin, &[topic])?;
        let config = ProducerConfig::new(client_id, None, b.config.transaction_timeout);
        Ok(Self {
            reader: Reader::open(b, (client_id, waker), &name, StartOffset::Latest)?,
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
        let reports = self.reader.receive::<Report>()?;
        // An unknown sender makes the other instances repeat their reports, which the consumer can no longer miss.
        if self.phase == Phase::Seeking && self.reader.has_position {
            self.send(Report::EMPTY, now)?;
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

    pub(super) fn send(&mut self, report: Report, now: Duration) -> Result<()> {
        (self.phase, self.sent_at, self.throttled) = (Phase::Sending, now, self.delays.throttled());
        let sender = self.sender;
        write(
            self.producer.as_mut(),
            &self.reader.partition.topic,
            &Report { sender, ..report },
        )?;
        unless_retriable(self.producer.poll_flush()).map(drop)
    }
}

pub(super) fn write(producer: &mut dyn Producer, topic: &str, report: &Report) -> Result<()> {
    let value = serde_json::to_vec(report);
    let value = value.map_err(|error| ClusterError::new(ErrorClass::Fatal, 0, error.to_string()))?;
    let topic = producer.topic(topic)?;
    producer.partition_count(topic)?;
    // With a key, a topic that an administrator has made compacted works too.
    let key = report.sender.to_string();
    (producer.send(&ProducerRecord::new(topic, 0, Some(key.as_bytes()), Some(&value)))).map(drop)
}
