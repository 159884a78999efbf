//! Input handling that is specific to ordered topologies. An input of a source topic gives each record a *stamp*, its
//! position in time order (`source.rs`). An input of a repartition topic has a *merge*, which holds the records of all
//! upstream tasks and releases them in stamp order (`merge.rs`).

use std::{io, sync::Arc};

use super::{
    merge::Merge,
    source::{Scan, Source},
};
use crate::{
    cluster::{TopicPartition, internal::RecordBatch},
    dsl::internal::TaskGraph,
    error::Result,
    task::{
        format::metadata::OffsetMetadata,
        input::{Input, Origin, selector::head_timestamp},
    },
};

#[derive(Default)]
pub(in crate::task::input) enum InputOrder {
    #[default]
    Unordered,
    Source(Box<Source>),
    /// The records are in the merge, not in the input's buffer.
    Merge(Box<Merge>),
}

impl InputOrder {
    /// Returns the highest time seen, or -1.
    pub(super) fn max_fetched_ms(&self) -> i64 {
        match self {
            Self::Unordered => -1,
            Self::Source(source) => source.max_fetched_ms,
            Self::Merge(merge) => merge.max_fetched_ms,
        }
    }

    /// Returns whether the source has `Consumed::written_by`.
    pub(in crate::task::input) fn has_written_by(&self) -> bool {
        matches!(self, Self::Source(source) if source.has_written_by)
    }

    pub(super) fn idle_time(&mut self) -> i64 {
        match self {
            Self::Unordered => -1,
            Self::Source(source) => source.complete.reached,
            Self::Merge(merge) => merge.idle_time(),
        }
    }

    /// Returns the time of the next record that a merge or a sorter holds.
    pub(in crate::task::input) fn next_time(&self) -> Option<i64> {
        match self {
            Self::Unordered => None,
            Self::Source(source) => source.sorter.as_ref()?.first_time(),
            Self::Merge(merge) => merge.peek().map(|(stamp, _)| stamp.time()),
        }
    }

    /// Returns the offset of the oldest record that a sorter holds.
    pub(in crate::task::input) fn oldest_sorted_offset(&self) -> Option<i64> {
        let Self::Source(source) = self else { return None };
        source.sorter.as_ref()?.oldest_offset()
    }

    /// Handles a log that no longer has the records that were read.
    pub(in crate::task::input) fn forget_offsets(&mut self, partition: &TopicPartition) {
        if let Self::Source(source) = self {
            source.sorter.iter_mut().for_each(|sorter| sorter.detach(partition));
        }
    }

    /// Adds the ordering state to the metadata of the input's offset.
    pub(in crate::task::input) fn add_to_metadata(&self, position: Option<i64>, metadata: &mut OffsetMetadata) {
        match self {
            Self::Unordered => return,
            Self::Source(source) => {
                metadata.last_stamp_ms = Some(source.time);
                metadata.checkpoint = source.sorter.as_ref().and_then(|sorter| sorter.checkpoint(position));
                if source.commits_promise && source.promised_ms() >= source.time {
                    metadata.version.complete_ms = source.promised_ms().max(0);
                }
            }
            Self::Merge(merge) => metadata.checkpoint = merge.search.is_none().then(|| merge.checkpoint()),
        }
        metadata.max_fetched_ms = Some(self.max_fetched_ms());
    }

    /// Prepares to read the partition again from `position`.
    pub(in crate::task::input) fn rewind(&mut self, position: Option<i64>) {
        match self {
            Self::Unordered => {}
            Self::Source(source) => source.scan = Scan::Off,
            Self::Merge(merge) => merge.rewind(position),
        }
    }

    /// Returns whether a merge had read beyond the new end of its log.
    pub(in crate::task::input) fn truncate(&mut self, end: i64) -> bool {
        match self {
            Self::Merge(merge) => merge.truncate(end),
            Self::Source(source) => {
                source.sorter.iter_mut().for_each(|sorter| sorter.truncate(end));
                false
            }
            Self::Unordered => false,
        }
    }
}

