//! Finds out whether the brokers set the timestamps of all source topics, which shortens `max_delay`.

use std::time::Duration;

use millstream_core::internal::progress::max_delay;

use super::REQUEST_TIMEOUT;
use crate::{
    cluster::{self, Admin},
    dsl::topology::{EventTime, Topology},
    runtime::{io::retry::is_transient, shared::topology::external_names},
};

const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// What the source topics promise about their timestamps.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Timestamps {
    /// The producers set them, or their type is unknown.
    Unbounded,
    /// A broker takes the time before it recompresses a batch, which can take longer than the margin.
    Recompressed,
    /// Other brokers may take the time before replication, and report no record until it is replicated.
    OtherBrokers,
    WithinMargin,
}

pub(super) struct TimestampCheck {
    settings: EventTime,
    topics: Vec<String>,
    timestamps: Timestamps,
    check_at: Duration,
}

impl TimestampCheck {
    pub(super) fn new(topology: &Topology) -> Self {
        Self {
            settings: topology.event_time(),
            topics: external_names(&topology.plan().order_plan().sources).collect(),
            timestamps: Timestamps::Unbounded,
            check_at: Duration::ZERO,
        }
    }

    /// Looks up the settings of the topics, if that is due. Whatever is unknown gives the longer delay.
    pub(super) fn uses_broker_time(&mut self, admin: &mut dyn Admin, now: Duration) -> bool {
        if self.settings.may_use_broker_time() && now >= self.check_at {
            self.check(admin, now);
        }
        self.timestamps == Timestamps::WithinMargin
    }

    fn check(&mut self, admin: &mut dyn Admin, now: Duration) {
        let found = self.look_up(admin);
        self.check_at = match &found {
            Err(error) if is_transient(error.class) => now + super::REFRESH_INTERVAL,
            _ => now + CHECK_INTERVAL,
        };
        let timestamps = found.unwrap_or(Timestamps::Unbounded);
        if std::mem::replace(&mut self.timestamps, timestamps) == timestamps {
            return;
        }
        let reason = match timestamps {
            Timestamps::Unbounded => "because not all source topics are known to have LogAppendTime",
            Timestamps::Recompressed => {
                "despite LogAppendTime, because the brokers may recompress records after they have set the timestamp; \
                 set compression.type=producer on the source topics, or choose EventTime::max_delay"
            }
            Timestamps::OtherBrokers => {
                "despite LogAppendTime, because the brokers do not appear to be Apache Kafka; set EventTime::max_delay \
                 to shorten it, but not below the time that they take to replicate a record"
            }
            Timestamps::WithinMargin => "for the timestamp type of the source topics",
        };
        let log_append_time = timestamps != Timestamps::Unbounded;
        let delay = max_delay(self.settings, timestamps == Timestamps::WithinMargin);
        tracing::info!(log_append_time, "max_delay is {delay:?} {reason}");
    }

    fn look_up(&self, admin: &mut dyn Admin) -> cluster::Result<Timestamps> {
        let mut all_have = |name: &str, wanted: fn(&str) -> bool| -> cluster::Result<bool> {
            let values = admin.topic_setting(&self.topics, name, REQUEST_TIMEOUT)?;
            Ok(values.iter().all(|value| value.as_deref().is_some_and(wanted)))
        };
        if !all_have("message.timestamp.type", |kind| kind == "LogAppendTime")? {
            return Ok(Timestamps::Unbounded);
        }
        let keeps_batches = all_have("compression.type", |codec| codec == "producer")?;
        // No request names the product. Apache Kafka has a setting for the index of its log files, and a UUID as its cluster ID.
        let is_apache_kafka = all_have("index.interval.bytes", |_| true)?
            && admin.cluster_id(REQUEST_TIMEOUT)?.is_some_and(|id| is_uuid(&id));
        Ok(match (is_apache_kafka, keeps_batches) {
            (false, _) => Timestamps::OtherBrokers,
            (true, false) => Timestamps::Recompressed,
            (true, true) => Timestamps::WithinMargin,
        })
    }
}

/// Kafka writes a UUID in base64, and the in-process cluster in hexadecimal.
fn is_uuid(id: &str) -> bool {
    let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    (id.len() == 22 && id.bytes().all(is_base64)) || uuid::Uuid::try_parse(id).is_ok()
}
