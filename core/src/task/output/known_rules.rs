//! Decides whether a topic accepts and keeps a record, before the record is sent.
//!
//! A broker rejects a record asynchronously, when a store has already changed, and the transaction fails with it. So each
//! record is compared with its topic's settings first. They are read before the topic's first record, again before they reject
//! one, after a broker's rejection, and every five minutes. If they do not explain such a rejection, it leaves an inferred
//! rule (`inferred.rs`, `sizes.rs`), which expires because nothing would show that the topic has changed.

use std::{sync::Arc, time::Duration};

use rustc_hash::FxHashMap;

use super::{
    inferred::InferredRules,
    sizes::{LearnedSizes, Size},
};
use crate::{
    cluster::{
        ClusterError, ErrorClass, Result,
        internal::{Producer, ProducerRecord, RefusedRecord, TopicRules, codes::MESSAGE_TOO_LARGE},
    },
    state::internal::Admission,
};

/// No broker reports a shortened retention, so only a new reading finds it.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);
/// How long inferred rules last while all tasks run. The retry that needs them starts only once its task is restored.
const INFERRED_PERIOD_MS: i64 = 30_000;
/// The most that a batch of one record adds to its payload, apart from the lengths of its headers.
const BATCH_OVERHEAD_BYTES: usize = 128;

/// Like [`TopicRules::read`].
pub type RulesLookup = Box<dyn FnMut(&str) -> Result<Option<TopicRules>>>;

/// The records of a topic that need no closer check. Most do not, and this spares them a lookup by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Usual {
    max_age_ms: i64,
    min_age_ms: i64,
    needs_key: bool,
    pub(super) max_bytes: usize,
    pub(super) retention_ms: i64,
}