impl Input {
    pub(in crate::task::input) fn has_room(&self, limit: usize) -> bool {
        match &self.order {
            // A blocked merge keeps fetching beyond the limit. It waits for an upstream task to report progress, and
            // that report is a later record of the same partition.
            InputOrder::Merge(merge) => {
                merge.held() < limit as u64 || merge.peek().is_none_or(|head| head > merge.bound())
            }
            // Aborted records would move the position beyond the one from which the next version continues.
            InputOrder::Source(source) if source.is_sealed() => false,
            InputOrder::Source(source) if source.scan != Scan::Off => true,
            InputOrder::Source(source) if source.holds_enough(limit) && !self.follows_journal() => false,
            _ => self.buffered() < limit,
        }
    }

    pub(in crate::task::input) fn receive(
        &mut self,
        records: Box<dyn RecordBatch>,
        graph: &TaskGraph,
    ) -> io::Result<()> {
        match &mut self.order {
            InputOrder::Merge(merge) => {
                merge.add(&*records)?;
                self.on_merge_read(None);
                return Ok(());
            }
            InputOrder::Source(source) if !records.is_empty() => {
                // Other instances read the highest fetched timestamp from the offset metadata. The input therefore
                // needs a position to commit even before it has processed a record.
                self.position.get_or_insert(records.get(0).offset);
                let last = records.get(records.len() - 1);
                // An extractor error is reported later, when the record is processed.
                let timestamp = (graph.extract_timestamp(self.source, &last, self.partition_time)).unwrap_or(-1);
                let (time, is_scanning) = (source.observe_timestamp_ahead(timestamp), source.scan != Scan::Off);
                if is_scanning {
                    (source.scan, source.scanned_to, self.end) = (Scan::Ahead, time, None);
                } else {
                    source.buffered_to = source.buffered_to.max(time);
                }
                self.observe_time(last.offset, timestamp, false);
                if is_scanning {
                    return Ok(());
                }
            }
            _ => {}
        }
        self.add(records);
        Ok(())
    }

    pub(in crate::task::input) fn receive_end(&mut self, position: i64) {
        match &mut self.order {
            InputOrder::Merge(merge) => {
                merge.reached_end(position);
                self.on_merge_read(Some(position));
            }
            InputOrder::Source(source) if source.scan == Scan::Ahead => {}
            _ => self.reached_end(position),
        }
    }

    fn on_merge_read(&mut self, end: Option<i64>) {
        (self.absence, self.log.origin, self.end) = (None, Origin::Processing, end);
        // The checkpoint has changed, even if the offset has not.
        self.recommit = true;
        self.sync_position_with_merge();
    }

    pub(super) fn sync_position_with_merge(&mut self) {
        if let InputOrder::Merge(merge) = &self.order {
            self.position = self.position.max(merge.position());
        }
    }

    /// Returns the timestamp of the record that is likely to be next.
    pub(in crate::task::input) fn next_timestamp(&mut self, graph: &TaskGraph, task: &Arc<str>) -> Result<Option<i64>> {
        if self.sorter().is_none() {
            return head_timestamp(self, graph, task);
        }
        Ok(self.order.next_time().or(self.head().map(|_| self.partition_time)))
    }

    /// Returns the offset after the records that have been processed or journaled.
    pub(super) fn read_position(&self) -> Option<i64> {
        self.sorter()
            .and_then(|sorter| sorter.restored_position())
            .or(self.position)
    }

    /// Returns whether records wait to be sorted, although the topology no longer orders the input.
    pub(crate) fn has_abandoned_records(&self) -> bool {
        matches!(self.order, InputOrder::Unordered) && self.metadata().holds_sorted_records()
    }

    /// Returns the number of fetched records that have not been processed.
    pub(crate) fn unprocessed_count(&self) -> u64 {
        match &self.order {
            InputOrder::Merge(merge) => merge.held(),
            _ => self.buffered() as u64 + self.sorter().map_or(0, |sorter| sorter.held()),
        }
    }
}
