//! Deletes processed records from repartition topics and from the history topics of a warm start. These topics have
//! unlimited retention, and would otherwise fill the brokers' disks.
//!
//! It purges only the topology's own topics, and only up to offsets that this instance has committed.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use super::{PeriodicTimer, REQUEST_TIMEOUT};
use crate::{
    cluster::{
        Admin, ClusterError, TopicPartition,
        internal::codes::{OFFSET_OUT_OF_RANGE, UNSUPPORTED_VERSION},
    },
    dsl::{internal::IntoOrdered, topology::Topology},
    runtime::{
        Next,
        io::retry::{AUTHORIZATION_ERRORS, is_transient},
        shared::topology::repartition_topics,
    },
};

type Offsets = BTreeMap<TopicPartition, i64>;

/// The offsets that the stream threads have committed for repartition topics.
#[derive(Debug, Default)]
pub(crate) struct PurgeableOffsets {
    topics: BTreeSet<Arc<str>>,
    committed: Mutex<Offsets>,
}

impl PurgeableOffsets {
    pub(crate) fn new(topology: &Topology, application_id: &str) -> Self {
        Self {
            topics: repartition_topics(topology, application_id)
                .chain(topology.plan().history_plan().history_topics(application_id))
                .map(Arc::from)
                .into_set(),
            committed: Mutex::default(),
        }
    }

