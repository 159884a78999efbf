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
    feed::{Batch, Feed},
    journal::JournalWriter,
    scan::Scan,
    sorter::{Bound, Sorter},
    warnings::Warnings,
};
pub(in crate::task::input) use stages::{
    feed::{Part, Tap},
    watermark::Watermark,
};

use super::{
    blocked::Awaited,
    messages::{Horizon, IdleCheck, Rules, Wait},
    queue::ChunkStore,
};
use crate::{
    clock::millis,
    cluster::{
        TopicPartition,
        internal::{Consumer, Fetched, RecordBatch},
    },
    dsl::{
        internal::{Stamp, TaskGraph},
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
    /// Only a version of a service has these.
    journal: Option<Box<JournalWriter>>,
    counted: Counted,
    /// Whether the record that `next` has found is held, rather than in the buffer.
    is_next_held: bool,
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
        let rank = plan.sources.iter().position(|own| Some(own) == topic).unwrap_or(0);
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
        let mut sinks = topology.subtopologies().iter().flat_map(|part| &part.sinks);
        let rules = Rules {
            origin: Stamp::origin(rank, buffer.partition.partition),
            bound: match sorter.bound() {
                Bound::Within(ms) => Some(Duration::from_millis(ms.unsigned_abs())),
                Bound::Unsorted | Bound::Reported => None,
            },
            has_written_by: bound == Bound::Reported,
            is_own_output: sinks.any(|sink| Some(sink) == topic),
            is_exact,
            precedes_ties: is_exact
                && graph.depends_on_order(buffer.source)
                && (plan.sources.iter().skip(rank + 1)).any(|later| plan.lane_of(later).is_some()),
        };
        let mut watermark = Watermark::new(rules, time, wall_ms);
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
            warnings: Warnings::default(),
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

    /// Returns why the partition holds back a record with this time.
    pub(super) fn awaited(&self, buffer: &Buffer, record_ms: Option<i64>) -> Awaited {
        let rules = self.watermark.rules();
        match self.watermark.waits_for() {
            Wait::Promotion => Awaited::Promotion,
            Wait::Application => Awaited::Application,
            Wait::CatchUp { .. } => Awaited::LaggingPartition,
            Wait::HeldRecords => Awaited::End,
            _ if !buffer.lag_is_zero() || self.watermark.has_pending_horizon() => Awaited::End,
            Wait::Horizon if rules.is_exact && record_ms.is_some_and(|ms| !self.watermark.is_trusted(ms)) => {
                Awaited::WallClock
            }
            Wait::Record { .. } | Wait::Bound { .. } | Wait::Horizon => {
                (rules.bound.filter(|bound| !bound.is_zero())).map_or(Awaited::IdlePartition, Awaited::Bound)
            }
        }
    }

    /// See [`Watermark::check_idleness`].
    pub(super) fn check_idleness(&mut self, check: &IdleCheck, now: Duration) -> bool {
        (self.watermark).check_idleness(check, self.sorter.restored_position().is_some(), now)
    }

    /// Applies a horizon, and logs the warnings that are due.
    pub(super) fn follow(&mut self, buffer: &Buffer, horizon: &Horizon, wall_ms: i64) {
        let watermark = &mut self.watermark;
        watermark.set_wall_clock(wall_ms);
        let position = buffer.position.filter(|_| self.feed.has_position());
        if let Some((end, position)) = horizon.ends.get(&buffer.partition).zip(position) {
            watermark.apply_horizon((horizon.time, *end), position, self.sorter.sorted_ms());
        }
        let max_delay_s = watermark.sufficient_delay_s(self.warnings.lateness());
        (self.warnings).log(
            buffer,
            max_delay_s,
            watermark.rules().is_own_output,
            watermark.long_behind_at_ms(),
        );
    }

    pub(super) fn take_late_records(&mut self) -> u64 {
        self.warnings.take_unreported()
    }

    pub(super) fn add_to_metadata(&self, position: Option<i64>, metadata: &mut OffsetMetadata) {
        metadata.last_stamp_ms = Some(self.watermark.time());
        metadata.checkpoint = self.sorter.checkpoint(position);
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
                || (buffer.len() < limit && !(self.watermark.rules().has_written_by && holds_enough())))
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
            let is_discarded = self.scan.on_fetched(self.watermark.observe_timestamp_ahead(timestamp));
            // Only the head of a follower is known not to come from a history.
            if !self.feed.follows() {
                self.observe_event_time(last.offset, timestamp);
            }
            if is_discarded {
                buffer.end = None;
                return;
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
    }

    /// Handles a log that no longer has the records that were read.
    pub(super) fn forget_offsets(&mut self, partition: &TopicPartition) {
        self.sorter.detach(partition);
    }

    pub(super) fn truncate(&mut self, end: i64) {
        self.sorter.truncate(end);
    }
}
