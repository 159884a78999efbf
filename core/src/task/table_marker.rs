//! An offset metadata entry that records whether a table is restored from its source topic or its changelog.
//!
//! It is committed together with the table's changelog records, so it is reliable across crashes and deployments.

use std::collections::BTreeMap;

use super::CommittedMetadata;
use crate::cluster::TopicPartition;

const NAME: &str = "millstream-table";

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
        let bits = CommittedMetadata::value_of(&metadata.processors, NAME)?;
        Some(Self {
            in_source: bits & 1 != 0,
            switched: bits & 2 != 0,
        })
    }
}

/// The markers that a task commits, by source partition.
#[derive(Default)]
pub(super) struct TableMarkers(pub(super) BTreeMap<TopicPartition, TableMarker>);

impl TableMarkers {
    /// Returns the values of processors with the partition's marker among them.
    pub(super) fn added_to(&self, partition: &TopicPartition, processors: &[(String, i64)]) -> Vec<(String, i64)> {
        let mut entries = processors.to_vec();
        if let Some(marker) = self.0.get(partition) {
            entries.push((
                NAME.to_owned(),
                i64::from(marker.in_source) | (i64::from(marker.switched) << 1),
            ));
            entries.sort();
        }
        entries
    }
}
