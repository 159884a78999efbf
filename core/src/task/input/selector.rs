//! Selects the next record among the inputs of a task.

use std::time::Duration;

use super::{
    Input,
    heads::Heads,
    readiness::{Readiness, readiness},
};
use crate::{dsl::internal::TaskGraph, error::Result};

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
    pub(super) fn offer(&mut self, inputs: &mut [Input], n: usize, graph: &TaskGraph) -> Result<()> {
        if let Some(input) = inputs.get_mut(n)
            && let Some(timestamp) = input.order.next_timestamp(&mut input.buffer, graph)?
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
