//! Fetches a follower's records from a journal or the source, and applies its corrections.
use std::time::Duration;

use super::{Buffered, Feed, Place, selection::Selection};
use crate::{
    cluster::{
        ClusterError, ErrorClass, StartOffset, TopicPartition,
        internal::{Consumer, Fetched, RecordBatch},
    },
    dsl::{
        engine::RawRecord,
        internal::{TaskGraph, following::Correction, repeats},
    },
    error::{Error, ErrorKind, Result},
    task::{
        format::{
            journal::{Entry, EntryKind},
            marks::{Cursor, JournalOffset},
        },
        input::buffer::Buffer,
    },
};

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// What a fetch adds to the feed.
pub(in crate::task::input::order) struct Batch {
    /// The place before the first of its records.
    before: Place,
    buffered: Vec<Buffered>,
    is_end: bool,
}

/// What the consumer reads for an input.
#[derive(PartialEq, Eq)]
pub(in crate::task::input) enum Tap {
    Source,
    Journal,
    /// Nothing, until it may switch between the two.
    Waiting,
    /// It has switched, so the input must be assigned again.
    Switched,
}

/// Returns the place after a journal entry.
fn pass((mut position, mut cursor): Place, stored: &RawRecord<'_>, entry: &Entry<'_>) -> Place {
    let offset = entry.record.offset;
    (cursor.next, cursor.written_ms, cursor.gap_end) =
        (JournalOffset::At(stored.offset + 1), stored.timestamp, Some(0));
    match entry.kind {
        EntryKind::Record | EntryKind::InHistory => position = offset + 1,
        EntryKind::History => (position, cursor.gap_end) = (offset + 1, None),
        EntryKind::Position => position = offset,
        EntryKind::Gap => (position, cursor.gap_end) = (position.min(offset), Some(offset)),
        EntryKind::Seal => (position, cursor.sealed) = (offset, entry.record.timestamp),
    }
    (position, cursor)
}

impl Feed {
    /// Whether the records after a place come from the journal.
    pub(super) fn has_entries_at(&self, (position, cursor): Place) -> bool {
        self.follows() && Some(position) >= cursor.gap_end
    }

    /// Returns the place after all that has been fetched.
    pub(super) fn fetched_to(&self, buffer: &Buffer) -> Place {
        (self.buffered.back()).map_or((buffer.position.unwrap_or(0), self.cursor), |last| last.after)
    }

    /// Returns the offset at which a follower returns from the source to the journal.
    fn gap_end(&self, cursor: Cursor) -> i64 {
        if self.follows() {
            cursor.gap_end.unwrap_or(0)
        } else {
            i64::MAX
        }
    }

    /// Assigns the journal partition if the input reads one. Returns whether it does.
    pub(crate) fn assign(&self, consumer: &mut dyn Consumer) -> Result<bool> {
        if let (Some(partition), JournalOffset::At(next)) = (&self.tapped, self.cursor.next) {
            consumer.unassign(partition);
            consumer.assign(partition, StartOffset::At(next))?;
        }
        Ok(self.tapped.is_some())
    }

    /// Switches between the journal and the source if that is due.
    pub(crate) fn tap(&mut self, buffer: &Buffer, consumer: &mut dyn Consumer, now: Duration) -> Tap {
        let has_entries = self.has_entries_at(self.fetched_to(buffer));
        if has_entries == self.tapped.is_some() && self.reassign_at.is_none() {
            return if has_entries { Tap::Journal } else { Tap::Source };
        }
        if !self.buffered.is_empty() || self.reassign_at > Some(now) {
            return Tap::Waiting;
        }
        consumer.unassign(self.tapped.as_ref().unwrap_or(&buffer.partition));
        (self.tapped, self.reassign_at) = (self.followed.clone().filter(|_| has_entries), None);
        Tap::Switched
    }

    /// Fetches from the journal.
    pub(crate) fn fetch(&mut self, consumer: &mut dyn Consumer, max: usize, now: Duration) -> Result<Fetched> {
        let (Some(partition), JournalOffset::At(next)) = (&self.tapped, self.cursor.next) else {
            return Ok(Fetched::Nothing);
        };
        consumer.fetch(partition, max).or_else(|error| {
            if error.is_unknown_topic() || matches!(error.class, ErrorClass::Corrupted | ErrorClass::Fatal) {
                check_failure(error, consumer, partition, next)
                    .map_err(|e| e.at(partition.topic.clone(), partition.partition))?;
                self.reassign_at = Some(now + RETRY_INTERVAL);
            }
            Ok(Fetched::Nothing)
        })
    }

