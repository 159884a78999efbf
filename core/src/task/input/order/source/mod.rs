//! A source partition of an ordered topology. [`OrderedSource`] owns its `stages`, and alone calls them.
//!
//! `path.rs` takes a record from the buffer to the operators, and `promotion.rs` applies the instructions of a version.

mod path;
mod promotion;
mod stages;

use std::{rc::Rc, time::Duration};

pub(super) use path::Next;
pub(super) use promotion::seal_promise;
pub use stages::watermark::MAX_AHEAD_MS;
use stages::{
    counted::Counted,
    delays::Delays,
    feed::{Batch, Feed},
    journal::JournalWriter,
    scan::Scan,
    sorter::{Bound, Sorter},
    warnings::{Passed, Warnings},
};
pub(in crate::task::input) use stages::{
    feed::{Part, Tap},
    watermark::Watermark,
};

use super::{
    blocked::Awaited,
    messages::{Horizon, IdleCheck, Rules},
    queue::ChunkStore,
};
use crate::{
    clock::millis,
    cluster::{
        TopicPartition,
        internal::{Consumer, Fetched, RecordBatch},
    },
    dsl::{
        internal::{OutOfOrder, Pace, Stamp, TaskGraph},
        topology::Topology,
    },
    error::Result,
    task::{format::metadata::OffsetMetadata, input::buffer::Buffer},
};

pub(in crate::task::input) struct OrderedSource {
    feed: Feed,
    scan: Scan,
    sorter: Sorter,
    watermark: Watermark,
    warnings: Warnings,
    delays: Delays,
    /// Only a source with a time of its own has one.
    pace: Option<Pace>,
    is_head_fast: bool,
    /// Only a version of a service has these.
    journal: Option<Box<JournalWriter>>,
    counted: Counted,
    /// Whether the record that `next` has found is held, rather than in the buffer.
    is_next_held: bool,
}

/// Returns what the topology says about the input of `buffer`. A history has none of the options of its source.
fn rules((buffer, graph): (&Buffer, &TaskGraph), topology: &Topology, bound: Bound) -> Rules {
    let (plan, settings, topic) = (topology.plan().order_plan(), topology.event_time(), buffer.topic(graph));
    let rank = plan.sources.iter().position(|own| Some(own) == topic).unwrap_or(0);
    let timing = plan.timings.get(&buffer.partition.topic);
    let mut sinks = topology.subtopologies().iter().flat_map(|part| &part.sinks);
    Rules {
        origin: Stamp::origin(rank, buffer.partition.partition),
        bound: match bound {
            Bound::Within(ms) => Some(Duration::from_millis(ms.unsigned_abs())),
            Bound::Unsorted | Bound::Reported => None,
        },
        max_delay: timing.and_then(|timing| timing.max_delay),
        wait_ms: millis(topology.plan().wait_for(&buffer.partition.topic)),
        is_table: (topology.plan().history_plan().journal.tables).contains(&buffer.partition.topic),
        snapshot_ms: timing.and_then(|timing| timing.snapshot_ms),
        has_own_time: timing.is_some_and(|timing| timing.has_own_time),
        idle_delay: settings.idle_delay(),
        has_written_by: bound == Bound::Reported,
        is_own_output: sinks.any(|sink| Some(sink) == topic),
        is_exact: settings.is_exact(),
        precedes_ties: settings.is_exact()
            && graph.depends_on_order(buffer.source)
            && (plan.sources.iter().skip(rank + 1)).any(|later| plan.lane_of(later).is_some()),
    }
}

