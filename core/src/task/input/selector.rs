//! Selects the next record among the inputs of a task, and passes it to the operators.

use std::{sync::Arc, time::Duration};

use super::{
    Input,
    heads::Heads,
    readiness::{Readiness, readiness},
};
use crate::{
    dsl::internal::TaskGraph,
    error::Result,
    failpoint::fail_point,
    task::failure::{at_record, process_error},
};

/// Orders the inputs by the timestamps of their head records, as `PartitionGroup` does in Kafka Streams.
pub(super) struct RecordSelector {
    heads: Heads,
    max_task_idle: Option<Duration>,
}

impl RecordSelector {
    pub(super) fn new(max_task_idle: Option<Duration>) -> Self {
        Self {
            heads: Heads::default(),
            max_task_idle,
        }
    }

    pub(super) fn readiness(&self, inputs: &mut [Input], now: Duration) -> Readiness {
        readiness(inputs, self.max_task_idle, now)
    }

    pub(super) fn clear(&mut self) {
        self.heads.clear();
    }

    /// Makes the head record of an input a candidate.
    pub(super) fn offer(&mut self, inputs: &mut [Input], n: usize, graph: &TaskGraph, task: &Arc<str>) -> Result<()> {
        if let Some(input) = inputs.get_mut(n)
            && let Some(timestamp) = head_timestamp(input, graph, task)?
        {
            self.heads.push(timestamp, n);
        }
        Ok(())
    }

    /// Removes the earliest candidate, and returns its input.
    pub(super) fn pop(&mut self) -> Option<usize> {
        self.heads.pop()
    }
}

/// Returns the timestamp of an input's head record, calling the extractor only once per record.
pub(super) fn head_timestamp(input: &mut Input, graph: &TaskGraph, task: &Arc<str>) -> Result<Option<i64>> {
    if let Some(known) = input.head_timestamp {
        return Ok(Some(known));
    }
    let Some(record) = input.head() else {
        return Ok(None);
    };
    let timestamp = match graph.extract_timestamp(input.source, &record, input.partition_time) {
        Ok(timestamp) if input.journal.is_some() => {
            input.observe_time(record.offset, timestamp, true);
            input.check_room(timestamp)?
        }
        Ok(timestamp) => timestamp,
        Err(e) => return Err(at_record(*e, &input.partition, record.offset, task)),
    };
    input.head_timestamp = Some(timestamp);
    Ok(Some(timestamp))
}

/// Processes the head record of an input. Returns false if there is none, or if the record is deferred: timers must
/// fire first, or a versioned global table has not been loaded up to the record's timestamp.
#[inline]
pub(super) fn process_head(inputs: &mut [Input], n: usize, graph: &TaskGraph, task: &Arc<str>) -> Result<bool> {
    let Some(input) = inputs.get_mut(n) else {
        return Ok(false);
    };
    input.prefetch(graph);
    let Some((records, next)) = input.next() else {
        return Ok(false);
    };
    let mut record = records.get(next);
    if input.by_pattern {
        record.topic = Some(&input.partition.topic);
    }
    let offset = record.offset;
    let processed = match input.head_timestamp {
        None => graph.process_next(input.source, &mut record, input.partition_time),
        Some(timestamp) => graph.process(input.source, record, timestamp).map(|()| timestamp),
    };
    match processed {
        Ok(timestamp) => input.advance(offset, timestamp),
        Err(e) if e.is_deferral() => return Ok(false),
        Err(e) => return Err(at_record(*e, &input.partition, offset, task)),
    }
    fail_point("process.record");
    match graph.punctuate_stream_time() {
        Ok(_) => Ok(true),
        Err(e) => Err(process_error(*e).task(task.clone())),
    }
}
