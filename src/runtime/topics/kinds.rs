//! The table of internal topics: the settings of each kind, and which of them it requires.

use crate::{
    cluster::{TopicInfo, internal::TopologyDescription},
    config::{StreamsConfig, replicas},
    dsl::{
        engine::InternalTopic,
        internal::{
            HistoryPlan, IntoOrdered,
            manifest::{self, Danger, Exposure},
        },
        topology::{StoreDefinition, Topology},
    },
    state::StoreKind,
    task::order::version::{journal_topic, results_topic, rows_topic, versions_topic},
};

pub(super) const POLICY: &str = "cleanup.policy";
pub(super) const RETENTION: &str = "retention.ms";
pub(super) const RETENTION_BYTES: &str = "retention.bytes";
pub(super) const LAG: &str = "min.compaction.lag.ms";
pub(super) const TIMESTAMPS: &str = "message.timestamp.type";
pub(super) const RECORD_BYTES: &str = "max.message.bytes";

pub(super) type Configs = Vec<(String, String)>;

const FOR_EVER: i64 = i64::MAX;
const DAY_MS: i64 = 86_400_000;
/// The room for the trailer that a version appends to a record of another topic.
const TRAILER_BYTES: i64 = 1_024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::runtime) enum Kind {
    Changelog,
    Repartition,
    History,
    Manifest,
    Positions,
    Progress,
    Journal,
    Rows,
    Results,
    Versions,
}

/// An internal topic as the application wants it.
#[derive(Clone, Debug)]
pub(in crate::runtime) struct Topic {
    pub(in crate::runtime) kind: Kind,
    pub(in crate::runtime) info: TopicInfo,
    /// Whether its topology is exact, and whether any result depends on event time. Both hold for the topics of no topology.
    pub(super) is_exact: bool,
    pub(super) has_clocks: bool,
    /// How long the store of a changelog needs a record, if not for ever.
    store_ms: Option<i64>,
    /// The topics whose records it copies, and their highest `max.message.bytes`.
    pub(super) originals: Vec<String>,
    pub(super) copied_bytes: Option<i64>,
}

impl Topic {
    fn new(kind: Kind, name: &str, config: &StreamsConfig, settings: &[(&str, &str)]) -> Self {
        Self {
            kind,
            info: TopicInfo::new(name, 1, -1, settings),
            is_exact: true,
            has_clocks: true,
            store_ms: None,
            originals: Vec::new(),
            copied_bytes: None,
        }
        .replicated(config)
    }

    fn replicated(mut self, config: &StreamsConfig) -> Self {
        replicas::replicate(&mut self.info, config.replicas());
        self
    }

    /// Returns the changelogs and repartition topics. Their settings are those of Kafka Streams and of the user.
    pub(in crate::runtime) fn of_topology(
        topology: &Topology,
        description: &TopologyDescription,
        config: &StreamsConfig,
    ) -> Vec<Self> {
        let id = &config.application_id;
        let store_ms = |store: &StoreDefinition| match store.spec.kind {
            StoreKind::Window { retention_ms: ms, .. }
            | StoreKind::Session { retention_ms: ms, .. }
            | StoreKind::Versioned {
                history_retention_ms: ms,
                ..
            } => Some((store.changelog.as_ref()?.full_name(id), ms)),
            _ => None,
        };
        let store_ms = topology.all_stores().filter_map(store_ms).into_map();
        let is_exact = topology.event_time().is_exact();
        let has_clocks = is_exact || !store_ms.is_empty() || topology.plan().has_deadlines();
        let mut topics = Vec::new();
        for part in &description.subtopologies {
            let changelogs = part.state_changelog_topics.iter().map(|info| (Kind::Changelog, info));
            let repartitions = (part.repartition_source_topics.iter()).map(|info| (Kind::Repartition, info));
            topics.extend(changelogs.chain(repartitions).map(|(kind, info)| Self {
                kind,
                info: info.clone(),
                is_exact,
                has_clocks,
                store_ms: store_ms.get(&info.name).copied(),
                originals: Vec::new(),
                copied_bytes: None,
            }));
        }
        topics.into_iter().map(|topic| topic.replicated(config)).collect()
    }

