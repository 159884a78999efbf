//! The numbers that a version commits with each offset. Zero is not stored.
use super::metadata::OffsetMetadata;
use crate::dsl::internal::fnv::hash32;

/// The next offset of a followed journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum JournalOffset {
    At(i64),
    /// Its version is dead, and the follower has continued in the source.
    Left,
}

/// How far a source partition has been read through the journal of another version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Cursor {
    pub(crate) next: JournalOffset,
    /// The source records below this offset are not in the journal. `None` until the journal has given a source offset.
    pub(crate) gap_end: Option<i64>,
    /// When the last entry was first written to any journal. Copies keep that time, so that they expire together.
    pub(crate) written_ms: i64,
    /// The last step for which the input has stopped.
    pub(crate) sealed: i64,
}

/// The fields of a [`Cursor`]. `i64::MAX` stands for [`JournalOffset::Left`], and -1 for `None`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct StoredCursor([i64; 4]);

impl From<StoredCursor> for Cursor {
    fn from(StoredCursor([next, gap_end, written_ms, sealed]): StoredCursor) -> Self {
        Self {
            next: if next == i64::MAX {
                JournalOffset::Left
            } else {
                JournalOffset::At(next)
            },
            gap_end: Some(gap_end).filter(|end| *end >= 0),
            written_ms,
            sealed,
        }
    }
}

impl From<Cursor> for StoredCursor {
    fn from(cursor: Cursor) -> Self {
        let next = if let JournalOffset::At(next) = cursor.next {
            next
        } else {
            i64::MAX
        };
        Self([next, cursor.gap_end.unwrap_or(-1), cursor.written_ms, cursor.sealed])
    }
}

impl Default for Cursor {
    fn default() -> Self {
        StoredCursor::default().into()
    }
}

const COUNT_BITS: u32 = 16;

/// A checksum of the event times of some records. Its lowest bits count them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimeChecksum(pub i64);

impl TimeChecksum {
    pub fn add(&mut self, offset: i64, time: i64) {
        let hash = hash32([offset, time].map(i64::to_be_bytes).as_flattened());
        self.0 = self.0.wrapping_add(i64::from(hash) << COUNT_BITS | 1) & ((1 << (32 + COUNT_BITS)) - 1);
    }

    /// Whether they cover equally many records, but with different times.
    pub fn contradicts(self, other: Self) -> bool {
        self.count() == other.count() && self != other
    }

    fn count(self) -> i64 {
        self.0 & ((1 << COUNT_BITS) - 1)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VersionMarks {
    /// The last step that the task has completed.
    pub step: i64,
    /// The earliest clock of a record whose results no version has written: one that an async operator holds, or that a dead
    /// version has left in the source and this follower has processed.
    pub unwritten_ms: i64,
    /// The task has done all work with an earlier clock, apart from what async operators hold.
    pub promised_ms: i64,
    /// The time up to which `finish` has closed the task's windows.
    pub finished_ms: i64,
    /// An upper bound for the clock that this input has ever caused.
    pub clock_ms: i64,
    /// The time up to which the input has promised to be complete.
    pub(crate) complete_ms: i64,
    /// The source offset up to which the journal is whole, or -1 before the end of a history. It falls behind if a task without a journal commits.
    pub journaled: i64,
    /// The generation at which the version began to follow, or zero if this input has no `cursor`.
    pub(crate) epoch: i64,
    pub(crate) cursor: StoredCursor,
    /// One more than the source offset since which the version has noted its failures, or zero.
    pub(crate) counted: i64,
    /// If a function extracts the event time: one more than the offset of the fetched record with the highest, and that time.
    pub newest: (i64, i64),
    /// With such a function, the checksum of all records in the journal, apart from a history.
    pub checksum: TimeChecksum,
}

impl VersionMarks {
    pub fn of_offset(metadata: &str) -> Self {
        OffsetMetadata::decode(metadata).version
    }

    /// Whether the committed offset says how much of the source has been processed.
    pub fn has_position(&self) -> bool {
        self.step > 0 && Cursor::from(self.cursor).gap_end.is_some()
    }

    /// Whether the input is read through a journal, which may have records that the source has deleted.
    pub fn follows(&self) -> bool {
        self.epoch > 0
    }

    /// Returns the fields with their stored names.
    pub(crate) fn fields(&mut self) -> [(&'static str, &mut i64); 16] {
        let [next, gap_end, written_ms, sealed] = &mut self.cursor.0;
        [
            ("#v-step", &mut self.step),
            ("#v-low", &mut self.unwritten_ms),
            ("#v-past", &mut self.promised_ms),
            ("#v-end", &mut self.finished_ms),
            ("#v-high", &mut self.clock_ms),
            ("#v-done", &mut self.complete_ms),
            ("#v-kept", &mut self.journaled),
            ("#v-epoch", &mut self.epoch),
            ("#v-next", next),
            ("#v-gap", gap_end),
            ("#v-time", written_ms),
            ("#v-seal", sealed),
            ("#v-once", &mut self.counted),
            ("#v-last", &mut self.newest.0),
            ("#v-when", &mut self.newest.1),
            ("#v-sum", &mut self.checksum.0),
        ]
    }
}
