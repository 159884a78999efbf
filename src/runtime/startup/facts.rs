//! What inspection has read from the cluster.
//!
//! Most facts are expensive, or unavailable during a partial outage, and few plans need them. Asking for one that has
//! not been read gives [`Unknown`], which ends the planning until inspection has supplied it.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use super::session::{Bounds, Offsets, partitions_of};
use crate::{
    cluster::{GroupDescription, OffsetToCommit, TopicPartition},
    dsl::{internal::IntoOrdered, topology::Topology},
    error::{Error, Result},
    runtime::{io::manifests::StoredManifest, topics::SettingsByTopic},
    task::CommittedMetadata,
};

/// A fact that the plan depends on.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Unknown {
    Manifest,
    Members,
    HasBackup,
    HasOffsets,
    Offsets,
    LastOffsets,
    Bounds(Vec<String>),
    CleanupPolicy(String),
    UnsuitableSettings,
    MetadataLimit,
    Settings(Vec<String>),
    Count(Counted),
    Placement,
    KeySamples,
    InputSamples,
    Unconvertible,
    Histories,
    WholeSince,
    Backlog,
    InternalTopics,
    Cluster,
}

pub(super) type Known<T = ()> = std::result::Result<T, Unknown>;

/// What a scan counts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Counted {
    /// The rows of a changelog that no tombstone has deleted.
    Rows(String),
    /// The recent rows of a changelog whose keys belong to another of `partitions`.
    MisplacedRows {
        topic: String,
        store: String,
        partitions: i32,
    },
    /// The unprocessed records of repartition topics, up to a limit.
    Unread(Vec<String>),
}

/// Where the stored rows are, compared with the partitions that their keys hash to.
pub(super) struct Placement {
    /// The topology, with the partitioning of an early release where the rows depend on it.
    pub(super) topology: Topology,
    pub(super) misplaced: Vec<MisplacedRows>,
    /// The stores whose rows fit neither the old nor the new partitioning.
    pub(super) conflicts: Vec<Error>,
    /// Why the survey is incomplete.
    pub(super) failure: Option<Error>,
    /// Whether the survey has met rows that the tasks cannot check themselves.
    pub(super) is_required: bool,
}

/// A sub-topology whose rows belong to other partitions.
pub(super) struct MisplacedRows {
    /// The index of the sub-topology.
    pub(super) subtopology: usize,
    /// The repartition topics whose partitioning has changed.
    pub(super) changed: BTreeSet<String>,
    /// The stores whose keys have another type than the keys of the records.
    pub(super) unrouted: BTreeSet<String>,
    /// The offsets of its repartition topics at the time of the survey.
    pub(super) committed: Offsets,
}

/// The stores whose most recent keys have another encoding than their serdes write.
#[derive(Default)]
pub(super) struct KeySamples {
    pub(super) outdated: BTreeSet<String>,
    /// Those whose keys also hash to other partitions now.
    pub(super) misplaced: BTreeSet<String>,
    pub(super) unreadable: BTreeSet<String>,
}

/// The sampled records of a source topic that are not in the default partition of their key.
#[derive(Default)]
pub(super) struct MisplacedInput {
    /// The hashes of their keys.
    pub(super) keys: BTreeSet<u32>,
    /// Their number, by partition.
    pub(super) records: BTreeMap<i32, usize>,
}

/// The next unprocessed records and the most recent ones of a source topic.
#[derive(Default)]
pub(super) struct InputSample {
    /// The number of records with a key, by partition.
    pub(super) keyed: BTreeMap<i32, usize>,
    pub(super) misplaced: MisplacedInput,
    /// Whether a task has yet to read one of `misplaced`.
    pub(super) has_unprocessed: bool,
    /// The records that are misplaced only by the key as the application encodes it.
    pub(super) reencoded: MisplacedInput,
}

/// The source topics whose history is not loaded yet, each with what prevents the load.
pub(super) type UnloadedHistories = Vec<(String, Result<()>)>;

/// Since when the application has all records of the sources of its rolling features.
#[derive(Clone, Default)]
pub(super) struct WholeSince {
    /// See `Manifest::whole_since`.
    pub(super) times: BTreeMap<String, i64>,
    /// A sentence for each source that has lost records, and for each that merely begins at its time.
    pub(super) losses: Vec<String>,
    pub(super) beginnings: Vec<String>,
}

