//! Refuses to build state from an internal topic that has lost records through its settings.
//!
//! A harmful setting alone is no reason, and neither is a missing record: a changelog of windows loses its old ones, and that of
//! a versioned store is compacted. A read is refused if it meets both. The manifest remembers a setting that has been
//! repaired, for as long as the records that it may have removed are needed.

use std::{
    collections::BTreeMap,
    ops::Range,
    slice::from_ref,
    sync::{Mutex, PoisonError},
};

use super::{Kind, Settings, Topic, effect, kinds::RETENTION_BYTES, read};
use crate::{
    cluster::{Admin, TopicPartition},
    config::{StreamsConfig, TopologyChanges},
    dsl::{
        engine::repeats,
        topology::manifest::{Danger, Exposure},
    },
    error::{Error, ErrorKind, Result},
    runtime::REQUEST_TIMEOUT,
};

/// How long settings that have been read are used.
const MAX_AGE_MS: i64 = 60_000;
/// A generous average size of a record. A partition with fewer offsets than its size limit allows for was never full.
const RECORD_BYTES: i64 = 64 << 10;
const ADVICE: &str = "use an instance that still has the local state, or rebuild the state; see docs/internal-topics.md. \
    topology_changes(TopologyChanges::Always) accepts the loss for one deployment";

pub(crate) struct Completeness {
    topics: BTreeMap<String, Topic>,
    /// What start-up has found on the topics and in the manifests.
    exposures: Vec<Exposure>,
    accepts_loss: bool,
    wall_ms: Box<dyn Fn() -> i64 + Send + Sync>,
    /// The settings of each topic that has missed records, and when they were read. They can change at any time.
    settings: Mutex<BTreeMap<String, (i64, Option<Settings>)>>,
}

impl Completeness {
    pub(in crate::runtime) fn new(
        config: &StreamsConfig,
        topics: impl IntoIterator<Item = Topic>,
        exposures: impl IntoIterator<Item = Exposure>,
        wall_ms: impl Fn() -> i64 + Send + Sync + 'static,
    ) -> Self {
        Self {
            topics: topics.into_iter().map(|topic| (topic.name().clone(), topic)).collect(),
            exposures: exposures.into_iter().collect(),
            accepts_loss: config.topology_changes == TopologyChanges::Always,
            wall_ms: Box::new(wall_ms),
            settings: Mutex::default(),
        }
    }

    /// Checks a read that needs all records from the offset `from` on, in a partition that has the offsets `retained`.
    pub(in crate::runtime) fn check_read(
        &self,
        admin: &mut dyn Admin,
        (partition, retained): (&TopicPartition, &Range<i64>),
        from: i64,
    ) -> Result<()> {
        let Some(topic) = self.topics.get(&*partition.topic) else {
            return Ok(());
        };
        if from < retained.start && topic.is_read_from_start() {
            let cause = self.cause_of_deletion(admin, topic, (partition, retained))?;
            let loss = format!("the records before offset {} are gone", retained.start);
            self.refuse(topic, partition, &loss, cause)?;
        }
        // The timestamps of a versioned store decide which row a join finds.
        if from < retained.end && (topic.is_exact || topic.uncompacted_ms() > 0) {
            let cause = self.find(topic, None, Danger::Timestamps).first().map(effect);
            self.refuse(topic, partition, "the records have the brokers' timestamps", cause)?;
        }
        Ok(())
    }

    /// Like `check_read` from the first offset, for a consumer that does not check for gaps.
    pub(in crate::runtime) fn check_scan(
        &self,
        admin: &mut dyn Admin,
        (partition, retained): (&TopicPartition, &Range<i64>),
    ) -> Result<()> {
        self.check_read(admin, (partition, retained), 0)?;
        match retained.is_empty() {
            true => Ok(()),
            false => self.check_gap(admin, partition, retained.start),
        }
    }

    /// Checks a task that would skip to the log start offset. Without a harmful setting, only processed records are purged.
    pub(in crate::runtime) fn check_skip(
        &self,
        partition: &TopicPartition,
        first: impl FnOnce() -> Result<Option<i64>>,
    ) -> Result<()> {
        let topic = self
            .topics
            .get(&*partition.topic)
            .filter(|topic| topic.kind == Kind::Repartition);
        if let Some(topic) = topic
            && let Some(exposure) = self.find(topic, None, Danger::Deletion).first()
            && let Some(first) = first()?
        {
            let loss = format!("unprocessed records before offset {first} are gone");
            return self.refuse(topic, partition, &loss, Some(effect(exposure)));
        }
        Ok(())
    }

