//! The metadata of a committed offset.
//!
//! The rest of the crate uses [`OffsetMetadata`]. `envelope` is the format that Kafka Streams can read: a list of
//! named numbers. `codec` maps the fields to entries with the names in `names`, `packed` splits fields of variable
//! size into numbers, and `compact` and `dense` are shorter forms of the envelope.

mod clocks;
mod codec;
mod compact;
mod dense;
mod envelope;
mod names;
mod packed;
mod stored;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod vectors;

pub(crate) use clocks::Clocks;
pub use envelope::CommittedMetadata;
pub(crate) use stored::StoredMetadata;

use super::{
    HistoryPhase, Lineage, LogPosition, LoggedStores, MovePhase, Pending, TableMarker, checkpoint::Checkpoint,
    marks::VersionMarks,
};
use crate::dsl::internal::{Marks, OutdatedEntries};

/// The maximum size of the unknown entries that a task carries over into its commits.
const MAX_UNKNOWN_BYTES: usize = 1024;

/// Everything that is committed with one offset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct OffsetMetadata {
    /// The highest timestamp processed.
    pub(crate) partition_time: Option<i64>,
    /// The topic IDs and positions that the offset refers to. The first position is that of this partition. Further
    /// positions are stored only if they fit.
    pub(crate) lineage: Option<Lineage>,
    pub(crate) table: Option<TableMarker>,
    /// With ordered repartition, the highest timestamp fetched, even if its record is not processed yet. All instances
    /// read it to find the event time up to which the source partitions are complete.
    pub(crate) max_fetched_ms: Option<i64>,
    /// With ordering, the time in the stamp of the last processed record of a source partition.
    pub(crate) last_stamp_ms: Option<i64>,
    /// For a source with a time of its own, how many records in a row were ahead of their Kafka timestamps, unless none.
    pub(crate) ahead: Option<i64>,
    /// For a source partition that is awaited for long, the milliseconds of that wait that have passed. -1 for a backfill.
    pub(crate) quiet: Option<i64>,
    pub(crate) checkpoint: Option<Checkpoint>,
    /// Stored with every input of the task. If an offset lacks this field, every release assumes that work remains.
    pub(crate) work: UnfinishedWork,
    /// Whether all stored keys of the task are known to have the current encoding.
    pub(crate) keys_checked: bool,
    /// Whether the repartition topics of the task are partitioned by the key bytes of the input records.
    pub(crate) by_input: bool,
    pub(crate) history_phase: Option<HistoryPhase>,
    pub(crate) version: VersionMarks,
    /// The first offset and the length of each range of source records that may have failed in a version.
    pub(crate) failed_offsets: std::collections::BTreeMap<i64, i64>,
    pub(crate) move_phase: Option<MovePhase>,
    /// During a move of rows, the offset of the first record that has the new partitioning.
    pub(crate) move_limit: Option<i64>,
    /// Stored only with the first input of the task, unless rows are moving.
    pub(crate) operators: OperatorValues,
    /// The positions of the changelogs, by [store](LogPosition::of_store). Only on the last input of the task.
    pub(crate) changelogs: Vec<LogPosition>,
    /// A number that identifies the commit.
    pub(crate) signature: Option<i64>,
    pub(crate) legacy: LegacyEntries,
}

/// The progress of a task that its offsets do not show.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct UnfinishedWork {
    pub(crate) held: Option<HeldCount>,
    pub(crate) pending: Option<Pending>,
    /// A lower bound for the event time of the next work that time triggers, such as closing a window.
    pub(crate) next_due: Option<i64>,
    /// The value of `rewind_stream_time` that has been applied.
    pub(crate) rewound: Option<i64>,
}

/// The number of records that the async operators of a task hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct HeldCount {
    pub(crate) records: u64,
    pub(crate) subtopology: u16,
}

/// The values of a task's operators.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct OperatorValues {
    pub(crate) clocks: Clocks,
    /// Three kinds of entries: the processor metadata that Kafka Streams also commits, *marks* (numbers that track
    /// migrations after a topology change), and entries that this version does not know.
    pub(crate) named: Vec<(String, i64)>,
}

/// What earlier releases have committed in entries that are no longer written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LegacyEntries {
    /// There can be several, because Kafka Streams copies the entries of all partitions of a task to each partition.
    pub(crate) lineages: Vec<Lineage>,
    pub(crate) logged: LoggedStores,
}

impl OffsetMetadata {
    /// Returns each lineage with the position that it was committed for.
    pub(crate) fn lineages(&self) -> impl Iterator<Item = (&Lineage, LogPosition)> {
        let all = self.lineage.iter().chain(&self.legacy.lineages);
        all.filter_map(|lineage| Some((lineage, *lineage.logs.first()?)))
    }
}

impl CommittedMetadata {
    /// Returns whether a task has processed a record of the partition, or holds one that waits to be sorted.
    pub fn has_read(text: &str) -> bool {
        let metadata = OffsetMetadata::decode(text);
        metadata.partition_time >= Some(0) || metadata.checkpoint.is_some_and(|checkpoint| checkpoint.held > 0)
    }

    /// Removes the `outdated` entries and the changelog positions of the `discarded` stores from the metadata `text`.
    /// Returns `None` if there was nothing to remove. `discarded` holds pairs of a store name and its changelog topic.
    pub fn without(text: &str, discarded: &[(&str, &str)], outdated: &OutdatedEntries) -> Option<String> {
        let original = OffsetMetadata::decode(text);
        let mut metadata = original.clone();
        for (store, topic) in discarded {
            let names = [LogPosition::of_store(store, None, 0).name_hash, Lineage::hash(topic)];
            let lineages = metadata.lineage.iter_mut().chain(&mut metadata.legacy.lineages);
            for logs in lineages
                .map(|lineage| &mut lineage.logs)
                .chain([&mut metadata.changelogs])
            {
                logs.retain(|log| !names.contains(&log.name_hash));
            }
            metadata.legacy.logged.hashes.remove(&Lineage::hash(store));
        }
        outdated.remove_marks(&mut metadata.operators.named);
        outdated
            .clocks
            .iter()
            .for_each(|id| metadata.operators.clocks.remove(id));
        (metadata != original).then(|| metadata.encode_as(Self::is_compact(text)))
    }
}

impl OperatorValues {
    /// Combines the values of two inputs. As in Kafka Streams, the higher one is the newer one.
    pub(crate) fn merge(&mut self, other: &Self) {
        self.clocks.merge(&other.clocks);
        for (name, value) in &other.named {
            match self.named.iter_mut().find(|(known, _)| known == name) {
                Some((_, known)) => *known = (*known).max(*value),
                None => self.named.push((name.clone(), *value)),
            }
        }
    }

    /// Returns the entries that are not marks and belong to none of these processors.
    pub(crate) fn unknown_entries(&self, processors: &[(String, i64)]) -> Vec<(String, i64)> {
        let known = Vec::from_iter(processors.iter().flat_map(|(name, _)| names::stored_as(name)));
        let is_known = |name: &String| Marks::is_mark(name) || known.contains(name);
        let mut bytes = 0;
        let unknown = self.named.iter().filter(|(name, _)| !is_known(name));
        let fitting = unknown.take_while(|(name, _)| {
            bytes += envelope::ENTRY_BYTES + name.len();
            bytes <= MAX_UNKNOWN_BYTES
        });
        fitting.cloned().collect()
    }
}

pub(crate) fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (head, tail) = rest.split_first_chunk::<N>()?;
    *rest = tail;
    Some(*head)
}
