//! What the settings of a topic demand of a record. Every writer checks this before sending, because a broker's rejection
//! arrives late, and fails the other records of its batch and its transaction too.
use std::time::Duration;

use super::{
    Producer, ProducerRecord, RecordSize,
    codes::{INVALID_RECORD, INVALID_TIMESTAMP},
};
use crate::{Admin, ClusterError, ErrorClass, Result};

const SETTINGS: [&str; 7] = [
    "cleanup.policy",
    "max.message.bytes",
    "message.timestamp.type",
    "message.timestamp.before.max.ms",
    "message.timestamp.after.max.ms",
    "message.timestamp.difference.max.ms",
    "retention.ms",
];

/// The limits of a topic. `None` is no limit, so the default accepts and keeps everything.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TopicRules {
    pub max_bytes: Option<usize>,
    pub needs_key: bool,
    /// How far a timestamp may be behind the broker's clock.
    pub before_ms: Option<i64>,
    pub after_ms: Option<i64>,
    /// The age of its timestamp at which a record can be deleted.
    pub retention_ms: Option<i64>,
}

impl TopicRules {
    /// Kafka's default for `retention.ms`.
    pub const DEFAULT_RETENTION_MS: i64 = 7 * 24 * 3_600_000;
    /// The broker's clock may differ, so a timestamp that exceeds a bound by less is left to the broker.
    pub const CLOCK_MARGIN_MS: i64 = 60_000;

    /// Returns `None` if the settings cannot be read, as without the ACL `DESCRIBE_CONFIGS`. Fails only if a retry can help.
    pub fn read(admin: &mut dyn Admin, topic: &str, timeout: Duration) -> Result<Option<Self>> {
        match admin.topic_settings(topic, &SETTINGS, timeout) {
            Err(error) if error.class == ErrorClass::Fatal => Ok(None),
            values => Ok(Self::parse(&values?)),
        }
    }

    fn parse(values: &[Option<String>]) -> Option<Self> {
        let [policy, bytes, timestamps, before, after, difference, retention] = values else {
            return None;
        };
        let policy = policy.as_deref()?;
        let number = |value: &Option<String>| value.as_deref()?.parse::<i64>().ok();
        // With the broker's time, the timestamp of a producer is neither checked nor kept.
        let keeps_timestamps = timestamps.as_deref() != Some("LogAppendTime");
        let limit = |ms: &i64| keeps_timestamps && (0..i64::MAX).contains(ms);
        // Kafka 3 applies the older setting wherever a newer one has its default.
        let bound = |own| number(own).filter(limit).or(number(difference).filter(limit));
        let retention_ms = number(retention).unwrap_or(Self::DEFAULT_RETENTION_MS);
        Some(Self {
            max_bytes: number(bytes).and_then(|bytes| bytes.try_into().ok()),
            needs_key: policy.contains("compact"),
            before_ms: bound(before),
            after_ms: bound(after),
            retention_ms: Some(retention_ms).filter(|ms| limit(ms) && policy.contains("delete")),
        })
    }

    /// Fails with `Refused` if the topic rejects the record for its key or its timestamp.
    pub fn check_content(&self, topic: &str, has_key: bool, timestamp: Option<i64>, now_ms: i64) -> Result<()> {
        if self.needs_key && !has_key {
            let message = format!("the compacted topic {topic} accepts no record without a key (INVALID_RECORD)");
            return Err(ClusterError::new(ErrorClass::Refused, INVALID_RECORD, message));
        }
        let Some(timestamp) = timestamp else { return Ok(()) };
        let age_ms = now_ms.saturating_sub(timestamp);
        let (side, excess_ms, bound) = match age_ms > 0 {
            true => ("before", age_ms, self.before_ms),
            false => ("after", age_ms.saturating_neg(), self.after_ms),
        };
        let Some(ms) = bound.filter(|ms| excess_ms > ms.saturating_add(Self::CLOCK_MARGIN_MS)) else {
            return Ok(());
        };
        let message = format!(
            "the timestamp {timestamp} exceeds message.timestamp.{side}.max.ms of topic {topic}, {ms} ms (INVALID_TIMESTAMP)"
        );
        Err(ClusterError::new(ErrorClass::Refused, INVALID_TIMESTAMP, message))
    }

