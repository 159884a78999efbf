//! Supplies a follower's source partition from the journal of another version, and applies its corrections.
//!
//! The records have their source offsets, so ordering, commits and lag work as if the source had delivered them.
use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::{Entry, EntryKind, Instruction, Journal, SourceOffsets, TRAILER, journal_topic, offset_of};
use crate::{
    cluster::{
        ClusterError, ErrorClass, StartOffset, TopicPartition,
        internal::{Consumer, Fetched, RecordBatch},
    },
    dsl::{
        engine::{HeaderSource, RawHeaders, RawRecord},
        internal::{
            IntoOrdered, TaskGraph,
            following::{Correction, RawCorrector},
            repeats,
        },
    },
    error::{Error, ErrorKind, Result},
    state::Headers,
    task::{
        failure::at_record,
        format::marks::Cursor,
        input::{
            Input,
            order::{InputOrder, buffer_failed, source::Scan},
        },
        operators::Operators,
    },
};

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A position in the source partition, with the corresponding one in the journal.
type Place = (i64, Cursor);

#[derive(Clone, Copy)]
pub(in crate::task::input) struct Buffered {
    /// The kind of the record's journal entry, and when that was written.
    pub(super) entry: Option<(EntryKind, i64)>,
    /// See [`Entry::clock`].
    clock: Option<i64>,
    /// The place after the record, and after the markers and dropped records that follow it.
    pub(super) after: Place,
}

/// The fetched records that the task processes, each as its index and its correction.
struct Selection {
    fetched: Box<dyn RecordBatch>,
    is_journal: bool,
    kept: Kept,
    /// The headers of the tombstones in a journal, by index.
    tombstones: BTreeMap<usize, OriginalHeaders>,
}

type Kept = Vec<(usize, Correction<Option<Vec<u8>>>)>;

struct OriginalHeaders(Headers);

impl HeaderSource for OriginalHeaders {
    fn len(&self) -> usize {
        self.0.len()
    }

    fn read_into(&self, headers: &Headers) {
        self.0.for_each(|name, value| headers.add(name, value));
    }
}

impl Selection {
    fn new(fetched: Box<dyn RecordBatch>, is_journal: bool, kept: Kept) -> Self {
        let entries = kept
            .iter()
            .filter(|_| is_journal)
            .map(|(index, _)| (*index, fetched.get(*index)));
        let tombstones = entries
            .filter(|(_, entry)| entry.value.is_none())
            .map(|(index, entry)| {
                let headers = Headers::new();
                entry.headers.read_into(&headers);
                headers.remove(TRAILER);
                (index, OriginalHeaders(headers))
            });
        Self {
            tombstones: tombstones.into_map(),
            fetched,
            is_journal,
            kept,
        }
    }
}

impl RecordBatch for Selection {
    fn len(&self) -> usize {
        self.kept.len()
    }

    fn get(&self, index: usize) -> RawRecord<'_> {
        let (index, correction) = &self.kept[index];
        let mut record = self.fetched.get(*index);
        if self.is_journal
            && let Some(entry) = Entry::read(record)
        {
            record = entry.record;
        }
        if let Some(headers) = self.tombstones.get(index) {
            record.headers = RawHeaders::Lazy(headers);
        }
        if let Correction::Replace(value) = correction {
            record.value = value.as_deref();
        }
        record
    }
}

impl Journal {
    pub(super) fn follows(&self) -> bool {
        self.followed.is_some() && self.cursor.next < i64::MAX
    }

    /// Whether the records after a place come from the journal.
    fn has_entries_at(&self, (position, cursor): Place) -> bool {
        self.follows() && position >= cursor.gap_end
    }

    pub(super) fn move_to(&mut self, (offset, cursor): Place, position: &mut Option<i64>) {
        let sealed = self.cursor.sealed.max(cursor.sealed);
        (*position, self.cursor) = (Some(offset), Cursor { sealed, ..cursor });
    }

    /// Returns the place after all that has been fetched.
    fn fetched_to(&self, position: Option<i64>) -> Place {
        self.buffered
            .back()
            .map_or((position.unwrap_or(0), self.cursor), |last| last.after)
    }
}

/// Returns the place after a journal entry.
fn pass((position, mut cursor): Place, stored: &RawRecord<'_>, entry: &Entry<'_>) -> Place {
    let offset = entry.record.offset;
    (cursor.next, cursor.written_ms, cursor.gap_end) = (stored.offset + 1, stored.timestamp, 0);
    match entry.kind {
        EntryKind::Record | EntryKind::InHistory => (offset + 1, cursor),
        EntryKind::History => (offset + 1, Cursor { gap_end: -1, ..cursor }),
        EntryKind::Position => (offset, cursor),
        EntryKind::Gap => (
            position.min(offset),
            Cursor {
                gap_end: offset,
                ..cursor
            },
        ),
        EntryKind::Seal => (
            offset,
            Cursor {
                sealed: entry.record.timestamp,
                ..cursor
            },
        ),
    }
}

