//! An offset metadata entry that records whether a table is restored from its source topic or its changelog.
//!
//! It is committed together with the table's changelog records, so it is reliable across crashes and deployments.

use super::{CommittedMetadata, metadata::OffsetMetadata};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TableMarker {
    /// Only the source topic has all rows. A changelog, if there is one, is stale or incomplete.
    pub in_source: bool,
    /// The source-table optimisation was switched on or off at some time.
    pub switched: bool,
}

impl TableMarker {
    /// Reads the marker. Returns `None` if the offset was committed by an earlier release, Kafka Streams or a tool.
    pub fn of(metadata: &CommittedMetadata) -> Option<Self> {
        OffsetMetadata::from_envelope(metadata.clone()).table
    }
}
