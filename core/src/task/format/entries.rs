//! The entries of the offset metadata that code outside a running task reads.

use std::collections::BTreeSet;

use super::{CommittedMetadata, Lineage, LogPosition, metadata::OffsetMetadata};
use crate::{
    cluster::{OffsetToCommit, TopicPartition},
    dsl::{
        engine::OffsetReset,
        internal::{IntoOrdered, SourceIndex, TaskGraph},
    },
};

/// An input partition and its committed offset.
#[derive(Clone, Debug)]
pub struct CommittedInput {
    pub partition: TopicPartition,
    pub source: SourceIndex,
    pub committed: Option<(i64, String)>,
    pub reset: OffsetReset,
    /// The offset at which a reset by duration starts. `None` resets to the end.
    pub since: Option<i64>,
}

/// Records whether a table is restored from its source topic or its changelog.
///
/// It is committed together with the table's changelog records, so it is reliable across crashes and deployments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TableMarker {
    /// Whether only the source topic has all rows. A changelog, if there is one, is then stale or incomplete.
    pub in_source: bool,
    /// Whether the source-table optimisation has ever been switched on or off.
    pub switched: bool,
}

impl TableMarker {
    /// Reads the marker. Returns `None` if the offset was committed by an earlier release, Kafka Streams or a tool.
    pub fn of(metadata: &CommittedMetadata) -> Option<Self> {
        OffsetMetadata::from_envelope(metadata.clone()).table
    }
}

/// How far a task is past the cut-over. The numbers are stored in offset metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HistoryPhase {
    /// The task has processed all history, but its source partitions may still repeat some of it.
    Overlap = 1,
    /// The task no longer depends on `history_before`.
    Done = 2,
}

impl HistoryPhase {
    pub(super) const ALL: [Self; 2] = [Self::Overlap, Self::Done];

    /// Reads the phase from offset metadata. Returns `None` if the task has not passed a cut-over.
    pub fn of_offset(metadata: &str) -> Option<Self> {
        OffsetMetadata::decode(metadata).history_phase
    }
}

/// The output that a task with windows has yet to emit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pending {
    /// Whether results of closed windows are waiting.
    pub is_due: bool,
    /// The first stage that has an open window, or `u32::MAX`. An operator's stage is the number of topics between the
    /// application's input and that operator.
    pub open_stage: u32,
}

impl Pending {
    pub(crate) fn of_graph(graph: &TaskGraph) -> Option<Self> {
        let (is_due, open_stage) = graph.clocks().pending_results()?;
        Some(Self { is_due, open_stage })
    }

    /// Reads the value from offset metadata. Returns `None` if the offset was committed by an earlier version or by a
    /// task without windows.
    pub fn of_offset(metadata: &str) -> Option<Self> {
        OffsetMetadata::decode(metadata).work.pending
    }
}

/// Returns the earliest event time at which time alone may trigger work in a task, such as closing a window. The value
/// is read from the task's offset metadata. Returns `None` if the task has no such work.
pub fn next_due_time(metadata: &str) -> Option<i64> {
    OffsetMetadata::decode(metadata).work.next_due
}

/// Returns the number of records that are below the committed offsets, but still held by async operators.
pub fn held_records(offsets: &[OffsetToCommit]) -> u64 {
    let task_and_held_count = |offset: &OffsetToCommit| {
        let held = OffsetMetadata::decode(&offset.metadata).work.held?;
        Some(((held.subtopology, offset.partition.partition), held.records))
    };
    offsets.iter().filter_map(task_and_held_count).into_map().values().sum()
}

/// The stores whose changelogs have records, according to the offset metadata.
///
/// Stores are identified by a 32-bit hash of their name. Two names collide with a probability of one in four billion.
/// A missing changelog that never had records could then be wrongly reported as lost.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoggedStores {
    pub(super) hashes: BTreeSet<u32>,
}

impl LoggedStores {
    pub fn of(inputs: &[CommittedInput]) -> Self {
        let metadata = inputs.iter().filter_map(|i| i.committed.as_ref());
        Self::in_metadata(metadata.map(|(_, text)| text.as_str()))
    }

    pub fn in_metadata<'a>(metadata: impl Iterator<Item = &'a str>) -> Self {
        let mut stores = Self::default();
        for metadata in metadata.map(OffsetMetadata::decode) {
            let written = metadata.changelogs.iter().filter(|log| log.offset > 0);
            stores.hashes.extend(written.map(|log| log.name_hash));
            stores.hashes.extend(metadata.legacy.logged.hashes);
        }
        stores
    }

    pub fn contains(&self, store: &str) -> bool {
        let hashes = [LogPosition::of_store(store, None, 0).name_hash, Lineage::hash(store)];
        hashes.iter().any(|hash| self.hashes.contains(hash))
    }
}