impl Input {
    pub(crate) fn tapped(&self) -> Option<&TopicPartition> {
        self.journal.as_ref()?.tapped.as_ref()
    }

    /// Whether fetched records need [`select`](Self::select).
    pub(in crate::task::input) fn is_selective(&self) -> bool {
        self.journal
            .as_ref()
            .is_some_and(|journal| journal.follows() || journal.corrector.is_some())
    }

    pub(super) fn take_role(&mut self, instruction: &Instruction, corrector: Option<RawCorrector>) {
        let held = self.order.oldest_sorted_offset().zip(self.read_position());
        let Some(journal) = &mut self.journal else { return };
        // A new follower needs a position even if retention has emptied the journal.
        journal.last_entry = None;
        let is_among = |topics: &[String]| topics.iter().any(|topic| **topic == *self.partition.topic);
        journal.writer.writes_tombstones = is_among(&instruction.tombstone_journals);
        // A version that has been sealed has taken part in a promotion.
        let has_peers = instruction.follows.is_some() || journal.cursor.sealed > 0;
        journal.counted.skips_replays = has_peers && !is_among(&instruction.stateless_sources);
        journal.counted.is_follower = instruction.follows.is_some();
        if std::mem::replace(&mut journal.role_since, instruction.role_since) == instruction.role_since {
            return;
        }
        let TopicPartition { topic, partition } = &self.partition;
        let follows = instruction
            .follows
            .as_ref()
            .filter(|(_, starts)| starts.contains_key(&**topic));
        journal.followed = follows.map(|(id, _)| TopicPartition::new(journal_topic(id, topic), *partition));
        let epoch = follows.map_or(0, |_| instruction.role_since);
        if std::mem::replace(&mut journal.epoch, epoch) != epoch {
            let start = follows.and_then(|(_, starts)| offset_of(starts, &self.partition));
            // A version that has been live is sealed at the position where the journal continues.
            let is_new = start.is_some() && journal.cursor.sealed == 0;
            journal.cursor = Cursor {
                next: start.unwrap_or(0),
                gap_end: -i64::from(is_new),
                written_ms: 0,
                ..journal.cursor
            };
            // The records that a sorter holds are before that position, so a restart reads them from the source.
            journal.held_cursors.clear();
            if let Some((oldest, position)) = held.filter(|_| !is_new) {
                journal.cursor.gap_end = start.map_or(0, |_| position);
                journal.held_cursors.push_back((oldest, journal.cursor));
            }
            journal.left_over_ms = None;
            self.position.get_or_insert(0);
        }
        (journal.corrector, journal.reassign_at) = (corrector, Some(Duration::ZERO));
        self.clear_buffer();
    }

    /// Continues in the source at the `offsets` of a dead version, once its journal is processed up to its `ends`.
    pub(super) fn leave_journal(&mut self, ends: &SourceOffsets, offsets: &SourceOffsets) {
        if let Some(journal) = &mut self.journal
            && journal.buffered.is_empty()
            && journal.has_entries_at(journal.fetched_to(self.position))
            && Some(journal.cursor.next) >= offset_of(ends, &self.partition)
        {
            (journal.cursor.next, journal.cursor.gap_end) = (i64::MAX, 0);
            self.position = offset_of(offsets, &self.partition)
                .filter(|offset| *offset >= 0)
                .or(self.position);
            self.clear_buffer();
        }
    }

    /// Assigns the journal partition if the input reads one. Returns whether it does.
    pub(in crate::task::input) fn assign_journal(&self, consumer: &mut dyn Consumer) -> Result<bool> {
        let Some((journal, partition)) = self.journal.as_ref().zip(self.tapped()) else {
            return Ok(false);
        };
        consumer.unassign(partition);
        consumer.assign(partition, StartOffset::At(journal.cursor.next))?;
        Ok(true)
    }

