//! The tasks of a stream thread, from their assignment to their closing.

mod expiry;
mod opening;
mod prepare;
mod runnable;
mod slot;
mod starts;

use std::{
    collections::BTreeMap,
    rc::Rc,
    sync::mpsc::{Receiver, Sender, channel},
    time::Duration,
};

pub(crate) use opening::task_build_error;
pub(super) use prepare::Readiness;
use prepare::{PreparationState, Preparations};
pub(super) use runnable::Runnable;
use slot::Slot;
pub(super) use starts::RequiredCommit;

use super::{
    context::{ThreadContext, ThreadHandles},
    offsets::{CommitClients, OffsetClient},
};
use crate::{
    clock::Now,
    cluster::{
        TaskId,
        internal::{Consumer, Fetching, GroupClient, TaskLists},
    },
    dsl::{internal::repeats, topology::Subtopology},
    failpoint::fail_point,
    metrics::thread::MetricsRecorder,
    runtime::{
        io::spill::Spill,
        restore::{
            idle::Former,
            updater::{Command, Opened},
        },
        shared::{link::MemberLink, topology::find_subtopology},
    },
    state::internal::row_cache_bytes,
    task::{Output, Task, task_name},
};

/// The memory for records that wait for their turn in an ordered topology. Further records are spilled to disk.
const HELD_IN_MEMORY_BYTES: usize = 16 << 20;

/// What becomes of a task's work and its database when the task ends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    /// Its work is committed. The database stays open for its next role.
    Committed,
    /// Its uncommitted work is dropped. The database stays open, because it has only committed rows.
    Aborted,
    /// Its uncommitted work is dropped, and the database is closed, because it has failed or must be opened differently.
    Reset,
}

/// Owns the tasks of a thread and the consumer of their input.
pub(super) struct TaskManager {
    // Tasks borrow batches from the consumer, so they must be dropped first.
    slots: BTreeMap<TaskId, Slot>,
    consumer: Box<dyn Consumer>,
    output: Rc<Output>,
    offsets: OffsetClient,
    cx: Rc<ThreadContext>,
    link: Rc<MemberLink>,
    /// The standby and warm-up tasks, which the state updater maintains.
    standby_tasks: TaskLists,
    /// The number of active tasks that share the caches, as of the last assignment or revocation.
    stateful_tasks: usize,
    offset_fetch: opening::OffsetFetch,
    starts: starts::StartOffsets,
    expiry: expiry::OffsetExpiry,
    spill: Rc<Spill>,
    opened: (Sender<Opened>, Receiver<Opened>),
    /// No task is opened before this time.
    resume_at: Duration,
    /// Tasks with corrupt state, which is wiped when they are closed.
    corrupt_tasks: Vec<String>,
    preparation: PreparationState,
    /// Whether a commit is needed before its interval ends.
    commit_requested: bool,
    /// In a version of a service, no task is opened until the role has been read after this ticket.
    role_ticket: u64,
}

impl TaskManager {
    pub(super) fn new(
        handles: ThreadHandles,
        consumer: Box<dyn Consumer>,
        group: Box<dyn GroupClient>,
        now: Now,
    ) -> Self {
        let ThreadHandles { output, cx, link } = handles;
        Self {
            slots: BTreeMap::new(),
            consumer,
            output,
            offsets: OffsetClient::new(group),
            link,
            standby_tasks: TaskLists::default(),
            stateful_tasks: 0,
            offset_fetch: None,
            starts: starts::StartOffsets::default(),
            expiry: expiry::OffsetExpiry::new(&cx, now),
            spill: Spill::new(cx.config.state_dir.clone(), HELD_IN_MEMORY_BYTES),
            opened: channel(),
            resume_at: Duration::ZERO,
            corrupt_tasks: Vec::new(),
            preparation: PreparationState::default(),
            commit_requested: false,
            role_ticket: 0,
            cx,
        }
    }

    /// Returns each active task, or `None` for one that is not running yet.
    pub(super) fn active(
        &self,
    ) -> impl DoubleEndedIterator<Item = (TaskId, Option<&Task>)> + ExactSizeIterator + Clone {
        self.slots.iter().map(|(id, slot)| (*id, slot.running()))
    }

    pub(super) fn running(&self) -> impl Iterator<Item = &Task> {
        self.slots.values().filter_map(Slot::running)
    }

