//! Tracks the changelog offsets of the local state. Members report them to their group, so that it can assign each task
//! to an instance that has its state.

use std::{
    collections::BTreeMap,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
};

use super::updater::{UpdaterParts, close};
use crate::{
    assignor::Position,
    cluster::TaskId,
    dsl::internal::IntoOrdered,
    runtime::shared::topology::find_subtopology,
    state::internal::{StoreIndex, TaskDatabase},
};

/// The offsets of this process. The state updater writes them, and the control thread reads them for each join.
#[derive(Debug, Default)]
pub(crate) struct Positions {
    known: Mutex<KnownPositions>,
    state_scan_done: AtomicBool,
}

#[derive(Debug, Default)]
struct KnownPositions {
    /// The sum of each task's checkpointed changelog offsets.
    on_disk: BTreeMap<TaskId, i64>,
    /// The sum of the end offsets, for the tasks that have a standby replica here.
    ends: BTreeMap<TaskId, i64>,
    /// The active stateful tasks of each member.
    running: BTreeMap<u64, Vec<TaskId>>,
}

impl Positions {
    fn lock(&self) -> MutexGuard<'_, KnownPositions> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set(&self, task: TaskId, sum: i64) {
        self.lock().on_disk.insert(task, sum);
    }

    pub(super) fn set_end(&self, task: TaskId, sum: Option<i64>) {
        match sum {
            Some(sum) => self.lock().ends.insert(task, sum),
            None => self.lock().ends.remove(&task),
        };
    }

    /// Returns the offsets and end offsets for a streams group.
    pub(crate) fn of_inactive_tasks(&self, is_active: impl Fn(&TaskId) -> bool) -> Vec<(TaskId, i64, Option<i64>)> {
        let known = self.lock();
        let inactive = known.on_disk.iter().filter(|(task, _)| !is_active(task));
        Vec::from_iter(inactive.map(|(task, sum)| (*task, *sum, known.ends.get(task).copied())))
    }

    pub(crate) fn forget(&self, task: TaskId) {
        self.lock().on_disk.remove(&task);
    }

    /// Returns whether the initial scan of the state directory is complete.
    pub(crate) fn is_state_scan_done(&self) -> bool {
        self.state_scan_done.load(SeqCst)
    }

    pub(crate) fn finish_state_scan(&self) {
        self.state_scan_done.store(true, SeqCst);
    }

    pub(crate) fn set_active(&self, member: u64, tasks: Vec<TaskId>) {
        self.lock().running.insert(member, tasks);
    }

    /// Returns the positions for a member's subscription. Tasks that are active on another local member are omitted.
    pub(crate) fn reported_by(&self, member: u64) -> Vec<(TaskId, Position)> {
        let known = self.lock();
        let mut reported: BTreeMap<TaskId, Position> = known
            .on_disk
            .iter()
            .map(|(task, sum)| (*task, Position::At(*sum)))
            .into_map();
        for (runner, tasks) in &known.running {
            for task in tasks {
                match *runner == member {
                    true => reported.insert(*task, Position::Running),
                    false => reported.remove(task),
                };
            }
        }
        reported.into_iter().collect()
    }
}

impl UpdaterParts {
    /// Reads the offsets of all task directories for a classic group, on the first call only. A streams group gets
    /// only those of the tasks that this process has opened, so that its start does not wait.
    pub(in crate::runtime) fn scan_state_dir(&self) {
        if !self.config.group.is_classic() || self.positions.is_state_scan_done() {
            return;
        }
        for name in self.engine.idle_tasks().unwrap_or_default() {
            let subtopology = task_of(&name).and_then(|task| find_subtopology(&self.topology, task.subtopology));
            let Some(subtopology) = subtopology else { continue };
            match self.open_database(subtopology, &name) {
                Ok(database) => self.close(&name, database),
                Err(error) => {
                    tracing::debug!(task = name, %error, "could not report the task's changelog offsets to the group")
                }
            }
        }
        self.positions.finish_state_scan();
    }

    pub(in crate::runtime) fn close(&self, name: &str, database: TaskDatabase) {
        self.record_offsets(name, &database);
        if let Some(task) = task_of(name) {
            self.positions.set_end(task, None);
        }
        self.metrics.registry.stores.forget(name);
        close(name, database);
    }

    pub(in crate::runtime) fn record_offsets(&self, name: &str, database: &TaskDatabase) {
        let Some(task) = task_of(name) else { return };
        let Some(subtopology) = find_subtopology(&self.topology, task.subtopology) else {
            return;
        };
        let stores = subtopology
            .stores
            .iter()
            .enumerate()
            .filter(|(_, store)| super::source_tables::is_restored(store));
        let offsets = stores.map(|(index, _)| database.offset(StoreIndex(index as u32)).unwrap_or(0));
        let offsets: Vec<i64> = offsets.collect();
        if !offsets.is_empty() {
            self.positions.set(task, offsets.iter().sum());
        }
    }

    pub(in crate::runtime) fn forget_offsets(&self, name: &str) {
        if let Some(task) = task_of(name) {
            self.positions.forget(task);
        }
    }
}

/// Parses a [`task_name`](crate::task::task_name).
fn task_of(name: &str) -> Option<TaskId> {
    let (subtopology, partition) = name.split_once('_')?;
    Some(TaskId::new(subtopology.parse().ok()?, partition.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn active_task_is_reported_only_by_its_member() {
        let positions = Positions::default();
        let task = |partition| TaskId::new(0, partition);
        for partition in 0..3 {
            positions.set(task(partition), 10);
        }
        positions.set_active(1, vec![task(0)]);
        positions.set_active(2, vec![task(1)]);
        let expected = [(task(0), Position::Running), (task(2), Position::At(10))];
        assert_eq!(positions.reported_by(1), expected);
        positions.set_active(2, Vec::new());
        assert_eq!(positions.reported_by(1).len(), 3);
    }
}
