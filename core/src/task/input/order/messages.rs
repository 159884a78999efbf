//! The values that pass between a stream thread, its tasks and their ordered inputs.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use crate::{cluster::TopicPartition, dsl::internal::Stamp};

/// The time and the end offsets up to which the application's input is complete.
#[derive(Debug, Default)]
pub struct Horizon {
    /// Every source record up to this time is below the end offset of its partition. -1 if unknown.
    pub time: i64,
    pub ends: BTreeMap<TopicPartition, i64>,
    /// For each ordered topic, the number of tasks of each of its writers.
    pub writers: BTreeMap<Arc<str>, Vec<i32>>,
    /// For each topic whose snapshot may still grow, the sum of the end offsets of all its partitions.
    pub snapshots: BTreeMap<Arc<str>, i64>,
}

/// The current horizons. Each source partition is covered by exactly one of them.
#[derive(Default)]
pub struct Horizons {
    pub common: Horizon,
    /// One horizon for each topic that is sorted or has a longer `max_delay` than another, that a source connector writes, or that is read without ordering.
    pub by_topic: Vec<Horizon>,
    pub check: IdleCheck,
    /// The same for the tasks without ordering.
    pub unordered_check: IdleCheck,
    /// The shortest `max_delay`, if it is so short that threads wake each other instead of polling.
    pub short_delay: Option<Duration>,
}

/// How the end offsets of the current horizons were found.
#[derive(Clone, Copy, Debug, Default)]
pub struct IdleCheck {
    /// When the end offsets were requested.
    pub looked_up_at: Duration,
    /// That of the sources without their own.
    pub max_delay: Duration,
    /// Whether a partition without `sort_within` can be active too.
    pub awaits_unsorted: bool,
    /// Whether no partition is awaited for longer than `max_delay`.
    pub has_input_ended: bool,
}

/// What the topology says about a source. The default suits one without ordering.
#[derive(Clone, Copy, Default)]
pub(super) struct Rules {
    pub(super) origin: u64,
    /// The bound of `sort_within`, if a sorter precedes the watermark.
    pub(super) bound: Option<Duration>,
    /// Its own, if it has one.
    pub(super) max_delay: Option<Duration>,
    /// How long a partition is awaited: the `max_delay` that applies, or the bound if that is longer.
    pub(super) wait_ms: i64,
    pub(super) snapshot_ms: Option<i64>,
    pub(super) is_table: bool,
    pub(super) has_own_time: bool,
    pub(super) idle_delay: Option<Duration>,
    pub(super) has_written_by: bool,
    /// Whether the topology itself writes the topic, so that no `max_delay` is long enough.
    pub(super) is_own_output: bool,
    /// Whether the promise is committed with the offset.
    pub(super) is_exact: bool,
    /// Whether a result can depend on its records going before those of another source with the same timestamp.
    pub(super) precedes_ties: bool,
}

/// What a marker says.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Promise {
    /// The writer's number in the order plan, and the partition of its task.
    pub writer: (u16, u16),
    pub stamp: Stamp,
    /// The time that the writer has reached through `close_when_idle`, or -1.
    pub idle_ms: i64,
}

/// Promises that hold once a partition has been read up to `end`.
#[derive(Clone, Debug)]
pub struct ReportedPromises {
    pub promises: Arc<[Promise]>,
    pub end: i64,
}

/// The partitions that need markers, by topic. If a topic is not listed, all its partitions do.
pub type MarkerTargets = BTreeMap<Arc<str>, Vec<i32>>;

/// Pauses the lanes that write a topic and are far ahead of its readers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SendLimit {
    /// The last stamp that they may process.
    pub until: Stamp,
    /// Whether the readers wait for an idle source partition.
    pub awaits_horizon: bool,
}

/// Offsets by source topic and partition.
pub type SourceOffsets = BTreeMap<String, Vec<i64>>;

/// What the tasks of a version must do. Each number that identifies a role or a step is a generation of the service's record.
#[derive(Debug, Default)]
pub struct Instruction {
    pub application_id: String,
    pub generation: i64,
    /// When the version took its role.
    pub role_since: i64,
    /// The version that it follows, and where it starts in each journal. It reads other sources directly.
    pub follows: Option<(String, SourceOffsets)>,
    /// The output topics whose rows it keeps.
    pub tables: Vec<String>,
    /// Output topics, each with the clock up to which an earlier version has written the results that are due in this one.
    pub written_until: BTreeMap<String, i64>,
    /// Those of these topics for which that clock applies only to held records. Each has the store that holds them, and the
    /// timestamp up to which the earlier version has released them.
    pub released: BTreeMap<String, (String, i64)>,
    /// The sources whose journals get a tombstone for a tombstone, so that compaction removes its key.
    pub tombstone_journals: Vec<String>,
    /// The sources whose records stay in no store.
    pub stateless_sources: Vec<String>,
    pub step: Step,
}

impl Instruction {
    /// Returns the clock after which a live version withholds nothing.
    pub fn last_written(&self) -> Option<i64> {
        self.written_until
            .values()
            .copied()
            .max()
            .filter(|_| self.follows.is_none())
    }
}

#[derive(Debug, Default)]
pub enum Step {
    #[default]
    Run,
    /// Take no source record, and keep the clock.
    Pause(i64),
    /// Process all input up to the clock, then freeze.
    Drain {
        id: i64,
        clock: i64,
        /// If the followed version is dead, the ends of its journals and its source offsets.
        remains: Option<(SourceOffsets, SourceOffsets)>,
    },
    /// Stay frozen.
    Hold,
}
