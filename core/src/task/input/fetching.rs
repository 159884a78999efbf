//! Supports the stream thread in fetching a task's inputs: start offsets, buffer capacity, and missing partitions.

use std::{sync::Arc, time::Duration};

use super::{Absence, Input, Inputs, order::buffer_failed};
use crate::{
    cluster::{
        StartOffset,
        internal::{Consumer, RecordBatch},
    },
    dsl::engine::OffsetReset,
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
            return Err(error.at(input.partition.topic.clone(), input.partition.partition).advised(
                "set message.timestamp.type=CreateTime on the topic and have that application write it again, or remove written_by",
            ));
        }
        if let Some(limit) = input.limit {
            input.add_records_below(limit, records);
            return Ok(None);
        }
        if input.is_selective() {
            return input.select(records, &ops.graph, &ops.name).map(|()| None);
        }
        let misplaced = self.placement.check(&ops.graph, input.source, &*records);
        let received = input.receive(records, &ops.graph);
        received.map(|()| misplaced).map_err(|e| buffer_failed(e, &ops.name))
    }
}

impl Input {
    pub(crate) fn wants_records(&self, buffer: usize) -> bool {
        self.has_room(buffer) && !self.has_fetched_to_limit() && !self.feed.is_waiting()
    }

    /// Returns the end offset, if the input is being fetched and has processed all records before that offset.
    pub(crate) fn processed_end(&self) -> Option<i64> {
        self.end
            .filter(|_| self.buffered() == 0 && self.limit.is_none() && !self.feed.is_waiting())
    }

    pub(crate) fn start_offset(&self, task: &Arc<str>) -> Result<StartOffset> {
        match (self.position, self.reset) {
            (Some(position), _) => Ok(StartOffset::At(position)),
            (None, OffsetReset::Earliest) => Ok(StartOffset::Earliest),
            (None, OffsetReset::Latest) => Ok(StartOffset::Latest),
            (None, OffsetReset::ByDuration(_)) => Ok(self.reset_offset.map_or(StartOffset::Latest, StartOffset::At)),
            (None, OffsetReset::None) => Err(Error::new(
                ErrorKind::Configuration,
                "there is no usable committed offset, and the source's reset policy is OffsetReset::None",
            )
            .task(task.clone())
            .at(self.partition.topic.clone(), self.partition.partition)),
        }
    }

    pub(crate) fn assign(&self, consumer: &mut dyn Consumer, task: &Arc<str>) -> Result<()> {
        if self.assign_journal(consumer)? {
            return Ok(());
        }
        consumer.assign(&self.partition, self.start_offset(task)?)?;
        if let Some(epoch) = self.position.and_then(|position| self.log.epoch_at(position)) {
            consumer.validate(&self.partition, epoch);
        }
        Ok(())
    }

    pub(crate) fn add_end(&mut self, position: i64) {
        match self.is_selective() {
            true => self.select_end(position),
            false => self.receive_end(position),
        }
    }

    pub(crate) fn absence(&self) -> Option<Absence> {
        self.absence
    }

    /// Discards the buffer, and returns when the partition first went missing.
    pub(crate) fn mark_absent(&mut self, now: Duration, retry_at: Duration) -> Duration {
        self.clear_buffer();
        let (since, next_request_at) = (self.absence.map_or(now, |known| known.since), Some(retry_at));
        self.absence = Some(Absence { since, next_request_at });
        since
    }

    pub(crate) fn mark_retried(&mut self) {
        if let Some(absence) = &mut self.absence {
            absence.next_request_at = None;
        }
    }
}