    pub(super) fn running_mut(&mut self) -> impl Iterator<Item = &mut Task> {
        self.slots.values_mut().filter_map(Slot::running_mut)
    }

    pub(super) fn consumer(&self) -> &dyn Consumer {
        self.consumer.as_ref()
    }

    /// Collects the responses of the group coordinator.
    pub(super) fn poll_offsets(&mut self) {
        self.offsets.collect_responses();
    }

    pub(super) fn commit_io(&mut self) -> CommitClients<'_> {
        CommitClients {
            output: &self.output,
            offsets: &mut self.offsets,
            member: &self.link.shared,
        }
    }

    pub(super) fn set_fetching(&mut self, mode: Fetching) -> bool {
        self.consumer.set_fetching(mode)
    }

    pub(super) fn is_commit_requested(&self) -> bool {
        self.commit_requested
    }

    pub(super) fn request_commit(&mut self) {
        self.commit_requested = true;
    }

    pub(super) fn clear_commit_request(&mut self) {
        self.commit_requested = false;
    }

    pub(super) fn anything_to_commit(&self) -> bool {
        self.output.in_transaction() || self.running().any(|t| t.needs_commit())
    }

    /// Returns whether every task has been restored and migrated.
    pub(super) fn are_all_running(&self) -> bool {
        let mut queues = self.slots.values().map(Slot::preparations);
        queues.all(|queue| queue.is_some_and(Preparations::is_migrated))
    }

    /// Makes the next restart wipe the state of this task.
    pub(super) fn mark_corrupt(&mut self, task: &str) {
        self.corrupt_tasks.push(task.to_owned());
    }

    /// Restarts every running task from its last commit, no earlier than `resume_at`. Queries keep reading open databases.
    pub(super) fn restart_all(&mut self, ending: Ending, resume_at: Duration) {
        let running: Vec<TaskId> = self.running().map(Task::id).collect();
        for id in running {
            self.return_to_start(id, ending);
        }
        for task in self.corrupt_tasks.drain(..) {
            self.cx.updater.send(Command::Wipe(task));
        }
        self.resume_at = resume_at;
    }

    pub(super) fn assign(&mut self, lists: TaskLists, recorder: &mut MetricsRecorder, now: Now) {
        fail_point("assign.start");
        let span = recorder.record_rebalance_start(self.cx.index);
        let _within = span.enter();
        if let Some(role) = &self.cx.role {
            self.role_ticket = role.request(self.cx.index, self.cx.waker.clone());
        }
        for id in lists.active {
            tracing::debug!(thread = self.cx.index, task = task_name(id), "task assigned");
            self.slots.entry(id).or_insert(Slot::Created);
        }
        self.redistribute_memory();
        self.standby_tasks.standby.extend(&lists.standby);
        self.standby_tasks.warmup.extend(&lists.warmup);
        self.report_task_count();
        for id in lists.standby.iter().chain(&lists.warmup) {
            self.cx.updater.send(Command::StartStandby(*id, self.cx.index));
        }
        self.expiry.probe_soon(now);
        self.resume_at = self.resume_at.min(now.elapsed);
        self.link.acknowledge(self.owned());
    }

    fn threads(&self) -> usize {
        self.cx
            .stop
            .requested_thread_count()
            .unwrap_or(self.cx.config.stream_threads)
    }

    fn count_tasks<'a>(&self, ids: impl Iterator<Item = &'a TaskId>, matches: impl Fn(&Subtopology) -> bool) -> usize {
        ids.filter(|id| self.subtopology(**id).is_some_and(&matches)).count()
    }

    /// Reports to the state engine how many databases will share its budgets, before it opens them. Assumes that tasks
    /// are spread evenly over threads.
    fn report_task_count(&self) {
        let all = || {
            self.slots
                .keys()
                .chain(&self.standby_tasks.standby)
                .chain(&self.standby_tasks.warmup)
        };
        let databases = self.count_tasks(all(), |part| part.stores.iter().any(|store| store.spec.is_on_disk()));
        self.cx.engine.expect_databases(self.threads() * databases);
        let tasks = self.threads() * all().count();
        if let Some(needed) = self.cx.config.memory_needed_for(tasks) {
            let needed_mib = needed.div_ceil(1 << 20);
            repeats::warn(
                "memory_bytes is too low for so many tasks; raise it, or add instances",
                format!("{tasks} tasks need {needed_mib} MiB"),
            );
        }
    }

    /// Returns the per-task budgets, in bytes, for the record cache and for committed rows.
    fn memory_per_task(&self) -> (usize, usize) {
        let (config, task_count) = (&self.cx.config, self.threads() * self.stateful_tasks.max(1));
        (
            config.record_cache_limit() / task_count,
            row_cache_bytes(config.state_memory_limit()) / task_count,
        )
    }

    /// Redistributes the memory budgets after the number of tasks has changed.
    fn redistribute_memory(&mut self) {
        // Any task can cache the rows of a global store.
        let has_globals = !self.cx.topology.global_stores().is_empty();
        self.stateful_tasks = self.count_tasks(self.slots.keys(), |part| has_globals || !part.stores.is_empty());
        let (cache_bytes, row_bytes) = self.memory_per_task();
        for task in self.slots.values().filter_map(Slot::running) {
            task.graph().state().share_memory(cache_bytes, row_bytes);
        }
    }

    fn owned(&self) -> TaskLists {
        TaskLists {
            active: self.slots.keys().copied().collect(),
            ..self.standby_tasks.clone()
        }
    }

    /// Closes revoked tasks after their final commit, and acknowledges the revocation.
    pub(super) fn revoke(&mut self, lists: &TaskLists, recorder: &mut MetricsRecorder) {
        let span = recorder.record_rebalance_start(self.cx.index);
        let _within = span.enter();
        for id in &lists.active {
            tracing::debug!(thread = self.cx.index, task = task_name(*id), "task revoked");
            self.close_task(*id, Ending::Committed);
        }
        self.redistribute_memory();
        for id in lists.standby.iter().chain(&lists.warmup) {
            self.cx.updater.send(Command::StopStandby(*id, self.cx.index));
        }
        self.standby_tasks.standby.retain(|t| !lists.standby.contains(t));
        self.standby_tasks.warmup.retain(|t| !lists.warmup.contains(t));
        self.link.acknowledge(self.owned());
    }

    pub(super) fn close_all(&mut self, ending: Ending) {
        let all: Vec<TaskId> = self.slots.keys().copied().collect();
        for id in all {
            self.close_task(id, ending);
        }
        let standby_tasks = std::mem::take(&mut self.standby_tasks);
        for id in standby_tasks.standby.into_iter().chain(standby_tasks.warmup) {
            self.cx.updater.send(Command::StopStandby(id, self.cx.index));
        }
        self.output.forget_positions();
    }

    /// Restarts a task from its last commit, and opens its database again.
    fn restart_task(&mut self, id: TaskId) {
        self.cx.views.withdraw_active(id, self.link.member);
        self.return_to_start(id, Ending::Reset);
    }

    fn return_to_start(&mut self, id: TaskId, ending: Ending) {
        if let Some(slot) = self.slots.get_mut(&id) {
            let before = slot.transition_to(Slot::Created);
            self.release_slot(before, ending, Former::Restarting);
        }
    }

    /// Closes a task, removes its slot and drops its uncommitted writes.
    fn close_task(&mut self, id: TaskId, ending: Ending) {
        self.cx.views.withdraw_active(id, self.link.member);
        self.preparation.forget(id);
        if let Some(slot) = self.slots.remove(&id) {
            self.release_slot(slot, ending, Former::Other);
        }
    }

    fn release_slot(&mut self, slot: Slot, ending: Ending, former: Former) {
        match slot {
            Slot::Running(task, preparations) => {
                preparations.cancel(self.consumer.as_mut());
                for partition in task.partitions() {
                    self.consumer.unassign(partition);
                }
                task.unassign_journals(self.consumer.as_mut());
                let (id, name) = (task.id(), task.name().to_string());
                let (database, closed) = task.close(ending == Ending::Committed);
                if let Err(e) = closed {
                    tracing::warn!(task = name, error = %e, "a processor could not be closed");
                }
                match database {
                    Some(database) if ending == Ending::Reset => self.cx.updater.send(Command::Close(id, database)),
                    Some(database) => self.cx.updater.release(id, database, former),
                    None => tracing::error!(task = name, "the state of a closed task was not flushed to disk"),
                }
            }
            Slot::Restoring(ticket) => self.cancel_opening(ticket),
            Slot::Created => {}
        }
    }

    fn subtopology(&self, task: TaskId) -> Option<&Subtopology> {
        find_subtopology(&self.cx.topology, task.subtopology)
    }
}
