//! Tells new instances when the application first saw its recent event times, so that they do not wait for a bound again.
//!
//! The ages are durations on the sender's monotonic clock. Whatever delays a report only lengthens the wait.

use std::{collections::BTreeMap, slice::from_ref, sync::Arc, time::Duration};

use millstream_core::internal::progress::{Age, HorizonMachine};

use super::{super::REQUEST_TIMEOUT, peers::HEARTBEAT_INTERVAL, reader::Reader, report::Report};
use crate::{
    clock::Now,
    cluster::{Admin, Isolation, Result, StartOffset, TopicPartition, internal::Waker},
    dsl::internal::manifest::progress_topic,
    runtime::shared::blueprint::Blueprint,
};

/// How many earlier reports an instance reads at its start. One in each heartbeat interval has ages.
const RECALLED_REPORTS: i64 = 500;

type Keys = BTreeMap<Arc<str>, u64>;

#[derive(Default)]
pub(super) struct Ages {
    /// When the topic needs them again.
    due_at: Duration,
    /// Until when the earlier reports are read, once that has begun.
    recall: Option<(Duration, Option<Reader>)>,
}

impl Ages {
    pub(super) fn on_new_peer(&mut self) {
        self.due_at = Duration::ZERO;
    }

    /// Returns the ages for the next report, unless a recent one has had some.
    pub(super) fn describe(&mut self, machine: &HorizonMachine, keys: &Keys, now: Duration) -> Option<(u64, Vec<Age>)> {
        let ages = (now >= self.due_at).then(|| machine.ages(now))??;
        self.due_at = now + HEARTBEAT_INTERVAL;
        Some((*keys.values().next()?, ages))
    }

    /// Passes the ages of a report to the machine, unless they are from before a reset or from another cluster.
    pub(super) fn take(&mut self, report: &mut Report, machine: &mut HorizonMachine, keys: &Keys, now: Now) {
        if let Some((_, ages)) = report
            .ages
            .take()
            .filter(|(key, _)| keys.values().any(|own| own == key))
        {
            machine.adopt(&ages, now);
            self.due_at = self.due_at.max(now.elapsed + HEARTBEAT_INTERVAL / 2);
        }
    }

    /// Reads the last reports from before the start, because no instance may be left to repeat them.
    pub(super) fn recall(
        &mut self,
        machine: &mut HorizonMachine,
        (b, admin, client_id, waker): (&Blueprint, &mut dyn Admin, &str, &Arc<dyn Waker>),
        keys: &Keys,
        now: Now,
    ) {
        let mut open = || -> Result<Reader> {
            let topic = TopicPartition::new(progress_topic(&b.config.application_id), 0);
            let bounds = admin.offsets(from_ref(&topic), Isolation::ReadUncommitted, REQUEST_TIMEOUT)?;
            let start = bounds
                .first()
                .map_or(0, |(first, end)| (end - RECALLED_REPORTS).max(*first));
            Reader::open(b, (client_id, waker), &topic.topic, StartOffset::At(start))
        };
        // After a failure, the instance waits as at a first start.
        let (until, reader) = (self.recall).get_or_insert_with(|| {
            let reader = machine.ages(now.elapsed).and_then(|_| open().ok());
            (now.elapsed + HEARTBEAT_INTERVAL, reader)
        });
        let reports = reader.as_mut().and_then(|reader| reader.receive::<Report>().ok());
        reader.take_if(|_| reports.is_none() || now.elapsed >= *until);
        for mut report in reports.into_iter().flatten() {
            self.take(&mut report, machine, keys, now);
        }
    }
}
