//! The path of a source record from the buffer to the operators.
//!
//! In a sorted source, a record that is after the sorted time is *held*, until that time or the horizon has passed it. Any
//! other record is processed straight from the buffer. A record is taken only while no held one is ready, so the order depends
//! on the log alone. A *fast* record, which is ahead of its neighbours, is held without advancing that time. A journal gets a record when it leaves the buffer: a held one before it is processed, another one after.

use super::{OrderedSource, Part, stages::watermark::Timing};
use crate::{
    dsl::internal::{
        JITTER_MS, Stamp, TaskGraph,
        following::{Admission, Admitted},
        mutants::is_injected,
    },
    error::Result,
    task::{
        format::journal::{Entry, EntryKind, LateClock},
        input::{
            buffer::{Buffer, Head},
            deliver::{Handling, deliver, process_head},
        },
    },
};

/// What a lane knows about the next record of a source partition.
pub(in crate::task::input::order) enum Next {
    Record(Stamp),
    /// The record has not arrived, or cannot be processed yet. It has no lower stamp.
    Bound(Stamp),
}

impl OrderedSource {
    /// Finds the next record.
    #[inline]
    pub(in crate::task::input::order) fn next(&mut self, buffer: &mut Buffer, graph: &TaskGraph) -> Result<Next> {
        let timestamp = match self.sorter.sorted_ms() {
            Some(_) => None,
            None => self.head_timestamp(buffer, graph, buffer.partition_time)?,
        };
        // A fast head has started the sorter.
        let is_sorted = self.sorter.sorted_ms().is_some();
        let next = if is_sorted {
            self.next_sorted(buffer, graph)?
        } else {
            match timestamp.zip(buffer.position) {
                // Use the input's position in place of the record's offset. It gives the same order without a lookup.
                Some((timestamp, position)) => Next::Record(self.watermark.stamp(timestamp, position)),
                None => Next::Bound(self.watermark.bound(buffer.position)),
            }
        };
        Ok(match next {
            Next::Record(stamp) if stamp.time() > self.watermark.seal().until() => {
                let bound = self.watermark.bound(buffer.position);
                // A held record can be older than the promise.
                Next::Bound(if is_sorted { bound.min(stamp) } else { bound })
            }
            next => next,
        })
    }

    /// Returns the timestamp of the record that [`next`](Self::next) has found.
    pub(in crate::task::input::order) fn found_timestamp(&self, buffer: &Buffer) -> Option<i64> {
        let held = self.sorter.first().filter(|_| self.is_next_held);
        held.map(|(_, timestamp)| timestamp).or(buffer.head_timestamp())
    }

    /// Returns the timestamp of the record that is likely to be next.
    pub(in crate::task::input::order) fn likely_timestamp(
        &mut self,
        buffer: &mut Buffer,
        graph: &TaskGraph,
    ) -> Result<Option<i64>> {
        match self.sorter.sorted_ms() {
            Some(_) => Ok((self.sorter.first_time()).or(buffer.head().map(|_| buffer.partition_time))),
            None => self.head_timestamp(buffer, graph, buffer.partition_time),
        }
    }

    /// Processes the record that [`next`](Self::next) has found. Returns false if it has to wait.
    #[inline]
    pub(in crate::task::input::order) fn process(
        &mut self,
        buffer: &mut Buffer,
        graph: &TaskGraph,
        stamp: Stamp,
        slack_ms: i64,
    ) -> Result<bool> {
        if let Some(sorted_ms) = self.sorter.sorted_ms() {
            let is_processed = self.process_sorted(buffer, graph, (stamp, slack_ms), sorted_ms)?;
            // A head that is known to be fast would not start the sorter again.
            if buffer.head == Head::Unknown {
                self.sorter.settle();
            }
            return Ok(is_processed);
        }
        self.pass_time(buffer, graph, stamp, slack_ms);
        self.process_buffered(buffer, graph)
    }

    #[inline]
    fn head_timestamp(&mut self, buffer: &mut Buffer, graph: &TaskGraph, partition_time: i64) -> Result<Option<i64>> {
        if let Some((offset, timestamp)) = buffer.extract(graph, partition_time)? {
            self.delays.observe(offset, timestamp);
            if self.journal.is_some() {
                self.observe_event_time(offset, timestamp);
                self.check_room(buffer, timestamp)?;
            }
            if self.pace.is_some() {
                self.check_pace(buffer, timestamp);
            }
        }
        Ok(buffer.head_timestamp())
    }

