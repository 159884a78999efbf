//! Finds the records that a topic would reject or expire, without sending them.
use millstream::{
    cluster::{Admin, Cluster, ErrorClass},
    internal::cluster::{
        Producer, ProducerConfig, ProducerRecord, TopicHandle, TopicRules,
        codes::{INVALID_RECORD, INVALID_TIMESTAMP},
    },
};

use crate::{
    admin::{CLIENT_ID, REQUEST_TIMEOUT},
    failure::Result,
    moment::format_time,
    waker::ThreadWaker,
};

pub(crate) struct TopicLimits<'a> {
    /// It knows the codec and `max.request.size`.
    producer: Box<dyn Producer>,
    topic: &'a str,
    handle: TopicHandle,
    rules: TopicRules,
    /// A principal with the ACL `WRITE` may lack `DESCRIBE_CONFIGS`.
    are_rules_known: bool,
    now: i64,
}

impl<'a> TopicLimits<'a> {
    pub(crate) fn read(cluster: &dyn Cluster, admin: &mut dyn Admin, topic: &'a str, now: i64) -> Result<Self> {
        let rules = TopicRules::read(admin, topic, REQUEST_TIMEOUT)?;
        let config = ProducerConfig::new(CLIENT_ID, None, REQUEST_TIMEOUT);
        let mut producer = cluster.producer(&config, ThreadWaker::for_current_thread())?;
        Ok(Self {
            handle: producer.topic(topic)?,
            producer,
            topic,
            rules: rules.unwrap_or(TopicRules {
                retention_ms: Some(TopicRules::DEFAULT_RETENTION_MS),
                ..TopicRules::default()
            }),
            are_rules_known: rules.is_some(),
            now,
        })
    }

    pub(crate) fn is_expired(&self, timestamp: i64) -> bool {
        self.rules.is_expired(timestamp, self.now)
    }

    pub(crate) fn describe_retention(&self) -> String {
        match self.rules.retention_ms.filter(|_| self.are_rules_known) {
            Some(ms) => format!(
                "the topic's retention, which begins at {}",
                format_time(self.now.saturating_sub(ms))
            ),
            None => {
                "Kafka's default retention of a week (reading the topic's own needs the ACL DESCRIBE_CONFIGS)".into()
            }
        }
    }

    /// Returns why the record would be rejected, and what to do.
    pub(crate) fn objection(&mut self, key: Option<&str>, value: &str, timestamp: i64) -> Result<Option<String>> {
        let record = ProducerRecord::new(self.handle, 0, key.map(str::as_bytes), Some(value.as_bytes()));
        let rejection = match self.rules.check(
            self.topic,
            &record.with_timestamp(timestamp),
            self.now,
            &mut *self.producer,
        ) {
            Err(error) if error.class == ErrorClass::Refused => error,
            checked => return Ok(checked.map(|()| None)?),
        };
        let advice = match rejection.code {
            INVALID_RECORD => "give each row one, with --key or -K",
            INVALID_TIMESTAMP => "correct the time, or raise that limit",
            _ => "shorten the row, or raise that limit",
        };
        Ok(Some(format!("{}; {advice}", rejection.message)))
    }
}
