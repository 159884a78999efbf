//! The view of a thread's tasks that is used for processing and commits.

use std::{collections::BTreeMap, ops::RangeBounds};

use super::{Readiness, TaskManager, slot::Slot};
use crate::{
    cluster::{TaskId, internal::Consumer},
    task::Task,
};

/// Separate borrows of the fields of a `TaskManager`, so that a caller can use the tasks and the consumer together.
pub(in crate::runtime::stream) struct Runnable<'a> {
    pub(in crate::runtime::stream) slots: Slots<'a>,
    pub(in crate::runtime::stream) consumer: &'a mut dyn Consumer,
    pub(in crate::runtime::stream) commit_requested: &'a mut bool,
}

pub(in crate::runtime::stream) struct Slots<'a>(&'a mut BTreeMap<TaskId, Slot>);

impl Slots<'_> {
    /// Returns each active task in the range with its readiness, or `None` for one that is not running yet.
    pub(in crate::runtime::stream) fn range(
        &mut self,
        ids: impl RangeBounds<TaskId>,
    ) -> impl Iterator<Item = (TaskId, Option<(&mut Task, Readiness)>)> {
        self.0.range_mut(ids).map(|(id, slot)| match slot {
            Slot::Running(task, preparations) => (*id, Some((&mut **task, preparations.readiness()))),
            _ => (*id, None),
        })
    }

    pub(in crate::runtime::stream) fn running(&mut self) -> impl Iterator<Item = &mut Task> {
        self.0.values_mut().filter_map(Slot::running_mut)
    }
}

impl TaskManager {
    pub(in crate::runtime::stream) fn runnable(&mut self) -> Runnable<'_> {
        Runnable {
            slots: Slots(&mut self.slots),
            consumer: self.consumer.as_mut(),
            commit_requested: &mut self.commit_requested,
        }
    }
}
