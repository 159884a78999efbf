//! Appends the admitted records of a source partition to the version's journal, in the transaction that takes them.
mod times;

use std::rc::Rc;

use times::EventTimes;

use crate::{
    cluster::{self, ErrorClass, internal::ProducerRecord},
    dsl::{
        engine::{RawHeaders, RawRecord},
        internal::following::FIRST_ATTEMPT,
    },
    error::{Error, ErrorKind, Result},
    state::Headers,
    task::{
        format::{
            journal::{Entry, EntryKind, LateClock, TRAILER},
            marks::VersionMarks,
        },
        input::buffer::Buffer,
        output::{TargetTopic, TaskCollector},
    },
};

/// An idle partition gets a marker this often, so that its first entry tells how much retention has deleted.
const MARKER_INTERVAL_MS: i64 = 3_600_000;
/// Stands for the largest trailer when an entry is measured: it has a clock, which does not compress.
const INCOMPRESSIBLE_CLOCK: i64 = 0x5bd1_e995_27d4_eb2f;

/// A parameter `copied_ms` is the time at which the followed journal was written. A copy keeps it, so that both expire together.
pub(in crate::task::input::order) struct JournalWriter {
    collector: Rc<TaskCollector>,
    topic: TargetTopic,
    partition: i32,
    writes_tombstones: bool,
    opened: VersionMarks,
    /// The end of a gap that has no marker yet.
    gap: Option<i64>,
    /// The source position after the last entry, and when that was written.
    last_entry: Option<(i64, i64)>,
    /// Set if a function extracts the event time.
    times: Option<EventTimes>,
    value: Vec<u8>,
    headers: Headers,
}

impl JournalWriter {
    /// The source has been processed up to `processed_to`, unless nothing has.
    pub(crate) fn open(
        (topic, collector): (String, Rc<TaskCollector>),
        buffer: &Buffer,
        opened: VersionMarks,
        (processed_to, extracts_time): (Option<i64>, bool),
    ) -> Self {
        Self {
            topic: collector.copy_target(topic, Some(&buffer.partition.topic)),
            collector,
            partition: buffer.partition.partition,
            writes_tombstones: false,
            opened,
            gap: processed_to.filter(|position| *position > opened.journaled),
            last_entry: None,
            times: extracts_time.then(|| EventTimes::open(&opened)),
            value: Vec::new(),
            headers: Headers::new(),
        }
    }

    pub(crate) fn take_role(&mut self, writes_tombstones: bool) {
        // A new follower needs a position even if retention has emptied the journal.
        (self.last_entry, self.writes_tombstones) = (None, writes_tombstones);
    }

