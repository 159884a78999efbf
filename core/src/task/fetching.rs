//! Supports the stream thread in fetching a task's inputs: start offsets, buffer capacity, and missing partitions.

use std::time::Duration;

use super::{
    Task,
    input::{Absence, Input, InputProgress},
    order::buffer_failed,
};
use crate::{
    cluster::{Consumer, RecordBatch, StartOffset, TopicPartition},
    dsl::engine::OffsetReset,
    error::{Error, ErrorKind, Result},
};

impl Task {
    /// Returns the number of input partitions.
    pub fn inputs(&self) -> usize {
        self.inputs.len()
    }

    /// Returns the input's partition if its buffer has room for more records.
    pub fn wanting(&self, input: usize, limit: usize) -> Option<&TopicPartition> {
        self.inputs
            .get(input)
            .filter(|i| i.has_room(limit) && !i.has_fetched_to_limit() && !i.awaits_history)
            .map(|i| &i.partition)
    }

    /// Returns the progress of each input partition.
    pub fn progress(&self) -> impl Iterator<Item = InputProgress<'_>> {
        self.inputs.iter().map(Input::progress)
    }

    /// Returns whether an input that is still being fetched is known to be more than `offsets` behind its end.
    pub fn lags_by_more_than(&self, offsets: i64, consumer: &dyn Consumer) -> bool {
        let mut fetching = self.inputs.iter().filter(|input| !input.lag_is_zero());
        fetching.any(|input| {
            let bounds = input.position.zip(consumer.end(&input.partition));
            bounds.is_some_and(|(position, end)| end - position > offsets)
        })
    }

    pub fn partitions(&self) -> impl Iterator<Item = &TopicPartition> {
        self.inputs.iter().map(|i| &i.partition)
    }

    /// Returns the offsets that the group coordinator has accepted.
    pub fn committed_offsets(&self) -> impl Iterator<Item = (&TopicPartition, i64)> {
        self.inputs
            .iter()
            .filter_map(|i| Some((&i.partition, i.committed_offset()?)))
    }

    /// Returns the offset from which to fetch an input.
    pub fn start_offset(&self, input: usize) -> Result<StartOffset> {
        let Some(input) = self.inputs.get(input) else {
            return Ok(StartOffset::Earliest);
        };
        match (input.position, input.reset) {
            (Some(position), _) => Ok(StartOffset::At(position)),
            (None, OffsetReset::Earliest) => Ok(StartOffset::Earliest),
            (None, OffsetReset::Latest) => Ok(StartOffset::Latest),
            (None, OffsetReset::ByDuration(_)) => Ok(input.reset_offset.map_or(StartOffset::Latest, StartOffset::At)),
            (None, OffsetReset::None) => Err(Error::new(
                ErrorKind::Configuration,
                "there is no usable committed offset, and the source's reset policy is OffsetReset::None",
            )
            .task(self.name.clone())
            .at(input.partition.topic.clone(), input.partition.partition)),
        }
    }

    /// Buffers fetched records. If their keys show that two joined sources are not co-partitioned, returns the indices
    /// of those sources. Only the first of the two uses the default partitioner.
    pub fn add_records(&mut self, input: usize, records: Box<dyn RecordBatch>) -> Result<Option<(usize, usize)>> {
        let Some(input) = self.inputs.get_mut(input) else {
            return Ok(None);
        };
        if let Some(limit) = input.limit {
            input.add_records_below(limit, records);
            return Ok(None);
        }
        if input.is_selective() {
            return input.select(records, &self.graph, &self.name).map(|()| None);
        }
        let misplaced = self.placement.check(&self.graph, input.source, &*records);
        input
            .receive(records, &self.graph)
            .map_err(|e| buffer_failed(e, &self.name))?;
        Ok(misplaced)
    }

    pub fn reached_end(&mut self, input: usize, position: i64) {
        if let Some(input) = self.inputs.get_mut(input) {
            match input.is_selective() {
                true => input.select_end(position),
                false => input.receive_end(position),
            }
        }
    }

    /// Discards an out-of-range position, so that the reset policy applies.
    pub fn forget_position(&mut self, input: usize) {
        if let Some(input) = self.inputs.get_mut(input)
            && !input.forget_position()
            && matches!(input.reset, OffsetReset::ByDuration(_))
        {
            // The start offset of the `ByDuration` reset was deleted too, so all remaining records are recent enough.
            input.reset = OffsetReset::Earliest;
        }
    }

    /// Discards the buffered records of an input, so that they are fetched again.
    pub fn fetch_again(&mut self, input: usize) {
        if let Some(input) = self.inputs.get_mut(input) {
            input.clear_buffer();
        }
    }

    /// Returns the retry state of an input that is unknown to the brokers.
    pub fn absence(&self, input: usize) -> Option<Absence> {
        self.inputs.get(input).and_then(|i| i.absence)
    }

    /// Marks an input as unknown to the brokers and discards its buffer. Returns when it first went missing.
    pub fn is_absent(&mut self, input: usize, now: Duration, next_request_at: Duration) -> Duration {
        let Some(input) = self.inputs.get_mut(input) else {
            return now;
        };
        input.clear_buffer();
        let since = input.absence.map_or(now, |known| known.since);
        input.absence = Some(Absence {
            since,
            next_request_at: Some(next_request_at),
        });
        since
    }

    /// Records that a retry for a missing input is in flight.
    pub fn asked_again(&mut self, input: usize) {
        if let Some(Absence { next_request_at, .. }) = self.inputs.get_mut(input).and_then(|i| i.absence.as_mut()) {
            *next_request_at = None;
        }
    }
}
