//! Refuses to build state from an internal topic that has lost records through its settings.
//!
//! A harmful setting alone is no reason, and neither is a missing record: a changelog of windows loses its old ones, and that of
//! a versioned store is compacted. A read is refused if it meets both. The manifest remembers a setting that has been
//! repaired, for as long as the records that it may have removed are needed.
//!
//! Some reads prove a harmful setting by themselves: the broker's timestamps, a gap in a repartition or history topic, and
//! a log that starts after one of its task's [`Witnesses`].

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    slice::from_ref,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use super::{Kind, Settings, SettingsByTopic, Topic, effect, kinds::RETENTION_BYTES, read, settings::rules};
use crate::{
    cluster::{
        self, Admin, OffsetToCommit, TopicPartition,
        internal::{RecordBatch, TopicRules},
    },
    config::{StreamsConfig, TopologyChanges},
    dsl::internal::{
        IntoOrdered,
        manifest::{Danger, Exposure},
        repeats,
    },
    error::{Error, ErrorKind, Result},
    runtime::REQUEST_TIMEOUT,
    task::{CommittedMetadata, Witnesses, order::is_marker},
};

/// How long settings that have been read are used to explain missing records.
const MAX_AGE_MS: i64 = 60_000;
const ADVICE: &str = "use an instance that still has the local state, or rebuild the state; see docs/internal-topics.md. \
    topology_changes(TopologyChanges::Always) accepts the loss for one deployment";

pub(crate) struct Completeness {
    topics: BTreeMap<String, Topic>,
    accepts_loss: bool,
    wall_ms: Box<dyn Fn() -> i64 + Send + Sync>,
    began_ms: i64,
    known: Mutex<Known>,
}

struct Known {
    /// What the manifests have recorded, and what has been found on the topics since.
    exposures: Vec<Exposure>,
    /// The settings of each topic, and when they were read. They can change at any time.
    settings: BTreeMap<String, (i64, Option<Settings>)>,
}

impl Completeness {
    pub(in crate::runtime) fn new(
        config: &StreamsConfig,
        topics: impl IntoIterator<Item = Topic>,
        exposures: impl IntoIterator<Item = Exposure>,
        wall_ms: impl Fn() -> i64 + Send + Sync + 'static,
    ) -> Self {
        Self {
            topics: topics.into_iter().map(|topic| (topic.name().clone(), topic)).into_map(),
            accepts_loss: config.topology_changes == TopologyChanges::Always,
            began_ms: wall_ms(),
            wall_ms: Box::new(wall_ms),
            known: Mutex::new(Known {
                exposures: exposures.into_iter().collect(),
                settings: BTreeMap::new(),
            }),
        }
    }

