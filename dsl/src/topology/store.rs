//! Stores of a topology and the configs of their changelogs.
use std::{any::Any, sync::Arc};

use millstream_state::{StoreBackend, StoreKind, StoreSpec, internal::LoggedHeaders};

use super::{
    InternalTopic, StoreSource,
    manifest::{Encodings, Settings},
};
use crate::{
    ordered::IntoOrdered,
    serde::{RowText, SharedSerde},
    window::DAY_MS,
};

/// A task's store and its changelog topic.
#[derive(Clone, Debug)]
pub struct StoreDefinition {
    /// The store specification.
    pub spec: StoreSpec,
    /// The dedicated changelog topic.
    pub changelog: Option<InternalTopic>,
    /// The source topic that serves as its changelog.
    pub source_changelog: Option<Arc<str>>,
}

/// A store while the topology is built.
#[derive(Clone)]
pub(crate) struct StoreBuilder {
    pub(crate) spec: StoreSpec,
    /// The settings that its operator declares for the manifest.
    pub(crate) settings: Settings,
    /// Overrides of and additions to the default changelog topic configs.
    pub(crate) topic_config: Vec<(String, String)>,
    /// The input topic that serves as the changelog, if the store has none of its own.
    pub(crate) source_changelog: Option<Arc<str>>,
    /// The source topic that fills it, whether or not that serves as changelog.
    pub(crate) table_source: Option<StoreSource>,
    /// Whether the store uses the application's default backend instead of the one in `spec`.
    pub(crate) default_backend: bool,
    /// Whether `spec.caching` is a default rather than the user's choice.
    pub(crate) default_caching: bool,
    /// Builds a key's value for queries. `None` if the store has one row per key.
    pub(crate) assembler: Option<Arc<dyn super::Assemble>>,
    /// The windows of an aggregation, which give a row its end.
    pub(crate) windows: Option<crate::window::SharedWindows>,
    /// A `StoreSerdes<K, V>`, for the handles of processors.
    pub(crate) serdes: Option<Arc<dyn Any + Send + Sync>>,
    /// Converts rows to text for queries.
    pub(crate) text: Option<Arc<dyn RowText>>,
    /// Finds the encodings of its rows. A serde may be a placeholder until the topology is built.
    pub(crate) encodings: Option<Arc<dyn Fn() -> Encodings + Send + Sync>>,
    /// The key format, for migrations. `None` if rows are not looked up by key.
    pub(crate) keys: Option<super::keys::KeyFormat>,
    /// The keys within the row keys of an operator whose rows cannot be migrated.
    pub(crate) embedded_keys: Vec<super::keys::EmbeddedKey>,
    /// The record key within each value, if the store holds records that are not processed yet.
    pub(crate) held_key: Option<super::keys::EmbeddedKey>,
    /// Finds the new partition of each row when the partition count grows. `None` if hashing the key is enough.
    pub(crate) mover: Option<super::moves::OpenMover>,
    pub(crate) ttl: Option<super::Ttl>,
    /// For how long a record can affect the rows, if neither a retention nor a TTL says so.
    pub(crate) memory_ms: i64,
    /// Whether a result decides what the rows keep of its record, so that it affects results beyond `memory_ms`.
    pub(crate) is_recursive: bool,
    /// For a versioned global table, the delay from a record's timestamp until its version takes effect.
    pub(crate) lead_ms: Option<i64>,
    /// Whether the deletion of an expired row is forwarded.
    pub(crate) forwards_expiry: bool,
    /// Whether the operator produces its output again if a crash leaves the changelog ahead of that output. Its changes
    /// are then logged immediately, without waiting for the output to be acknowledged.
    pub(crate) repeats_output: bool,
    /// Whether the rows are the scores of `top_values`.
    pub(crate) has_scores: bool,
    /// Whether the rows are the results of a table aggregation with `delete_empty_groups`.
    pub(crate) deletes_empty_groups: bool,
    /// The serde of the record keys, if the rows are timers.
    pub(crate) timer_keys: Option<super::keys::AnySerde>,
}

