//! The committed state that this process can read: that of its active and standby tasks.
use std::{
    collections::BTreeMap,
    sync::{OnceLock, PoisonError, RwLock},
};

use crate::{
    cluster::TaskId,
    state::internal::{CommittedView, StoreSize},
};

/// Whether this instance has a task as an active task or as a standby replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// An active task. The field is the ID of the group member (stream thread) that runs it.
    Active(u64),
    /// A standby replica, with the time when it was last caught up, in milliseconds since the epoch.
    Standby(Option<i64>),
}

/// A read view of one task's committed state.
#[derive(Clone, Debug)]
pub(crate) struct TaskView {
    pub(crate) view: CommittedView,
    pub(crate) role: Role,
    /// The value of [`CommittedView::wipes`] when `role` was set. If it has changed, a store was emptied since then.
    pub(crate) wipes: u64,
}

/// The read views of this instance. Written by stream threads and the state updater, and read by queries.
#[derive(Debug, Default)]
pub(crate) struct Views {
    tasks: RwLock<BTreeMap<TaskId, TaskView>>,
    globals: OnceLock<CommittedView>,
    /// The partition counts of the topics that this instance's tasks read.
    counts: RwLock<BTreeMap<String, i32>>,
}

impl Views {
    /// Publishes a restored task that runs on the stream thread of this group member.
    pub(crate) fn publish_active(&self, task: TaskId, member: u64, view: CommittedView) {
        self.put(task, Role::Active(member), view);
    }

    /// Removes a task that the member no longer runs. The task's database may stay open for a while, but becomes stale.
    pub(crate) fn withdraw_active(&self, task: TaskId, member: u64) {
        let mut tasks = self.tasks.write().unwrap_or_else(PoisonError::into_inner);
        if tasks.get(&task).is_some_and(|entry| entry.role == Role::Active(member)) {
            tasks.remove(&task);
        }
    }

    /// Publishes a standby replica.
    pub(crate) fn publish_standby(&self, task: TaskId, view: CommittedView) {
        self.put(task, Role::Standby(None), view);
    }

    fn put(&self, task: TaskId, role: Role, view: CommittedView) {
        let wipes = view.wipes();
        let entry = TaskView { view, role, wipes };
        let mut tasks = self.tasks.write().unwrap_or_else(PoisonError::into_inner);
        // Drop the views of closed tasks.
        tasks.retain(|_, entry| entry.view.is_open());
        tasks.insert(task, entry);
    }

    pub(crate) fn set_standby_caught_up(&self, task: TaskId, at_ms: i64) {
        let mut tasks = self.tasks.write().unwrap_or_else(PoisonError::into_inner);
        if let Some(entry) = tasks
            .get_mut(&task)
            .filter(|entry| matches!(entry.role, Role::Standby(_)))
        {
            entry.role = Role::Standby(Some(at_ms));
            entry.wipes = entry.view.wipes();
        }
    }

    pub(crate) fn publish_globals(&self, view: CommittedView) {
        self.globals.get_or_init(|| view);
    }

    pub(crate) fn globals(&self) -> Option<&CommittedView> {
        self.globals.get()
    }

    pub(crate) fn for_task(&self, task: TaskId) -> Option<TaskView> {
        let tasks = self.tasks.read().unwrap_or_else(PoisonError::into_inner);
        tasks.get(&task).filter(|entry| entry.view.is_open()).cloned()
    }

    pub(crate) fn sizes(&self) -> Vec<(TaskId, Vec<StoreSize>)> {
        let tasks = self.tasks.read().unwrap_or_else(PoisonError::into_inner).clone();
        // A task that has closed since the map was cloned is left out.
        let sizes = |(task, entry): (TaskId, TaskView)| Some((task, entry.view.sizes().ok()?));
        tasks.into_iter().filter_map(sizes).collect()
    }

    /// Records partition counts from the brokers' metadata.
    pub(crate) fn update_partition_counts(&self, counts: &[(String, i32)]) {
        let mut known = self.counts.write().unwrap_or_else(PoisonError::into_inner);
        known.extend(counts.iter().cloned());
    }

    /// Returns the topics whose partition counts queries depend on.
    pub(crate) fn counted_topics(&self) -> Vec<String> {
        let known = self.counts.read().unwrap_or_else(PoisonError::into_inner);
        known.keys().cloned().collect()
    }

    /// Returns the highest partition count of these topics, if all are known.
    pub(crate) fn partitions(&self, topics: &[String]) -> Option<i32> {
        let known = self.counts.read().unwrap_or_else(PoisonError::into_inner);
        let counts: Option<Vec<i32>> = topics.iter().map(|topic| known.get(topic).copied()).collect();
        counts?.into_iter().max()
    }
}
