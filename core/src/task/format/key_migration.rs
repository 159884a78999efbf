//! What a task commits during a *key migration*, which moves store rows to other partitions after their key encoding has
//! changed. The released names call it a *move*.
//!
//! The task commits its phase and each input's *limit*: the offset of the first record with the new partitioning. The
//! other tasks of the sub-topology read both.

use super::{CommittedInput, metadata::OffsetMetadata};

/// The phases of a move, in order. The numbers are stored in offset metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MovePhase {
    /// The task processes the records that were repartitioned before the move, while it still has their rows.
    Drain = 1,
    /// The task advances each operator's clock (its event time) to the highest value among all tasks, so that a window
    /// is closed either in all tasks or in none.
    Align = 2,
    /// The task has emitted the results that were due at its committed clocks.
    Aligned = 3,
    /// The task copies rows to the changelogs of other tasks, then deletes them.
    Send = 4,
    /// The task has sent its rows, and waits for the other tasks to send theirs.
    Sent = 5,
    /// The task has restored the rows from all other tasks, and gives them their final keys.
    Merge = 6,
}

impl MovePhase {
    pub(crate) const ALL: [Self; 6] = [
        Self::Drain,
        Self::Align,
        Self::Aligned,
        Self::Send,
        Self::Sent,
        Self::Merge,
    ];

    /// Reads the phase from offset metadata.
    pub fn of_offset(metadata: &str) -> Option<Self> {
        OffsetMetadata::decode(metadata).move_phase
    }

    pub fn of_inputs(inputs: &[CommittedInput]) -> Option<Self> {
        let committed = inputs.iter().filter_map(|input| input.committed.as_ref());
        committed.filter_map(|(_, metadata)| Self::of_offset(metadata)).max()
    }

    /// Returns the metadata with which an input starts a move. Its records from `limit` on have the new partitioning.
    pub fn request(metadata: &str, limit: i64) -> String {
        OffsetMetadata::request_move(metadata, limit)
    }
}

/// Returns whether the task that committed this offset metadata had checked all its stored keys.
pub fn has_checked_keys(metadata: &str) -> bool {
    OffsetMetadata::decode(metadata).keys_checked
}

/// Returns whether this is the metadata of a task that has processed records with a release that did not check stored keys.
pub fn predates_key_checks(metadata: &str) -> bool {
    let metadata = OffsetMetadata::decode(metadata);
    let has_processed = metadata.partition_time.is_some_and(|time| time >= 0);
    // Later releases also commit unchecked keys during a migration, but they always add a lineage.
    has_processed && !metadata.keys_checked && metadata.lineages().next().is_none()
}

/// Returns whether this is the metadata of a task whose repartition topics are partitioned by the key bytes of the input records.
pub fn is_partitioned_by_input(metadata: &str) -> bool {
    OffsetMetadata::decode(metadata).by_input
}
