//! The inputs of a task: a buffer for each partition, and the choice of the next record.
//!
//! The next record is the one with the lowest timestamp (`selector.rs`), or in an ordered topology the one with the
//! lowest stamp (`order`). `deliver.rs` passes it to the operators.

mod buffer;
mod continuity;
mod deliver;
mod fetching;
mod heads;
mod interleave;
mod limit;
mod offset;
pub mod order;
mod partition;
mod placement;
mod processing;
mod readiness;
mod selector;

use std::{
    ops::{Deref, DerefMut},
    sync::Arc,
    time::Duration,
};

pub use continuity::{Origin, Resume, SET_AN_OFFSET, SourceKind, SourceLog, TaskLogs};
pub use interleave::{BACKLOG_AFTER, SourceProgress, Timeouts};
pub use partition::InputProgress;
pub use placement::Placement;
pub(super) use {
    buffer::{Absence, Buffer},
    partition::Input,
};

use super::format::CommittedInput;
use crate::dsl::{engine::TopicRef, internal::TaskGraph};
use {order::TaskOrder, selector::RecordSelector};

pub(crate) struct Inputs {
    all: Vec<Input>,
    selector: RecordSelector,
    placement: Placement,
    order: Option<Box<TaskOrder>>,
    /// Without ordering, the time of the only input, while another application follows it.
    observed_source: Option<Box<order::Watermark>>,
    is_draining: bool,
}

impl Inputs {
    pub(super) fn new(
        committed: Vec<CommittedInput>,
        (graph, task): (&TaskGraph, &Arc<str>),
        max_idle: Option<Duration>,
        placement: Placement,
    ) -> Self {
        let processors = graph.processor_metadata();
        let open = |i: CommittedInput| {
            let mut input = Input::new(
                Buffer::new(task.clone(), i.partition, i.source),
                i.committed,
                (i.reset, i.since),
            );
            input.buffer.by_pattern = input.buffer.topic(graph).is_some_and(TopicRef::is_pattern);
            input.unknown_entries = input.metadata().operators.unknown_entries(&processors);
            input
        };
        Self {
            all: committed.into_iter().map(open).collect(),
            selector: RecordSelector::new(max_idle),
            placement,
            order: None,
            observed_source: None,
            is_draining: false,
        }
    }

    /// Changes the input with this index, if there is one.
    pub(super) fn update(&mut self, index: usize, change: impl FnOnce(&mut Input)) {
        if let Some(input) = self.all.get_mut(index) {
            change(input);
        }
    }

    pub(super) fn order(&self) -> Option<&TaskOrder> {
        self.order.as_deref()
    }

    /// Returns the ordering state, if there is one, with the inputs that it orders.
    pub(super) fn ordered(&mut self) -> Option<(&mut TaskOrder, &mut [Input])> {
        Some((self.order.as_deref_mut()?, &mut self.all[..]))
    }
}

impl Deref for Inputs {
    type Target = [Input];

    fn deref(&self) -> &[Input] {
        &self.all
    }
}

impl DerefMut for Inputs {
    fn deref_mut(&mut self) -> &mut [Input] {
        &mut self.all
    }
}
