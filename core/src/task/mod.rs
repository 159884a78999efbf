//! A stream task: selects the next record, and tracks time and processed offsets.
//!
//! The module is sans-I/O and uses no clock or randomness. Records arrive as borrowed batches, time is an argument, and
//! output goes through [`Output`], which wraps the thread's producer.
//!
//! A [`Task`] (`running`) owns four parts and coordinates them. No part knows `Task`, or a field of another part.
//!
//! | Part | Job |
//! |---|---|
//! | `time` | Moves event time without records, and restores the clocks of the operators |
//! | `committed` | Chooses the offsets of a commit, and applies the commit to the stores |
//! | `input` | Buffers the partitions, and selects the next record by timestamp or by stamp |
//! | `output` | Partitions and sends sink and changelog records |
//!
//! A part uses only those below it. All may use the `operators` of the task, and the stored values in `format`.

mod committed;
mod failure;
mod format;
mod input;
mod operators;
mod output;
mod running;
#[cfg(test)]
mod test_batch;
mod time;

pub use committed::{LoggedStore, ManifestMark, Succession, Witnesses};
pub use failure::{at_record, with_store};
pub use format::{
    CommittedInput, CommittedMetadata, Lineage, LogId, LogPosition, LoggedStores, MovePhase, Pending, TableMarker,
    has_checked_keys, held_records, is_partitioned_by_input, next_due_time, predates_key_checks,
};
pub use input::{
    BACKLOG_AFTER, InputProgress, Origin, Placement, Resume, SET_AN_OFFSET, SourceKind, SourceLog, SourceProgress,
    TaskLogs, Timeouts, order,
};
pub use operators::task_name;
pub use output::{
    ChangelogWriter, KnownCounts, KnownRules, Output, ProducerFactory, RulesLookup, Sticky, TaskCollector,
    partition_of, retention_tombstone_key,
};
pub use running::{Advanced, Phase, Progress, Task, TaskParts, TaskStart, with_rejected_timestamp};
pub use running::{Blocked, waits};
