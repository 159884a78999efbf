//! Polls a task's async operators and reports in the offset metadata how many records they hold. An operator *holds* an
//! input record until the result of its async call has been forwarded.

use std::collections::BTreeMap;

use super::{
    Task,
    metadata::{HeldCount, OffsetMetadata},
};
use crate::{
    cluster::OffsetToCommit,
    dsl::engine::{
        TaskGraph,
        calls::{CallRuntime, Notify},
        repeats,
    },
    error::Result,
};

/// Returns the number of records that are below the committed offsets, but still held by async operators.
pub fn held_records(offsets: &[OffsetToCommit]) -> u64 {
    let task_and_held_count = |offset: &OffsetToCommit| {
        let held = OffsetMetadata::decode(&offset.metadata).work.held?;
        Some(((held.subtopology, offset.partition.partition), held.records))
    };
    offsets
        .iter()
        .filter_map(task_and_held_count)
        .collect::<BTreeMap<_, _>>()
        .values()
        .sum()
}

impl Task {
    /// Connects the async operators of a task that was just opened.
    pub fn start_calls(&mut self, runtime: &CallRuntime, notify: Notify, exactly_once: bool) {
        self.graph.defer_deletions(!exactly_once);
        self.graph.calls().connect(runtime, &notify, true);
        let committed_count = self.inputs.iter().filter_map(|input| input.metadata().work.held).max();
        if let Some(HeldCount { records, .. }) = committed_count.filter(|_| !self.graph.has_async()) {
            let task = &*self.name;
            repeats::warn(
                "an async operator was removed from this task while it held records; they are not processed here",
                format!("task {task}, {records} records"),
            );
        }
        // `until_caught_up` reads the committed number of held records. If that number has changed, request a commit
        // now, because there may be no further input record to trigger a commit.
        self.dirty |= committed_count != self.held_count();
    }

    pub(super) fn held_count(&self) -> Option<HeldCount> {
        let (records, subtopology) = (self.graph.calls().held_records() as u64, self.id().subtopology as u16);
        (records > 0).then_some(HeldCount { records, subtopology })
    }

    /// Starts calls and forwards their results while `should_continue` returns true. Returns whether any work was done.
    pub fn poll(&mut self, mut should_continue: impl FnMut(&TaskGraph) -> bool) -> Result<bool> {
        if !self.graph.has_async() {
            return Ok(false);
        }
        let worked = self
            .graph
            .poll(&mut || should_continue(&self.graph))
            .map_err(|e| self.failure(*e))?;
        self.dirty |= worked;
        Ok(worked)
    }

    /// Lets operators delete the rows whose output a successful commit has acknowledged. Returns whether any did.
    pub fn output_acknowledged(&mut self) -> Result<bool> {
        let wrote = self.graph.output_acknowledged().map_err(|e| self.failure(*e))?;
        self.dirty |= wrote;
        Ok(wrote)
    }
}
