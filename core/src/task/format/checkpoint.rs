//! The state of a merge (`input/order/merge/`) that is stored in offset metadata.
//!
//! A *merge* processes the records of a repartition topic by *stamp* (their position in time order), not by offset.
//! Some records after the committed offset may therefore be processed already. The checkpoint identifies those records.

use super::{
    metadata::{OffsetMetadata, take},
    stamp::WriterId,
};
use crate::dsl::internal::Stamp;

/// The position of a record in the output of a merge. The last element is its offset.
pub(crate) type MergePosition = (Stamp, WriterId, i64);

/// Describes, in constant size, which records after the committed offset have been processed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Checkpoint {
    /// A record has been processed if it is not after this position and its offset is below `skip_below`.
    pub(crate) last_released: MergePosition,
    pub(crate) skip_below: i64,
    pub(crate) read_offset: i64,
    /// A stamp below which all upstream tasks have promised to send nothing more, as of offset `read_offset`.
    pub(crate) min_promise: Stamp,
    /// The number of records below `read_offset` that have not been processed.
    pub(crate) held: u64,
    /// A gap is an offset without a record, such as a transaction marker. The pair has upper bounds for the number of
    /// gaps from the committed offset to `last_released` and to `skip_below`. `None` if an earlier release wrote it.
    pub(crate) gaps: Option<(i64, i64)>,
}

impl Checkpoint {
    /// Returns the stored form of the fields other than `read_offset` and `gaps`.
    pub(crate) fn to_bytes(self) -> Vec<u8> {
        let (stamp, writer, offset) = self.last_released;
        let mut bytes = stamp.to_bytes().to_vec();
        writer.write(&mut bytes);
        bytes.extend(offset.to_be_bytes());
        bytes.extend(self.skip_below.to_be_bytes());
        bytes.extend(self.min_promise.to_bytes());
        bytes.extend(self.held.to_be_bytes());
        bytes
    }

    pub(crate) fn from_bytes(mut bytes: &[u8], read_offset: i64) -> Option<Self> {
        let rest = &mut bytes;
        Some(Self {
            last_released: (
                Stamp::from_bytes(take(rest)?),
                WriterId::read(rest)?,
                i64::from_be_bytes(take(rest)?),
            ),
            skip_below: i64::from_be_bytes(take(rest)?),
            min_promise: Stamp::from_bytes(take(rest)?),
            held: u64::from_be_bytes(take(rest)?),
            read_offset,
            gaps: None,
        })
    }

    /// Translates the checkpoint for a mirrored copy of the log. Offset `from` of the original is offset `to` in the
    /// copy, and `end` is the end offset of the copy.
    ///
    /// The copy has the same records in the same order, but no transaction markers or aborted records. If it has gaps
    /// of its own, or `to` is too low, some records are processed again.
    pub(crate) fn translated(self, (from, to): (i64, i64), end: i64) -> Self {
        let (stamp, writer, offset) = self.last_released;
        let translate = |offset: i64, gaps: i64| to.saturating_add(offset.saturating_sub(from).saturating_sub(gaps));
        let (offset, skip_below) = match self.gaps {
            Some(gaps) => (translate(offset, gaps.0), translate(self.skip_below, gaps.1).min(end)),
            None => (-1, to),
        };
        Self {
            last_released: (stamp, writer, offset.min(end - 1)),
            skip_below,
            read_offset: skip_below,
            gaps: Some((0, 0)),
            ..self
        }
    }
}

/// Returns the offset below which everything has been processed. The committed offset of an ordered topic can be lower.
pub fn processed_below(committed: i64, metadata: &str) -> i64 {
    let metadata = OffsetMetadata::decode(metadata);
    // A mirroring tool translates the offset, but not its metadata.
    let is_translated = metadata.lineages().any(|(_, own)| own.offset != committed);
    let checkpoint = metadata.checkpoint.filter(|c| c.held == 0 && !is_translated);
    checkpoint.map_or(committed, |c| c.read_offset.max(committed))
}

/// Returns the offset below which a source partition has been read. The committed offset of a sorted one can be lower.
pub fn read_below(committed: i64, metadata: &str) -> i64 {
    let checkpoint = OffsetMetadata::decode(metadata).checkpoint;
    checkpoint.map_or(committed, |c| c.read_offset.max(committed))
}

impl OffsetMetadata {
    /// Returns whether records of a source partition wait to be sorted.
    pub(crate) fn holds_sorted_records(&self) -> bool {
        self.last_stamp_ms.is_some() && self.checkpoint.is_some()
    }
}

/// Returns whether the metadata of an ordered topic's offset has a checkpoint that refers to the logs of this cluster.
pub fn has_checkpoint(metadata: &str, cluster: u32) -> bool {
    let metadata = OffsetMetadata::decode(metadata);
    metadata.checkpoint.is_some() && metadata.lineages().all(|(lineage, _)| lineage.cluster == cluster)
}

/// Returns the stamp below which the reader of an ordered topic's partition has fetched every record.
pub fn fetched_below(metadata: &str) -> Option<Stamp> {
    Some(OffsetMetadata::decode(metadata).checkpoint?.min_promise)
}

/// Returns the highest time that a partition has had, which may be in the future, and the time that it has processed.
pub fn times_seen(metadata: &str) -> impl Iterator<Item = i64> + use<> {
    let metadata = OffsetMetadata::decode(metadata);
    let processed_ms = metadata.last_stamp_ms.min(metadata.max_fetched_ms);
    metadata.max_fetched_ms.into_iter().chain(processed_ms)
}
