//! What an input needs in an ordered topology. That of a source topic gives each record a *stamp*, its position in time order
//! (`source/`). That of a repartition topic has a *merge*, which holds the records of all upstream tasks and releases them in
//! stamp order (`merge/`).

use std::time::Duration;

use super::{
    merge::Merge,
    messages::Horizon,
    source::{OrderedSource, Part, Tap},
};
use crate::{
    cluster::{
        TopicPartition,
        internal::{Consumer, RecordBatch},
    },
    dsl::internal::TaskGraph,
    error::Result,
    log_throttle,
    task::{format::metadata::OffsetMetadata, input::buffer::Buffer},
};

const UNSTAMPED_WARNING: &str =
    "another producer wrote to an ordered repartition topic; its records are processed in arrival order";

pub(in crate::task::input) enum InputOrder {
    Unordered,
    Source(Box<OrderedSource>),
    /// The records are in the merge, not in the input's buffer.
    Merge(Box<Merge>),
}

impl InputOrder {
    pub(super) fn source(&self) -> Option<&OrderedSource> {
        if let Self::Source(source) = self {
            Some(source)
        } else {
            None
        }
    }

    pub(super) fn source_mut(&mut self) -> Option<&mut OrderedSource> {
        if let Self::Source(source) = self {
            Some(source)
        } else {
            None
        }
    }

    /// Returns the highest time seen, or -1.
    pub(super) fn max_fetched_ms(&self) -> i64 {
        match self {
            Self::Unordered => -1,
            Self::Source(source) => source.watermark().max_fetched_ms(),
            Self::Merge(merge) => merge.max_fetched_ms,
        }
    }

    pub(super) fn idle_time(&mut self) -> i64 {
        match self {
            Self::Unordered => -1,
            Self::Source(source) => source.watermark().complete_ms(),
            Self::Merge(merge) => merge.idle_time(),
        }
    }

    pub(crate) fn part(&self) -> Part {
        self.source().map_or(Part::Topic, |source| source.feed().part())
    }

    pub(crate) fn has_written_by(&self) -> bool {
        self.source()
            .is_some_and(|source| source.watermark().rules().has_written_by)
    }

    pub(crate) fn largest_delay_ms(&self) -> Option<i64> {
        self.source()?.largest_delay_ms()
    }

    pub(crate) fn has_journal(&self) -> bool {
        self.source().is_some_and(OrderedSource::has_journal)
    }

    /// Returns whether the records are corrected, or come from a journal.
    pub(crate) fn is_selective(&self) -> bool {
        self.source().is_some_and(|source| source.feed().is_selective())
    }

    /// Returns the journal partition that is read instead of the source partition.
    pub(crate) fn tapped(&self) -> Option<&TopicPartition> {
        self.source()?.feed().tapped()
    }

    /// Assigns that partition. Returns whether there is one.
    pub(crate) fn assign_journal(&self, consumer: &mut dyn Consumer) -> Result<bool> {
        self.source().map_or(Ok(false), |source| source.feed().assign(consumer))
    }

    /// See [`OrderedSource::fetch_journal`].
    pub(crate) fn fetch_journal(
        &mut self,
        input: (&mut Buffer, &TaskGraph),
        consumer: &mut dyn Consumer,
        max: usize,
        now: Duration,
    ) -> Result<(Tap, bool)> {
        (self.source_mut()).map_or(Ok((Tap::Source, false)), |source| {
            source.fetch_journal(input, consumer, max, now)
        })
    }

    /// Returns the time of the next record that a merge or a sorter holds.
    pub(crate) fn next_time(&self) -> Option<i64> {
        match self {
            Self::Merge(merge) => merge.peek().map(|(stamp, _)| stamp.time()),
            _ => self.source()?.sorter().first_time(),
        }
    }

    /// Returns the timestamp of the record that is likely to be next.
    pub(crate) fn next_timestamp(&mut self, buffer: &mut Buffer, graph: &TaskGraph) -> Result<Option<i64>> {
        match self {
            Self::Source(source) => source.likely_timestamp(buffer, graph),
            _ => buffer
                .extract(graph, buffer.partition_time)
                .map(|_| buffer.head_timestamp()),
        }
    }

    /// Returns the number of records that a merge or a sorter holds.
    pub(crate) fn held(&self) -> u64 {
        match self {
            Self::Merge(merge) => merge.held(),
            _ => self.source().map_or(0, |source| source.sorter().held()),
        }
    }

    /// Returns the offset of the oldest record that a sorter holds.
    pub(crate) fn oldest_sorted_offset(&self) -> Option<i64> {
        self.source()?.sorter().oldest_offset()
    }

