//! The rules of a topic that a broker's rejection has shown, where the topic's settings have not.

use crate::cluster::{
    ClusterError, ErrorClass, Result,
    internal::{
        RefusedRecord, TopicRules,
        codes::{INVALID_RECORD, INVALID_TIMESTAMP},
    },
};

/// Kafka's words for a null key in a compacted topic. A broker's plug-in can use the same error code for any other reason.
const LACKS_KEY: &str = "without key";

#[derive(Default)]
pub(super) struct InferredRules {
    pub(super) needs_key: bool,
    /// The latest timestamp that was too old.
    too_old: Option<i64>,
    /// A timestamp that was too far ahead, and how far.
    too_new: Option<(i64, i64)>,
    /// Why nothing can be written to the topic.
    pub(super) denial: Option<ClusterError>,
}

impl InferredRules {
    pub(super) fn has_bounds(&self) -> bool {
        self.too_old.is_some() || self.too_new.is_some()
    }

    /// Returns whether the rejection cannot recur. A timestamp can, because output that differs on each attempt may get one
    /// that is slightly closer to the bound.
    pub(super) fn learn(&mut self, error: &ClusterError, rejected: &[RefusedRecord], now_ms: i64) -> bool {
        if error.code == INVALID_RECORD && error.message.contains(LACKS_KEY) {
            return !std::mem::replace(&mut self.needs_key, true);
        }
        let causes = rejected.iter().filter(|r| r.certain && error.code == INVALID_TIMESTAMP);
        for time in causes.filter_map(|record| record.print.timestamp()) {
            // Closer to the present, the broker's clock decides which of the two bounds it was.
            let ahead_ms = time.saturating_sub(now_ms);
            if ahead_ms < -TopicRules::CLOCK_MARGIN_MS {
                self.too_old = self.too_old.max(Some(time));
            } else if ahead_ms > TopicRules::CLOCK_MARGIN_MS && self.too_new.is_none_or(|(_, ms)| ahead_ms < ms) {
                self.too_new = Some((time, ahead_ms));
            }
        }
        false
    }

    pub(super) fn check(&self, topic: &str, has_key: bool, timestamp: Option<i64>, now_ms: i64) -> Result<()> {
        let of_key = TopicRules {
            needs_key: self.needs_key,
            ..TopicRules::default()
        };
        of_key.check_content(topic, has_key, None, now_ms)?;
        let Some(time) = timestamp else { return Ok(()) };
        // The broker has seen the rejected timestamp a moment before `learn`, when it was further ahead.
        let is_too_new = |(rejected, ahead_ms): (i64, i64)| {
            time == rejected || time.saturating_sub(now_ms) > ahead_ms.saturating_add(TopicRules::CLOCK_MARGIN_MS)
        };
        let side = match self.too_old {
            Some(rejected) if time <= rejected => "before",
            _ if self.too_new.is_some_and(is_too_new) => "after",
            _ => return Ok(()),
        };
        let message = format!(
            "the timestamp {time} exceeds message.timestamp.{side}.max.ms of topic {topic}, which has rejected such a \
             timestamp (INVALID_TIMESTAMP)"
        );
        Err(ClusterError::new(ErrorClass::Refused, INVALID_TIMESTAMP, message))
    }
}