#[derive(Default)]
pub(super) struct Facts {
    /// The partition counts of those inputs and changelogs that exist.
    pub(super) counts: BTreeMap<String, i32>,
    /// Whether the application has a group that can be inspected.
    pub(super) can_describe_group: bool,
    /// The streams group.
    pub(super) group: Option<GroupDescription>,
    pub(super) manifest: Option<StoredManifest>,
    pub(super) members: Option<usize>,
    pub(super) has_backup: Option<bool>,
    pub(super) has_offsets: Option<bool>,
    pub(super) offsets: Option<Offsets>,
    pub(super) last_offsets: Option<Offsets>,
    /// The topics whose bounds were requested, and the bounds of those that exist. They are newer than `offsets`.
    pub(super) bounds: (BTreeSet<String>, Bounds),
    /// Whether the `cleanup.policy` of a topic is just `compact`.
    pub(super) only_compacts: BTreeMap<String, bool>,
    /// A sentence for each topic setting that breaks requests or a versioned global table.
    pub(super) unsuitable_settings: Option<Vec<String>>,
    /// The brokers' `offset.metadata.max.bytes`, or `usize::MAX` if they do not reveal it.
    pub(super) metadata_limit: Option<usize>,
    /// The settings of the internal topics, and when they were read.
    pub(super) settings: Option<(SettingsByTopic, i64)>,
    pub(super) counted: BTreeMap<Counted, usize>,
    pub(super) placement: Option<Placement>,
    pub(super) key_samples: Option<KeySamples>,
    /// The samples by source topic, or why an application that has run before could not take them.
    pub(super) input_samples: Option<Result<BTreeMap<String, InputSample>>>,
    /// The stores with outdated keys that no task can convert.
    pub(super) unconvertible: Option<BTreeSet<String>>,
    pub(super) histories: Option<UnloadedHistories>,
    pub(super) whole_since: Option<WholeSince>,
    /// Why old records of the streams cannot be processed in order.
    pub(super) backlog: Option<Vec<Error>>,
    /// The existing topics that are named like changelogs and repartition topics of this application.
    pub(super) internal_topics: Option<BTreeSet<String>>,
    /// See `Lineage::cluster`.
    pub(super) cluster: Option<u32>,
}

impl Facts {
    pub(super) fn has_members(&self) -> Known<bool> {
        Ok(self.members.ok_or(Unknown::Members)? > 0)
    }

    /// Returns the committed offsets, including those that an interrupted deployment left in the backup group.
    pub(super) fn offsets(&self) -> Known<&Offsets> {
        self.offsets.as_ref().ok_or(Unknown::Offsets)
    }

    /// Like [`offsets`](Self::offsets), but ignores open transactions. A start without a change must ask only for these.
    pub(super) fn last_offsets(&self) -> Known<&Offsets> {
        (self.offsets.as_ref().or(self.last_offsets.as_ref())).ok_or(Unknown::LastOffsets)
    }

    pub(super) fn backlog(&self, topology: &Topology) -> Known<&[Error]> {
        match topology.event_time().is_exact() {
            true => self.backlog.as_deref().ok_or(Unknown::Backlog),
            false => Ok(&[]),
        }
    }

    /// Requests the bounds of several topics together.
    pub(super) fn require_bounds<'a>(&self, topics: impl IntoIterator<Item = &'a String>) -> Known {
        let unknown = topics
            .into_iter()
            .filter(|topic| !self.bounds.0.contains(*topic))
            .into_set();
        match unknown.is_empty() {
            true => Ok(()),
            false => Err(Unknown::Bounds(unknown.into_iter().cloned().collect())),
        }
    }

    pub(super) fn bounds(
        &self,
        topic: &String,
    ) -> Known<impl Iterator<Item = (&TopicPartition, &Range<i64>)> + use<'_>> {
        self.require_bounds([topic])?;
        Ok(self.bounds.1.range(partitions_of(topic)))
    }

    pub(super) fn exists(&self, topic: &String) -> Known<bool> {
        Ok(self.bounds(topic)?.next().is_some())
    }

    /// Returns whether there is a topic, and it is not empty.
    pub(super) fn has_records(&self, topic: Option<&String>) -> Known<bool> {
        topic.map_or(Ok(false), |topic| {
            Ok(self.bounds(topic)?.any(|(_, range)| !range.is_empty()))
        })
    }

    pub(super) fn count(&self, what: Counted) -> Known<usize> {
        self.counted.get(&what).copied().ok_or(Unknown::Count(what))
    }
}

/// Returns whether any task has processed a record, as opposed to only committing its start offsets.
pub(super) fn has_processed<'a>(mut offsets: impl Iterator<Item = &'a OffsetToCommit>) -> bool {
    offsets.any(|offset| CommittedMetadata::decode(&offset.metadata).partition_time >= 0)
}