    /// Finds out whether the head is fast. A tombstone never is: its time can come from a fast row, which it must follow.
    #[inline]
    fn check_pace(&mut self, buffer: &Buffer, timestamp: i64) {
        let is_row = timestamp >= 0 && buffer.head != Head::TooLarge && !self.feed.is_at_history();
        let head = buffer.head().filter(|head| is_row && head.value.is_some());
        self.is_head_fast = false;
        let Some((pace, head)) = self.pace.as_mut().zip(head) else {
            return;
        };
        self.is_head_fast = match self.sorter.restored_position().is_some_and(|end| head.offset < end) {
            true => pace.suspects(timestamp, head.timestamp),
            false => pace.observe(head.offset, timestamp, head.timestamp),
        };
        if pace.clears_first() {
            self.watermark.observe_held(self.sorter.highest_ms());
            self.sorter.observe(self.sorter.highest_ms(), false);
        }
        if self.is_head_fast && timestamp > self.watermark.passed_ms() {
            self.sorter.begin(self.watermark.time(), head.offset);
        }
    }

    fn reached_by_fast_head(&self, buffer: &Buffer) -> Option<i64> {
        let pace = self.pace.filter(|_| self.is_head_fast)?;
        pace.reached_ms(buffer.head()?.timestamp)
    }

    /// Tells the journal the event time of a fetched record, unless it is too far ahead to advance a clock.
    pub(super) fn observe_event_time(&mut self, offset: i64, time: i64) {
        if let Some(journal) = &mut self.journal
            && !self.feed.is_at_history()
            && self.watermark.is_plausible(time, self.watermark.max_fetched_ms())
        {
            journal.on_fetched(offset, time);
        }
    }

    /// A record that a follower could not read must not be processed. One from a journal has been, so failing to copy it
    /// stops the task instead.
    #[inline(never)]
    fn check_room(&mut self, buffer: &mut Buffer, timestamp: i64) -> Result<()> {
        if let Some(journal) = &mut self.journal
            && timestamp >= self.feed.part().cut_over().unwrap_or(0)
            && self.feed.tapped().is_none()
            && let Some(head) = buffer.head()
            && !journal.has_room(head)?
        {
            buffer.head = Head::TooLarge;
        }
        Ok(())
    }

    /// Tells the watermark how the feed has stamped the new head.
    #[inline]
    pub(super) fn expect_head(&mut self) {
        self.watermark.expect_head(self.feed.follows(), self.feed.head_clock());
    }

    /// Advances the watermark past the head. Returns whether that is counted as late.
    #[inline(always)]
    fn pass_time(&mut self, buffer: &Buffer, graph: &TaskGraph, stamp: Stamp, slack_ms: i64) -> bool {
        let Some((timestamp, offset)) = buffer.head_timestamp().zip(buffer.position) else {
            return false;
        };
        match self.watermark.processed(stamp, timestamp, slack_ms) {
            Timing::InOrder => {}
            Timing::Implausible => self.warnings.on_implausible((offset, timestamp)),
            Timing::Late(lateness) => {
                self.warnings.on_late((offset, timestamp), lateness);
                graph.note_late(buffer.source, timestamp);
                return true;
            }
        }
        false
    }

    #[inline(always)]
    fn process_buffered(&mut self, buffer: &mut Buffer, graph: &TaskGraph) -> Result<bool> {
        match self.journal {
            Some(_) => self.process_journaled(buffer, graph),
            None => process_head(buffer, graph),
        }
    }