    /// Returns the records that are neither markers nor dropped, up to a switch between journal and source.
    pub(crate) fn select(
        &self,
        fetched: Box<dyn RecordBatch>,
        buffer: &Buffer,
        graph: &TaskGraph,
    ) -> Result<(Box<dyn RecordBatch>, Batch)> {
        let (is_journal, mut place) = (self.tapped.is_some(), self.fetched_to(buffer));
        let (mut before, mut kept, mut buffered) = (place, Vec::new(), Vec::<Buffered>::new());
        for (index, stored) in (0..fetched.len()).map(|n| (n, fetched.get(n))) {
            let (record, entry, clock) = match &self.tapped {
                Some(partition) => {
                    let entry = Entry::require(partition, stored)?;
                    place = pass(place, &stored, &entry);
                    let record = (!entry.is_marker()).then_some(entry.record);
                    (record, Some((entry.kind, stored.timestamp)), entry.clock)
                }
                None => {
                    let end = self.gap_end(place.1);
                    place.0 = end.min(stored.offset + 1);
                    ((stored.offset < end).then_some(stored), None, None)
                }
            };
            let correction = match (record, &self.corrector) {
                (None, _) => Correction::Drop,
                (Some(_), None) => Correction::Keep,
                (Some(record), Some(correct)) => {
                    (graph.context().try_call(&buffer.partition.topic, || correct(&record)))
                        .map_err(|e| buffer.failure(*e, record.offset).after("a correction has failed"))?
                }
            };
            if correction == Correction::Drop {
                *buffered.last_mut().map_or(&mut before, |last| &mut last.after) = place;
            } else {
                kept.push((index, correction));
                let after = place;
                buffered.push(Buffered { entry, clock, after });
            }
            if self.has_entries_at(place) != is_journal {
                break;
            }
        }
        let (records, is_end) = (Selection::new(fetched, is_journal, kept), false);
        Ok((
            Box::new(records),
            Batch {
                before,
                buffered,
                is_end,
            },
        ))
    }

    /// Like [`select`](Self::select), with the end offset of the journal or the source.
    pub(crate) fn select_end(&self, end: i64, buffer: &Buffer) -> Batch {
        let (mut position, mut cursor) = self.fetched_to(buffer);
        match self.tapped {
            Some(_) => cursor.next = cursor.next.max(JournalOffset::At(end)),
            None => position = end.min(self.gap_end(cursor)).max(position),
        }
        Batch {
            before: (position, cursor),
            buffered: Vec::new(),
            is_end: true,
        }
    }

    /// Follows the buffer, which has taken the records of a batch.
    pub(crate) fn add(&mut self, batch: Batch, buffer: &mut Buffer) {
        match self.buffered.back_mut() {
            Some(last) => last.after = batch.before,
            None => self.move_to(batch.before, buffer),
        }
        self.buffered.extend(batch.buffered);
        (buffer.end, buffer.absence) = (batch.is_end.then_some(batch.before.0), None);
        // The cursor can move without the offset.
        buffer.recommit |= !batch.is_end;
    }
}

/// Fails unless the journal can be read from `next` later. A broker may reject a valid offset during a leader change.
fn check_failure(error: ClusterError, consumer: &mut dyn Consumer, journal: &TopicPartition, next: i64) -> Result<()> {
    if error.is_unknown_topic() {
        let message = format!(
            "{}: the followed journal lacks a partition; waiting for it, or for a forced promotion",
            journal.topic
        );
        repeats::warn(&message, format!("partition {}", journal.partition));
        return Ok(());
    }
    if error.class == ErrorClass::Fatal {
        return Err(error.into());
    }
    let is_outside = |bounds: Option<(i64, i64)>| bounds.is_none_or(|(first, end)| !(first..=end).contains(&next));
    if error.code == ClusterError::OFFSET_OUT_OF_RANGE && !consumer.bounds(journal).is_ok_and(is_outside) {
        return Ok(());
    }
    let message = format!(
        "the journal no longer has offset {next}: retention has overtaken this follower, or the topic has lost records"
    );
    Err(Error::new(ErrorKind::OffsetsLost, message)
        .caused_by(error)
        .advised("retire this version, and start a follower with a new application ID"))
}