    /// Buffers the records of a batch that are neither markers nor dropped, up to a switch between journal and source.
    pub(in crate::task::input) fn select(
        &mut self,
        fetched: Box<dyn RecordBatch>,
        graph: &TaskGraph,
        task: &Arc<str>,
    ) -> Result<()> {
        let Some(journal) = &self.journal else { return Ok(()) };
        let (is_journal, mut place) = (journal.tapped.is_some(), journal.fetched_to(self.position));
        let (mut before, mut kept, mut buffered) = (place, Vec::new(), Vec::<Buffered>::new());
        for (index, stored) in (0..fetched.len()).map(|n| (n, fetched.get(n))) {
            let (record, entry, clock) = match &journal.tapped {
                Some(partition) => {
                    let entry = Entry::require(partition, stored)?;
                    place = pass(place, &stored, &entry);
                    (
                        (!entry.is_marker()).then_some(entry.record),
                        Some((entry.kind, stored.timestamp)),
                        entry.clock,
                    )
                }
                None => {
                    let end = if journal.follows() { place.1.gap_end } else { i64::MAX };
                    place.0 = end.min(stored.offset + 1);
                    ((stored.offset < end).then_some(stored), None, None)
                }
            };
            let correction = match (record, &journal.corrector) {
                (None, _) => Correction::Drop,
                (Some(_), None) => Correction::Keep,
                (Some(record), Some(correct)) => (graph.context().try_call(&self.partition.topic, || correct(&record)))
                    .map_err(|e| {
                        at_record(*e, &self.partition, record.offset, task).after("a correction has failed")
                    })?,
            };
            if correction == Correction::Drop {
                *buffered.last_mut().map_or(&mut before, |last| &mut last.after) = place;
            } else {
                kept.push((index, correction));
                buffered.push(Buffered {
                    entry,
                    clock,
                    after: place,
                });
            }
            if journal.has_entries_at(place) != is_journal {
                break;
            }
        }
        if !kept.is_empty() {
            self.receive(Box::new(Selection::new(fetched, is_journal, kept)), graph)
                .map_err(|e| buffer_failed(e, task))?;
        }
        self.record_fetch(before, buffered, false);
        Ok(())
    }

    /// Like `receive_end`, with the end offset of the journal or the source.
    pub(in crate::task::input) fn select_end(&mut self, end: i64) {
        let Some(journal) = &self.journal else { return };
        let (position, cursor) = journal.fetched_to(self.position);
        let place = match &journal.tapped {
            Some(_) => (
                position,
                Cursor {
                    next: cursor.next.max(end),
                    ..cursor
                },
            ),
            None if journal.follows() => (end.min(cursor.gap_end).max(position), cursor),
            None => (end.max(position), cursor),
        };
        self.record_fetch(place, Vec::new(), true);
    }

    /// `before` is the place before the newly buffered records. A scan buffers nothing, and fetches again later.
    fn record_fetch(&mut self, before: Place, buffered: Vec<Buffered>, is_end: bool) {
        let is_scanning = matches!(&self.order, InputOrder::Source(source) if source.scan == Scan::Ahead);
        let Some(journal) = self.journal.as_mut().filter(|_| !is_scanning) else {
            return;
        };
        match journal.buffered.back_mut() {
            Some(last) => last.after = before,
            None => journal.move_to(before, &mut self.position),
        }
        journal.buffered.extend(buffered);
        (self.end, self.absence) = (is_end.then_some(before.0), None);
        // The cursor can move without the offset.
        self.recommit |= !is_end;
        self.prepare_head();
    }

    /// A late record gets its stamp from the journal that it is read from, or else a new one.
    pub(super) fn prepare_head(&mut self) {
        if let (Some(journal), InputOrder::Source(source)) = (&self.journal, &mut self.order) {
            let stored = journal.buffered.front().and_then(|head| head.clock);
            (source.restamps_late_records, source.floor) = (!journal.follows(), source.floor.max(stored.unwrap_or(-1)));
        }
    }

    /// Fetches for an input that is not ready to read its source partition. Returns `None` for any other, and otherwise
    /// whether it has made progress.
    pub(crate) fn fetch_journal(
        &mut self,
        ops: &Operators,
        consumer: &mut dyn Consumer,
        max: usize,
        now: Duration,
    ) -> Result<Option<bool>> {
        let Some(journal) = &mut self.journal else {
            return Ok(None);
        };
        let has_entries = journal.has_entries_at(journal.fetched_to(self.position));
        if has_entries != journal.tapped.is_some() || journal.reassign_at.is_some() {
            if !journal.buffered.is_empty() || journal.reassign_at > Some(now) {
                return Ok(Some(false));
            }
            consumer.unassign(journal.tapped.as_ref().unwrap_or(&self.partition));
            (journal.tapped, journal.reassign_at) = (journal.followed.clone().filter(|_| has_entries), None);
            self.clear_buffer();
            return self.assign(consumer, &ops.name).map(|()| Some(true));
        }
        let next = journal.cursor.next;
        let Some(partition) = journal.tapped.clone() else {
            return Ok(None);
        };
        if !self.has_room(max) || self.feed.is_waiting() {
            return Ok(Some(false));
        }
        match consumer.fetch(&partition, max) {
            Ok(Fetched::Records(records)) => {
                return self.select(records, &ops.graph, &ops.name).map(|()| Some(true));
            }
            Ok(Fetched::End { position }) => self.select_end(position),
            Err(error)
                if error.is_unknown_topic() || matches!(error.class, ErrorClass::Corrupted | ErrorClass::Fatal) =>
            {
                check_failure(error, consumer, &partition, next)
                    .map_err(|e| e.at(partition.topic.clone(), partition.partition))?;
                self.journal
                    .iter_mut()
                    .for_each(|journal| journal.reassign_at = Some(now + RETRY_INTERVAL));
            }
            Ok(Fetched::Nothing) | Err(_) => {}
        }
        Ok(Some(false))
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