    #[inline(never)]
    fn process_journaled(&mut self, buffer: &mut Buffer, graph: &TaskGraph) -> Result<bool> {
        if buffer.head == Head::TooLarge {
            return self.refuse_head(buffer, graph).map(|()| true);
        }
        buffer.prefetch(graph);
        let Some((record, timestamp)) = buffer.head().zip(buffer.head_timestamp()) else {
            return Ok(false);
        };
        let earlier = self.feed.head_entry().map(|(kind, _)| match kind {
            EntryKind::InHistory => Admission::InHistory,
            _ => Admission::Processed,
        });
        let is_counted = !self.feed.is_at_history();
        let replay = if is_counted {
            self.counted.check_replay(graph, buffer, &record)?
        } else {
            None
        };
        let Some(delivered) = deliver(
            graph,
            buffer,
            record,
            replay.unwrap_or(Handling::Admit(timestamp, earlier)),
        )?
        else {
            return Ok(false);
        };
        if delivered.admitted.has_failed && is_counted {
            self.counted.add_failure(delivered.offset);
        }
        let (stamp, _) = graph.context().collector().stamp(false);
        self.take_head(
            buffer,
            (delivered.admitted, self.watermark.late_clock()),
            (timestamp, stamp.time()),
        )?;
        delivered.finish(graph, buffer)
    }

    /// Passes the head, for which the journal has no room, to the source's handler, and advances past it.
    #[cold]
    fn refuse_head(&mut self, buffer: &mut Buffer, graph: &TaskGraph) -> Result<()> {
        if let Some((record, journal)) = buffer.head().zip(self.journal.as_ref()) {
            deliver(graph, buffer, record, Handling::Refuse(journal.describe_rejection()))?;
        }
        buffer.recommit = true;
        self.pass_head(buffer, Admission::Rejected, -1)
    }

    /// Advances past the head without processing it.
    #[inline]
    fn pass_head(&mut self, buffer: &mut Buffer, admission: Admission, timestamp: i64) -> Result<()> {
        let admitted = Admitted {
            admission,
            ..Admitted::default()
        };
        self.take_head(buffer, (admitted, None), (-1, timestamp))
    }

    /// Advances past the head, and journals it unless it is rejected. `clock` is the raised time of its stamp. `processed_ms` is
    /// its timestamp if it was processed, and `clock_ms` the time that it has reached.
    #[inline]
    fn take_head(
        &mut self,
        buffer: &mut Buffer,
        (admitted, clock): (Admitted, Option<LateClock>),
        (processed_ms, clock_ms): (i64, i64),
    ) -> Result<()> {
        let Some(record) = buffer.head() else { return Ok(()) };
        let (offset, Some(journal)) = (record.offset, &mut self.journal) else {
            buffer.advance(record.offset, processed_ms);
            return Ok(());
        };
        let (kind, written_ms) = self.feed.head_entry().unzip();
        let kind = match (admitted.admission, kind) {
            (Admission::Processed, _) if self.feed.part() == Part::History => Some(EntryKind::History),
            (Admission::Processed, _) => kind.or(Some(EntryKind::Record)),
            (Admission::Rejected, _) | (Admission::InHistory, Some(EntryKind::History)) => None,
            (Admission::InHistory, _) => Some(EntryKind::InHistory),
        };
        if let Some(kind) = kind {
            journal.mark_gap(self.feed.copied_ms())?;
            let times = (written_ms.or(self.feed.copied_ms()), admitted.first_attempt_ms);
            journal.append(&Entry { kind, clock, record }, buffer.head_timestamp(), times)?;
        }
        if !self.feed.is_at_history() {
            self.counted.on_taken(offset);
        }
        buffer.advance(offset, processed_ms);
        self.feed.pass_head(buffer, clock_ms);
        self.expect_head();
        Ok(())
    }

    /// Returns the extracted timestamp of the head, and its sort time if that is valid.
    ///
    /// A record without one is sorted after all earlier records. It is thus never processed ahead of the committed offset,
    /// which matters because `max_ahead` may accept it after a restart.
    #[inline]
    fn head_times(&mut self, buffer: &mut Buffer, graph: &TaskGraph) -> Result<Option<(i64, Option<i64>)>> {
        // An extractor sees the partition time in offset order, which is the same after a restart.
        let newest_ms = self.sorter.newest_ms();
        let timestamp = self.head_timestamp(buffer, graph, self.sorter.highest_ms())?;
        let is_valid = |time: &i64| *time >= 0 && self.watermark.is_plausible(*time, newest_ms);
        Ok(timestamp.map(|timestamp| (timestamp, Some(timestamp).filter(is_valid))))
    }

    fn hold_head(&mut self, buffer: &Buffer, time: i64, timestamp: i64) -> Result<()> {
        let Some(record) = buffer.head() else { return Ok(()) };
        (self.sorter.hold(time, timestamp, &record)).map_err(|e| buffer.queue_failure(e))?;
        if self.journal.is_some() {
            self.feed.remember_cursor(record.offset, self.sorter.oldest_queued());
        }
        Ok(())
    }

