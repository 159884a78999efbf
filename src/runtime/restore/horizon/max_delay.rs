//! Chooses `max_delay`. If the brokers set all timestamps, a slow producer cannot write an old one.

use std::time::Duration;

use super::REQUEST_TIMEOUT;
use crate::{
    cluster::Admin,
    dsl::{engine::Topology, topology::EventTime},
    runtime::{io::retry::is_transient, shared::topology::external_names},
};

/// The assumed bound on the skew between the clocks of the brokers.
const BROKER_MARGIN: Duration = Duration::from_millis(20);
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct MaxDelay {
    settings: EventTime,
    topics: Vec<String>,
    uses_broker_time: bool,
    check_at: Duration,
}

impl MaxDelay {
    pub(super) fn new(topology: &Topology) -> Self {
        Self {
            settings: topology.event_time(),
            topics: external_names(&topology.order_plan().sources).collect(),
            uses_broker_time: false,
            check_at: Duration::ZERO,
        }
    }

    pub(super) fn get(&self) -> Duration {
        match self.uses_broker_time {
            true => BROKER_MARGIN,
            false => self.settings.producer_delay(),
        }
    }

    pub(super) fn uses_broker_time(&self) -> bool {
        self.uses_broker_time
    }

    /// Returns whether an exact topology in strict order has less than the usual default. Polling would then add much
    /// to the wait, so threads wake each other. Replication could exceed it, so the horizon has the log end offsets.
    pub(super) fn is_short(&self) -> bool {
        self.settings.is_exact()
            && self.settings.ordering_slack() == Some(Duration::ZERO)
            && self.get() < EventTime::default().producer_delay()
    }

    /// Looks up the timestamp type of the topics, if that is due. An unknown type gives the longer delay.
    pub(super) fn check_topics(&mut self, admin: &mut dyn Admin, now: Duration) {
        if !self.settings.may_use_broker_time() || now < self.check_at {
            return;
        }
        let types = admin.topic_setting(&self.topics, "message.timestamp.type", REQUEST_TIMEOUT);
        self.check_at = match &types {
            Err(error) if is_transient(error.class) => now + super::REFRESH_INTERVAL,
            _ => now + CHECK_INTERVAL,
        };
        let uses_broker_time =
            types.is_ok_and(|types| types.iter().all(|kind| kind.as_deref() == Some("LogAppendTime")));
        if std::mem::replace(&mut self.uses_broker_time, uses_broker_time) != uses_broker_time {
            tracing::info!(
                log_append_time = uses_broker_time,
                "max_delay is {:?} for the timestamp type of the source topics",
                self.get()
            );
        }
    }
}
