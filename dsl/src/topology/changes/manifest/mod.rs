//! The manifest lists the stores, topics and operator settings that an application's stored data depends on.
//! Start-up and `millstream topology diff` compare the manifests of two versions to find unsafe changes.
mod compare;
mod declare;
mod settings;
mod shift;
mod sides;

use std::collections::{BTreeMap, BTreeSet};

use crate::ordered::IntoOrdered;
use serde::{Deserialize, Serialize};

pub use compare::{Change, Risk, Verdict, compare};
pub use declare::manifest_of;
pub(crate) use settings::{Kind, ON_WINDOW_CLOSE, Setting, Settings};
pub use shift::Shift;

pub use crate::topology::kept_names::{keep_names_call, without_numbers};

/// The version of the JSON format.
pub const VERSION: u64 = 1;

/// The suffix of the store in which an async operator holds its input.
pub const HELD_RECORDS: &str = "-held-records";

/// The suffix of the store in which an operator of an exact topology remembers its results; see `emitted.rs`.
pub const EMITTED: &str = "-emitted";

const TOPIC_SUFFIX: &str = "-millstream-manifest";

/// Returns the topic that holds the manifests of an application.
pub fn topic(application_id: &str) -> String {
    format!("{application_id}{TOPIC_SUFFIX}")
}

/// Returns the topic through which the instances of an ordered topology exchange their progress.
pub fn progress_topic(application_id: &str) -> String {
    format!("{application_id}-millstream-progress")
}

/// Returns whether a topic is named like a changelog, a repartition topic or a foreign-key join's topic of the application.
pub fn has_internal_name(application_id: &str, topic: &str) -> bool {
    let name = topic.strip_prefix(application_id).filter(|name| name.starts_with('-'));
    name.is_some_and(|name| name.ends_with("-changelog") || name.ends_with("-repartition") || is_subscription(name))
}

/// Returns whether this is one of the two topics of a foreign-key join. They are named after the join, or numbered if
/// it has no name.
pub fn is_subscription(topic: &str) -> bool {
    let Some(name) = topic.strip_suffix("-topic") else {
        return false;
    };
    let unnumbered = name.trim_end_matches(|c: char| c.is_ascii_digit());
    name.ends_with("-subscription-registration")
        || name.ends_with("-subscription-response")
        || unnumbered.ends_with("-KTABLE-FK-JOIN-SUBSCRIPTION-REGISTRATION-")
        || unnumbered.ends_with("-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE-")
}

/// The stores and topics of one version of an application. All topic names are full names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The sequence number of this manifest within its application.
    pub generation: u64,
    pub stores: BTreeMap<String, Store>,
    pub repartition_topics: BTreeSet<String>,
    /// The repartition topics that feed only counts. A stored manifest lists those whose records may lack values.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub topics_without_values: BTreeSet<String>,
    /// The source topics that are read as tables, and so lose nothing by compaction. They are not compared.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub table_sources: BTreeSet<String>,
    /// Whether the topology has `EventTime::ordered`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ordered: bool,
    /// Whether the topology was built with `StreamsBuilder::exact`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exact: bool,
    /// The `Consumed::history_before` time of each source topic that has a warm start.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub history: BTreeMap<String, i64>,
    /// For a source of rolling features, the event time from which the application has all its records. A source without
    /// an entry has always been whole. Start-up finds these times, so they are not compared.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub whole_since: BTreeMap<String, i64>,
    /// The settings through which internal topics may have lost records that are still needed. Start-up finds them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub exposures: BTreeSet<Exposure>,
    /// The stores and repartition topics whose names have a number, as generated ones do.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub numbered: BTreeMap<String, shift::Identity>,
    /// By repartition topic.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub topic_encodings: BTreeMap<String, Encodings>,
    /// By repartition topic.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub topic_sides: BTreeMap<String, sides::Sides>,
    /// Removed stores whose changelogs still exist.
    pub retired: BTreeMap<String, Retired>,
    /// The text of `Topology::describe`, in an exported manifest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Store {
    /// The operator's settings, or `None` if the store is known only from the topology of the streams group.
    settings: Option<Settings>,
    pub changelog: Option<Changelog>,
    /// Whether rows that are not logged survive a restart.
    on_disk: bool,
    /// The topics whose records reach the store.
    pub inputs: BTreeSet<String>,
    partitioner: Partitioner,
    /// The topics that its tasks read. Empty if they are not all known by name.
    pub task_inputs: BTreeSet<String>,
    /// The source topics upstream, also through repartition topics. Empty if they are not all known by name.
    pub sources: BTreeSet<String>,
    /// The stores of the tables from which this store is computed.
    tables: BTreeSet<String>,
    /// The input topics of each `to_table` whose rows reach the store through a repartition topic.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub converted_inputs: BTreeSet<String>,
    /// Whether the store's grace period or delay determines the clock lag of an operator in another task.
    delays_other_tasks: bool,
    /// Like `delays_other_tasks`, for an operator in the same task.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    delays_own_task: bool,
    /// How long operators in other tasks hold back the store's input, if its operator has a clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    hold_ms: Option<i64>,
    /// Like `hold_ms`, for the topics that `exact()` adds to direct branches. Adding one changes no hold, so `hold_ms`
    /// counts the topics upstream of it instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    direct_hold_ms: Option<i64>,
    /// This is not among the `settings`, because earlier releases could not read it there.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    deletes_empty_groups: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    encodings: Option<Encodings>,
}