    /// Retention is unlimited, as for a repartition topic. Otherwise the old timestamps would expire the records.
    pub(in crate::runtime) fn history(config: &StreamsConfig, name: &str) -> Self {
        let mut topic = Self::new(Kind::History, name, config, &[]);
        topic.info.configs = InternalTopic::repartition(name, None).config;
        topic.replicated(config)
    }

    pub(in crate::runtime) fn manifest(config: &StreamsConfig) -> Self {
        let name = manifest::topic(&config.application_id);
        Self::new(Kind::Manifest, &name, config, &[(POLICY, "compact")])
    }

    /// Segments are small, because a new owner reads the whole topic, and only closed segments are compacted.
    pub(in crate::runtime) fn positions(config: &StreamsConfig, owner: &str) -> Self {
        let settings = [
            (POLICY, "compact"),
            ("segment.bytes", "52428800"),
            ("segment.ms", "3600000"),
        ];
        Self::new(Kind::Positions, &HistoryPlan::positions_topic(owner), config, &settings)
    }

    /// It is read from its end, so it works with any settings. These keep it small.
    pub(in crate::runtime) fn progress(owner: &str, config: &StreamsConfig) -> Self {
        let settings = [(POLICY, "delete"), (RETENTION, "3600000"), ("segment.ms", "14400000")];
        Self::new(Kind::Progress, &manifest::progress_topic(owner), config, &settings)
    }

    /// The journal of a table keeps the last row of each key beyond the retention.
    pub(in crate::runtime) fn journal(
        config: &StreamsConfig,
        (owner, source): (&str, &str),
        retention_ms: i64,
        is_table: bool,
    ) -> Self {
        let compacts = is_table && retention_ms < FOR_EVER;
        let name = journal_topic(owner, source);
        let mut topic = Self::of_version(Kind::Journal, &name, config, compacts, retention_ms);
        let tombstones = (
            "delete.retention.ms".to_owned(),
            Self::tombstones_ms(retention_ms).to_string(),
        );
        topic.info.configs.extend(compacts.then_some(tombstones));
        topic
    }

    /// Returns how long a journal must keep a tombstone. A stopped follower can resume until its offsets expire, by default a week.
    pub(in crate::runtime) fn tombstones_ms(retention_ms: i64) -> i64 {
        retention_ms.max(7 * DAY_MS)
    }

    /// With a retention, the rows expire like those of the output.
    pub(in crate::runtime) fn rows(config: &StreamsConfig, output: &str, retention_ms: Option<i64>) -> Self {
        let mut topic = Self::of_version(Kind::Rows, &rows_topic(&config.application_id, output), config, true, 0);
        if let Some(ms) = retention_ms {
            let settings = [(POLICY, "compact,delete".to_owned()), (RETENTION, ms.to_string())];
            topic.info.configs.retain(|(name, _)| name != POLICY);
            (topic.info.configs).extend(settings.map(|(name, value)| (name.to_owned(), value)));
        }
        topic
    }

    pub(in crate::runtime) fn results(config: &StreamsConfig, retention_ms: i64) -> Self {
        let name = results_topic(&config.application_id);
        Self::of_version(Kind::Results, &name, config, false, Self::results_ms(retention_ms))
    }

    /// Returns how long a version with this retention of its journal keeps the results that it withholds.
    pub(in crate::runtime) fn results_ms(retention_ms: i64) -> i64 {
        retention_ms.min(7 * DAY_MS)
    }

    pub(in crate::runtime) fn versions(config: &StreamsConfig) -> Self {
        let name = versions_topic(&config.application_id);
        Self::of_version(Kind::Versions, &name, config, false, FOR_EVER)
    }

    /// Returns a topic that compacts or else deletes its records after `age_ms`.
    fn of_version(kind: Kind, name: &str, config: &StreamsConfig, compacts: bool, age_ms: i64) -> Self {
        let (policy, age) = if compacts {
            ("compact", LAG)
        } else {
            ("delete", RETENTION)
        };
        let age_ms = if age_ms == FOR_EVER { -1 } else { age_ms };
        let age_ms = age_ms.to_string();
        let mut settings = vec![
            (POLICY, policy),
            (age, &age_ms),
            (TIMESTAMPS, "CreateTime"),
            (RETENTION_BYTES, "-1"),
            ("segment.ms", "86400000"),
        ];
        // A follower and a promotion copy records of any age, which the brokers' default may refuse.
        if matches!(kind, Kind::Journal | Kind::Rows) {
            settings.push(("message.timestamp.before.max.ms", "9223372036854775807"));
        }
        Self::new(kind, name, config, &settings)
    }

