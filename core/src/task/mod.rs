//! A stream task: selects the next record, and tracks time and processed offsets.
//!
//! The module is sans-I/O and uses no clock or randomness. Records arrive as borrowed batches, time is an argument, and
//! output goes through [`Output`], which wraps the thread's producer.

mod calls;
mod clocks;
mod collector;
mod committing;
mod continuity;
mod counts;
#[cfg(test)]
mod decoders;
mod failure;
mod fetching;
mod heads;
mod held_changes;
mod input;
mod interleave;
mod lifecycle;
mod lineage;
mod logged;
mod metadata;
mod moving;
mod offsets;
pub mod order;
mod output;
mod partitioner;
mod pause;
mod placement;
mod processing;
mod readiness;
mod rejections;
mod retention;
mod selector;
mod size_limits;
mod sleep;
mod succession;
mod table_marker;
mod task_impl;
#[cfg(test)]
mod test_batch;
mod time;
mod timers;
#[doc(hidden)]
pub mod waits;

pub use calls::held_records;
pub use collector::TaskCollector;
pub use continuity::{Origin, Resume, SET_AN_OFFSET, SourceKind, SourceLog, TaskLogs};
pub use counts::KnownCounts;
pub use failure::{at_record, with_store};
pub use input::InputProgress;
pub use interleave::{BACKLOG_AFTER, SourceProgress, Timeouts};
pub use lifecycle::Phase;
pub use lineage::{Lineage, LogId, LogPosition};
pub use logged::{LoggedStore, LoggedStores};
pub use metadata::CommittedMetadata;
pub use moving::{ChangelogWriter, MovePhase, has_checked_keys, is_partitioned_by_input, predates_key_checks};
pub use output::{Output, ProducerFactory};
pub use partitioner::{Sticky, partition_of};
pub use placement::Placement;
pub use retention::tombstone_key as retention_tombstone_key;
pub use size_limits::{LimitLookup, SizeLimits};
pub use succession::Succession;
pub use table_marker::TableMarker;
pub use task_impl::{CommittedInput, Task, TaskParts, task_name, with_rejected_timestamp};
pub use time::{Pending, next_due_time};
