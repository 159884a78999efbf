//! Reads the settings of internal topics back, finds those that can lose records, and repairs them.

use std::{
    collections::BTreeMap,
    slice::from_ref,
    time::{Duration, Instant},
};

use super::kinds::{Configs, LAG, POLICY, RECORD_BYTES, RETENTION, RETENTION_BYTES, TIMESTAMPS, Topic};
use crate::{
    cluster::{
        Admin, ClusterError, ErrorClass, Result,
        internal::{TopicRules, codes::INVALID_CONFIG},
    },
    dsl::internal::{
        IntoOrdered,
        manifest::{Danger, Exposure, progress_topic},
        repeats,
    },
    runtime::{REQUEST_TIMEOUT, is_transient},
};

/// The settings that are read, with the values that apply where a cluster reports none. Every cluster reports the first.
const DEFAULTS: [(&str, &str); 7] = [
    (POLICY, ""),
    (RETENTION, "604800000"),
    (RETENTION_BYTES, "-1"),
    (LAG, "0"),
    (TIMESTAMPS, "CreateTime"),
    (RECORD_BYTES, ""),
    (INDEX_INTERVAL, ""),
];
/// Other implementations of the protocol lack this setting.
const INDEX_INTERVAL: &str = "index.interval.bytes";
/// Kafka's default for `max.message.bytes`.
const DEFAULT_RECORD_BYTES: i64 = 1_048_588;

/// The settings that a topic has.
#[derive(Clone, Debug, Default)]
pub(in crate::runtime) struct Settings(BTreeMap<String, String>);

/// The topics that exist, each with its settings if the principal may read them.
pub(in crate::runtime) type SettingsByTopic = BTreeMap<String, Option<Settings>>;

/// Fails only if it should be retried, because an application needs neither the ACL nor the request.
pub(in crate::runtime) fn read(admin: &mut dyn Admin, topics: &[String]) -> Result<SettingsByTopic> {
    // Any settings suit the progress topic, and the principal may have no ACL on it, which would fail the whole request.
    let (progress, topics): (Vec<_>, Vec<_>) =
        (topics.iter().cloned()).partition(|name| name.ends_with(&progress_topic("")));
    let progress = match progress.is_empty() {
        true => Vec::new(),
        false => admin.partition_counts(&progress, REQUEST_TIMEOUT).unwrap_or_default(),
    };
    let mut existing = topics.clone();
    let mut read = || {
        if !topics.is_empty() {
            let counts = admin.partition_counts(&topics, REQUEST_TIMEOUT)?;
            existing = counts.into_iter().map(|(name, _)| name).collect();
        }
        let mut all = vec![Settings::default(); existing.len()];
        for (name, default) in DEFAULTS.into_iter().filter(|_| !existing.is_empty()) {
            let values = admin.topic_setting(&existing, name, REQUEST_TIMEOUT)?;
            for (settings, value) in all.iter_mut().zip(values) {
                (settings.0).insert(name.to_owned(), value.unwrap_or_else(|| default.to_owned()));
            }
        }
        Ok::<_, ClusterError>(all)
    };
    let mut all = match read() {
        Err(error) if error.class == ErrorClass::Fatal => Vec::new(),
        all => all?,
    }
    .into_iter();
    let with_settings = |name| (name, all.next().filter(|settings| !settings.get(POLICY).is_empty()));
    let progress = progress.into_iter().map(|(name, _)| (name, Some(Settings::default())));
    Ok(existing.into_iter().map(with_settings).chain(progress).into_map())
}

impl Settings {
    fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    fn number(&self, name: &str) -> i64 {
        self.get(name).parse().unwrap_or(-1)
    }

    pub(super) fn are_of_apache_kafka(&self) -> bool {
        !self.get(INDEX_INTERVAL).is_empty()
    }

    /// Returns the most bytes that one offset can take.
    pub(super) fn record_bytes(&self) -> i64 {
        self.number(RECORD_BYTES).max(DEFAULT_RECORD_BYTES)
    }

    fn deletes(&self) -> bool {
        self.get(POLICY).contains("delete")
    }

