//! The view of a thread's tasks that is used for processing and commits.

use std::{collections::BTreeMap, ops::RangeBounds};

use super::{TaskManager, backfill::Backfills, key_migration::PendingKeyMigration, migration::Migrations, slot::Slot};
use crate::{
    cluster::{Consumer, TaskId},
    error::Result,
    task::Task,
};

/// Separate borrows of the fields of a `TaskManager`, so that a caller can use the tasks and the consumer together.
pub(in crate::runtime::stream) struct Runnable<'a> {
    pub(in crate::runtime::stream) slots: Slots<'a>,
    pub(in crate::runtime::stream) consumer: &'a mut dyn Consumer,
    pub(in crate::runtime::stream) preparations: Preparations<'a>,
}

pub(in crate::runtime::stream) struct Slots<'a>(&'a mut BTreeMap<TaskId, Slot>);

impl Slots<'_> {
    /// Returns each active task in the range, or `None` for one that is not running yet.
    pub(in crate::runtime::stream) fn range(
        &mut self,
        ids: impl RangeBounds<TaskId>,
    ) -> impl Iterator<Item = (TaskId, Option<&mut Task>)> {
        self.0.range_mut(ids).map(|(id, slot)| (*id, slot.running_mut()))
    }

    pub(in crate::runtime::stream) fn running(&mut self) -> impl Iterator<Item = &mut Task> {
        self.0.values_mut().filter_map(Slot::running_mut)
    }
}

/// The migrations and backfills that running tasks must complete before they process input.
pub(in crate::runtime::stream) struct Preparations<'a> {
    backfills: &'a mut Backfills,
    key_migrations: &'a BTreeMap<TaskId, PendingKeyMigration>,
    migrations: &'a Migrations,
    commit_requested: &'a mut bool,
}

impl Preparations<'_> {
    /// Returns whether the keys of a task are being checked or migrated.
    pub(in crate::runtime::stream) fn migrates_keys(&self, id: TaskId) -> bool {
        self.key_migrations.contains_key(&id)
    }

    /// Returns whether a key migration blocks a task's input. It does not while the task processes the records that
    /// were repartitioned before the rows were requested to move to other partitions.
    pub(in crate::runtime::stream) fn is_blocked_by_keys(&self, id: TaskId) -> bool {
        self.key_migrations.get(&id).is_some_and(|pending| !pending.is_draining)
    }

    /// Returns whether a task must not process input until its state has been migrated to a changed topology.
    pub(in crate::runtime::stream) fn is_blocked_by_operators(&self, id: TaskId) -> bool {
        self.migrations.blocks(id)
    }

    pub(in crate::runtime::stream) fn has_backfill(&self, id: TaskId) -> bool {
        self.backfills.is_pending(id)
    }

    /// Advances the changelog backfill of a task. Returns whether it made progress, or `None` if there is no backfill.
    pub(in crate::runtime::stream) fn step_backfill(
        &mut self,
        task: &mut Task,
        consumer: &mut dyn Consumer,
    ) -> Result<Option<bool>> {
        self.backfills.step(task, consumer, self.commit_requested)
    }

    pub(in crate::runtime::stream) fn request_commit(&mut self) {
        *self.commit_requested = true;
    }
}

impl TaskManager {
    pub(in crate::runtime::stream) fn runnable(&mut self) -> Runnable<'_> {
        Runnable {
            slots: Slots(&mut self.slots),
            consumer: self.consumer.as_mut(),
            preparations: Preparations {
                backfills: &mut self.backfills,
                key_migrations: &self.key_migrations,
                migrations: &self.migrations,
                commit_requested: &mut self.commit_requested,
            },
        }
    }
}