    /// After a restart, reads up to the former position `end`, and holds the records that had not been processed.
    #[cold]
    fn reread(&mut self, buffer: &mut Buffer, graph: &TaskGraph, end: i64) -> Result<()> {
        while let Some(offset) = buffer.head().map(|record| record.offset).filter(|offset| *offset < end)
            && let Some((timestamp, time)) = self.head_times(buffer, graph)?
        {
            let time = self.sorter.reread(time, offset, self.is_head_fast);
            if let Some(reached_ms) = self.reached_by_fast_head(buffer) {
                self.sorter.observe(reached_ms, false);
            }
            (self.watermark).observe_reread(self.sorter.newest_ms(), self.sorter.highest_ms());
            if let Some(time) = time.filter(|_| buffer.head != Head::TooLarge) {
                self.hold_head(buffer, time, timestamp)?;
            }
            self.pass_head(buffer, Admission::Rejected, timestamp)?;
        }
        if !buffer.is_empty() || buffer.position >= Some(end) {
            self.end_rereading(buffer)?;
            buffer.recommit = true;
        }
        Ok(())
    }

    /// Fails if other records wait than before the restart. Compaction may have replaced the rows of a table. A version can find
    /// more in its source than it had from a journal, and a record without a valid time always waits again.
    fn end_rereading(&mut self, buffer: &Buffer) -> Result<()> {
        let (expected, found, untimed) = self.sorter.end_rereading();
        let are_lost = found < expected && !self.watermark.rules().is_table;
        if !are_lost && (found <= expected + untimed || self.journal.is_some()) {
            return Ok(());
        }
        let message = format!(
            "{expected} records waited to be sorted, but {found} do after the restart, so some would be skipped or processed \
             again; the topic has lost some, or their event time has changed"
        );
        buffer.log.accept_loss(&buffer.partition, &message)
    }

    /// Takes records from the buffer until one is ready.
    #[inline(never)]
    fn next_sorted(&mut self, buffer: &mut Buffer, graph: &TaskGraph) -> Result<Next> {
        if let Some(end) = self.sorter.restored_position() {
            self.reread(buffer, graph, end)?;
        }
        let (must_drain, seal) = (self.sorter.must_drain(), self.watermark.seal());
        if self.sorter.restored_position().is_some() {
            return Ok(Next::Bound(self.watermark.held_stamp((self.sorter.released_ms(), 0))));
        }
        // The live version decides where a promotion stops, so a follower with a shorter bound must read on.
        let limit = Some(seal.until()).filter(|until| *until >= 0 && self.feed.follows());
        loop {
            let sorted_ms = self
                .sorter
                .sorted_ms()
                .unwrap_or(i64::MAX)
                .min(limit.unwrap_or(i64::MAX));
            let held = self.sorter.first().map(|(first, _)| self.watermark.held_stamp(first));
            self.is_next_held = true;
            if let Some(held) = held.filter(|held| held.time() <= sorted_ms || must_drain) {
                return Ok(Next::Record(held));
            }
            let (position, newest_ms) = (buffer.position.unwrap_or(0), self.sorter.newest_ms());
            let times = if seal.takes_records() {
                self.head_times(buffer, graph)?
            } else {
                None
            };
            let Some((timestamp, time)) = times else {
                let unread = self.watermark.held_stamp((sorted_ms.min(seal.until()), position));
                let bound = self.watermark.bound(buffer.position).max(unread);
                return Ok(held
                    .filter(|held| *held <= bound)
                    .map_or(Next::Bound(bound), Next::Record));
            };
            // If it were held, a commit would pass it. Once the limit is raised, it would be processed, but not journaled.
            if buffer.head == Head::TooLarge {
                self.refuse_head(buffer, graph)?;
                continue;
            }
            // The head has shown that the first record was not fast.
            if self.sorter.newest_ms() > newest_ms {
                continue;
            }
            let time = time.unwrap_or(newest_ms);
            let released_ms = sorted_ms.max(self.sorter.released_ms()).max(self.watermark.passed_ms());
            let is_snapshot = timestamp == 0 && self.watermark.rules().snapshot_ms.is_some();
            if time <= released_ms || is_snapshot || self.feed.has_history_head() {
                let late = self.watermark.stamp(time.max(sorted_ms), position);
                self.is_next_held = held.is_some_and(|held| held < late);
                return Ok(Next::Record(held.map_or(late, |held| held.min(late))));
            }
            self.sort_head(buffer, time, timestamp)?;
        }
    }