    /// Adds the settings that start-up has read. It may have repaired them since, so they count as outdated.
    pub(in crate::runtime) fn with_settings(self, found: SettingsByTopic) -> Self {
        let outdated = |(name, settings)| (name, (self.began_ms - MAX_AGE_MS, settings));
        self.known().settings.extend(found.into_iter().map(outdated));
        self
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn covers(&self, topic: &str) -> bool {
        self.topics.contains_key(topic)
    }

    /// Reads the settings of all topics again, and warns of each that has become harmful.
    pub(in crate::runtime) fn refresh(&self, admin: &mut dyn Admin) -> cluster::Result<()> {
        self.read(admin, &Vec::from_iter(self.topics.keys().cloned()))
    }

    /// Reads the rules of any topic. The size limit of a journal follows its source's.
    pub(in crate::runtime) fn rules(&self, admin: &mut dyn Admin, topic: &str) -> cluster::Result<Option<TopicRules>> {
        rules(admin, topic, self.topics.get(topic))
    }

    /// Returns the witnesses that a task must keep for a changelog, because its retention cannot be read.
    pub(in crate::runtime) fn witnesses(&self, changelog: &str) -> Option<Witnesses> {
        let topic = self.topics.get(changelog).filter(|topic| topic.has_windows())?;
        let is_unreadable = matches!(self.known().settings.get(changelog), Some((_, None)));
        is_unreadable.then(|| Witnesses::new(changelog, topic.needed_ms(Danger::Deletion)))
    }

    /// Whether [`check_read`](Self::check_read) can depend on the committed offsets.
    pub(in crate::runtime) fn needs_offsets(&self) -> bool {
        self.topics.values().filter(|topic| topic.has_windows()).any(|topic| {
            self.witnesses(topic.name()).is_some() || !self.find_behind(topic, Danger::Deletion, i64::MAX).is_empty()
        })
    }

    /// Checks a read that needs all records from the offset `from` on, in a partition that has the offsets `retained`.
    /// For a changelog, `committed` has the offsets of its task.
    pub(in crate::runtime) fn check_read(
        &self,
        admin: &mut dyn Admin,
        (partition, retained): (&TopicPartition, &Range<i64>),
        from: i64,
        committed: &[OffsetToCommit],
    ) -> Result<()> {
        let Some(topic) = self.topics.get(&*partition.topic) else {
            return Ok(());
        };
        if topic.has_windows() {
            // The task must know whether to keep witnesses.
            self.settings(admin, topic, i64::MAX)?;
        }
        if from < retained.start && topic.is_read_from_start() {
            let own = (committed.iter()).filter(|offset| offset.partition.partition == partition.partition);
            let committed = Vec::from_iter(own.map(|offset| CommittedMetadata::decode(&offset.metadata)));
            let cause = self.cause_of_deletion(admin, topic, (partition, retained), &committed)?;
            let loss = format!("the records before offset {} are gone", retained.start);
            self.refuse(topic, partition, &loss, cause)?;
        }
        // A later start may have only a transaction marker after it. Its records are checked when they are fetched.
        if from <= retained.start && !retained.is_empty() && topic.needs_timestamps() {
            let cause = self.find(topic, Danger::Timestamps).first().map(effect);
            self.refuse(topic, partition, "the records have the brokers' timestamps", cause)?;
        }
        Ok(())
    }

    /// Checks fetched records whose timestamps are the broker's.
    pub(super) fn check_append_time(
        &self,
        admin: &mut dyn Admin,
        partition: &TopicPartition,
        records: &dyn RecordBatch,
    ) -> Result<()> {
        let topic = self
            .topics
            .get(&*partition.topic)
            .filter(|topic| topic.needs_timestamps());
        let mut data = (0..records.len())
            .map(|n| records.get(n))
            .filter(|record| !is_marker(record.value));
        let Some((topic, last)) = topic.zip(data.next_back()) else {
            return Ok(());
        };
        // A changelog keeps such records after their loss has been accepted. Start-up has judged the older ones, if it could.
        let is_judged = !topic.is_purged() && last.timestamp < self.began_ms;
        if is_judged
            && self.settings(admin, topic, i64::MAX)?.is_some()
            && self.find(topic, Danger::Timestamps).is_empty()
        {
            return Ok(());
        }
        let loss = format!("records up to offset {} have the brokers' timestamps", last.offset);
        let cause = "with message.timestamp.type=LogAppendTime, records lose their event time";
        self.refuse(topic, partition, &loss, Some(cause.to_owned()))
    }

    /// Checks a task that would skip to the log start offset. Without a harmful setting, only processed records are purged.
    pub(in crate::runtime) fn check_skip(
        &self,
        partition: &TopicPartition,
        first: impl FnOnce() -> Result<Option<i64>>,
    ) -> Result<()> {
        let topic = self.topics.get(&*partition.topic).filter(|topic| topic.is_purged());
        if let Some(topic) = topic
            && let Some(cause) = self.cause_of_skip(topic)
            && let Some(first) = first()?
        {
            let loss = format!("unprocessed records before offset {first} are gone");
            return self.refuse(topic, partition, &loss, Some(cause));
        }
        Ok(())
    }

    fn cause_of_skip(&self, topic: &Topic) -> Option<String> {
        let is_unreadable = matches!(self.known().settings.get(topic.name()), Some((_, None)));
        let unexplained = (is_unreadable && topic.kind == Kind::Repartition)
            .then(|| "without DESCRIBE_CONFIGS, it is unknown whether its retention has deleted them".to_owned());
        self.find(topic, Danger::Deletion).first().map(effect).or(unexplained)
    }

    /// Whether a running task must open again before it skips deleted records of this topic. They are not lost if another
    /// owner has processed them, which only [`check_committed`](Self::check_committed) can tell.
    pub(in crate::runtime) fn needs_committed_offset(&self, topic: &str) -> bool {
        !self.accepts_loss
            && self
                .topics
                .get(topic)
                .is_some_and(|topic| topic.kind == Kind::Repartition)
    }

    /// Checks the offset that a task has committed, when it is opened. Only the records before it are ever purged.
    pub(in crate::runtime) fn check_committed(
        &self,
        (partition, offset): (&TopicPartition, i64),
        first: impl FnOnce() -> Result<i64>,
    ) -> Result<()> {
        let topic = (self.topics.get(&*partition.topic)).filter(|topic| topic.kind == Kind::Repartition);
        if let Some(topic) = topic
            && let Some(first) = Some(first()?).filter(|first| offset < *first)
        {
            let cause = self.find(topic, Danger::Deletion).first().map(effect);
            let cause = cause.unwrap_or_else(|| "it needs retention.ms=-1 and retention.bytes=-1".to_owned());
            let loss = format!("the unprocessed offsets {offset} to {} are gone", first - 1);
            return self.refuse(topic, partition, &loss, Some(cause));
        }
        Ok(())
    }

    /// Returns the topics for which a gap is known to matter.
    pub(super) fn compacted_too_early(&self) -> BTreeSet<Arc<str>> {
        let is_exposed = |topic: &&Topic| !self.accepts_loss && !self.find(topic, Danger::Compaction).is_empty();
        let topics = self.topics.values().filter(is_exposed);
        topics.map(|topic| topic.name().as_str().into()).into_set()
    }

    /// Checks a read that has met an offset without a record. That is negative if the consumer cannot tell.
    pub(in crate::runtime) fn check_gap(
        &self,
        admin: &mut dyn Admin,
        partition: &TopicPartition,
        offset: i64,
    ) -> Result<()> {
        let Some(topic) = self
            .topics
            .get(&*partition.topic)
            .filter(|topic| topic.uncompacted_ms() > 0)
        else {
            return Ok(());
        };
        // Stream threads read the other kinds, and must not wait for requests.
        if topic.kind == Kind::Changelog {
            self.settings(admin, topic, MAX_AGE_MS)?;
        }
        let mut cause = self.find(topic, Danger::Compaction).first().map(effect);
        if cause.is_none() && offset >= 0 && topic.is_never_compacted() {
            // In Apache Kafka, nothing else leaves a gap. Other brokers may omit transaction markers.
            let settings = self.settings(admin, topic, i64::MAX).unwrap_or(None);
            let is_proof = settings.is_none_or(|settings| settings.are_of_apache_kafka());
            cause = is_proof.then(|| "its cleanup.policy includes compact, or once did".to_owned());
        }
        let Some(cause) = cause else { return Ok(()) };
        let loss = format!("records from offset {} on may have been compacted", offset.max(0));
        self.refuse(topic, partition, &loss, Some(cause))
    }

    /// Returns why the deleted records of a partition may be needed, if they may.
    fn cause_of_deletion(
        &self,
        admin: &mut dyn Admin,
        topic: &Topic,
        (partition, retained): (&TopicPartition, &Range<i64>),
        committed: &[CommittedMetadata],
    ) -> Result<Option<String>> {
        let (current, now_ms) = (self.settings(admin, topic, MAX_AGE_MS)?, (self.wall_ms)());
        let clock = committed.iter().map(|metadata| metadata.partition_time).max();
        let clock = clock.filter(|time| *time >= 0).unwrap_or(now_ms).min(now_ms);
        for exposure in self.find_behind(topic, Danger::Deletion, now_ms - clock) {
            if let (RETENTION_BYTES, Ok(limit)) = (&*exposure.setting, exposure.value.parse::<i64>()) {
                // A size limit leaves at least that many bytes, unless `retention.ms` has deleted more since.
                let record_bytes = current.clone().unwrap_or_default().record_bytes();
                // The first record may have been late, so that a deleted one was newer by the store's retention.
                let age_ms = (topic.needed_ms(Danger::Deletion).saturating_mul(2)).max(topic.undeleted_ms());
                if (retained.end - retained.start).saturating_mul(record_bytes) < limit
                    || has_older_record(admin, partition, clock.saturating_sub(age_ms))?
                {
                    continue;
                }
            }
            return Ok(Some(effect(&exposure)));
        }
        let witnesses = Witnesses::new(topic.name(), topic.needed_ms(Danger::Deletion));
        if witnesses.prove_loss(committed, retained.start, now_ms) {
            let cause = "one of them was a row that the store still needs, so its retention.ms or retention.bytes is too \
                low, unless that row has been updated since; with DESCRIBE_CONFIGS, start-up finds such a setting in time";
            return Ok(Some(cause.to_owned()));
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

    /// Returns the settings of a topic, as they were at most `max_age_ms` ago.
    fn settings(&self, admin: &mut dyn Admin, topic: &Topic, max_age_ms: i64) -> Result<Option<Settings>> {
        let read_ms = self.known().settings.get(topic.name()).map(|(read_ms, _)| *read_ms);
        if read_ms.is_none_or(|read_ms| (self.wall_ms)() - read_ms >= max_age_ms) {
            self.read(admin, from_ref(topic.name()))
                .map_err(|error| Error::new(ErrorKind::Retry, &error.message).caused_by(error))?;
        }
        Ok(self
            .known()
            .settings
            .get(topic.name())
            .and_then(|(_, settings)| settings.clone()))
    }

    /// Reads settings, and keeps the harmful ones. Only start-up repairs them, because the manifest must record them first.
    fn read(&self, admin: &mut dyn Admin, names: &[String]) -> cluster::Result<()> {
        let (found, now_ms) = (read(admin, names)?, (self.wall_ms)());
        let known = &mut *self.known();
        for (name, settings) in found {
            if let Some((topic, settings)) = self.topics.get(&name).zip(settings.as_ref()) {
                let mut current = settings.exposures(topic);
                for old in known.exposures.iter_mut().filter(|old| old.topic == name) {
                    if !current.iter().any(|new| old.continues_as(new)) {
                        old.ended_ms.get_or_insert(now_ms);
                    }
                }
                current.retain(|new| !known.exposures.iter().any(|old| old.continues_as(new)));
                for new in current {
                    let advice = "restart an instance, which repairs it or says what to ask the administrator for";
                    tracing::warn!(
                        topic = name,
                        "an internal topic has a harmful setting: {}; {advice}",
                        effect(&new)
                    );
                    known.exposures.push(new);
                }
            }
            known.settings.insert(name, (now_ms, settings));
        }
        Ok(())
    }

    fn find(&self, topic: &Topic, danger: Danger) -> Vec<Exposure> {
        self.find_behind(topic, danger, 0)
    }

    fn find_behind(&self, topic: &Topic, danger: Danger, behind_ms: i64) -> Vec<Exposure> {
        let is_harmful =
            |found: &&Exposure| found.danger == danger && topic.is_harmed_by(found, (self.wall_ms)(), behind_ms);
        self.known().exposures.iter().filter(is_harmful).cloned().collect()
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

/// Whether the first record is from before `time`. If no store needs that record, it needs none of the deleted ones.
fn has_older_record(admin: &mut dyn Admin, partition: &TopicPartition, time: i64) -> Result<bool> {
    let mut first_since = |ms| admin.offsets_since(from_ref(partition), ms, REQUEST_TIMEOUT);
    Ok(time > 0 && first_since(0)? != first_since(time)?)
}