/// The encodings of a store's rows or a topic's records, as far as they are built in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Encodings {
    pub(crate) key: Option<String>,
    pub(crate) value: Option<String>,
}

impl Encodings {
    /// Says how `new` would misread the data of `owner`, if it would.
    fn conflict_with(&self, new: &Self, owner: impl std::fmt::Display) -> Option<String> {
        let parts = [("keys", &self.key, &new.key), ("values", &self.value, &new.value)];
        parts.into_iter().find_map(|(part, old, new)| {
            let (old, new) = old.as_ref().zip(new.as_ref()).filter(|(old, new)| old != new)?;
            Some(format!(
                "the {part} of {owner} were stored as {old} and would be read as {new}"
            ))
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changelog {
    pub topic: String,
    pub cleanup_policy: String,
}

/// A setting with which Kafka keeps less of an internal topic than the application needs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Exposure {
    pub topic: String,
    pub danger: Danger,
    pub setting: String,
    pub value: String,
    /// When the setting becomes harmful, if it kept enough until a deployment extended the store's retention.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub begins_ms: Option<i64>,
    /// When a start first found that the topic no longer has the setting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_ms: Option<i64>,
}

impl Exposure {
    /// Whether both are the same value of the same topic's setting, and this one has not ended.
    pub fn continues_as(&self, other: &Self) -> bool {
        self.ended_ms.is_none()
            && (&self.topic, &self.setting, &self.value) == (&other.topic, &other.setting, &other.value)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Danger {
    Deletion,
    Compaction,
    /// The brokers replace the timestamps.
    Timestamps,
}

/// What assigns the input of a store to partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Partitioner {
    /// The producers of a source topic.
    #[default]
    Producers,
    Default,
    Custom,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retired {
    pub store: Store,
    /// The sum of the committed offsets of its sources when it was removed.
    pub offsets: i64,
    /// If its name has a number. Earlier releases have not recorded it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<shift::Identity>,
}

/// The reason why a text is not a usable manifest.
#[derive(Debug, thiserror::Error)]
pub enum Unreadable {
    #[error("it has format version {0}, and this version of Millstream reads up to {VERSION}")]
    Newer(u64),
    /// The text cannot be parsed. The error does not quote it, because it could contain anything.
    #[error("it is corrupt")]
    Corrupt,
}

#[derive(Serialize, Deserialize)]
struct Versioned<T> {
    version: u64,
    manifest: T,
}

impl Manifest {
    pub fn encode(&self) -> String {
        let versioned = Versioned {
            version: VERSION,
            manifest: self,
        };
        // All map keys are strings, so this cannot fail.
        serde_json::to_string(&versioned).unwrap_or_default()
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, Unreadable> {
        #[derive(Deserialize)]
        struct Header {
            version: u64,
        }
        match serde_json::from_slice(bytes) {
            Ok(Header { version }) if version > VERSION => Err(Unreadable::Newer(version)),
            _ => serde_json::from_slice(bytes)
                .map(|versioned: Versioned<Self>| versioned.manifest)
                .map_err(|_| Unreadable::Corrupt),
        }
    }

    /// Whether both describe the same stores and topics, and `other` needs no value that the topics of this one may lack.
    pub fn agrees_with(&self, other: &Self) -> bool {
        self.stores == other.stores
            && self.repartition_topics == other.repartition_topics
            && self.topics_without_values.is_subset(&other.topics_without_values)
            && self.history == other.history
            && self.exact == other.exact
            && self.numbered == other.numbered
            && self.topic_encodings == other.topic_encodings
            && self.topic_sides == other.topic_sides
    }

    /// Returns the manifest without encodings and identities, as releases up to 8dcc7d3c have recorded the same topology.
    #[must_use]
    pub fn outline(&self) -> Self {
        let mut outline = self.clone();
        outline.numbered.clear();
        outline.topic_encodings.clear();
        outline.topic_sides.clear();
        outline.stores.values_mut().for_each(|store| store.encodings = None);
        outline
    }

    /// Returns the changelogs and repartition topics in use.
    pub fn internal_topics(&self) -> BTreeSet<&String> {
        let changelogs = self.stores.values().filter_map(Store::changelog_topic);
        changelogs.chain(&self.repartition_topics).into_set()
    }

    /// Adds a store that the streams group uses, unless `stores` lists it. A retired store is moved back to `stores`.
    pub fn include(&mut self, name: &str, changelog: Changelog, is_repartitioned: bool) {
        let known = self.retired.remove(name).map(|retired| retired.store);
        let unknown = || Store {
            changelog: Some(changelog),
            on_disk: true,
            partitioner: match is_repartitioned {
                true => Partitioner::Default,
                false => Partitioner::Producers,
            },
            ..Store::default()
        };
        let entry = self.stores.entry(name.to_owned());
        entry.or_insert_with(|| known.unwrap_or_else(unknown));
    }
}

impl Store {
    /// Returns whether its operator may hold results until their windows close.
    pub fn emits_on_close(&self) -> bool {
        (self.settings.as_ref()).is_none_or(|own| own.get(Setting::Emit) == Some(ON_WINDOW_CLOSE))
    }

    /// Returns how long it keeps windows, sessions or versions.
    pub fn retention_ms(&self) -> Option<i64> {
        self.settings.as_ref()?.ms(Setting::Retention)
    }

    pub fn changelog_topic(&self) -> Option<&String> {
        self.changelog.as_ref().map(|changelog| &changelog.topic)
    }
}