    /// Moves the head to the sorter.
    #[inline]
    fn sort_head(&mut self, buffer: &mut Buffer, time: i64, timestamp: i64) -> Result<()> {
        if self.is_head_fast {
            self.watermark.observe_fast(time);
            if let Some(reached_ms) = self.reached_by_fast_head(buffer) {
                self.watermark.observe_held(reached_ms);
                self.sorter.observe(reached_ms, false);
            }
            // The first record of a partition may turn out to be like its neighbours.
            if let Some(head) = buffer.head().filter(|_| self.sorter.newest_ms() >= 0) {
                self.warnings.on_fast((head.offset, timestamp));
            }
        } else {
            self.watermark.observe_held(time);
        }
        self.sorter.observe(time, self.is_head_fast);
        self.hold_head(buffer, time, timestamp)?;
        // The checkpoint has changed, even if the offset has not.
        buffer.recommit = true;
        let admission = if timestamp < 0 {
            Admission::Rejected
        } else {
            Admission::Processed
        };
        self.pass_head(buffer, admission, timestamp)
    }

    #[inline(never)]
    fn process_sorted(
        &mut self,
        buffer: &mut Buffer,
        graph: &TaskGraph,
        (stamp, slack_ms): (Stamp, i64),
        sorted_ms: i64,
    ) -> Result<bool> {
        buffer.recommit = true;
        if self.is_next_held {
            return self.process_held(buffer, graph);
        }
        let Some((offset, timestamp)) = buffer.head().map(|record| record.offset).zip(buffer.head_timestamp()) else {
            return Ok(false);
        };
        // The records of a history are sorted when they are loaded, and have offsets of their own.
        let (is_history, start_ms) = (self.feed.has_history_head(), self.feed.part().cut_over().unwrap_or(0));
        let is_behind = (start_ms..self.watermark.time().max(sorted_ms)).contains(&timestamp) && !is_history;
        if is_behind {
            graph.note_sorted_until(buffer.source, sorted_ms);
        }
        let is_late = self.pass_time(buffer, graph, stamp, slack_ms);
        let is_processed = self.process_buffered(buffer, graph)?;
        if is_processed && !is_history {
            if is_behind && !is_late && !self.sorter.is_temporary() {
                let is_close = self.sorter.newest_ms() - timestamp <= JITTER_MS;
                (self.warnings).on_unsorted(is_close && !self.watermark.rules().has_own_time);
            }
            // A record that is exactly at the bound is never held.
            if timestamp >= sorted_ms.max(0) && !is_injected("RecordAtBoundIgnored") {
                self.watermark.observe_timely();
            }
            self.sorter.on_released((stamp.time(), offset));
            self.sorter.observe(timestamp.min(self.watermark.time()), false);
        }
        Ok(is_processed)
    }

    #[inline]
    fn process_held(&mut self, buffer: &mut Buffer, graph: &TaskGraph) -> Result<bool> {
        let (((time, offset), timestamp), held) = self.sorter.head().map_err(|e| buffer.queue_failure(e))?;
        let (record, bytes) = (held.record(), held.bytes);
        let admit = Handling::Admit(timestamp, self.feed.follows().then_some(Admission::Processed));
        let handling = self.counted.check_replay(graph, buffer, &record)?.unwrap_or(admit);
        let Some(delivered) = deliver(graph, buffer, record, handling)? else {
            return Ok(false);
        };
        if delivered.admitted.has_failed && self.journal.is_some() {
            self.counted.add_failure(offset);
        }
        self.sorter.pop(bytes).map_err(|e| buffer.queue_failure(e))?;
        self.sorter.on_released((time, offset));
        buffer.partition_time = buffer.partition_time.max(timestamp);
        self.watermark.released(time);
        if timestamp > time {
            self.warnings.on_implausible((offset, timestamp));
        }
        delivered.finish(graph, buffer)
    }
}