impl Usual {
    #[inline]
    pub(super) fn has_content_of(&self, record: &ProducerRecord<'_>, now_ms: i64) -> bool {
        let age_ms = record.timestamp.map_or(0, |time| now_ms.wrapping_sub(time));
        age_ms <= self.max_age_ms && age_ms >= self.min_age_ms && (record.key.is_some() || !self.needs_key)
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Settings {
    /// The last request has failed, so the broker decides.
    #[default]
    Unknown,
    Unreadable,
    Read(TopicRules),
}

#[derive(Default)]
struct KnownTopic {
    settings: Settings,
    /// The wall clock of the round in which they were last requested.
    read_at_ms: Option<i64>,
    inferred: InferredRules,
    sizes: LearnedSizes,
    copies: Option<Copies>,
}

/// Marks a topic whose records are copies of those in other topics. See [`Producer::accept_copies`].
struct Copies {
    /// Its limit is at least that of this topic, which the application may be able to read instead.
    original: Option<Arc<str>>,
    compress_above: usize,
}

impl KnownTopic {
    fn rules(&self) -> TopicRules {
        match self.settings {
            Settings::Read(rules) => rules,
            Settings::Unknown | Settings::Unreadable => TopicRules {
                retention_ms: Some(TopicRules::DEFAULT_RETENTION_MS),
                ..TopicRules::default()
            },
        }
    }

    /// Returns whether the settings have changed.
    fn read(&mut self, name: &str, now_ms: i64, lookup: &mut RulesLookup, producer: &mut dyn Producer) -> bool {
        let found =
            lookup(name).inspect_err(|error| tracing::debug!(topic = name, %error, "could not read the settings"));
        let settings = found.map_or(Settings::Unknown, |rules| {
            rules.map_or(Settings::Unreadable, Settings::Read)
        });
        let has_changed = std::mem::replace(&mut self.settings, settings) != settings;
        self.read_at_ms = Some(now_ms);
        if has_changed && matches!(settings, Settings::Read(_)) {
            self.forget_inferred();
        }
        let limit = self.rules().max_bytes;
        if let Some(copies) = &mut self.copies
            && let Some(bytes) = limit.or_else(|| lookup(copies.original.as_deref()?).ok()??.max_bytes)
        {
            copies.compress_above = bytes;
            producer.accept_copies(name, bytes);
        }
        has_changed
    }

    fn forget_inferred(&mut self) {
        self.inferred = InferredRules::default();
        self.sizes.forget_rejections();
    }
}

/// The rules of the topics that one thread writes to.
pub struct KnownRules {
    topics: FxHashMap<Arc<str>, KnownTopic>,
    lookup: RulesLookup,
    /// The outputs whose results may expire. `*` stands for all.
    expiring: Vec<String>,
    /// The size of the probe in flight.
    probe: Option<Size>,
    /// Whether some [`Usual`] is outdated.
    has_changed: bool,
    next_refresh: Option<Duration>,
    has_inferred: bool,
    /// The wall clock of the first commit since the last inference from which on all tasks were running.
    running_since_ms: Option<i64>,
}

impl KnownRules {
    pub fn new(lookup: RulesLookup, expiring: Vec<String>) -> Self {
        Self {
            topics: FxHashMap::default(),
            lookup,
            expiring,
            probe: None,
            has_changed: false,
            next_refresh: None,
            has_inferred: false,
            running_since_ms: None,
        }
    }

    /// Declares a topic of copies, before it is first resolved.
    pub(super) fn add_copies(&mut self, topic: Arc<str>, original: Option<Arc<str>>) {
        self.topics.entry(topic).or_default().copies.get_or_insert(Copies {
            original,
            compress_above: usize::MAX,
        });
    }

    /// Tells a producer what it must know before it resolves a topic. Fails if the topic has denied a write.
    pub(super) fn prepare(&self, name: &str, producer: &mut dyn Producer) -> Result<()> {
        let Some(topic) = self.topics.get(name) else {
            return Ok(());
        };
        if let Some(copies) = &topic.copies {
            producer.accept_copies(name, copies.compress_above);
        }
        topic.inferred.denial.clone().map_or(Ok(()), Err)
    }

    /// Reads the settings of an existing topic if they are due.
    pub(super) fn usual(&mut self, name: &Arc<str>, now_ms: i64, producer: &mut dyn Producer) -> Usual {
        let may_expire = self.expiring.iter().any(|topic| topic == "*" || **topic == **name);
        let topic = self.topics.entry(name.clone()).or_default();
        if topic.read_at_ms.is_none() {
            topic.read(name, now_ms, &mut self.lookup, producer);
        }
        let rules = topic.rules();
        // The lengths of small headers can take as much room as their text.
        let certain = rules
            .max_bytes
            .map(|bytes| bytes.saturating_sub(BATCH_OVERHEAD_BYTES) / 2);
        let uncertain = (topic.sizes.is_probing() || topic.copies.is_some()).then_some(Admission::UNCHECKED_BYTES);
        Usual {
            max_age_ms: match topic.inferred.has_bounds() {
                true => i64::MIN,
                false => rules.before_ms.unwrap_or(i64::MAX),
            },
            min_age_ms: rules.after_ms.map_or(i64::MIN, |ms| -ms),
            needs_key: rules.needs_key || topic.inferred.needs_key,
            max_bytes: certain.into_iter().chain(uncertain).min().unwrap_or(usize::MAX),
            retention_ms: rules.retention_ms.filter(|_| !may_expire).unwrap_or(i64::MAX),
        }
    }

    /// Returns whether each [`Usual`] must be computed again.
    pub(super) fn take_change(&mut self) -> bool {
        std::mem::take(&mut self.has_changed)
    }

    /// Runs a check, and if it fails on the settings of an earlier round, again on new ones.
    fn check<T>(
        &mut self,
        name: &Arc<str>,
        now_ms: i64,
        producer: &mut dyn Producer,
        check: impl Fn(&KnownTopic, &mut dyn Producer) -> Result<T>,
    ) -> Result<T> {
        let topic = self.topics.entry(name.clone()).or_default();
        let checked = check(topic, producer);
        if checked.is_ok() || topic.read_at_ms == Some(now_ms) {
            return checked;
        }
        self.has_changed |= topic.read(name, now_ms, &mut self.lookup, producer);
        check(topic, producer)
    }

    /// Fails with `Refused` if the topic rejects the record's key or timestamp.
    pub(super) fn check_content(
        &mut self,
        name: &Arc<str>,
        now_ms: i64,
        record: &ProducerRecord<'_>,
        producer: &mut dyn Producer,
    ) -> Result<()> {
        // A writer that is not a stream thread has no clock.
        let (has_key, timestamp) = (record.key.is_some(), record.timestamp.filter(|_| now_ms > 0));
        self.check(name, now_ms, producer, |topic, _| {
            topic.rules().check_content(name, has_key, timestamp, now_ms)?;
            topic.inferred.check(name, has_key, timestamp, now_ms)
        })
    }

    /// Fails with `Refused` if the record is too large. Returns its size if it has to be sent as a probe.
    pub(super) fn check_size(
        &mut self,
        name: &Arc<str>,
        now_ms: i64,
        record: &ProducerRecord<'_>,
        producer: &mut dyn Producer,
    ) -> Result<Option<Size>> {
        self.check(name, now_ms, producer, |topic, producer| {
            topic.sizes.check((name, topic.rules()), record, producer)
        })
    }

    /// Fails if retention can delete the results of a back-fill that has reached `time` at once.
    pub(super) fn check_retention(
        &mut self,
        name: &Arc<str>,
        now_ms: i64,
        time: i64,
        producer: &mut dyn Producer,
    ) -> Result<()> {
        self.check(name, now_ms, producer, |topic, _| {
            let rules = topic.rules();
            match rules.retention_ms.filter(|_| rules.is_expired(time, now_ms)) {
                None => Ok(()),
                Some(retention_ms) => Err(expired(name, topic.settings, (time, now_ms), retention_ms)),
            }
        })
    }

    pub(super) fn begin_probe(&mut self, size: Size) {
        self.probe = Some(size);
    }

    pub(super) fn end_probe(&mut self, topic: &str, acknowledged: bool) {
        if let Some((size, topic)) = self
            .probe
            .take()
            .filter(|_| acknowledged)
            .zip(self.topics.get_mut(topic))
        {
            topic.sizes.accept(size);
        }
    }

    fn begin_inference(&mut self) {
        (self.has_changed, self.has_inferred, self.running_since_ms) = (true, true, None);
    }

    /// Learns from a broker's rejection. Returns whether a retry gets further without remembering the records.
    pub(super) fn learn(
        &mut self,
        (error, rejected): (&ClusterError, &[RefusedRecord]),
        now_ms: i64,
        producer: &mut dyn Producer,
    ) -> bool {
        let Some(name) = rejected.first().map(|record| &record.partition.topic) else {
            return false;
        };
        self.begin_inference();
        let topic = self.topics.entry(name.clone()).or_default();
        if topic.read(name, now_ms, &mut self.lookup, producer) && matches!(topic.settings, Settings::Read(_)) {
            return true;
        }
        match error.code {
            MESSAGE_TOO_LARGE => topic.sizes.reject(self.probe.take()),
            _ => topic.inferred.learn(error, rejected, now_ms),
        }
    }

    /// Records that a topic has denied a write. Returns whether that is new.
    pub(super) fn deny(&mut self, name: &Arc<str>, error: &ClusterError) -> bool {
        self.begin_inference();
        let inferred = &mut self.topics.entry(name.clone()).or_default().inferred;
        inferred.denial.replace(error.clone()).is_none()
    }

    /// An idle thread does not commit, so this also precedes each use of an inferred rule.
    pub(super) fn expire(&mut self, now_ms: i64) {
        if self.has_inferred
            && self
                .running_since_ms
                .is_some_and(|since| now_ms - since > INFERRED_PERIOD_MS)
        {
            self.topics.values_mut().for_each(KnownTopic::forget_inferred);
            (self.has_changed, self.has_inferred) = (true, false);
        }
    }

    pub(super) fn committed(&mut self, (now, now_ms): (Duration, i64), are_all_tasks_running: bool) {
        self.running_since_ms = are_all_tasks_running.then(|| self.running_since_ms.unwrap_or(now_ms));
        self.expire(now_ms);
        if now >= *self.next_refresh.get_or_insert(now + REFRESH_INTERVAL) {
            self.topics.values_mut().for_each(|topic| topic.read_at_ms = None);
            (self.has_changed, self.next_refresh) = (true, None);
        }
    }
}

fn expired(name: &str, settings: Settings, (time, now_ms): (i64, i64), retention_ms: i64) -> ClusterError {
    let (limit, remedy) = match settings {
        Settings::Unknown => {
            let message = format!("the retention of topic {name} could not be read");
            return ClusterError::new(ErrorClass::AbortTransaction, 0, message);
        }
        Settings::Unreadable => (
            "Kafka's default retention.ms, and the topic's own cannot be read".to_owned(),
            "grant DESCRIBE_CONFIGS on the topic, and if need be ",
        ),
        Settings::Read(_) => (format!("the topic's retention.ms, {retention_ms}"), ""),
    };
    let message = format!(
        "Kafka could delete the results of this back-fill at once, because their time, {time}, is {} ms old, which exceeds \
         {limit}; {remedy}raise retention.ms of {name}, or set its message.timestamp.type=LogAppendTime or, for a table, \
         its cleanup.policy=compact, or accept the loss with the setting accept_expired_results={name}",
        now_ms.saturating_sub(time)
    );
    ClusterError::new(ErrorClass::Fatal, 0, message)
}
