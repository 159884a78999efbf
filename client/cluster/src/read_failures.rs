//! The partitions that the consumers of an instance cannot read.
//!
//! A consumer repeats its report for as long as the failure lasts, and a report that is not repeated expires. Closing
//! a task or a consumer therefore needs no cleanup. A report also survives a brief unassignment, so the duration of a
//! failure is not reset if the partition is reassigned after each error.
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use crate::{ClusterError, TopicPartition};

/// How often a consumer repeats its reports.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest failure that is shown. Shorter interruptions, such as a leader change, are routine.
const MIN_REPORTED_DURATION: Duration = Duration::from_secs(10);
/// How long a report remains valid if it is not repeated.
const EXPIRY: Duration = Duration::from_secs(15);

/// A source, changelog or global partition that cannot be read. The instance keeps retrying.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UnreadablePartition {
    /// The partition.
    pub partition: TopicPartition,
    /// How long reads have been failing.
    pub lasting: Duration,
    /// Why the last attempt failed.
    pub last_error: String,
}

#[derive(Debug)]
struct Failure {
    since: Instant,
    reported: Instant,
    error: String,
}

/// The current read failures. Consumers write them; metrics and stall detection read them.
#[derive(Clone, Debug, Default)]
pub struct ReadFailures(Arc<Mutex<BTreeMap<TopicPartition, Failure>>>);

impl ReadFailures {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<TopicPartition, Failure>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reports that the partition has been unreadable from `since` until `now`.
    pub fn failed(&self, partition: &TopicPartition, error: &str, since: Instant, now: Instant) {
        let mut failures = self.lock();
        let earlier = failures
            .get(partition)
            .filter(|earlier| now < earlier.reported + EXPIRY);
        let failure = Failure {
            since: earlier.map_or(since, |earlier| earlier.since.min(since)),
            reported: now,
            error: error.to_owned(),
        };
        failures.insert(partition.clone(), failure);
    }

    /// Reports a failed offset lookup, if the source of `error` is a `ClusterError` that names a partition.
    ///
    /// This covers a changelog without a leader. The lookup of its end offset fails before the partition is assigned,
    /// so no consumer would report it.
    pub fn lookup_failed(&self, error: &dyn std::error::Error, lasting: Duration) {
        if let Some(cause) = error.source().and_then(|cause| cause.downcast_ref::<ClusterError>())
            && let Some(partition) = &cause.partition
        {
            let now = Instant::now();
            self.failed(partition, &cause.message, now.checked_sub(lasting).unwrap_or(now), now);
        }
    }

    /// Withdraws the report about the partition.
    pub fn recovered(&self, partition: &TopicPartition) {
        self.lock().remove(partition);
    }

    /// Returns the partitions that have been failing for longer than a routine interruption.
    pub fn unreadable(&self, now: Instant) -> Vec<UnreadablePartition> {
        let mut failures = self.lock();
        failures.retain(|_, failure| now < failure.reported + EXPIRY);
        let all = failures.iter().map(|(partition, failure)| UnreadablePartition {
            partition: partition.clone(),
            lasting: failure.reported.saturating_duration_since(failure.since),
            last_error: failure.error.clone(),
        });
        all.filter(|unreadable| unreadable.lasting >= MIN_REPORTED_DURATION)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_duration_accumulates_until_expiry_or_recovery() {
        let (failures, start) = (ReadFailures::default(), Instant::now());
        let partition = TopicPartition::new("orders", 3);
        let at = |seconds| start + Duration::from_secs(seconds);
        let fail = |error, seconds| failures.failed(&partition, error, at(seconds), at(seconds));
        let shown = |seconds| {
            failures
                .unreadable(at(seconds))
                .pop()
                .map(|one| (one.lasting.as_secs(), one.last_error))
        };
        fail("first", 0);
        assert_eq!(shown(11), None, "one failure is routine");
        fail("second", 12);
        assert_eq!(shown(13), Some((12, "second".into())));
        assert_eq!(shown(30), None, "the partition is not read any more");
        failures.failed(&partition, "third", at(40), at(60));
        assert_eq!(shown(60), Some((20, "third".into())));
        failures.recovered(&partition);
        assert_eq!(shown(60), None);
    }
}
