//! The applications that run under simulated and real faults, and their expected output.
//!
//! Topic names are fixed. A recorded run (a *history*) can therefore be checked from the application's name alone.

mod folds;
mod topologies;

pub use folds::{Expected, ExpectedOutput, Inputs, fold};
#[cfg(feature = "mutants")]
pub(crate) use topologies::{Number, topology_with};
pub use topologies::{SESSION_GAP_MS, TABLE_KEYS, rekeyed, topology, window_of};

use serde::{Deserialize, Serialize};

/// The output topic of every application.
pub const OUTPUT: &str = "out";

/// An application under test.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Application {
    /// Copies every record from the topic `in` to the topic `out`.
    Relay,
    /// Running counts per key.
    Count,
    /// Running counts with a record cache, which may skip intermediate counts.
    CachedCount,
    /// Counts by a part of the value: two sub-topologies with a repartition topic between them.
    RekeyedCount,
    /// Running counts per key and ten-second window. Some input records are out of order.
    WindowedCount,
    /// Final counts per key and window of ten seconds.
    SuppressedCount,
    /// Running counts per key and session, with out-of-order records that merge sessions.
    SessionCount,
    /// Parses numbers from text. The deserialization exception handler skips records that are not numbers.
    Numbers,
    /// Left-joins the records of `in` with the row of `table` for their key.
    StreamTableJoin,
    /// A join with a versioned table, which uses the row that was valid at the record's timestamp.
    VersionedJoin,
    /// A join with a global table. Every instance has all rows, but one instance may be further ahead than another.
    GlobalTableJoin,
    /// Joins the rows of `left` and `right` by key. Both tables have deletions.
    TableJoin,
    /// Joins records of `left` and `right` that have the same key and are at most five seconds apart.
    StreamJoin,
}

impl Application {
    /// All applications.
    pub const ALL: [Self; 13] = [
        Self::Relay,
        Self::Count,
        Self::CachedCount,
        Self::RekeyedCount,
        Self::WindowedCount,
        Self::SuppressedCount,
        Self::SessionCount,
        Self::Numbers,
        Self::StreamTableJoin,
        Self::VersionedJoin,
        Self::GlobalTableJoin,
        Self::TableJoin,
        Self::StreamJoin,
    ];

    /// Returns the name used in histories and on command lines.
    pub fn name(self) -> &'static str {
        match self {
            Self::Relay => "relay",
            Self::Count => "count",
            Self::CachedCount => "cached-count",
            Self::RekeyedCount => "rekeyed-count",
            Self::WindowedCount => "windowed-count",
            Self::SuppressedCount => "suppressed-count",
            Self::SessionCount => "session-count",
            Self::Numbers => "numbers",
            Self::StreamTableJoin => "stream-table-join",
            Self::VersionedJoin => "versioned-join",
            Self::GlobalTableJoin => "global-table-join",
            Self::TableJoin => "table-join",
            Self::StreamJoin => "stream-join",
        }
    }

    /// Returns the source topics.
    pub fn inputs(self) -> &'static [&'static str] {
        match self {
            Self::StreamTableJoin | Self::VersionedJoin | Self::GlobalTableJoin => &["in", "table"],
            Self::TableJoin | Self::StreamJoin => &["left", "right"],
            _ => &["in"],
        }
    }

    /// Returns the topics to which a test may add partitions during a run. Adding partitions moves keys, so these are
    /// only topics whose records need not be partitioned by key.
    pub fn growing_topics(self) -> &'static [&'static str] {
        match self {
            Self::Relay => &["in", OUTPUT],
            // The input is repartitioned before it is counted.
            Self::RekeyedCount => &["in"],
            Self::StreamJoin => &[OUTPUT],
            _ => &[],
        }
    }

    /// Returns whether the at-least-once results stay valid while a zombie process keeps running.
    pub fn tolerates_zombies(self) -> bool {
        matches!(self, Self::Relay | Self::StreamJoin)
    }

    /// Returns whether the checker can tell the effect of a reprocessed record from a bug. Only such applications can
    /// be checked under at-least-once.
    pub fn detects_duplicates(self) -> bool {
        matches!(
            self,
            Self::Relay | Self::Count | Self::CachedCount | Self::RekeyedCount | Self::WindowedCount | Self::StreamJoin
        )
    }
}
