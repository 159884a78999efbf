//! Supports the stream thread in fetching a task's inputs: start offsets, buffer capacity, and missing partitions.

use std::time::Duration;

use super::{Absence, Input, Inputs, order::Tap};
use crate::{
    cluster::{
        StartOffset, TopicPartition,
        internal::{Consumer, RecordBatch},
    },
    dsl::{engine::OffsetReset, internal::TaskGraph},
    error::{Error, ErrorKind, Result},
    task::operators::Operators,
};

impl Inputs {
    /// Buffers fetched records, and returns two joined sources if their keys show that they are not co-partitioned.
    pub(crate) fn add_records(
        &mut self,
        n: usize,
        records: Box<dyn RecordBatch>,
        ops: &Operators,
    ) -> Result<Option<(usize, usize)>> {
        let Some(input) = self.all.get_mut(n) else {
            return Ok(None);
        };
        if input.order.has_written_by() && records.has_append_time() {
            let message =
                "the records have the brokers' timestamps, but written_by follows the event time of their application";
            let error = Error::new(ErrorKind::Configuration, message).task(ops.name.clone());
            return Err(error.at(input.buffer.partition.topic.clone(), input.buffer.partition.partition).advised(
                "set message.timestamp.type=CreateTime on the topic and have that application write it again, or remove written_by",
            ));
        }
        if let Some(limit) = input.buffer.limit {
            input.add_records_below(limit, records);
            return Ok(None);
        }
        let is_checked = !input.order.is_selective();
        let misplaced = is_checked.then(|| self.placement.check(&ops.graph, input.buffer.source, &*records));
        input.order.receive(&mut input.buffer, records, &ops.graph)?;
        Ok(misplaced.flatten())
    }
}

impl Input {
    pub(crate) fn wants_records(&self, limit: usize) -> bool {
        self.order.has_room(&self.buffer, limit) && !self.has_fetched_to_limit()
    }

    /// Returns the end offset, if the input is being fetched and has processed all records before that offset.
    pub(crate) fn processed_end(&self) -> Option<i64> {
        self.buffer
            .end
            .filter(|_| self.buffer.is_empty() && self.buffer.limit.is_none() && !self.order.part().is_waiting())
    }

    pub(crate) fn start_offset(&self) -> Result<StartOffset> {
        match (self.buffer.position, self.reset) {
            (Some(position), _) => Ok(StartOffset::At(position)),
            (None, OffsetReset::Earliest) => Ok(StartOffset::Earliest),
            (None, OffsetReset::Latest) => Ok(StartOffset::Latest),
            (None, OffsetReset::ByDuration(_)) => Ok(self.reset_offset.map_or(StartOffset::Latest, StartOffset::At)),
            (None, OffsetReset::None) => Err(Error::new(
                ErrorKind::Configuration,
                "there is no usable committed offset, and the source's reset policy is OffsetReset::None",
            )
            .task(self.buffer.task.clone())
            .at(self.buffer.partition.topic.clone(), self.buffer.partition.partition)),
        }
    }

    pub(crate) fn assign(&self, consumer: &mut dyn Consumer) -> Result<()> {
        if self.order.assign_journal(consumer)? {
            return Ok(());
        }
        consumer.assign(&self.buffer.partition, self.start_offset()?)?;
        if let Some(epoch) = self
            .buffer
            .position
            .and_then(|position| self.buffer.log.epoch_at(position))
        {
            consumer.validate(&self.buffer.partition, epoch);
        }
        Ok(())
    }

    /// Fetches for an input that is not ready to read its source partition. Returns `None` for any other, and otherwise
    /// whether it has made progress.
    pub(crate) fn fetch_journal(
        &mut self,
        graph: &TaskGraph,
        consumer: &mut dyn Consumer,
        max: usize,
        now: Duration,
    ) -> Result<Option<bool>> {
        match self
            .order
            .fetch_journal((&mut self.buffer, graph), consumer, max, now)?
        {
            (Tap::Source, _) => Ok(None),
            (Tap::Journal | Tap::Waiting, has_records) => Ok(Some(has_records)),
            (Tap::Switched, _) => {
                self.clear_buffer();
                self.assign(consumer).map(|()| Some(true))
            }
        }
    }

    pub(crate) fn tapped(&self) -> Option<&TopicPartition> {
        self.order.tapped()
    }

    pub(crate) fn add_end(&mut self, position: i64) {
        self.order.receive_end(&mut self.buffer, position);
    }

    pub(crate) fn absence(&self) -> Option<Absence> {
        self.buffer.absence
    }

    /// Discards the buffer, and returns when the partition first went missing.
    pub(crate) fn mark_absent(&mut self, now: Duration, retry_at: Duration) -> Duration {
        self.clear_buffer();
        let (since, next_request_at) = (self.buffer.absence.map_or(now, |known| known.since), Some(retry_at));
        self.buffer.absence = Some(Absence { since, next_request_at });
        since
    }

    pub(crate) fn mark_retried(&mut self) {
        if let Some(absence) = &mut self.buffer.absence {
            absence.next_request_at = None;
        }
    }
}
