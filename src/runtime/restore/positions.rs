//! Tracks the changelog offsets of the local state. Members report them to their group, so that it can assign each task
//! to an instance that has its state.

use std::{
    collections::BTreeMap,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
};

use super::{
    source_tables::is_restored,
    updater::{UpdaterParts, open_database},
};
use crate::{
    assignor::Position,
    cluster::TaskId,
    dsl::{
        internal::IntoOrdered,
        topology::{Subtopology, Topology},
    },
    runtime::shared::topology::find_subtopology,
    state::internal::{StoreIndex, TaskDatabase},
};

/// The offsets of this process. The state updater writes them, and the control thread reads them for each join.
#[derive(Debug, Default)]
pub(crate) struct Positions {
    known: Mutex<KnownPositions>,
    state_scan_done: AtomicBool,
    /// The stores of each sub-topology that are restored from a topic.
    restored_stores: BTreeMap<u32, Vec<StoreIndex>>,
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
    pub(crate) fn new(topology: &Topology) -> Self {
        let restored = |part: &Subtopology| {
            let stores = (0..).map(StoreIndex).zip(&part.stores);
            (
                part.id,
                stores
                    .filter(|(_, store)| is_restored(store))
                    .map(|(index, _)| index)
                    .collect(),
            )
        };
        Self {
            restored_stores: topology.subtopologies().iter().map(restored).into_map(),
            ..Self::default()
        }
    }

    fn lock(&self) -> MutexGuard<'_, KnownPositions> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set(&self, task: TaskId, sum: i64) {
        self.lock().on_disk.insert(task, sum);
    }

    /// Records the offsets of an open database.
    pub(super) fn record(&self, task: TaskId, database: &TaskDatabase) {
        self.record_stores(task, database, |_| true);
    }

    /// Records the offsets that remain when a database is closed.
    pub(super) fn record_closed(&self, task: TaskId, database: &TaskDatabase) {
        self.record_stores(task, database, |store| database.is_durable(store));
    }

    fn record_stores(&self, task: TaskId, database: &TaskDatabase, has_rows: impl Fn(StoreIndex) -> bool) {
        let stores = self.restored_stores.get(&task.subtopology).into_iter().flatten();
        let offsets = stores
            .filter(|store| has_rows(**store))
            .map(|store| database.offset(*store).unwrap_or(0));
        match offsets.reduce(|sum, offset| sum + offset) {
            Some(sum) => self.set(task, sum),
            None => self.forget(task),
        }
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
            let Some(task) = task_of(&name) else { continue };
            let Some(subtopology) = find_subtopology(&self.topology, task.subtopology) else {
                continue;
            };
            match open_database(&self.engine, &name, subtopology) {
                Ok(database) => self.close(task, database),
                Err(error) => {
                    tracing::debug!(task = name, %error, "could not report the task's changelog offsets to the group")
                }
            }
        }
        self.positions.finish_state_scan();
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
