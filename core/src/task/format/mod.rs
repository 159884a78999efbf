//! The values that a task stores in offset metadata and in records, with their encodings.

pub(super) mod checkpoint;
#[cfg(test)]
mod decoders;
mod entries;
pub(super) mod journal;
mod key_migration;
mod lineage;
pub(super) mod marks;
pub(super) mod metadata;
pub(super) mod stamp;

pub use entries::{CommittedInput, HistoryPhase, LoggedStores, Pending, TableMarker, held_records, next_due_time};
pub use key_migration::{MovePhase, has_checked_keys, is_partitioned_by_input, predates_key_checks};
pub use lineage::{Lineage, LogId, LogPosition};
pub use metadata::CommittedMetadata;