    pub(in crate::runtime) fn with_partitions(mut self, partitions: i32) -> Self {
        self.info.partitions = partitions;
        self
    }

    /// Takes the partition count from a list of missing topics. Returns whether the topic is among them.
    pub(in crate::runtime) fn take_partitions(&mut self, missing: &[TopicInfo]) -> bool {
        let found = missing.iter().find(|info| info.name == self.info.name);
        found.map(|info| self.info.partitions = info.partitions).is_some()
    }

    /// Makes room for copies of the records of topics with this `max.message.bytes`.
    pub(in crate::runtime) fn copying(mut self, originals: &[String], bytes: Option<i64>) -> Self {
        self.info.configs.retain(|(name, _)| name != RECORD_BYTES);
        let with_trailer = |bytes: i64| (bytes + TRAILER_BYTES).min(i32::MAX.into()).to_string();
        (self.info.configs).extend(bytes.map(|bytes| (RECORD_BYTES.to_owned(), with_trailer(bytes))));
        (self.originals, self.copied_bytes) = (originals.to_vec(), bytes);
        self
    }

    pub(in crate::runtime) fn name(&self) -> &String {
        &self.info.name
    }

    pub(super) fn setting(&self, name: &str) -> Option<&str> {
        let found = self.info.configs.iter().find(|(own, _)| own == name);
        found.map(|(_, value)| value.as_str())
    }

    pub(super) fn has_policy(&self, policy: &str) -> bool {
        self.setting(POLICY).is_some_and(|own| own.contains(policy))
    }

    fn millis(&self, name: &str) -> i64 {
        match self.setting(name).and_then(|ms| ms.parse().ok()) {
            Some(..0) => FOR_EVER,
            ms => ms.unwrap_or(0),
        }
    }

    /// Returns how long retention must not delete a record.
    pub(super) fn undeleted_ms(&self) -> i64 {
        match self.has_policy("delete") {
            true => self.millis(RETENTION),
            false => FOR_EVER,
        }
    }

    /// Returns how long compaction must not remove a record.
    pub(super) fn uncompacted_ms(&self) -> i64 {
        // In a changelog that is not compacted, each key is unique.
        match self.has_policy("compact") || self.kind == Kind::Changelog {
            true => self.millis(LAG),
            false => FOR_EVER,
        }
    }

    /// Whether its records carry event time as their timestamps. Other topics have it in a trailer, or need none.
    pub(super) fn has_event_time(&self) -> bool {
        matches!(
            self.kind,
            Kind::Changelog | Kind::Repartition | Kind::History | Kind::Rows
        ) && self.setting(TIMESTAMPS) == Some("CreateTime")
    }

    /// Whether tasks read it once, and then purge it.
    pub(super) fn is_purged(&self) -> bool {
        matches!(self.kind, Kind::Repartition | Kind::History)
    }

    /// Whether only a harmful setting can leave a gap between its offsets.
    pub(super) fn is_never_compacted(&self) -> bool {
        self.is_purged() || (self.kind == Kind::Journal && !self.has_policy("compact"))
    }

    pub(in crate::runtime) fn is_compacted_changelog(&self) -> bool {
        self.kind == Kind::Changelog && !self.has_policy("delete")
    }

    /// Whether it is a changelog whose old records retention deletes.
    pub(super) fn has_windows(&self) -> bool {
        self.store_ms.is_some() && self.has_policy("delete")
    }

    /// Whether results depend on the timestamps of its records. An update of a table has at least that of its row.
    pub(super) fn needs_timestamps(&self) -> bool {
        self.has_clocks && self.has_event_time()
    }

    /// Whether state is rebuilt from all that it retains. The reader of any other topic knows its offset.
    pub(super) fn is_read_from_start(&self) -> bool {
        self.kind == Kind::Changelog || (self.has_policy("compact") && self.kind != Kind::Manifest)
    }

    /// Whether results would be wrong from the first record, or the topic would refuse the markers of an ordered topology.
    pub(super) fn cannot_run_with(&self, danger: Danger) -> bool {
        match (self.kind, danger) {
            (Kind::Repartition | Kind::History, Danger::Timestamps) => self.has_clocks,
            (Kind::Repartition, Danger::Compaction) => self.is_exact,
            _ => false,
        }
    }

