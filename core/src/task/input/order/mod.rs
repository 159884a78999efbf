//! Ordered repartition: a task processes its inputs in stamp order and reports its progress to downstream readers.
//!
//! - A record's *stamp* is its position in the time order of all input.
//! - A *writer* is an upstream task that writes to an ordered repartition topic.
//! - A writer's *promise* is a stamp below which it will send nothing more. A *marker* record carries only a promise.
//! - A *lane* is a group of inputs that wait for each other.
//! - *Due work* is work that time triggers, such as emitting the result of a closed window.

mod blocked;
mod completion;
mod input;
mod lane;
mod merge;
mod messages;
mod milestone;
mod queue;
pub mod replay;
mod source;
mod task;

pub use blocked::{Awaited, BlockedTask};
pub use completion::Completion;
pub(super) use input::InputOrder;
pub use messages::{Horizon, Horizons, IdleCheck, MarkerTargets, Promise, ReportedPromises, SendLimit};
#[cfg(test)]
pub(crate) use queue::InMemory;
pub use queue::{CHUNK_BYTES, ChunkStore, StoredChunk};
pub use source::MAX_AHEAD_MS;
pub(super) use source::{Part, Tap, Watermark};
pub(crate) use task::TaskOrder;

pub use crate::task::{
    format::{
        HistoryPhase,
        checkpoint::{fetched_below, has_checkpoint, processed_below, read_below, times_seen},
        stamp::{is_marker, stamp_time, unstamped},
    },
    output::Stamper,
};

/// The instructions and the stored values of a version of a service.
pub mod version {
    pub use super::messages::{Instruction, SourceOffsets, Step};
    pub use crate::task::format::{
        journal::{
            DISTANCE, Entry, EntryKind, LateClock, OUTPUT_PARTITION, TRAILER, Withheld, journal_topic, results_topic,
            rows_topic, versions_topic,
        },
        marks::{TimeChecksum, VersionMarks},
    };
}
