//! Knows where the records of a source partition come from: its topic, a history, or the journal of another version.
//!
//! A follower's records have their source offsets, so ordering, commits and lag work as if the source had delivered them.
mod following;
mod selection;

use std::{collections::VecDeque, time::Duration};

pub(in crate::task::input::order) use following::Batch;
pub(in crate::task::input) use following::Tap;

use crate::{
    cluster::TopicPartition,
    dsl::internal::following::RawCorrector,
    task::{
        format::{
            journal::{EntryKind, LateClock, journal_topic},
            marks::{Cursor, JournalOffset, VersionMarks},
        },
        input::{
            buffer::Buffer,
            order::messages::{Instruction, SourceOffsets},
        },
    },
};

/// The part of an input in a warm start. The *cut-over* is the event time at which the history ends.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::task::input) enum Part {
    /// A topic without a history.
    #[default]
    Topic,
    /// A history partition, which has the old records that precede another input.
    History,
    /// A topic that is not fetched until its history has been processed.
    AwaitsHistory { cut_over: i64 },
    /// A topic whose history has been processed.
    AfterHistory { cut_over: i64 },
}

impl Part {
    pub(crate) fn is_waiting(self) -> bool {
        matches!(self, Self::AwaitsHistory { .. })
    }

    /// Returns whether the records are the current ones of the source.
    pub(crate) fn is_live(self) -> bool {
        matches!(self, Self::Topic | Self::AfterHistory { .. })
    }

    pub(crate) fn cut_over(self) -> Option<i64> {
        match self {
            Self::Topic | Self::History => None,
            Self::AwaitsHistory { cut_over } | Self::AfterHistory { cut_over } => Some(cut_over),
        }
    }
}

/// A position in the source partition, with the corresponding one in the journal.
type Place = (i64, Cursor);

#[derive(Clone, Copy)]
struct Buffered {
    /// The kind of the record's journal entry, and when that was written.
    entry: Option<(EntryKind, i64)>,
    clock: Option<LateClock>,
    /// The place after the record, and after the markers and dropped records that follow it.
    after: Place,
}

#[derive(Default)]
pub(in crate::task::input::order) struct Feed {
    part: Part,
    role_since: i64,
    epoch: i64,
    cursor: Cursor,
    /// The journal partition of the followed version.
    followed: Option<TopicPartition>,
    /// The journal partition that is assigned to the consumer instead of the source partition.
    tapped: Option<TopicPartition>,
    /// When to assign the input again.
    reassign_at: Option<Duration>,
    corrector: Option<RawCorrector>,
    /// One item for each buffered record, unless the input reads its source unchanged.
    buffered: VecDeque<Buffered>,
    /// The cursors before the held records, each with a source offset. A cursor is left out if it follows from the previous one.
    held_cursors: VecDeque<(i64, Cursor)>,
    /// The stamp of the first record that was read from the source after the journal of a dead version.
    left_over_ms: Option<i64>,
}

fn offset_of(offsets: &SourceOffsets, source: &TopicPartition) -> Option<i64> {
    offsets.get(&*source.topic)?.get(source.partition as usize).copied()
}

impl Feed {
    /// Continues from the committed marks of a version. `held` is the offset of the oldest held record.
    pub(crate) fn resume(&mut self, marks: &VersionMarks, held: Option<i64>) {
        (self.epoch, self.cursor) = (marks.epoch, marks.cursor.into());
        self.left_over_ms = Some(marks.unwritten_ms).filter(|ms| *ms > 0 && self.cursor.next == JournalOffset::Left);
        self.held_cursors.extend(held.map(|offset| (offset, self.cursor)));
    }

    pub(crate) fn add_marks(&self, marks: &mut VersionMarks, held: Option<i64>) {
        (marks.epoch, marks.cursor) = (self.epoch, self.cursor_at(held).into());
        if self.part.is_waiting() {
            marks.journaled = -1;
        }
    }

    pub(crate) fn part(&self) -> Part {
        self.part
    }

    pub(crate) fn set_part(&mut self, part: Part) {
        self.part = part;
    }

    pub(crate) fn left_over_ms(&self) -> Option<i64> {
        self.left_over_ms
    }

    /// Returns the last step for which the input has stopped.
    pub(crate) fn sealed(&self) -> i64 {
        self.cursor.sealed
    }

    pub(crate) fn set_sealed(&mut self, step: i64) {
        self.cursor.sealed = step;
    }

    #[inline]
    pub(crate) fn follows(&self) -> bool {
        self.followed.is_some() && self.cursor.next != JournalOffset::Left
    }

    pub(crate) fn tapped(&self) -> Option<&TopicPartition> {
        self.tapped.as_ref()
    }

    /// Whether fetched records need [`select`](Self::select).
    pub(crate) fn is_selective(&self) -> bool {
        self.follows() || self.corrector.is_some()
    }

    /// Whether the input's position is an offset of its source.
    pub(crate) fn has_position(&self) -> bool {
        self.cursor.gap_end.is_some()
    }

    /// Returns the kind of the head's journal entry, and when that was written.
    #[inline]
    pub(crate) fn head_entry(&self) -> Option<(EntryKind, i64)> {
        self.buffered.front()?.entry
    }

    /// Returns the clock that the head's journal entry has stored.
    #[inline]
    pub(crate) fn head_clock(&self) -> Option<LateClock> {
        self.buffered.front()?.clock
    }