    /// Fails with `Refused` if the record is too large for the topic or the producer. Returns its compressed size, which may be
    /// left out if it is at most `above` bytes.
    pub fn check_size(
        &self,
        topic: &str,
        record: &ProducerRecord<'_>,
        above: usize,
        producer: &mut dyn Producer,
    ) -> Result<Option<usize>> {
        let limit = self.max_bytes.unwrap_or(usize::MAX);
        match producer.measure(record, above.min(limit))? {
            Some(RecordSize::Exact(bytes)) if bytes > limit => {
                let limit = format!("max.message.bytes of topic {topic}, {limit} bytes");
                Err(ClusterError::too_large(bytes, &limit))
            }
            Some(RecordSize::Exact(bytes) | RecordSize::Estimated(bytes)) => Ok(Some(bytes)),
            None => Ok(None),
        }
    }

    /// Fails with `Refused` if the topic or the producer rejects the record.
    pub fn check(
        &self,
        topic: &str,
        record: &ProducerRecord<'_>,
        now_ms: i64,
        producer: &mut dyn Producer,
    ) -> Result<()> {
        self.check_content(topic, record.key.is_some(), record.timestamp, now_ms)?;
        self.check_size(topic, record, usize::MAX, producer).map(drop)
    }

    /// Whether retention can delete a record with this timestamp as soon as it is written.
    pub fn is_expired(&self, timestamp: i64, now_ms: i64) -> bool {
        self.retention_ms
            .is_some_and(|ms| now_ms.saturating_sub(timestamp) > ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;
    const NOW: i64 = 1_000 * HOUR;

    fn rules(settings: &[(&str, &str)]) -> Option<TopicRules> {
        let value = |name: &str| settings.iter().find(|(own, _)| name.ends_with(own));
        TopicRules::parse(&SETTINGS.map(|name| value(name).map(|(_, value)| (*value).to_owned())))
    }

    fn code(rules: TopicRules, has_key: bool, timestamp: i64) -> i32 {
        let checked = rules.check_content("t", has_key, Some(timestamp), NOW);
        checked.map_or_else(|error| error.code, |()| 0)
    }

    #[test]
    fn a_topic_without_a_policy_is_unreadable() {
        assert_eq!(rules(&[]), None);
    }

    #[test]
    fn only_a_policy_that_deletes_by_the_producers_time_has_a_retention() {
        let retention = |settings: &[(&str, &str)]| rules(settings).unwrap().retention_ms;
        assert_eq!(retention(&[("policy", "delete")]), Some(168 * HOUR));
        assert_eq!(
            retention(&[("policy", "compact,delete"), ("retention.ms", "5")]),
            Some(5)
        );
        assert_eq!(retention(&[("policy", "compact"), ("retention.ms", "5")]), None);
        assert_eq!(retention(&[("policy", "delete"), ("retention.ms", "-1")]), None);
        assert_eq!(retention(&[("policy", "delete"), ("type", "LogAppendTime")]), None);
    }

    #[test]
    fn a_compacted_topic_needs_a_key() {
        let compacted = rules(&[("policy", "compact,delete")]).unwrap();
        assert_eq!([true, false].map(|key| code(compacted, key, NOW)), [0, INVALID_RECORD]);
        assert_eq!(code(rules(&[("policy", "delete")]).unwrap(), false, NOW), 0);
    }

    #[test]
    fn a_timestamp_near_a_bound_is_left_to_the_broker() {
        let unlimited = i64::MAX.to_string();
        let newer = [("before.max.ms", "3600000"), ("after.max.ms", "3600000")];
        let older = [("before.max.ms", &*unlimited), ("difference.max.ms", "3600000")];
        for bounds in [newer, older] {
            let settings = [&[("policy", "delete")], &bounds[..]].concat();
            let (bounded, edge) = (rules(&settings).unwrap(), HOUR + TopicRules::CLOCK_MARGIN_MS);
            for time in [NOW - edge, NOW, NOW + edge] {
                assert_eq!(code(bounded, true, time), 0);
            }
            for time in [i64::MIN, NOW - edge - 1, NOW + edge + 1, i64::MAX] {
                assert_eq!(code(bounded, true, time), INVALID_TIMESTAMP);
            }
            let stamped = rules(&[&settings[..], &[("type", "LogAppendTime")]].concat());
            assert_eq!(code(stamped.unwrap(), true, 0), 0);
        }
    }
}
