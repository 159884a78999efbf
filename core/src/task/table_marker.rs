//! An offset metadata entry that records whether a table is restored from its source topic or its changelog.
//!
//! It is committed together with the table's changelog records, so it is reliable across crashes and deployments.

use super::{CommittedMetadata, metadata::OffsetMetadata};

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
