//! Appends the admitted records of a source partition to the version's journal, in the transaction that processes them.
use std::{
    collections::{BTreeMap, VecDeque},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use super::{Entry, EntryKind, TRAILER, VersionMarks, counted::Counted, following::Buffered, times::EventTimes};
use crate::{
    cluster::{self, ErrorClass, TopicPartition, internal::ProducerRecord},
    dsl::{
        engine::{RawHeaders, RawRecord},
        internal::{
            TaskGraph,
            following::{Admission, FIRST_ATTEMPT, RawCorrector},
        },
    },
    error::{Error, ErrorKind, Result},
    failpoint::fail_point,
    state::Headers,
    task::{
        failure::{at_record, process_error},
        format::marks::Cursor,
        input::{Input, order::InputOrder, partition::Feed},
        output::{TargetTopic, TaskCollector},
    },
};

/// An idle partition gets a marker this often, so that its first entry tells how much retention has deleted.
const MARKER_INTERVAL_MS: i64 = 3_600_000;
/// Replaces the timestamp of a record for which the journal has no room. It is negative, so it advances no clock.
const NO_ROOM: i64 = -2;
/// Stands for the largest trailer when an entry is measured: it has a clock, which does not compress.
const INCOMPRESSIBLE_CLOCK: i64 = 0x5bd1_e995_27d4_eb2f;

/// The state of a source partition in a version.
pub(in crate::task::input) struct Journal {
    pub(super) writer: Writer,
    pub(super) opened: VersionMarks,
    /// The end of a gap that has no marker yet.
    pub(super) gap: Option<i64>,
    /// The source position after the last entry, and when that was written.
    pub(super) last_entry: Option<(i64, i64)>,
    /// The stamp of the first record that was read from the source after the journal of a dead version.
    pub(super) left_over_ms: Option<i64>,
    pub(in crate::task::input::order) counted: Counted,
    /// Set if a function extracts the event time.
    pub(super) times: Option<EventTimes>,
    pub(super) role_since: i64,
    pub(super) epoch: i64,
    pub(super) cursor: Cursor,
    /// The journal partition of the followed version.
    pub(super) followed: Option<TopicPartition>,
    /// The journal partition that is assigned to the consumer instead of the source partition.
    pub(super) tapped: Option<TopicPartition>,
    /// When to assign the input again.
    pub(super) reassign_at: Option<Duration>,
    pub(super) corrector: Option<RawCorrector>,
    /// One item for each buffered record, unless the input reads its source unchanged.
    pub(in crate::task::input) buffered: VecDeque<Buffered>,
    /// The cursors before the records that a sorter holds, each with a source offset. A cursor is left out if it follows
    /// from the previous one.
    pub(super) held_cursors: VecDeque<(i64, Cursor)>,
}

pub(super) struct Writer {
    pub(super) writes_tombstones: bool,
    collector: Rc<TaskCollector>,
    topic: TargetTopic,
    value: Vec<u8>,
    headers: Headers,
    /// For the next entry, if that is a retry.
    first_attempt_ms: Option<i64>,
}

impl Writer {
    /// Encodes an entry, and passes it to `f`.
    #[inline]
    fn with_record(
        &mut self,
        (partition, entry, written_ms): (i32, &Entry<'_>, i64),
        f: impl FnOnce(&TaskCollector, &TargetTopic, &ProducerRecord<'_>) -> cluster::Result<()>,
    ) -> cluster::Result<()> {
        let key = entry.write(&mut self.value);
        entry.record.headers.read_into(&self.headers);
        if let Some(time) = self.first_attempt_ms.take() {
            self.headers.remove(FIRST_ATTEMPT);
            self.headers.add(FIRST_ATTEMPT, Some(&time.to_be_bytes()));
        }
        let mut value = Some(&*self.value);
        if self.writes_tombstones && entry.record.key.is_some() && entry.record.value.is_none() {
            self.headers.add(TRAILER, value.take());
        }
        let (collector, pair) = (&self.collector, (Some(key), value));
        let record = collector.copy_for(&self.topic, |_| partition, pair, written_ms, &self.headers)?;
        f(collector, &self.topic, &record)
    }

    fn has_room(&mut self, partition: i32, record: RawRecord<'_>) -> Result<bool> {
        let (kind, clock) = (EntryKind::Record, Some(INCOMPRESSIBLE_CLOCK));
        match self.with_record(
            (partition, &Entry { kind, clock, record }, 0),
            TaskCollector::check_size,
        ) {
            Err(error) if error.class == ErrorClass::Refused => Ok(false),
            checked => Ok(checked.map(|()| true)?),
        }
    }

    fn append(&mut self, partition: i32, entry: &Entry<'_>, written_ms: i64) -> Result<()> {
        let sent = self.with_record((partition, entry, written_ms), TaskCollector::send_to);
        sent.map_err(|error| match error.class {
            ErrorClass::Refused => Error::new(ErrorKind::Production, format!("the journal cannot be written: {error}"))
                .at(self.topic.name().clone(), partition)
                .advised("give the journal as many partitions as its source, and a max.message.bytes that is 1,024 above that of its source"),
            _ => error.into(),
        })
    }
}

impl Journal {
    pub(super) fn open(input: &Input, topic: String, collector: Rc<TaskCollector>, extracts_time: bool) -> Self {
        let opened = input.metadata().version;
        let has_processed = input.feed != Feed::History && input.partition_time >= input.feed.cut_over().unwrap_or(0);
        Self {
            writer: Writer {
                writes_tombstones: false,
                topic: collector.copy_target(topic, Some(&input.partition.topic)),
                collector,
                value: Vec::new(),
                headers: Headers::new(),
                first_attempt_ms: None,
            },
            opened,
            gap: input.read_position().filter(|position| {
                (has_processed || input.read_position() != input.position) && *position > opened.journaled
            }),
            last_entry: None,
            left_over_ms: Some(opened.unwritten_ms).filter(|ms| *ms > 0 && opened.cursor.next == i64::MAX),
            counted: Counted::open(input),
            times: extracts_time.then(|| EventTimes::open(&opened)),
            role_since: 0,
            epoch: opened.epoch,
            cursor: opened.cursor,
            followed: None,
            tapped: None,
            reassign_at: None,
            corrector: None,
            buffered: VecDeque::new(),
            held_cursors: VecDeque::from_iter(input.order.oldest_sorted_offset().map(|offset| (offset, opened.cursor))),
        }
    }

    /// Whether the input's position is an offset of its source.
    pub(in crate::task::input) fn has_position(&self) -> bool {
        self.cursor.gap_end >= 0
    }

    /// Notes that a sorter has taken the record at `offset`, and holds none before `oldest`.
    pub(in crate::task::input::order) fn remember_cursor(&mut self, offset: i64, oldest: Option<i64>) {
        while self.held_cursors.get(1).is_some_and(|(next, _)| Some(*next) <= oldest) {
            self.held_cursors.pop_front();
        }
        let place = |cursor: Cursor| (cursor.next, cursor.gap_end);
        if self.held_cursors.is_empty() || place(self.cursor_at(Some(offset))) != place(self.cursor) {
            self.held_cursors.push_back((offset, self.cursor));
        }
    }

    /// Returns the cursor from which a held record is read again, or without one the current cursor.
    pub(super) fn cursor_at(&self, held: Option<i64>) -> Cursor {
        let count = self.held_cursors.partition_point(|(offset, _)| Some(*offset) <= held);
        let Some((held, (offset, cursor))) = held.zip(count.checked_sub(1).map(|last| self.held_cursors[last])) else {
            return self.cursor;
        };
        let is_in_journal = self.epoch > 0 && offset >= cursor.gap_end;
        Cursor {
            next: cursor
                .next
                .saturating_add(if is_in_journal { held - offset } else { 0 }),
            sealed: self.cursor.sealed,
            ..cursor
        }
    }

    /// Whether the offset of the head record is one of a history topic.
    fn is_at_history(&self, input: &Input) -> bool {
        let entry = self.buffered.front().and_then(|head| head.entry);
        input.feed == Feed::History || matches!(entry, Some((EntryKind::History, _)))
    }

    fn written_ms(&self) -> i64 {
        match self.follows() && self.cursor.written_ms > 0 {
            true => self.cursor.written_ms,
            false => self.writer.collector.wall_ms(),
        }
    }

    pub(super) fn mark(&mut self, partition: i32, kind: EntryKind, offset: i64, timestamp: i64) -> Result<()> {
        let record = RawRecord {
            topic: None,
            key: None,
            value: None,
            timestamp,
            offset,
            headers: RawHeaders::None,
        };
        let written_ms = self.written_ms();
        self.last_entry = Some((offset, written_ms));
        self.writer.append(
            partition,
            &Entry {
                kind,
                clock: None,
                record,
            },
            written_ms,
        )
    }

    fn mark_gap(&mut self, partition: i32) -> Result<()> {
        self.gap
            .take()
            .map_or(Ok(()), |end| self.mark(partition, EntryKind::Gap, end, 0))
    }
}

impl Input {
    pub(in crate::task::input::order) fn follows_journal(&self) -> bool {
        self.journal.as_ref().is_some_and(|journal| journal.follows())
    }

    /// Returns the source offsets that may have failed in this version.
    pub(crate) fn failed_offsets(&self) -> BTreeMap<i64, i64> {
        self.journal
            .as_ref()
            .map_or_else(BTreeMap::new, |journal| journal.counted.failed.clone())
    }

    /// Returns whether the head record is a journal entry from a warm start.
    pub(in crate::task::input::order) fn has_history_head(&self) -> bool {
        let head = self
            .journal
            .as_ref()
            .and_then(|journal| journal.buffered.front()?.entry);
        head.is_some_and(|(kind, _)| kind == EntryKind::History)
    }

    /// Notes the event time of a fetched record, unless it is too far ahead to advance a clock. Only the head record of a
    /// follower is known not to come from a history.
    pub(in crate::task::input) fn observe_time(&mut self, offset: i64, time: i64, is_head: bool) {
        let is_history = self.feed == Feed::History || self.has_history_head() || (!is_head && self.follows_journal());
        if let (Some(journal), InputOrder::Source(source)) = (&mut self.journal, &self.order)
            && let Some(times) = &mut journal.times
            && !is_history
            && source.is_plausible(time, source.max_fetched_ms)
        {
            times.on_fetched(offset, time);
        }
    }

    /// Returns the timestamp of the head record, or else `NO_ROOM`. A record that a follower could not read must not be
    /// processed. One from a journal has been, so failing to copy it stops the task instead.
    #[inline(never)]
    pub(in crate::task::input) fn check_room(&mut self, timestamp: i64) -> Result<i64> {
        let is_journaled = timestamp >= self.feed.cut_over().unwrap_or(0);
        let Some(mut journal) = self.journal.take_if(|journal| is_journaled && journal.tapped.is_none()) else {
            return Ok(timestamp);
        };
        let has_room = (self.head()).map_or(Ok(true), |head| journal.writer.has_room(self.partition.partition, head));
        self.journal = Some(journal);
        Ok(if has_room? { timestamp } else { NO_ROOM })
    }

    /// Returns whether a timestamp is that of a record for which the journal has no room.
    pub(in crate::task::input::order) fn lacks_room(&self, timestamp: i64) -> bool {
        timestamp == NO_ROOM && self.journal.is_some()
    }

    /// Passes the head record, for which the journal has no room, to the source's handler, and advances past it.
    #[cold]
    pub(in crate::task::input::order) fn refuse_head(&mut self, graph: &TaskGraph, task: &Arc<str>) -> Result<()> {
        if let Some((record, journal)) = self.head().zip(self.journal.as_ref()) {
            let reason = format!(
                "the record does not fit into the journal {}, even compressed, so followers would miss it; raise \
                 max.message.bytes of that topic",
                journal.writer.topic.name()
            );
            let refused = graph.refuse(self.source, record, reason);
            refused.map_err(|e| at_record(*e, &self.partition, record.offset, task))?;
        }
        self.recommit = true;
        self.pass_head(Admission::Rejected, -1)
    }

    /// Advances past the head record without processing it, and journals it unless it is rejected.
    #[inline]
    pub(in crate::task::input::order) fn pass_head(&mut self, admission: Admission, timestamp: i64) -> Result<()> {
        let Some(offset) = self.head().map(|record| record.offset) else {
            return Ok(());
        };
        let Some(mut journal) = self.journal.take() else {
            self.advance(offset, -1);
            return Ok(());
        };
        let logged = log_head(self, &mut journal, (admission, None), None);
        pass_logged(self, &mut journal, (offset, -1), timestamp);
        self.journal = Some(journal);
        self.prepare_head();
        logged
    }

    /// Tells followers about offsets without an entry, such as transaction markers. Returns whether it wrote anything.
    pub(super) fn mark_position(&mut self) -> Result<bool> {
        let position = self.position.filter(|_| self.position == self.read_position());
        let (Some(journal), Some(position)) = (&mut self.journal, position) else {
            return Ok(false);
        };
        let is_current =
            |(offset, ms): (i64, i64)| offset == position && journal.written_ms() < ms + MARKER_INTERVAL_MS;
        let is_due = !journal.last_entry.is_some_and(is_current) || journal.times.iter().any(EventTimes::needs_marker);
        if !self.feed.is_live() || !journal.has_position() || !is_due {
            return Ok(false);
        }
        journal.mark_gap(self.partition.partition)?;
        let checksum = journal.times.as_mut().map_or(0, |times| times.on_marker().0);
        journal
            .mark(self.partition.partition, EntryKind::Position, position, checksum)
            .map(|()| true)
    }
}

/// Processes the head record of an input, and appends it to the journal. Returns false if it has to wait.
#[inline(never)]
pub(in crate::task::input::order) fn process(input: &mut Input, graph: &TaskGraph, task: &Arc<str>) -> Result<bool> {
    if input.head_timestamp == Some(NO_ROOM) {
        return input.refuse_head(graph, task).map(|()| true);
    }
    let Some(mut journal) = input.journal.take() else {
        return Ok(false);
    };
    let processed = admit_head(input, &mut journal, graph, task);
    input.journal = Some(journal);
    if !processed? {
        return Ok(false);
    }
    input.prepare_head();
    fail_point("process.record");
    graph
        .punctuate_stream_time()
        .map(|_| true)
        .map_err(|e| process_error(*e).task(task.clone()))
}

fn admit_head(input: &mut Input, journal: &mut Journal, graph: &TaskGraph, task: &Arc<str>) -> Result<bool> {
    input.prefetch(graph);
    let (Some(record), Some(timestamp)) = (input.head(), input.head_timestamp) else {
        return Ok(false);
    };
    let offset = record.offset;
    let original = journal.buffered.front().and_then(|buffered| buffered.entry);
    let earlier = original.map(|(kind, _)| match kind {
        EntryKind::InHistory => Admission::InHistory,
        _ => Admission::Processed,
    });
    let admit = || graph.admit(input.source, record, timestamp, earlier);
    let admitted = match journal.is_at_history(input) {
        true => admit(),
        false => journal
            .counted
            .admit_once(graph, (&input.partition, input.source, record), admit),
    };
    let admitted = match admitted {
        Err(e) if e.is_deferral() => return Ok(false),
        admitted => admitted.map_err(|e| at_record(*e, &input.partition, offset, task))?,
    };
    let clock = match &input.order {
        InputOrder::Source(source) if source.floor > source.time => Some(source.floor),
        _ => None,
    };
    log_head(input, journal, (admitted.admission, admitted.first_attempt_ms), clock)?;
    let (stamp, _) = graph.context().collector().stamp(false);
    pass_logged(input, journal, (offset, timestamp), stamp.time());
    Ok(true)
}

fn log_head(
    input: &Input,
    journal: &mut Journal,
    (admission, first_attempt_ms): (Admission, Option<i64>),
    clock: Option<i64>,
) -> Result<()> {
    let original = journal.buffered.front().and_then(|buffered| buffered.entry);
    let (kind, written_ms) = original.unwrap_or((EntryKind::Record, journal.written_ms()));
    let kind = match admission {
        Admission::Processed if input.feed == Feed::History => Some(EntryKind::History),
        Admission::Processed => Some(kind),
        Admission::InHistory if kind != EntryKind::History => Some(EntryKind::InHistory),
        Admission::InHistory | Admission::Rejected => None,
    };
    if let Some((kind, record)) = kind.zip(input.head()) {
        let partition = input.partition.partition;
        journal.mark_gap(partition)?;
        journal.writer.first_attempt_ms = first_attempt_ms;
        journal
            .writer
            .append(partition, &Entry { kind, clock, record }, written_ms)?;
        journal.last_entry = (kind != EntryKind::History).then_some((record.offset + 1, written_ms));
        if let Some((times, time @ 0..)) = journal.times.as_mut().zip(input.head_timestamp)
            && kind != EntryKind::History
        {
            times.on_journaled(record.offset, time);
        }
    }
    Ok(())
}

/// Advances past the head record, whose stamp has the time `clock_ms`.
fn pass_logged(input: &mut Input, journal: &mut Journal, (offset, timestamp): (i64, i64), clock_ms: i64) {
    if journal.cursor.next == i64::MAX {
        journal.left_over_ms = journal
            .left_over_ms
            .into_iter()
            .chain(Some(clock_ms).filter(|ms| *ms >= 0))
            .min();
    }
    if !journal.is_at_history(input) {
        journal.counted.from.get_or_insert(offset);
    }
    input.advance(offset, timestamp);
    if let Some(Buffered { after, .. }) = journal.buffered.pop_front() {
        journal.move_to(after, &mut input.position);
    }
}