    /// Handles a log that no longer has the records that were read.
    pub(crate) fn forget_offsets(&mut self, partition: &TopicPartition) {
        if let Self::Source(source) = self {
            source.forget_offsets(partition);
        }
    }

    /// Adds the ordering state to the metadata of the input's offset.
    pub(crate) fn add_to_metadata(&self, position: Option<i64>, metadata: &mut OffsetMetadata) {
        match self {
            Self::Unordered => return,
            Self::Source(source) => source.add_to_metadata(position, metadata),
            Self::Merge(merge) => metadata.checkpoint = merge.known_checkpoint(),
        }
        metadata.max_fetched_ms = Some(self.max_fetched_ms());
    }

    /// Discards the fetched records, before the partition is read again from the buffer's position.
    pub(crate) fn clear(&mut self, buffer: &mut Buffer) {
        match self {
            Self::Unordered => {}
            Self::Source(source) => return source.clear(buffer),
            Self::Merge(merge) => merge.rewind(buffer.position),
        }
        buffer.clear();
    }

    /// Returns whether a merge had read beyond the new end of its log.
    pub(crate) fn truncate(&mut self, end: i64) -> bool {
        match self {
            Self::Unordered => {}
            Self::Source(source) => source.truncate(end),
            Self::Merge(merge) => return merge.truncate(end),
        }
        false
    }

    pub(crate) fn has_room(&self, buffer: &Buffer, limit: usize) -> bool {
        match self {
            Self::Unordered => !buffer.is_full(limit),
            Self::Source(source) => source.has_room(buffer, limit),
            // A blocked merge keeps fetching beyond the limit. It waits for an upstream task to report progress, and
            // that report is a later record of the same partition.
            Self::Merge(merge) => merge.held() < limit as u64 || merge.peek().is_none_or(|head| head > merge.bound()),
        }
    }

    pub(crate) fn receive(
        &mut self,
        buffer: &mut Buffer,
        records: Box<dyn RecordBatch>,
        graph: &TaskGraph,
    ) -> Result<()> {
        match self {
            Self::Unordered => buffer.add(records),
            Self::Source(source) => source.receive(buffer, records, graph)?,
            Self::Merge(merge) => {
                merge.add(&*records).map_err(|e| buffer.queue_failure(e))?;
                self.on_merge_read(buffer, None);
            }
        }
        Ok(())
    }

    pub(crate) fn receive_end(&mut self, buffer: &mut Buffer, position: i64) {
        match self {
            Self::Unordered => buffer.reached_end(position),
            Self::Source(source) => source.receive_end(buffer, position),
            Self::Merge(merge) => {
                merge.reached_end(position);
                self.on_merge_read(buffer, Some(position));
            }
        }
    }

    fn on_merge_read(&mut self, buffer: &mut Buffer, end: Option<i64>) {
        buffer.confirm();
        // The checkpoint has changed, even if the offset has not.
        (buffer.end, buffer.recommit) = (end, true);
        self.update_position(buffer);
    }

    pub(super) fn update_position(&mut self, buffer: &mut Buffer) {
        if let Self::Merge(merge) = self
            && std::mem::take(&mut merge.has_moved)
        {
            buffer.position = buffer.position.max(merge.position());
        }
    }

    /// Applies a horizon, and logs the warnings that are due.
    pub(super) fn follow(&mut self, buffer: &mut Buffer, horizon: &Horizon, wall_ms: i64) {
        match self {
            Self::Unordered => {}
            Self::Source(source) => source.follow(buffer, horizon, wall_ms),
            Self::Merge(merge) => {
                let (task, topic, partition) = (&*buffer.task, &*buffer.partition.topic, buffer.partition.partition);
                if merge.unstamped_records > 0
                    && log_throttle::left_out(&format!("{topic} {UNSTAMPED_WARNING}")).is_some()
                {
                    let records = std::mem::take(&mut merge.unstamped_records);
                    tracing::warn!(task, topic, partition, records, "{UNSTAMPED_WARNING}");
                }
                if let Some(tasks) = horizon.writers.get(topic) {
                    merge.set_expected_writers(tasks);
                    self.update_position(buffer);
                }
            }
        }
    }

    /// Ends a read beyond the buffer: a scan for timestamps once the buffer is empty, or the search for a lost checkpoint.
    /// Returns whether the partition must be read again from its position.
    pub(super) fn end_scan(&mut self, buffer: &mut Buffer) -> bool {
        match self {
            Self::Unordered => false,
            Self::Source(source) => buffer.is_empty() && source.end_scan(),
            Self::Merge(merge) => merge.end_search(buffer),
        }
    }
}