    /// Returns whether the head is a journal entry from a warm start.
    #[inline]
    pub(crate) fn has_history_head(&self) -> bool {
        matches!(self.head_entry(), Some((EntryKind::History, _)))
    }

    /// Whether the offset of the head is one of a history topic.
    pub(crate) fn is_at_history(&self) -> bool {
        self.part == Part::History || self.has_history_head()
    }

    /// Returns when the last entry of the followed journal was written.
    pub(crate) fn copied_ms(&self) -> Option<i64> {
        Some(self.cursor.written_ms).filter(|ms| self.follows() && *ms > 0)
    }

    /// Notes that the record at `offset` is held, and none before `oldest`.
    pub(crate) fn remember_cursor(&mut self, offset: i64, oldest: Option<i64>) {
        while self.held_cursors.get(1).is_some_and(|(next, _)| Some(*next) <= oldest) {
            self.held_cursors.pop_front();
        }
        let place = |cursor: Cursor| (cursor.next, cursor.gap_end);
        if self.held_cursors.is_empty() || place(self.cursor_at(Some(offset))) != place(self.cursor) {
            self.held_cursors.push_back((offset, self.cursor));
        }
    }

    /// Returns the cursor from which a held record is read again, or without one the current cursor.
    fn cursor_at(&self, held: Option<i64>) -> Cursor {
        let count = self.held_cursors.partition_point(|(offset, _)| Some(*offset) <= held);
        let Some((held, (offset, mut cursor))) = held.zip(count.checked_sub(1).map(|last| self.held_cursors[last]))
        else {
            return self.cursor;
        };
        if let JournalOffset::At(next) = &mut cursor.next
            && self.epoch > 0
            && Some(offset) >= cursor.gap_end
        {
            *next += held - offset;
        }
        Cursor {
            sealed: self.cursor.sealed,
            ..cursor
        }
    }

    fn move_to(&mut self, (offset, cursor): Place, buffer: &mut Buffer) {
        let sealed = self.cursor.sealed.max(cursor.sealed);
        (buffer.position, self.cursor) = (Some(offset), Cursor { sealed, ..cursor });
    }

    /// Follows the buffer, which has advanced past a record whose stamp has the time `clock_ms`.
    #[inline]
    pub(crate) fn pass_head(&mut self, buffer: &mut Buffer, clock_ms: i64) {
        if self.cursor.next == JournalOffset::Left && clock_ms >= 0 {
            self.left_over_ms = Some(self.left_over_ms.map_or(clock_ms, |ms| ms.min(clock_ms)));
        }
        if let Some(Buffered { after, .. }) = self.buffered.pop_front() {
            self.move_to(after, buffer);
        }
    }

    /// Follows the buffer, which has been cleared.
    pub(crate) fn clear(&mut self) {
        self.buffered.clear();
    }

    /// Returns whether the role is new, so that the buffer must be cleared. `held` has the offset of the oldest held record, and
    /// the position after the newest.
    pub(crate) fn take_role(
        &mut self,
        instruction: &Instruction,
        corrector: Option<RawCorrector>,
        buffer: &mut Buffer,
        held: Option<(i64, i64)>,
    ) -> bool {
        if std::mem::replace(&mut self.role_since, instruction.role_since) == instruction.role_since {
            return false;
        }
        let TopicPartition { topic, partition } = &buffer.partition;
        let follows = (instruction.follows.as_ref()).filter(|(_, starts)| starts.contains_key(&**topic));
        self.followed = follows.map(|(id, _)| TopicPartition::new(journal_topic(id, topic), *partition));
        let epoch = follows.map_or(0, |_| instruction.role_since);
        if std::mem::replace(&mut self.epoch, epoch) != epoch {
            let start = follows.and_then(|(_, starts)| offset_of(starts, &buffer.partition));
            // A version that has been live is sealed at the position where the journal continues.
            let is_new = start.is_some() && self.cursor.sealed == 0;
            self.cursor = Cursor {
                next: JournalOffset::At(start.unwrap_or(0)),
                gap_end: (!is_new).then_some(0),
                written_ms: 0,
                ..self.cursor
            };
            // The held records are before that position, so a restart reads them from the source.
            self.held_cursors.clear();
            if let Some((oldest, position)) = held.filter(|_| !is_new) {
                self.cursor.gap_end = Some(start.map_or(0, |_| position));
                self.held_cursors.push_back((oldest, self.cursor));
            }
            self.left_over_ms = None;
            buffer.position.get_or_insert(0);
        }
        (self.corrector, self.reassign_at) = (corrector, Some(Duration::ZERO));
        true
    }

    /// Continues in the source at the `offsets` of a dead version, once its journal is processed up to its `ends`. Returns
    /// whether it does, so that the buffer must be cleared.
    pub(crate) fn leave_journal(
        &mut self,
        (ends, offsets): &(SourceOffsets, SourceOffsets),
        buffer: &mut Buffer,
    ) -> bool {
        let leaves = self.buffered.is_empty()
            && self.has_entries_at(self.fetched_to(buffer))
            && Some(self.cursor.next) >= offset_of(ends, &buffer.partition).map(JournalOffset::At);
        if leaves {
            (self.cursor.next, self.cursor.gap_end) = (JournalOffset::Left, Some(0));
            let offset = offset_of(offsets, &buffer.partition).filter(|offset| *offset >= 0);
            buffer.position = offset.or(buffer.position);
        }
        leaves
    }
}