impl StoreBuilder {
    pub(crate) fn new(settings: Settings, spec: StoreSpec) -> Self {
        Self {
            spec,
            settings,
            topic_config: Vec::new(),
            source_changelog: None,
            table_source: None,
            default_backend: false,
            default_caching: false,
            assembler: None,
            windows: None,
            serdes: None,
            text: None,
            encodings: None,
            keys: None,
            embedded_keys: Vec::new(),
            held_key: None,
            mover: None,
            ttl: None,
            memory_ms: i64::MAX,
            is_recursive: false,
            lead_ms: None,
            forwards_expiry: false,
            repeats_output: false,
            has_scores: false,
            deletes_empty_groups: false,
            timer_keys: None,
        }
    }
    pub(crate) fn persistent(name: Arc<str>, kind: StoreKind, settings: Settings) -> Self {
        Self::new(settings, persistent_spec(name, kind))
    }
    /// Returns whether both are the same definition added twice, rather than two definitions with one name.
    pub(crate) fn is_same_definition(&self, other: &Self) -> bool {
        match (&self.serdes, &other.serdes) {
            (Some(a), Some(b)) => Arc::ptr_eq(a, b),
            _ => self.spec.kind == other.spec.kind,
        }
    }
    /// Sets the serdes of the rows, so that processors can have typed handles.
    #[must_use]
    pub(crate) fn with_serdes(mut self, serdes: impl RowText + Any) -> Self {
        let serdes = Arc::new(serdes);
        self.text = Some(serdes.clone());
        self.serdes = Some(serdes);
        self
    }
    #[must_use]
    pub(crate) fn with_encodings<K: 'static, V: 'static>(
        mut self,
        key: &SharedSerde<K>,
        value: &SharedSerde<V>,
    ) -> Self {
        let (key, value) = (key.clone(), value.clone());
        self.encodings = Some(Arc::new(move || Encodings {
            key: key.encoding(),
            value: value.encoding(),
        }));
        self
    }
    #[must_use]
    pub(crate) fn repeating_output(mut self) -> Self {
        self.repeats_output = true;
        self
    }
    /// Sets a config of the changelog topic.
    #[must_use]
    pub(crate) fn topic_config(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.topic_config.push((key.into(), value.into()));
        self
    }
    pub(crate) fn define(&self) -> StoreDefinition {
        let own = self.spec.logging && self.source_changelog.is_none();
        StoreDefinition {
            // Without a changelog of its own nothing is logged.
            spec: StoreSpec {
                logging: own,
                ..self.spec.clone()
            },
            changelog: own.then(|| InternalTopic {
                name: format!("{}-changelog", self.spec.name).into(),
                partitions: None,
                config: self.changelog_config(),
            }),
            source_changelog: self.source_changelog.clone(),
        }
    }
    fn changelog_config(&self) -> Vec<(String, String)> {
        let (policy, duration) = match self.spec.kind {
            // With duplicates, each key has a unique sequence number, so there is nothing to compact. Kafka Streams
            // applies this rule only to stores without timestamps, so timestamped stores are compacted here too.
            StoreKind::Window {
                retention_ms,
                retain_duplicates: true,
                timestamped: false,
                ..
            } => ("delete", Some(("retention.ms", retention_ms))),
            StoreKind::Window { retention_ms, .. } | StoreKind::Session { retention_ms, .. } => {
                ("compact,delete", Some(("retention.ms", retention_ms)))
            }
            StoreKind::Versioned {
                history_retention_ms, ..
            } => ("compact", Some(("min.compaction.lag.ms", history_retention_ms))),
            StoreKind::KeyValue { .. }
            | StoreKind::Lru { .. }
            | StoreKind::Raw
            | StoreKind::Suppress
            | StoreKind::RecordBuffer => ("compact", None),
        };
        let mut config = [
            ("cleanup.policy".to_owned(), policy.to_owned()),
            ("message.timestamp.type".to_owned(), "CreateTime".to_owned()),
        ]
        .into_map();
        config.extend(duration.map(|(key, ms)| (key.to_owned(), ms.saturating_add(DAY_MS).to_string())));
        config.extend(self.topic_config.iter().cloned());
        config.into_iter().collect()
    }
}

/// Returns the default specification of a store: logged and persistent, without a record cache or headers.
pub(crate) fn persistent_spec(name: Arc<str>, kind: StoreKind) -> StoreSpec {
    StoreSpec {
        name,
        kind,
        backend: StoreBackend::Persistent,
        caching: false,
        logging: true,
        logged_headers: LoggedHeaders::Never,
    }
}
