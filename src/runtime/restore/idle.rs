//! Keeps a task's database open between two roles. A process has at most one for each task.
//!
//! The database has only committed rows, so it stays valid through an abort, a lost membership, and a change between active
//! task and replica. Closing it would discard the stores in memory, and cost a flush of the others.

use std::{collections::BTreeMap, time::Duration};

use super::{
    source_tables::is_restored,
    updater::{UpdaterParts, close, open_database, restore_error},
};
use crate::{
    cluster::TaskId,
    dsl::{internal::IntoOrdered, topology::Subtopology},
    error::{Error, ErrorKind, Result},
    runtime::shared::state_machine::State,
    state::{
        StoreKind,
        internal::{StoreIndex, TaskDatabase},
    },
    task::task_name,
};

/// How long a database stays open without a role. Only the time in which all tasks of the instance run counts.
const LINGER: Duration = Duration::from_secs(5);

/// Why a database is idle.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Former {
    Replica,
    /// Its task restarts on the same member, so no other has processed its input.
    Restarting,
    Other,
}

/// A database that no task or replica uses.
pub(in crate::runtime) struct Idle {
    pub(super) database: TaskDatabase,
    pub(super) former: Former,
    since: Option<Duration>,
}

pub(in crate::runtime) type IdleDatabases = BTreeMap<TaskId, Idle>;

impl Idle {
    pub(super) fn new(database: TaskDatabase, former: Former) -> Self {
        Self {
            database,
            former,
            since: None,
        }
    }

    /// Empties the stores in memory that have no changelog. They would miss what another owner of the task has written.
    fn forget_unlogged(&mut self, subtopology: &Subtopology) -> Result<()> {
        for (index, store) in (0..).map(StoreIndex).zip(&subtopology.stores) {
            // An index follows its store.
            let is_index = self
                .database
                .specs()
                .get(index.0 as usize)
                .is_some_and(|spec| spec.kind == StoreKind::Raw);
            if self.former != Former::Restarting && !is_restored(store) && !is_index && !self.database.is_durable(index)
            {
                self.database.wipe(index).map_err(restore_error)?;
            }
        }
        Ok(())
    }
}

impl UpdaterParts {
    /// Opens the task's database unless it is idle, and passes it to `check`. A retriable error leaves it open.
    pub(super) fn take_database<T>(
        &mut self,
        (task, subtopology): (TaskId, &Subtopology),
        check: impl FnOnce(&mut Self, &mut Idle) -> Result<T>,
    ) -> Result<(TaskDatabase, T)> {
        let mut idle = match self.idle.remove(&task) {
            Some(idle) => idle,
            None => Idle::new(
                open_database(&self.engine, &task_name(task), subtopology)?,
                Former::Other,
            ),
        };
        match check(self, &mut idle).and_then(|checked| idle.forget_unlogged(subtopology).map(|()| checked)) {
            Ok(checked) => Ok((idle.database, checked)),
            Err(error) => {
                self.release_after(&error, task, idle);
                Err(error)
            }
        }
    }

    pub(super) fn release(&mut self, task: TaskId, idle: Idle) {
        if !idle.database.is_reusable() {
            return self.close(task, idle.database);
        }
        self.positions.record(task, &idle.database);
        self.end_role(task);
        self.idle.insert(task, idle);
    }

    pub(super) fn release_after(&mut self, error: &Error, task: TaskId, idle: Idle) {
        match error.kind() {
            ErrorKind::Retry => self.release(task, idle),
            _ => self.close(task, idle.database),
        }
    }

    pub(super) fn close(&self, task: TaskId, database: TaskDatabase) {
        self.positions.record_closed(task, &database);
        self.end_role(task);
        close(&task_name(task), database);
    }

    fn end_role(&self, task: TaskId) {
        self.positions.set_end(task, None);
        self.metrics.registry.stores.forget(&task_name(task));
    }

    /// Closes the databases whose tasks have stayed elsewhere.
    pub(super) fn close_unused(&mut self, now: Duration) {
        let is_settled = self.state.state() == State::Running;
        let unused = self.idle.extract_if(.., |_, idle| {
            idle.since = is_settled.then(|| idle.since.unwrap_or(now));
            idle.since.is_some_and(|since| now >= since + LINGER)
        });
        for (task, idle) in unused.into_map() {
            self.close(task, idle.database);
        }
    }

    pub(super) fn close_idle(&mut self) {
        for (task, idle) in std::mem::take(&mut self.idle) {
            self.close(task, idle.database);
        }
    }
}