impl OrderedSource {
    /// Returns the state of an input of a task that was just opened.
    pub(super) fn open(
        (buffer, metadata): (&Buffer, &OffsetMetadata),
        (topology, graph): (&Topology, &TaskGraph),
        (wall_ms, is_rewound): (i64, bool),
        store: Rc<dyn ChunkStore>,
    ) -> Self {
        let (plan, topic, name) = (
            topology.plan().order_plan(),
            buffer.topic(graph),
            &buffer.partition.topic,
        );
        // If ordering was only just enabled, the offset metadata has no stamp. Start from the partition time instead,
        // because the lane's clock must reach that time.
        let unstamped = Some(buffer.partition_time).filter(|time| time.saturating_sub(wall_ms) <= MAX_AHEAD_MS);
        let time = (metadata.last_stamp_ms.or(unstamped).unwrap_or(-1)).min(buffer.partition_time.max(0));
        // A history is sorted when it is loaded.
        let bound = match topic
            .filter(|topic| topic.name() == name)
            .and_then(|topic| plan.sort_bound(topic))
        {
            _ if plan.written_by.contains_key(name) => Bound::Reported,
            Some(bound) => Bound::Within(millis(bound)),
            None => Bound::Unsorted,
        };
        let (sorter, is_exact) = (
            Sorter::open(buffer, metadata, (bound, time), store),
            topology.event_time().is_exact(),
        );
        let timing = plan.timings.get(name);
        let rules = rules((buffer, graph), topology, bound);
        let mut watermark = Watermark::new(rules, time, wall_ms);
        if let Some(quiet) = metadata.quiet {
            watermark.resume_wait(quiet, metadata.max_fetched_ms.unwrap_or(-1));
        }
        let has_begun = time >= 0 || metadata.checkpoint.is_some();
        let pace = match metadata.ahead.or(has_begun.then_some(0)) {
            Some(run) => Pace::resumed(run),
            None => Pace::new(rules.bound.is_some_and(|bound| !bound.is_zero())),
        };
        // Other tasks have acted on this promise, so a record is late after a restart too.
        let promised_ms = metadata.version.complete_ms;
        // `finish` passes future timestamps. With `close_when_idle`, a future promise can come from a wrong wall clock instead.
        let may_be_ahead = !is_rewound && topology.event_time().idle_delay().is_none();
        if promised_ms > 0 && is_exact && (may_be_ahead || watermark.is_trusted(promised_ms)) {
            watermark.promise(promised_ms);
        }
        Self {
            feed: Feed::default(),
            scan: Scan::default(),
            sorter,
            watermark,
            warnings: Warnings::new(timing.map_or_else(|| name.to_string(), |timing| timing.name.clone())),
            delays: Delays::default(),
            pace: timing.is_some_and(|timing| timing.holds_fast_records).then_some(pace),
            is_head_fast: false,
            journal: None,
            counted: Counted::default(),
            is_next_held: false,
        }
    }

    pub(super) fn watermark(&self) -> &Watermark {
        &self.watermark
    }

    pub(super) fn sorter(&self) -> &Sorter {
        &self.sorter
    }

    pub(super) fn feed(&self) -> &Feed {
        &self.feed
    }

    pub(super) fn set_part(&mut self, part: Part) {
        self.feed.set_part(part);
        if let Part::AwaitsHistory { cut_over } = part {
            self.watermark.start_at(cut_over);
        }
    }

    /// Returns the time of the first held record, if only a fast one can be so far ahead of its partition.
    pub(super) fn fast_record_ms(&self) -> Option<i64> {
        let newest_ms = self.sorter.newest_ms();
        (self.sorter.first_time()).filter(|time| (0..*time).contains(&newest_ms))
    }

    /// Returns why the partition holds back a record with this time, and from when it is idle.
    pub(super) fn awaited(
        &self,
        buffer: &Buffer,
        record_ms: Option<i64>,
        is_fast: bool,
    ) -> (Awaited, Option<Duration>) {
        let is_ahead = self.watermark.rules().is_exact && record_ms.is_some_and(|ms| !self.watermark.is_trusted(ms));
        let is_unread = !buffer.lag_is_zero() || self.watermark.has_pending_horizon();
        match self.watermark.waits_for() {
            (Awaited::IdlePartition(_) | Awaited::Bound(_), _) if is_unread => (Awaited::End, None),
            (Awaited::IdlePartition(_) | Awaited::Bound(_), _) if is_fast => (Awaited::FastRecord, None),
            (Awaited::IdlePartition(_) | Awaited::Bound(_), None) if is_ahead => (Awaited::WallClock, None),
            (Awaited::IdlePartition(_), _) if is_ahead && self.sorter.held() > 0 => (Awaited::WallClock, None),
            wait => wait,
        }
    }