    /// Records a committed offset, if it belongs to a repartition topic.
    pub(crate) fn record_commit(&self, partition: &TopicPartition, offset: i64) {
        if self.topics.contains(&partition.topic) {
            self.lock().insert(partition.clone(), offset);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Offsets> {
        self.committed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take(&self) -> Offsets {
        std::mem::take(&mut *self.lock())
    }

    /// Returns offsets to the map after a failed purge, unless newer offsets have been committed since.
    fn put_back(&self, offsets: Offsets) {
        let mut committed = self.lock();
        for (partition, offset) in offsets {
            committed.entry(partition).or_insert(offset);
        }
    }
}

pub(super) struct Purge {
    processed: Arc<PurgeableOffsets>,
    timer: PeriodicTimer,
    /// Whether a permanent failure has been logged.
    has_warned: bool,
    /// Whether the cluster lacks DeleteRecords.
    is_unsupported: bool,
}

impl Purge {
    pub(super) fn new(processed: Arc<PurgeableOffsets>, interval: Duration) -> Self {
        Self {
            processed,
            timer: PeriodicTimer::new(interval),
            has_warned: false,
            is_unsupported: false,
        }
    }

    pub(super) fn step(&mut self, admin: &mut dyn Admin, now: Duration) -> Next {
        if !self.timer.is_due(now) {
            return self.timer.next();
        }
        let mut by_topic: BTreeMap<Arc<str>, Offsets> = BTreeMap::new();
        for (partition, offset) in self.processed.take() {
            by_topic
                .entry(partition.topic.clone())
                .or_default()
                .insert(partition, offset);
        }
        for (topic, offsets) in by_topic {
            self.purge(&topic, offsets, admin);
        }
        self.timer.next()
    }

    fn purge(&mut self, topic: &str, offsets: Offsets, admin: &mut dyn Admin) {
        if self.is_unsupported {
            return;
        }
        let below: Vec<(TopicPartition, i64)> = offsets.iter().map(|(p, o)| (p.clone(), *o)).collect();
        match admin.delete_records(&below, REQUEST_TIMEOUT) {
            Ok(()) => tracing::debug!(topic, "processed records were deleted"),
            // The topic was recreated. The next commit reports an offset of the new topic.
            Err(e) if e.code == OFFSET_OUT_OF_RANGE || e.is_unknown_topic() => {
                tracing::debug!(topic, error = %e, "nothing to delete");
            }
            Err(error) if error.code == UNSUPPORTED_VERSION => {
                self.is_unsupported = true;
                tracing::warn!(
                    %error,
                    "the cluster does not offer DeleteRecords, so processed records stay in repartition and history \
                     topics; limit their size with a retention.ms that no backlog reaches"
                );
            }
            Err(e) => {
                self.processed.put_back(offsets);
                self.log_failure(topic, &e);
            }
        }
    }

    /// Logs a failed purge. It warns only once, because the usual cause is a missing ACL, and the application keeps
    /// working without purging.
    fn log_failure(&mut self, topic: &str, error: &ClusterError) {
        if is_transient(error.class) || std::mem::replace(&mut self.has_warned, true) {
            tracing::debug!(topic, %error, "processed records could not be deleted; retrying later");
            return;
        }
        let advice = match AUTHORIZATION_ERRORS.contains(&error.code) {
            true => ": the application needs the DELETE ACL on these topics",
            false => "",
        };
        tracing::warn!(
            topic, %error,
            "processed records of repartition topics cannot be deleted and stay on the brokers{advice}"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::{ErrorClass, Isolation, Result, TopicId, TopicInfo};

    fn at(topic: &str) -> TopicPartition {
        TopicPartition::new(topic, 0)
    }

    /// Counts the attempts to delete records, which fail with this code.
    struct Failing(i32, u32);

    impl Admin for Failing {
        fn delete_records(&mut self, _: &[(TopicPartition, i64)], _: Duration) -> Result<()> {
            self.1 += 1;
            Err(ClusterError::new(ErrorClass::Fatal, self.0, "deleting records"))
        }
        fn partition_counts(&mut self, _: &[String], _: Duration) -> Result<Vec<(String, i32)>> {
            unreachable!()
        }
        fn cluster_id(&mut self, _: Duration) -> Result<Option<String>> {
            unreachable!()
        }
        fn topics(&mut self, _: Duration) -> Result<Vec<String>> {
            unreachable!()
        }
        fn topic_ids(&mut self, _: &[String], _: Duration) -> Result<Vec<Option<TopicId>>> {
            unreachable!()
        }
        fn topic_setting(&mut self, _: &[String], _: &str, _: Duration) -> Result<Vec<Option<String>>> {
            unreachable!()
        }
        fn set_topic_configs(&mut self, _: &str, _: &[(String, String)], _: Duration) -> Result<()> {
            unreachable!()
        }
        fn create_topics(&mut self, _: &[TopicInfo], _: Duration) -> Result<()> {
            unreachable!()
        }
        fn delete_topics(&mut self, _: &[String], _: Duration) -> Result<()> {
            unreachable!()
        }
        fn offsets(&mut self, _: &[TopicPartition], _: Isolation, _: Duration) -> Result<Vec<(i64, i64)>> {
            unreachable!()
        }
        fn offsets_since(&mut self, _: &[TopicPartition], _: i64, _: Duration) -> Result<Vec<Option<i64>>> {
            unreachable!()
        }
    }

    #[test]
    fn a_missing_acl_is_retried_but_a_missing_request_is_not() {
        let attempts = [AUTHORIZATION_ERRORS[0], UNSUPPORTED_VERSION].map(|code| {
            let (mut purge, mut admin) = (Purge::new(Arc::default(), Duration::ZERO), Failing(code, 0));
            (0..3).for_each(|offset| purge.purge("t", Offsets::from([(at("t"), offset)]), &mut admin));
            admin.1
        });
        assert_eq!(attempts, [3, 1]);
    }

    #[test]
    fn tracks_latest_commit_of_repartition_topics_only() {
        let processed = PurgeableOffsets {
            topics: BTreeSet::from(["app-words-repartition".into()]),
            committed: Mutex::default(),
        };
        processed.record_commit(&at("lines"), 9);
        processed.record_commit(&at("app-words-repartition"), 3);
        let taken = processed.take();
        assert_eq!(taken, Offsets::from([(at("app-words-repartition"), 3)]));
        processed.record_commit(&at("app-words-repartition"), 5);
        processed.put_back(taken);
        assert_eq!(processed.take(), Offsets::from([(at("app-words-repartition"), 5)]));
    }
}
