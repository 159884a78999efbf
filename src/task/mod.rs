//! One task: which record is next, what is its time, what has been processed so far?
//!
//! Stepped: no clock, no randomness, no I/O of its own. Records come in as lent batches, output leaves through [`Output`],
//! which wraps the thread's producer; time is an argument.

mod collector;
mod continuity;
mod counts;
#[cfg(test)]
mod decoders;
mod failure;
mod heads;
mod input;
mod interleave;
mod lifecycle;
mod lineage;
mod logged;
mod metadata;
pub(crate) mod order;
mod output;
mod partitioner;
mod placement;
mod readiness;
mod refusals;
mod retention;
mod size_limits;
mod table_marker;
mod task_impl;
mod time;

pub(crate) use collector::TaskCollector;
pub(crate) use continuity::{Origin, Resume, SET_AN_OFFSET, SourceKind, SourceLog, TaskLogs};
pub(crate) use counts::KnownCounts;
pub(crate) use failure::{with_rejected_timestamp, with_store};
pub(crate) use input::InputProgress;
pub(crate) use interleave::{BACKLOG_AFTER, SourceProgress, Timeouts};
pub(crate) use lifecycle::Phase;
pub(crate) use lineage::{Lineage, LogId, LogPosition};
pub(crate) use logged::{LoggedStore, LoggedStores};
pub(crate) use metadata::CommittedMetadata;
pub(crate) use output::{Output, ProducerFactory};
pub(crate) use partitioner::Sticky;
pub use partitioner::partition_of;
pub(crate) use placement::Placement;
pub(crate) use size_limits::{LimitLookup, SizeLimits};
pub(crate) use table_marker::TableMarker;
pub(crate) use task_impl::{CommittedInput, Task, TaskParts, at_record, task_name};
pub(crate) use time::Pending;