    /// See [`Watermark::check_idleness`].
    pub(super) fn check_idleness(&mut self, buffer: &mut Buffer, check: &IdleCheck, now: Duration) -> bool {
        let before = self.watermark.committed_wait();
        let needs_lookup = (self.watermark).check_idleness(check, self.sorter.restored_position().is_some(), now);
        if buffer.is_empty() && buffer.lag_is_zero() {
            self.watermark.observe_caught_up();
        }
        buffer.recommit |= self.watermark.committed_wait() != before;
        needs_lookup
    }

    /// Applies a horizon, and logs the warnings that are due.
    pub(super) fn follow(&mut self, buffer: &Buffer, horizon: &Horizon, wall_ms: i64) {
        let watermark = &mut self.watermark;
        watermark.set_wall_clock(wall_ms);
        if let Some(size) = horizon.snapshots.get(&buffer.partition.topic) {
            watermark.observe_snapshot_size(*size);
        }
        let position = buffer.position.filter(|_| self.feed.has_position());
        if let Some((end, position)) = horizon.ends.get(&buffer.partition).zip(position) {
            watermark.apply_horizon((horizon.time, *end), position, self.sorter.sorted_ms());
        }
        let (rules, lateness @ (_, age_ms, _)) = (watermark.rules(), self.warnings.lateness());
        let passed = match rules.idle_delay {
            _ if rules.has_written_by => Passed::ByReport,
            _ if rules.is_own_output => Passed::InCycle,
            Some(delay) if age_ms > millis(delay) => Passed::ByWallClock(age_ms / 1_000 + 2),
            _ => Passed::WhileIdle(watermark.sufficient_delay_s(lateness)),
        };
        self.warnings.log(buffer, passed, watermark.long_behind_at_ms());
    }

    pub(super) fn take_late_records(&mut self) -> OutOfOrder {
        self.warnings.take_unreported()
    }

    pub(super) fn largest_delay_ms(&self) -> Option<i64> {
        self.delays.largest_ms()
    }

    pub(super) fn add_to_metadata(&self, position: Option<i64>, metadata: &mut OffsetMetadata) {
        metadata.last_stamp_ms = Some(self.watermark.time());
        metadata.checkpoint = self.sorter.checkpoint(position);
        metadata.quiet = self.watermark.committed_wait();
        let has_begun = self.watermark.time() >= 0 || metadata.checkpoint.is_some();
        let next = self.sorter.restored_position().or(position).filter(|_| has_begun);
        let run = self.pace.zip(next).map(|(pace, next)| pace.run_below(next));
        metadata.ahead = run.filter(|run| *run > 0).map(i64::from);
        metadata.failed_offsets.clone_from(self.counted.failed());
        if let Some(promised_ms) = self.watermark.committed_promise(self.sorter.sorted_ms()) {
            metadata.version.complete_ms = promised_ms;
        }
    }

    pub(super) fn has_room(&self, buffer: &Buffer, limit: usize) -> bool {
        // A source with `written_by` need not read on to release its first record.
        let holds_enough = || {
            let is_reported = self.sorter.first_time() <= Some(self.watermark.complete_ms());
            let is_full = self.sorter.held() >= limit as u64 && self.sorter.restored_position().is_none();
            is_full && (is_reported || !self.watermark.has_pending_horizon()) && !self.feed.follows()
        };
        // After a seal, aborted records would move the position beyond the one from which the next version continues.
        !self.watermark.is_sealed()
            && !self.feed.part().is_waiting()
            && (self.scan.is_on()
                || !(buffer.is_full(limit) || (self.watermark.rules().has_written_by && holds_enough())))
    }