    /// Whether [`check_gap`](Self::check_gap) can fail.
    pub(super) fn minds_gaps(&self) -> bool {
        let is_versioned = |topic: &Topic| topic.kind == Kind::Changelog && topic.uncompacted_ms() > 0;
        self.topics.values().any(is_versioned) || self.exposures.iter().any(|found| found.danger == Danger::Compaction)
    }

    /// Checks a read that has met an offset without a record.
    pub(super) fn check_gap(&self, admin: &mut dyn Admin, partition: &TopicPartition, offset: i64) -> Result<()> {
        let Some(topic) = self
            .topics
            .get(&*partition.topic)
            .filter(|topic| topic.uncompacted_ms() > 0)
        else {
            return Ok(());
        };
        // Stream threads read the other kinds, and must not wait for a request.
        let current = (topic.kind == Kind::Changelog).then(|| self.settings(admin, topic));
        let exposures = self.find(topic, current.transpose()?.flatten().as_ref(), Danger::Compaction);
        let loss = format!("records from offset {offset} on may have been compacted");
        self.refuse(topic, partition, &loss, exposures.first().map(effect))
    }

    /// Returns why the deleted records of a partition may be needed, if they may.
    fn cause_of_deletion(
        &self,
        admin: &mut dyn Admin,
        topic: &Topic,
        (partition, retained): (&TopicPartition, &Range<i64>),
    ) -> Result<Option<String>> {
        let current = self.settings(admin, topic)?;
        for exposure in self.find(topic, current.as_ref(), Danger::Deletion) {
            let limit = exposure
                .value
                .parse::<i64>()
                .ok()
                .filter(|_| exposure.setting == RETENTION_BYTES);
            let can_be_full = |limit| (retained.end - retained.start).saturating_mul(RECORD_BYTES) >= limit;
            if limit.is_none()
                || (limit.is_some_and(can_be_full) && !self.has_expired_record(admin, topic, partition)?)
            {
                return Ok(Some(effect(&exposure)));
            }
        }
        Ok(match current {
            _ if topic.has_policy("delete") => None,
            None => {
                Some("without DESCRIBE_CONFIGS, it is unknown whether its cleanup.policy has deleted them".to_owned())
            }
            // The loss may have been accepted, and some brokers advance the log start offset when they compact.
            Some(_) => {
                let message = "a compacted internal topic lacks its first offsets; if its cleanup.policy has ever \
                    included delete, the state is incomplete and must be rebuilt";
                repeats::warn(message, format!("{}-{}", partition.topic, partition.partition));
                None
            }
        })
    }

    /// Whether the first record is beyond the retention that the topic wants. A size limit has then deleted no more than that would.
    fn has_expired_record(&self, admin: &mut dyn Admin, topic: &Topic, partition: &TopicPartition) -> Result<bool> {
        let since_ms = (self.wall_ms)().saturating_sub(topic.undeleted_ms());
        let mut first_since = |ms| admin.offsets_since(from_ref(partition), ms, REQUEST_TIMEOUT);
        Ok(first_since(0)? != first_since(since_ms)?)
    }

    fn settings(&self, admin: &mut dyn Admin, topic: &Topic) -> Result<Option<Settings>> {
        let (now_ms, mut known) = (
            (self.wall_ms)(),
            self.settings.lock().unwrap_or_else(PoisonError::into_inner),
        );
        if let Some((_, settings)) = known
            .get(topic.name())
            .filter(|(read_ms, _)| now_ms < read_ms + MAX_AGE_MS)
        {
            return Ok(settings.clone());
        }
        let settings = read(admin, from_ref(topic.name()))?.into_values().next().flatten();
        known.insert(topic.name().clone(), (now_ms, settings.clone()));
        Ok(settings)
    }

    fn find(&self, topic: &Topic, current: Option<&Settings>, danger: Danger) -> Vec<Exposure> {
        let current = current.map(|settings| settings.exposures(topic)).unwrap_or_default();
        let all = self.exposures.iter().cloned().chain(current);
        all.filter(|found| found.danger == danger && topic.is_harmed_by(found, (self.wall_ms)()))
            .collect()
    }

    fn refuse(&self, topic: &Topic, partition: &TopicPartition, loss: &str, cause: Option<String>) -> Result<()> {
        let Some(cause) = cause else { return Ok(()) };
        if self.accepts_loss {
            let message = format!("accepted because topology_changes is Always: state may be incomplete: {cause}");
            repeats::warn(&message, format!("{}-{}", partition.topic, partition.partition));
            return Ok(());
        }
        let kind = match topic.kind {
            Kind::Changelog => ErrorKind::ChangelogLost,
            _ => ErrorKind::OffsetsLost,
        };
        let message = format!("state would be incomplete, because {loss} in {}: {cause}", topic.name());
        let error = Error::new(kind, message).at(partition.topic.clone(), partition.partition);
        Err(error.advised(ADVICE))
    }
}