    /// Returns the settings with which Kafka keeps less than the topic needs.
    pub(in crate::runtime) fn exposures(&self, topic: &Topic) -> Vec<Exposure> {
        let is_short = self.deletes() && (0..topic.undeleted_ms()).contains(&self.number(RETENTION));
        let wants_limit = topic.setting(RETENTION_BYTES).is_some_and(|bytes| bytes != "-1");
        let is_small = self.deletes() && self.number(RETENTION_BYTES) >= 0 && !wants_limit;
        let is_early = self.get(POLICY).contains("compact") && self.number(LAG).max(0) < topic.uncompacted_ms();
        let is_replaced = topic.has_event_time() && self.get(TIMESTAMPS) == "LogAppendTime";
        let (may_delete, may_compact) = (topic.has_policy("delete"), topic.has_policy("compact"));
        let findings = [
            (Danger::Deletion, POLICY, !may_delete && (is_short || is_small)),
            (Danger::Deletion, RETENTION, may_delete && is_short),
            (Danger::Deletion, RETENTION_BYTES, may_delete && is_small),
            (Danger::Compaction, if may_compact { LAG } else { POLICY }, is_early),
            (Danger::Timestamps, TIMESTAMPS, is_replaced),
        ];
        let exposure = |(danger, setting, _): (Danger, &str, bool)| Exposure {
            topic: topic.name().clone(),
            danger,
            setting: setting.to_owned(),
            value: self.get(setting).to_owned(),
            begins_ms: None,
            ended_ms: None,
        };
        findings
            .into_iter()
            .filter(|(.., is_found)| *is_found)
            .map(exposure)
            .collect()
    }

    /// Returns the changes that end all exposures. Another policy can make a further setting harmful.
    pub(in crate::runtime) fn repairs(&self, topic: &Topic) -> Configs {
        let (mut repaired, mut changes) = (self.clone(), Configs::new());
        while let Some(change) = repaired
            .exposures(topic)
            .first()
            .map(|found| wanted(topic, &found.setting))
            && !changes.contains(&change)
        {
            repaired.0.extend([change.clone()]);
            changes.push(change);
        }
        changes
    }

    /// Returns the `max.message.bytes` that a topic needs for the largest records that it copies, if it has less.
    pub(in crate::runtime) fn lack_of_room(&self, topic: &Topic) -> Option<i64> {
        let wanted = topic.copied_bytes.and(topic.setting(RECORD_BYTES))?.parse().ok()?;
        (0..wanted).contains(&self.number(RECORD_BYTES)).then_some(wanted)
    }

    /// Raises `max.message.bytes` as far as the topic needs and the cluster allows. Returns the new value, if there is one.
    fn make_room(&self, admin: &mut dyn Admin, topic: &Topic) -> Result<Option<i64>> {
        let Some(wanted) = self.lack_of_room(topic) else {
            return Ok(None);
        };
        let (found, mut raised) = (self.number(RECORD_BYTES), None);
        for bytes in [wanted]
            .into_iter()
            .chain(topic.copied_bytes.filter(|bytes| *bytes > found))
        {
            let change = [(RECORD_BYTES.to_owned(), bytes.to_string())];
            match admin.set_topic_configs(topic.name(), &change, REQUEST_TIMEOUT) {
                Err(error) if is_transient(error.class) => return Err(error),
                Err(_) => continue,
                Ok(()) => raised = Some(bytes),
            }
            break;
        }
        if raised != Some(wanted) {
            let message = format!(
                "{}: with {RECORD_BYTES}={}, it has no room for the largest records of {}, which go to a handler; ask the \
                 cluster administrator for {RECORD_BYTES}={wanted}",
                topic.name(),
                raised.unwrap_or(found),
                topic.originals.join(", ")
            );
            repeats::warn(&message, "the application may not change that".to_owned());
        }
        Ok(raised)
    }
}

/// Reads the rules of a topic. If it copies topics whose size limits have been raised, its own is raised first.
pub(super) fn rules(admin: &mut dyn Admin, name: &str, topic: Option<&Topic>) -> Result<Option<TopicRules>> {
    /// This blocks a stream thread.
    const TIMEOUT: Duration = Duration::from_secs(2);
    let limit_of = |admin: &mut dyn Admin, topics: &[String]| {
        let limits = admin.topic_setting(topics, RECORD_BYTES, TIMEOUT)?.into_iter();
        Ok::<_, ClusterError>(limits.filter_map(|bytes| bytes?.parse::<i64>().ok()).max())
    };
    let rules = TopicRules::read(admin, name, TIMEOUT)?;
    let limit = rules.and_then(|rules| rules.max_bytes);
    let Some((topic, bytes)) = topic.filter(|topic| !topic.originals.is_empty()).zip(limit) else {
        return Ok(rules);
    };
    let copied_bytes = limit_of(admin, &topic.originals).unwrap_or(None);
    let found = Settings([(RECORD_BYTES.to_owned(), bytes.to_string())].into_map());
    let Some(raised) = found.make_room(admin, &topic.clone().copying(&topic.originals, copied_bytes))? else {
        return Ok(rules);
    };
    // The brokers learn of a change shortly after the controller.
    let start = Instant::now();
    while limit_of(admin, from_ref(topic.name()))? < Some(raised) && start.elapsed() < TIMEOUT {
        std::thread::sleep(TIMEOUT / 100);
    }
    let max_bytes = raised.try_into().ok();
    Ok(rules.map(|rules| TopicRules { max_bytes, ..rules }))
}

