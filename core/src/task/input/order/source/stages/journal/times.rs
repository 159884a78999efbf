//! Records what an `event_time` function has returned for a source partition. Functions cannot be compared, so a promotion
//! applies that of the new version to the same records.
use crate::task::format::marks::{TimeChecksum, VersionMarks};

/// After this many records, the journal gets a marker with the checksum.
const RECORDS_PER_MARKER: u32 = 256;

pub(super) struct EventTimes {
    /// See [`VersionMarks::newest`].
    newest: (i64, i64),
    checksum: TimeChecksum,
    records_since_marker: u32,
}

impl EventTimes {
    pub(super) fn open(marks: &VersionMarks) -> Self {
        Self {
            newest: marks.newest,
            checksum: marks.checksum,
            records_since_marker: 0,
        }
    }

    pub(super) fn add_marks(&self, marks: &mut VersionMarks) {
        (marks.newest, marks.checksum) = (self.newest, self.checksum);
    }

    pub(super) fn on_fetched(&mut self, offset: i64, time: i64) {
        if time > self.newest.1 {
            self.newest = (offset + 1, time);
        }
    }

    pub(super) fn on_journaled(&mut self, offset: i64, time: i64) {
        self.checksum.add(offset, time);
        self.records_since_marker += 1;
    }

    pub(super) fn needs_marker(&self) -> bool {
        self.records_since_marker >= RECORDS_PER_MARKER
    }

    pub(super) fn on_marker(&mut self) -> TimeChecksum {
        self.records_since_marker = 0;
        self.checksum
    }
}