    /// Fetches for an input that reads a journal, and switches between that and the source. Returns whether it has made progress.
    pub(super) fn fetch_journal(
        &mut self,
        (buffer, graph): (&mut Buffer, &TaskGraph),
        consumer: &mut dyn Consumer,
        max: usize,
        now: Duration,
    ) -> Result<(Tap, bool)> {
        let tap = self.feed.tap(buffer, consumer, now);
        if tap == Tap::Journal && self.has_room(buffer, max) {
            match self.feed.fetch(consumer, max, now)? {
                Fetched::Records(records) => return self.receive(buffer, records, graph).map(|()| (tap, true)),
                Fetched::End { position } => self.receive_end(buffer, position),
                Fetched::Nothing => {}
            }
        }
        Ok((tap, false))
    }

    pub(super) fn receive(
        &mut self,
        buffer: &mut Buffer,
        records: Box<dyn RecordBatch>,
        graph: &TaskGraph,
    ) -> Result<()> {
        if !self.feed.is_selective() {
            self.add_records(buffer, records, graph);
            return Ok(());
        }
        let (records, batch) = self.feed.select(records, buffer, graph)?;
        if !records.is_empty() {
            self.add_records(buffer, records, graph);
        }
        self.add_batch(buffer, batch);
        Ok(())
    }

    pub(super) fn receive_end(&mut self, buffer: &mut Buffer, position: i64) {
        if self.feed.is_selective() {
            self.add_batch(buffer, self.feed.select_end(position, buffer));
        } else if !self.scan.is_ahead() {
            buffer.reached_end(position);
        }
    }

    fn add_records(&mut self, buffer: &mut Buffer, records: Box<dyn RecordBatch>, graph: &TaskGraph) {
        if let Some(last) = records.len().checked_sub(1).map(|n| records.get(n)) {
            // Other instances read the highest fetched timestamp from the offset metadata. The input therefore
            // needs a position to commit even before it has processed a record.
            buffer.position.get_or_insert(records.get(0).offset);
            // An extractor error is reported later, when the record is processed.
            let timestamp = (graph.extract_timestamp(buffer.source, &last, buffer.partition_time)).unwrap_or(-1);
            // The time of a fast record says nothing about its partition. It counts once the record is held.
            let is_fast = self.pace.is_some_and(|pace| pace.suspects(timestamp, last.timestamp));
            let time = if is_fast {
                self.watermark.max_fetched_ms()
            } else {
                self.watermark.observe_timestamp_ahead(timestamp)
            };
            let is_discarded = self.scan.on_fetched(time);
            // Only the head of a follower is known not to come from a history.
            if !self.feed.follows() {
                self.observe_event_time(last.offset, timestamp);
            }
            if is_discarded {
                buffer.end = None;
                return;
            }
            if buffer.lag_is_zero() && !self.feed.follows() {
                (self.delays).on_arrival(records.get(0).offset..=last.offset, graph.context().wall_clock_ms());
            }
        }
        buffer.add(records);
    }

    /// A scan buffers nothing, and fetches again later.
    fn add_batch(&mut self, buffer: &mut Buffer, batch: Batch) {
        if !self.scan.is_ahead() {
            self.feed.add(batch, buffer);
            self.expect_head();
        }
    }

    pub(super) fn start_scan(&mut self, horizon: &Horizon) {
        self.scan.start(horizon.time);
    }

    /// Returns whether the consumer must seek back.
    pub(super) fn end_scan(&mut self) -> bool {
        self.scan.end()
    }

    /// Discards the fetched records.
    pub(super) fn clear(&mut self, buffer: &mut Buffer) {
        buffer.clear();
        self.scan.end();
        self.feed.clear();
        self.delays.clear();
    }

    /// Handles a log that no longer has the records that were read.
    pub(super) fn forget_offsets(&mut self, partition: &TopicPartition) {
        self.sorter.detach(partition);
    }

    pub(super) fn truncate(&mut self, end: i64) {
        self.sorter.truncate(end);
    }
}