    /// Encodes an entry, and passes it to `f`.
    #[inline]
    fn with_record(
        &mut self,
        (entry, written_ms, first_attempt_ms): (&Entry<'_>, i64, Option<i64>),
        f: impl FnOnce(&TaskCollector, &TargetTopic, &ProducerRecord<'_>) -> cluster::Result<()>,
    ) -> cluster::Result<()> {
        let key = entry.write(&mut self.value);
        entry.record.headers.read_into(&self.headers);
        if let Some(time) = first_attempt_ms {
            self.headers.remove(FIRST_ATTEMPT);
            self.headers.add(FIRST_ATTEMPT, Some(&time.to_be_bytes()));
        }
        let mut value = Some(&*self.value);
        if self.writes_tombstones && entry.record.key.is_some() && entry.record.value.is_none() {
            self.headers.add(TRAILER, value.take());
        }
        let (collector, pair) = (&self.collector, (Some(key), value));
        let record = collector.copy_for(&self.topic, |_| self.partition, pair, written_ms, &self.headers)?;
        f(collector, &self.topic, &record)
    }

    pub(crate) fn has_room(&mut self, record: RawRecord<'_>) -> Result<bool> {
        let (kind, clock) = (
            EntryKind::Record,
            Some(LateClock {
                ms: INCOMPRESSIBLE_CLOCK,
                wait_ms: INCOMPRESSIBLE_CLOCK.swap_bytes(),
            }),
        );
        match self.with_record((&Entry { kind, clock, record }, 0, None), TaskCollector::check_size) {
            Err(error) if error.class == ErrorClass::Refused => Ok(false),
            checked => Ok(checked.map(|()| true)?),
        }
    }

    pub(crate) fn describe_rejection(&self) -> String {
        format!(
            "the record does not fit into the journal {}, even compressed, so followers would miss it; raise \
             max.message.bytes of that topic",
            self.topic.name()
        )
    }

    fn send(&mut self, entry: (&Entry<'_>, i64, Option<i64>)) -> Result<()> {
        let sent = self.with_record(entry, TaskCollector::send_to);
        sent.map_err(|error| match error.class {
            ErrorClass::Refused => Error::new(ErrorKind::Production, format!("the journal cannot be written: {error}"))
                .at(self.topic.name().clone(), self.partition)
                .advised("give the journal as many partitions as its source, and a max.message.bytes that is 1,024 above that of its source"),
            _ => error.into(),
        })
    }

    fn written_ms(&self, copied_ms: Option<i64>) -> i64 {
        copied_ms.unwrap_or_else(|| self.collector.wall_ms())
    }

    /// Appends a record with this event time. `first_attempt_ms` is set for a retry.
    #[inline]
    pub(crate) fn append(
        &mut self,
        entry: &Entry<'_>,
        time: Option<i64>,
        (copied_ms, first_attempt_ms): (Option<i64>, Option<i64>),
    ) -> Result<()> {
        let (offset, written_ms) = (entry.record.offset, self.written_ms(copied_ms));
        self.send((entry, written_ms, first_attempt_ms))?;
        self.last_entry = (entry.kind != EntryKind::History).then_some((offset + 1, written_ms));
        if let (Some(times), Some(time @ 0..), Some(_)) = (&mut self.times, time, self.last_entry) {
            times.on_journaled(offset, time);
        }
        Ok(())
    }

    pub(crate) fn mark(
        &mut self,
        kind: EntryKind,
        (offset, timestamp): (i64, i64),
        copied_ms: Option<i64>,
    ) -> Result<()> {
        let record = RawRecord {
            topic: None,
            key: None,
            value: None,
            timestamp,
            offset,
            headers: RawHeaders::None,
        };
        let (clock, written_ms) = (None, self.written_ms(copied_ms));
        self.last_entry = Some((offset, written_ms));
        self.send((&Entry { kind, clock, record }, written_ms, None))
    }

    /// Call it before any record is appended.
    #[inline]
    pub(crate) fn mark_gap(&mut self, copied_ms: Option<i64>) -> Result<()> {
        (self.gap.take()).map_or(Ok(()), |end| self.mark(EntryKind::Gap, (end, 0), copied_ms))
    }

    /// Tells followers about offsets without an entry, such as transaction markers. Returns whether it wrote anything.
    pub(crate) fn mark_position(&mut self, position: i64, copied_ms: Option<i64>) -> Result<bool> {
        let is_current =
            |(offset, ms): (i64, i64)| offset == position && self.written_ms(copied_ms) < ms + MARKER_INTERVAL_MS;
        if self.last_entry.is_some_and(is_current) && !self.times.iter().any(EventTimes::needs_marker) {
            return Ok(false);
        }
        self.mark_gap(copied_ms)?;
        let checksum = self.times.as_mut().map_or(0, |times| times.on_marker().0);
        self.mark(EntryKind::Position, (position, checksum), copied_ms)
            .map(|()| true)
    }

    /// Notes a record that can advance a clock, which it does before it is processed.
    pub(crate) fn on_fetched(&mut self, offset: i64, time: i64) {
        self.times.iter_mut().for_each(|times| times.on_fetched(offset, time));
    }

    /// Adds its marks. The source has been read up to `position`, and has caused `clock_ms`.
    pub(crate) fn add_marks(&self, marks: &mut VersionMarks, position: Option<i64>, clock_ms: i64) {
        marks.clock_ms = self.opened.clock_ms.max(clock_ms);
        marks.journaled = position.filter(|_| self.gap.is_none()).unwrap_or(self.opened.journaled);
        self.times.iter().for_each(|times| times.add_marks(marks));
    }
}
