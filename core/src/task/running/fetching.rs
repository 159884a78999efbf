//! The calls with which a stream thread fetches for a task, and interleaves it with others. An index names an input.

use std::time::Duration;

use super::Task;
use crate::{
    cluster::{
        StartOffset, TopicPartition,
        internal::{Consumer, RecordBatch},
    },
    dsl::engine::TopicRef,
    error::Result,
    task::{
        format::LogId,
        input::{Absence, Input, InputProgress, Resume, SourceProgress, Timeouts},
    },
};

impl Task {
    /// Returns the number of input partitions.
    pub fn inputs(&self) -> usize {
        self.inputs.len()
    }

    pub fn partitions(&self) -> impl Iterator<Item = &TopicPartition> {
        self.inputs.iter().map(Input::partition)
    }

    /// Returns the topic or pattern that the topology declares for an input.
    pub fn source_of(&self, index: usize) -> Option<&TopicRef> {
        self.inputs.get(index)?.buffer().topic(&self.ops.graph)
    }

    /// Returns the progress of each input partition.
    pub fn progress(&self) -> impl Iterator<Item = InputProgress<'_>> {
        self.inputs.iter().map(Input::progress)
    }

    /// Returns whether an input that is still being fetched is known to be more than `offsets` behind its end.
    pub fn lags_by_more_than(&self, offsets: i64, consumer: &dyn Consumer) -> bool {
        let mut fetching = self.inputs.iter().filter(|input| !input.buffer().lag_is_zero());
        fetching.any(|input| {
            let bounds = input.buffer().position().zip(consumer.end(input.partition()));
            bounds.is_some_and(|(position, end)| end - position > offsets)
        })
    }

    /// Returns the offset from which to fetch an input.
    pub fn start_offset(&self, index: usize) -> Result<StartOffset> {
        let input = self.inputs.get(index);
        input.map_or(Ok(StartOffset::Earliest), Input::start_offset)
    }

    /// Assigns an input to the consumer at the task's position.
    pub fn assign(&self, index: usize, consumer: &mut dyn Consumer) -> Result<()> {
        (self.inputs.get(index)).map_or(Ok(()), |input| input.assign(consumer))
    }

    /// Returns the input's partition if its buffer has room for more records.
    pub fn wanting(&self, index: usize, limit: usize) -> Option<&TopicPartition> {
        let input = self.inputs.get(index)?;
        input.wants_records(limit).then(|| input.partition())
    }

    /// Buffers fetched records. If their keys show that two joined sources are not co-partitioned, returns the indices
    /// of those sources. Only the first of the two uses the default partitioner.
    pub fn add_records(&mut self, index: usize, records: Box<dyn RecordBatch>) -> Result<Option<(usize, usize)>> {
        self.inputs.add_records(index, records, &self.ops)
    }

    pub fn reached_end(&mut self, index: usize, position: i64) {
        self.inputs.update(index, |input| input.add_end(position));
    }

    /// Discards an out-of-range position, so that the reset policy applies.
    pub fn forget_position(&mut self, index: usize) {
        self.inputs.update(index, Input::forget_position);
    }

    /// Discards the buffered records of an input, so that they are fetched again.
    pub fn fetch_again(&mut self, index: usize) {
        self.inputs.update(index, Input::clear_buffer);
    }

    /// Returns the retry state of an input that is unknown to the brokers.
    pub fn absence(&self, index: usize) -> Option<Absence> {
        self.inputs.get(index)?.absence()
    }

    /// Marks an input as unknown to the brokers and discards its buffer. Returns when it first went missing.
    pub fn is_absent(&mut self, index: usize, now: Duration, next_request_at: Duration) -> Duration {
        (self.inputs.get_mut(index)).map_or(now, |input| input.mark_absent(now, next_request_at))
    }

    /// Records that a retry for a missing input is in flight.
    pub fn asked_again(&mut self, index: usize) {
        self.inputs.update(index, Input::mark_retried);
    }

    /// Looks up the leader epochs of positions that have moved. Call it before a commit, and before a partition is unassigned.
    pub fn update_epochs(&mut self, consumer: &dyn Consumer) {
        self.inputs.iter_mut().for_each(|input| input.update_epoch(consumer));
    }

    /// Compares `fetched_id`, the topic ID of a fetch, with the topic ID that the input's position refers to.
    pub fn check_log(&mut self, index: usize, fetched_id: Option<LogId>) -> Result<Resume> {
        self.inputs
            .check_log(index, fetched_id, &self.ops.graph, &mut self.logs)
    }

    /// Handles a consumer's report that the topic was recreated.
    pub fn reported_recreated(&mut self, index: usize) -> Result<()> {
        self.inputs.reported_recreated(index, &self.ops.graph, &mut self.logs)
    }

    /// Resumes at `end`, the offset where the log diverges from the records that were read.
    pub fn truncated(&mut self, index: usize, end: i64) -> Result<()> {
        (self.inputs.get_mut(index)).map_or(Ok(()), |input| input.truncated(end, &self.ops.graph, &mut self.logs))
    }

    /// Makes the task open again from its committed offsets.
    pub fn request_reopening(&mut self) {
        self.logs.wants_reopening = true;
    }

    /// Handles a position outside the log.
    ///
    /// `bounds` is the log's start and end offset, or `None` if the consumer does not know them. `has_state` is true if
    /// the application has any store, even in a sub-topology downstream of this task.
    pub fn out_of_range(&mut self, index: usize, bounds: Option<(i64, i64)>, has_state: bool) -> Result<()> {
        let (graph, logs) = (&self.ops.graph, &mut self.logs);
        (self.inputs.get_mut(index)).map_or(Ok(()), |input| input.out_of_range(bounds, has_state, graph, logs))
    }

    /// Updates `sources` after a fetch and [`next_timestamp`](Self::next_timestamp).
    pub fn observe(
        &mut self,
        sources: &mut [SourceProgress],
        consumer: &dyn Consumer,
        timeouts: Timeouts,
        now: Duration,
    ) {
        for input in self.inputs.iter_mut() {
            input.observe(
                &mut sources[input.buffer().source().0 as usize],
                consumer,
                timeouts,
                now,
            );
        }
    }

    /// For each empty input, lowers `awaited[source index]` to the earliest timestamp that the input may still deliver.
    pub fn note_awaited(&self, sources: &[SourceProgress], awaited: &mut [i64]) {
        for input in self.inputs.iter().filter(|input| input.buffer().is_empty()) {
            let source = input.buffer().source().0 as usize;
            awaited[source] = awaited[source]
                .min(input.earliest_awaited_ms())
                .min(sources[source].upstream);
        }
    }

    pub fn empty_inputs(&self) -> usize {
        self.inputs.iter().filter(|input| input.buffer().is_empty()).count()
    }

    /// Sets the latest timestamp that [`process`](Self::process) takes from each source.
    pub fn process_until(&mut self, limit: impl Fn(usize) -> i64) {
        for input in self.inputs.iter_mut() {
            input.process_until(limit(input.buffer().source().0 as usize));
        }
    }
}
