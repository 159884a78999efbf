//! Records what an `event_time` function has returned for a source partition. Functions cannot be compared, so a promotion
//! applies that of the new version to the same records.
use super::{TimeChecksum, VersionMarks};

/// The checksum covers at least this many of the latest records, if the task has processed as many.
const RECENT_RECORDS: i64 = 256;

pub(super) struct EventTimes {
    /// See [`VersionMarks::newest`].
    newest: (i64, i64),
    /// The checksum to commit, with its first offset.
    current: (i64, TimeChecksum),
    /// It begins later, and replaces `current` when it has enough records.
    next: Option<(i64, TimeChecksum)>,
    /// A sorted source reads earlier records again after a restart.
    first_new_offset: i64,
}

impl EventTimes {
    pub(super) fn open(marks: &VersionMarks) -> Self {
        Self {
            newest: marks.newest,
            current: (marks.checksum_from, marks.checksum),
            next: None,
            first_new_offset: marks.journaled,
        }
    }

    /// Notes a record that can advance a clock, which it does before it is processed.
    pub(super) fn observe(&mut self, offset: i64, time: i64) {
        if time > self.newest.1 {
            self.newest = (offset + 1, time);
        }
    }

    /// Notes a record that the input has passed.
    pub(super) fn pass(&mut self, offset: i64, time: i64) {
        if time < 0 || offset < self.first_new_offset {
            return;
        }
        let (from, checksum) = self.next.get_or_insert((offset, TimeChecksum::default()));
        checksum.add(offset, time);
        if self.current.1 == TimeChecksum::default() {
            self.current.0 = *from;
        }
        self.current.1.add(offset, time);
        if let Some(next) = self.next.take_if(|(_, checksum)| checksum.count() == RECENT_RECORDS) {
            self.current = next;
        }
    }

    pub(super) fn write_to(&self, marks: &mut VersionMarks) {
        (marks.newest, (marks.checksum_from, marks.checksum)) = (self.newest, self.current);
    }
}
