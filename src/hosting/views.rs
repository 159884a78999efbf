//! Whose committed rows can be read in this process? Those of the tasks that run here, and of those it keeps copies for.
use std::{
    collections::BTreeMap,
    sync::{OnceLock, PoisonError, RwLock},
};

use crate::{
    cluster::TaskId,
    state::{CommittedView, StoreSize},
};

/// The reason why this instance has the rows of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// The task runs on the stream thread of this group member.
    Active(u64),
    /// A standby replica, with the time when it last had the whole changelog, in milliseconds since the epoch.
    Standby(Option<i64>),
}

/// The rows of one task.
#[derive(Clone, Debug)]
pub(crate) struct TaskRows {
    pub(crate) view: CommittedView,
    pub(crate) role: Role,
    /// The value of [`CommittedView::wipes`] for which `role` holds.
    pub(crate) wipes: u64,
}

/// Written by stream threads and the state updater, read by queries.
#[derive(Debug, Default)]
pub(crate) struct Views {
    tasks: RwLock<BTreeMap<TaskId, TaskRows>>,
    globals: OnceLock<CommittedView>,
    /// Partitions of the topics that tasks of this instance read.
    counts: RwLock<BTreeMap<String, i32>>,
}

impl Views {
    /// The task is restored and runs on the stream thread of this group member.
    pub(crate) fn show(&self, task: TaskId, member: u64, view: CommittedView) {
        self.put(task, Role::Active(member), view);
    }

    /// The member no longer runs the task. Its database may stay open for a while, but falls behind.
    pub(crate) fn hide(&self, task: TaskId, member: u64) {
        let mut tasks = self.tasks.write().unwrap_or_else(PoisonError::into_inner);
        if tasks.get(&task).is_some_and(|rows| rows.role == Role::Active(member)) {
            tasks.remove(&task);
        }
    }

    /// A standby replica of the task is kept here.
    pub(crate) fn show_copy(&self, task: TaskId, view: CommittedView) {
        self.put(task, Role::Standby(None), view);
    }

    fn put(&self, task: TaskId, role: Role, view: CommittedView) {
        let wipes = view.wipes();
        let rows = TaskRows { view, role, wipes };
        let mut tasks = self.tasks.write().unwrap_or_else(PoisonError::into_inner);
        // Those of tasks that have left meanwhile.
        tasks.retain(|_, rows| rows.view.is_open());
        tasks.insert(task, rows);
    }

    pub(crate) fn copy_is_whole(&self, task: TaskId, at_ms: i64) {
        let mut tasks = self.tasks.write().unwrap_or_else(PoisonError::into_inner);
        if let Some(rows) = tasks
            .get_mut(&task)
            .filter(|rows| matches!(rows.role, Role::Standby(_)))
        {
            rows.role = Role::Standby(Some(at_ms));
            rows.wipes = rows.view.wipes();
        }
    }

    pub(crate) fn show_globals(&self, view: CommittedView) {
        self.globals.get_or_init(|| view);
    }

    pub(crate) fn globals(&self) -> Option<&CommittedView> {
        self.globals.get()
    }

    pub(crate) fn of(&self, task: TaskId) -> Option<TaskRows> {
        let tasks = self.tasks.read().unwrap_or_else(PoisonError::into_inner);
        tasks.get(&task).filter(|rows| rows.view.is_open()).cloned()
    }

    /// How much the stores of each task hold here.
    pub(crate) fn sizes(&self) -> Vec<(TaskId, Vec<StoreSize>)> {
        let tasks = self.tasks.read().unwrap_or_else(PoisonError::into_inner).clone();
        // A task that closes meanwhile has no sizes.
        let sizes = |(task, rows): (TaskId, TaskRows)| Some((task, rows.view.sizes().ok()?));
        tasks.into_iter().filter_map(sizes).collect()
    }

    /// What the brokers say of topics.
    pub(crate) fn learn_counts(&self, counts: &[(String, i32)]) {
        let mut known = self.counts.write().unwrap_or_else(PoisonError::into_inner);
        known.extend(counts.iter().cloned());
    }

    /// The topics whose partition counts queries depend on.
    pub(crate) fn counted_topics(&self) -> Vec<String> {
        let known = self.counts.read().unwrap_or_else(PoisonError::into_inner);
        known.keys().cloned().collect()
    }

    /// The partitions of the largest of these topics, if all of them are known.
    pub(crate) fn partitions(&self, topics: &[String]) -> Option<i32> {
        let known = self.counts.read().unwrap_or_else(PoisonError::into_inner);
        let counts: Option<Vec<i32>> = topics.iter().map(|topic| known.get(topic).copied()).collect();
        counts?.into_iter().max()
    }
}