fn wanted(topic: &Topic, name: &str) -> (String, String) {
    (name.to_owned(), topic.setting(name).unwrap_or("-1").to_owned())
}

pub(in crate::runtime) fn format_settings(settings: &[(String, String)]) -> String {
    Vec::from_iter(settings.iter().map(|(name, value)| format!("{name}={value}"))).join(" ")
}

/// Returns a clause that says what a setting does.
pub(in crate::runtime) fn effect(exposure: &Exposure) -> String {
    let effect = match exposure.danger {
        Danger::Deletion => "retention can delete records that are still needed",
        Danger::Compaction => "compaction can remove records that are still needed",
        Danger::Timestamps => "records lose their event time",
    };
    format!("with {}={}, {effect}", exposure.setting, exposure.value)
}

/// Repairs the harmful settings that have been `found`, and returns the ones that the cluster does not let it change.
/// Fails if the application cannot run with one of those.
pub(in crate::runtime) fn repair(admin: &mut dyn Admin, found: &[(Topic, Settings)]) -> Result<Vec<Exposure>> {
    let (mut remaining, mut warnings) = (Vec::new(), BTreeMap::<String, Vec<&str>>::new());
    for (topic, settings) in found {
        let mut settings = settings.clone();
        settings.make_room(admin, topic)?;
        let before = settings.exposures(topic);
        let rejection = change(admin, topic, &mut settings)?;
        let (after, advice) = (settings.exposures(topic), format_settings(&settings.repairs(topic)));
        for exposure in &before {
            let outcome = match after.contains(exposure) {
                true => format!("the application may not change that, so ask the cluster administrator for {advice}"),
                false => "that is now repaired".to_owned(),
            };
            let sentence = format!("{}; {outcome}", effect(exposure));
            if after.contains(exposure) && topic.cannot_run_with(exposure.danger) {
                let message = format!("the topic {}: {sentence}", topic.name());
                return Err(ClusterError::new(ErrorClass::Fatal, INVALID_CONFIG, message));
            }
            warnings.entry(sentence).or_default().push(topic.name());
        }
        rejection
            .iter()
            .for_each(|error| tracing::info!(%error, "could not change the settings of an internal topic"));
        remaining.extend(after);
    }
    for (sentence, topics) in warnings {
        tracing::warn!(
            topics = topics.join(", "),
            "internal topics have a harmful setting: {sentence}"
        );
    }
    Ok(remaining)
}

/// Makes all repairs at once, or else those that are safe alone. Returns why the cluster has refused one.
fn change(admin: &mut dyn Admin, topic: &Topic, settings: &mut Settings) -> Result<Option<ClusterError>> {
    let alone = |exposure: Exposure| match (exposure.danger, &*exposure.setting) {
        (Danger::Deletion, POLICY) => Some(
            [RETENTION, RETENTION_BYTES]
                .map(|name| (name.to_owned(), "-1".to_owned()))
                .to_vec(),
        ),
        (_, POLICY) => None,
        (_, name) => Some(vec![wanted(topic, name)]),
    };
    let mut attempts = vec![settings.repairs(topic)];
    attempts.extend(settings.exposures(topic).into_iter().filter_map(alone));
    attempts.dedup();
    let mut rejection = None;
    for changes in attempts {
        if settings.exposures(topic).is_empty() {
            return Ok(None);
        }
        match admin.set_topic_configs(topic.name(), &changes, REQUEST_TIMEOUT) {
            Ok(()) => settings.0.extend(changes),
            Err(error) if is_transient(error.class) => return Err(error),
            Err(error) => rejection = rejection.or(Some(error)),
        }
    }
    Ok(rejection)
}

/// Gives a topic exactly its policy and its retention, also if that is shorter than the present one.
pub(in crate::runtime) fn set_retention(admin: &mut dyn Admin, topic: &Topic) -> Result<()> {
    let found = read(admin, from_ref(topic.name()))?.into_values().next();
    let (found, mut changes) = (found.flatten().unwrap_or_default(), topic.settings().0);
    changes.retain(|(name, value)| found.get(name) != value);
    if changes.is_empty() {
        return Ok(());
    }
    let advised = |mut error: ClusterError| {
        error.message += &format!("; ask the cluster administrator for {}", format_settings(&changes));
        error
    };
    admin
        .set_topic_configs(topic.name(), &changes, REQUEST_TIMEOUT)
        .map_err(advised)
}