    fn requires(&self, name: &str) -> bool {
        match name {
            _ if self.kind == Kind::Progress => false,
            POLICY | RETENTION => true,
            RETENTION_BYTES => self.has_policy("delete"),
            LAG => self.uncompacted_ms() > 0,
            TIMESTAMPS => self.has_event_time(),
            _ => self.kind == Kind::Changelog && (name == RECORD_BYTES || name.starts_with("message.timestamp.")),
        }
    }

    /// Returns the settings that the topic requires, and those that it only prefers.
    pub(in crate::runtime) fn settings(&self) -> (Configs, Configs) {
        let mut all = self.info.configs.clone();
        // The topic is created with the brokers' default, which is nearly always this.
        if self.has_policy("delete") && self.setting(RETENTION_BYTES).is_none() {
            all.push((RETENTION_BYTES.to_owned(), "-1".to_owned()));
        }
        all.sort();
        all.into_iter().partition(|(name, _)| self.requires(name))
    }

    /// Returns what to give up if the cluster refuses the topic, least important first. Each entry is a setting, and the
    /// value to ask for instead, if any.
    pub(super) fn concessions(&self) -> Vec<(&str, Option<String>)> {
        let names = self.info.configs.iter().map(|(name, _)| name.as_str());
        let is_default = |name| name == RETENTION_BYTES && self.setting(name) == Some("-1");
        let optional = names.filter(|name| *name != RECORD_BYTES && (!self.requires(name) || is_default(name)));
        let mut all = Vec::from_iter(optional.map(|name| (name, None)));
        if let Some(bytes) = self.copied_bytes {
            all.extend([(RECORD_BYTES, Some(bytes.to_string())), (RECORD_BYTES, None)]);
        }
        // A versioned store works without the lag for as long as it has its local state.
        all.extend((self.kind == Kind::Changelog && self.requires(LAG)).then_some((LAG, None)));
        all
    }

    /// Returns how long a reader needs a record. The settings of a changelog ask for more.
    pub(super) fn needed_ms(&self, danger: Danger) -> i64 {
        let wanted_ms = match (danger, self.kind) {
            // A task meets the loss of unprocessed records as soon as it runs.
            (Danger::Deletion, Kind::Repartition | Kind::History) => return DAY_MS,
            (Danger::Deletion, _) if !self.is_read_from_start() => return 0,
            // The user has chosen to let the rows of this store expire.
            (Danger::Deletion, Kind::Changelog) if self.has_policy("delete") && self.store_ms.is_none() => return 0,
            (Danger::Deletion | Danger::Timestamps, _) => self.undeleted_ms(),
            (Danger::Compaction, _) => self.uncompacted_ms(),
        };
        // A versioned store keeps the last row of each key for ever.
        let expires = danger == Danger::Compaction || self.has_policy("delete");
        wanted_ms.min(self.store_ms.filter(|_| expires).unwrap_or(FOR_EVER))
    }

    /// Returns how long a setting keeps a record, if it is a duration.
    pub(in crate::runtime) fn kept_ms(exposure: &Exposure) -> Option<i64> {
        exposure
            .value
            .parse()
            .ok()
            .filter(|_| [RETENTION, LAG].contains(&&*exposure.setting))
    }

    /// Whether a setting that has been found can have removed records that a reader needs at `now_ms`. Retention follows
    /// the wall clock, so a reader whose event time is `behind_ms` behind that needs a window for as much longer.
    pub(in crate::runtime) fn is_harmed_by(&self, exposure: &Exposure, now_ms: i64, behind_ms: i64) -> bool {
        let (mut needed_ms, until_ms) = (self.needed_ms(exposure.danger), exposure.ended_ms.unwrap_or(now_ms));
        if exposure.danger == Danger::Deletion && self.has_windows() {
            needed_ms = needed_ms.saturating_add(behind_ms).min(self.undeleted_ms());
        }
        let has_begun = exposure.begins_ms.is_none_or(|begins_ms| begins_ms <= until_ms);
        let is_recent = exposure.ended_ms.is_none() || now_ms - until_ms < needed_ms;
        // The records of a backlog can have any age.
        let is_short = Self::kept_ms(exposure).unwrap_or(0) < needed_ms || self.is_purged();
        exposure.topic == *self.name() && is_short && has_begun && is_recent
    }
}
