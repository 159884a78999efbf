//! Handles task assignment and revocation: group events, committed offsets, restoration and task start-up.

use std::{rc::Rc, sync::Arc, time::Instant};

use super::{BACKOFF, StreamThread, commits::Purpose, slot::Slot, stop::group_shutdown};
use crate::{
    clock::Now,
    cluster::{
        ClusterError, ErrorClass, GroupRequest, GroupResponse, RequestId, TaskId, TaskLists, TopicPartition,
        codes::{FENCED_MEMBER_EPOCH, UNSTABLE_OFFSET_COMMIT},
    },
    dsl::engine::repeats,
    dsl::engine::{ProcessError, Subtopology, TaskEnvironment, TopicRef},
    error::{Error, ErrorKind, Result},
    failpoint::fail_point,
    mutants::{Mutant, is_injected},
    runtime::{
        history::history_partitions,
        link::ToThread,
        source_tables::in_source,
        updater::{Command, OpenRequest, Opened, OpenedTask},
    },
    state::{StoreIndex, TaskOptions, TaskState, row_cache_bytes},
    task::{LoggedStore, Task, TaskCollector, TaskParts, order::Stamper, task_name},
};

/// The offset fetch request in flight, if any.
pub(super) type Asking = Option<(RequestId, Vec<TaskId>)>;

impl StreamThread {
    /// Handles group events. Returns true if the step must end because a commit began or the thread stopped.
    pub(super) fn handle_events(&mut self, now: Now) -> Result<bool> {
        while let Some(event) = self.events.pop_front() {
            match event {
                ToThread::Assign(lists) => self.take_over(lists, now),
                ToThread::Revoke(lists) => {
                    fail_point("revoke.start");
                    let skipped = is_injected(Mutant::NoCommitOnRevoke)
                        || (self.leaving.is_some() && is_injected(Mutant::NoLastCommit));
                    if self.leaving.is_some() && is_injected(Mutant::LastBatchDropped) {
                        self.slots
                            .values_mut()
                            .filter_map(Slot::running_mut)
                            .for_each(Task::drop_what_was_fetched);
                    }
                    if self.anything_to_commit() && !skipped {
                        self.begin_commit(Purpose::Revoke(lists), now)?;
                        return Ok(true);
                    }
                    self.revoke(&lists);
                }
                ToThread::Lost => {
                    tracing::warn!(
                        thread = self.cx.index,
                        "tasks were lost in a rebalance and belong to somebody else; closing them without a commit"
                    );
                    let is_writing = self.output.is_writing();
                    self.close_all(false);
                    self.link.acknowledge(TaskLists::default());
                    if is_writing {
                        self.abort(lost());
                        return Ok(true);
                    }
                }
                ToThread::Failed(error) => return Err(error),
                ToThread::ShutdownRequested => {
                    self.cx.state.fail(group_shutdown());
                    self.cx.stop.request();
                }
                ToThread::Left => {
                    self.close_all(false);
                    self.finish(None);
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn take_over(&mut self, lists: TaskLists, now: Now) {
        fail_point("assign.start");
        let span = self.notes.rebalance_begins(self.cx.index);
        let _within = span.enter();
        for id in lists.active {
            tracing::debug!(thread = self.cx.index, task = task_name(id), "task assigned");
            self.slots.entry(id).or_insert(Slot::Created);
        }
        self.share_memory();
        self.passive.standby.extend(&lists.standby);
        self.passive.warmup.extend(&lists.warmup);
        self.announce_tasks();
        for id in lists.standby.iter().chain(&lists.warmup) {
            self.cx.updater.send(Command::StartStandby(*id, self.cx.index));
        }
        self.expiry.probe_soon(now);
        self.resume_at = self.resume_at.min(now.elapsed);
        self.link.acknowledge(self.owned());
    }

    fn threads(&self) -> usize {
        self.cx.stop.threads_wanted().unwrap_or(self.cx.config.stream_threads)
    }

    /// Reports to the state engine how many databases will share its budgets, before it opens them. Assumes that tasks
    /// are spread evenly over threads.
    fn announce_tasks(&self) {
        let all = || {
            self.slots
                .keys()
                .chain(&self.passive.standby)
                .chain(&self.passive.warmup)
        };
        let on_disk = |id: &&TaskId| {
            let stores = self.subtopology(**id).map_or(&[][..], |part| &part.stores);
            stores.iter().any(|store| store.spec.is_on_disk())
        };
        self.cx
            .engine
            .expect_databases(self.threads() * all().filter(on_disk).count());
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
    fn memory_of_a_task(&self) -> (usize, usize) {
        let (config, shares) = (&self.cx.config, self.threads() * self.slots.len().max(1));
        (
            config.record_cache_limit() / shares,
            row_cache_bytes(config.state_memory_limit()) / shares,
        )
    }

    /// Redistributes the memory budgets after the number of tasks has changed.
    fn share_memory(&self) {
        let (cache_bytes, row_bytes) = self.memory_of_a_task();
        for task in self.slots.values().filter_map(Slot::running) {
            task.graph().state().share_memory(cache_bytes, row_bytes);
        }
    }

    fn owned(&self) -> TaskLists {
        TaskLists {
            active: self.slots.keys().copied().collect(),
            ..self.passive.clone()
        }
    }

    /// Closes revoked tasks after their final commit, and acknowledges the revocation.
    pub(super) fn revoke(&mut self, lists: &TaskLists) {
        let span = self.notes.rebalance_begins(self.cx.index);
        let _within = span.enter();
        for id in &lists.active {
            tracing::debug!(thread = self.cx.index, task = task_name(*id), "task revoked");
            self.close_task(*id, true);
        }
        self.share_memory();
        for id in lists.standby.iter().chain(&lists.warmup) {
            self.cx.updater.send(Command::StopStandby(*id, self.cx.index));
        }
        self.passive.standby.retain(|t| !lists.standby.contains(t));
        self.passive.warmup.retain(|t| !lists.warmup.contains(t));
        self.link.acknowledge(self.owned());
    }

    /// Closes all tasks. `clean` means that their work has been committed.
    pub(super) fn close_all(&mut self, clean: bool) {
        let all: Vec<TaskId> = self.slots.keys().copied().collect();
        for id in all {
            self.close_task(id, clean);
        }
        let passive = std::mem::take(&mut self.passive);
        for id in passive.standby.into_iter().chain(passive.warmup) {
            self.cx.updater.send(Command::StopStandby(id, self.cx.index));
        }
        self.output.forget_positions();
    }

    /// Restarts a running task from its last commit.
    pub(super) fn revive(&mut self, id: TaskId) {
        self.cx.views.hide(id, self.link.member);
        if let Some(slot) = self.slots.get_mut(&id) {
            let before = slot.become_(Slot::Created);
            self.release_slot(before, false);
        }
    }

    /// Closes a task, removes its slot and drops its uncommitted writes.
    pub(super) fn close_task(&mut self, id: TaskId, clean: bool) {
        self.cx.views.hide(id, self.link.member);
        self.migrations.cancel(id);
        if let Some(slot) = self.slots.remove(&id) {
            self.release_slot(slot, clean);
        }
    }

    fn release_slot(&mut self, slot: Slot, clean: bool) {
        match slot {
            Slot::Running(task) => {
                self.key_migrations.remove(&task.id());
                self.backfills.cancel(task.id(), self.consumer.as_mut());
                for partition in task.partitions() {
                    self.consumer.unassign(partition);
                }
                let name = task.name().to_string();
                let (database, closed) = task.close(clean);
                if let Err(e) = closed {
                    tracing::warn!(task = name, error = %e, "a processor could not be closed");
                }
                match database {
                    Some(database) => self.cx.updater.send(Command::Close(name, database)),
                    None => tracing::error!(task = name, "the state of a closed task was not flushed to disk"),
                }
            }
            Slot::Restoring(ticket) => self.cancel_opening(ticket),
            Slot::Created => {}
        }
    }

    /// Advances each task that is not yet running towards its next phase.
    pub(super) fn bring_up(&mut self, now: Now) -> Result<()> {
        self.watch_offsets(now);
        self.offsets_arrived(now)?;
        self.ask_for_offsets(now);
        self.settle_confirmations(now);
        while let Ok(opened) = self.opened.1.try_recv() {
            self.task_opened(opened, now)?;
        }
        Ok(())
    }

    fn ask_for_offsets(&mut self, now: Now) {
        if self.asking.is_some() || now.elapsed < self.resume_at || !self.expiry.is_informed {
            return;
        }
        let created = self.slots.iter().filter(|(_, s)| matches!(s, Slot::Created));
        let tasks: Vec<TaskId> = created.map(|(id, _)| *id).collect();
        let Some(identity) = self.link.shared.identity().filter(|_| !tasks.is_empty()) else {
            return;
        };
        let mut partitions = Vec::new();
        for task in &tasks {
            let sources = self.subtopology(*task).map_or(&[][..], |s| &s.sources);
            if sources.iter().any(TopicRef::is_pattern) {
                partitions.extend(self.link.shared.inputs(*task));
                continue;
            }
            partitions.extend(sources.iter().map(|topic| TopicPartition {
                topic: topic.full_name(&self.cx.config.application_id).into(),
                partition: task.partition,
            }));
            if let Some(part) = self.subtopology(*task) {
                let id = &self.cx.config.application_id;
                partitions.extend(history_partitions(&self.cx.topology, id, (part, task.partition)));
            }
        }
        let request = GroupRequest::FetchOffsets {
            // A classic group does not validate the member on an offset fetch.
            identity: Some(identity).filter(|_| !self.cx.config.group.is_classic()),
            partitions,
            // The previous owner's transaction must be complete, or its records would be processed again.
            require_stable: true,
        };
        self.asking = Some((self.offsets.send(request), tasks));
    }

    fn offsets_arrived(&mut self, now: Now) -> Result<()> {
        let Some((id, _)) = &self.asking else { return Ok(()) };
        let Some(response) = self.offsets.response(*id) else {
            return Ok(());
        };
        let tasks = self.asking.take().map(|(_, tasks)| tasks).unwrap_or_default();
        let committed = match response {
            Ok(GroupResponse::FetchOffsets(committed)) => committed,
            Ok(_) => Vec::new(),
            Err(e) if e.class == ErrorClass::Fatal => return Err(e.into()),
            // Retry after unstable offsets, a coordinator change or a new member epoch.
            Err(e) => {
                tracing::debug!(thread = self.cx.index, error = %e, "committed offsets are not available yet");
                self.report_unstable_offsets(&tasks, &e);
                self.resume_at = now.elapsed + BACKOFF;
                return Ok(());
            }
        };
        for task in tasks {
            if let Some(slot) = self.slots.get_mut(&task).filter(|s| matches!(s, Slot::Created)) {
                let ticket = self.cx.updater.next_ticket();
                slot.become_(Slot::Restoring(ticket));
                self.cx.updater.send(Command::Open(OpenRequest {
                    ticket,
                    task,
                    committed: committed.clone(),
                    inputs: self.link.shared.inputs(task),
                    coverage: self.expiry.coverage(),
                    retained: self.migrations.retained(task),
                    reply: self.opened.0.clone(),
                    waker: self.cx.waker.clone(),
                }));
            }
        }
        Ok(())
    }

    /// A transaction that the brokers never complete would otherwise block these tasks without any sign.
    fn report_unstable_offsets(&self, tasks: &[TaskId], error: &ClusterError) {
        const CAUSE: &str = "an open transaction holds committed offsets (UNSTABLE_OFFSET_COMMIT); if it outlasts the \
                             transaction timeout, find and abort it with kafka-transactions.sh";
        let (failures, now) = (&self.cx.metrics.registry.read_failures, Instant::now());
        for task in tasks.iter().filter(|_| error.code == UNSTABLE_OFFSET_COMMIT) {
            let sources = self.subtopology(*task).into_iter().flat_map(|s| &s.sources);
            let names = sources.map(|topic| topic.full_name(&self.cx.config.application_id));
            let named = names.map(|name| TopicPartition::new(name, task.partition));
            if let Some(partition) = self.link.shared.inputs(*task).into_iter().chain(named).next() {
                failures.failed(&partition, CAUSE, now, now);
            }
        }
    }

    fn task_opened(&mut self, opened: Opened, now: Now) -> Result<()> {
        let wanted = matches!(self.slots.get(&opened.task), Some(Slot::Restoring(t)) if *t == opened.ticket);
        match opened.result {
            Ok(task) if wanted && !task.identified.unconfirmed.is_empty() => {
                self.confirm_offsets(opened.ticket, opened.task, task);
                Ok(())
            }
            Ok(task) if wanted && !task.identified.starts.is_empty() => {
                self.starts.waiting.push((opened.ticket, opened.task, task));
                Ok(())
            }
            // Another owner may have committed after the offsets were read. Reading them again rules that out.
            Err(e) if wanted && e.kind() == ErrorKind::OffsetsLost && self.starts.doubted.insert(opened.task) => {
                self.revive(opened.task);
                Ok(())
            }
            Ok(mut task) if wanted => {
                self.discard_unlogged(opened.task, &mut task)
                    .inspect_err(|_| self.revive(opened.task))?;
                let view = task.database.view();
                self.starts.doubted.remove(&opened.task);
                // Operators read their stores while they are built. After an error that the thread survives, the task starts over.
                let mut task = self
                    .build(opened.task, task, now)
                    .inspect_err(|_| self.revive(opened.task))?;
                if let Some(view) = self.check_keys(&mut task, view) {
                    self.cx.views.show(opened.task, self.link.member, view);
                }
                if let Some(slot) = self.slots.get_mut(&opened.task) {
                    slot.become_(Slot::Running(Box::new(task)));
                }
                self.plan_migration(opened.task)
                    .inspect_err(|_| self.revive(opened.task))
            }
            // The task was revoked while it was being opened.
            Ok(task) => {
                self.cx
                    .updater
                    .send(Command::Close(task_name(opened.task), task.database));
                Ok(())
            }
            Err(e) => {
                // After a recoverable error, the task is opened again.
                if let Some(slot) = self.slots.get_mut(&opened.task).filter(|_| wanted) {
                    if !is_injected(Mutant::FailedRestoreForgotten) {
                        slot.become_(Slot::Created);
                    }
                    return Err(e);
                }
                Ok(())
            }
        }
    }

    pub(super) fn subtopology(&self, task: TaskId) -> Option<&Subtopology> {
        self.cx
            .topology
            .subtopologies()
            .iter()
            .find(|s| s.id == task.subtopology)
    }

    fn build(&mut self, id: TaskId, opened: OpenedTask, now: Now) -> Result<Task> {
        let unknown = "the group assigned a task this topology does not have";
        let subtopology = self.subtopology(id);
        let subtopology = subtopology.ok_or_else(|| Error::new(ErrorKind::Topology, unknown))?;
        let application_id = &self.cx.config.application_id;
        let full = |topic: &TopicRef| -> Arc<str> { topic.full_name(application_id).into() };
        let sinks = subtopology.sinks.iter().map(full).collect();
        let stores = || subtopology.stores.iter().enumerate();
        let changelogs: Vec<Option<Arc<str>>> = stores()
            .map(|(_, s)| s.changelog.as_ref().map(|t| t.full_name(application_id).into()))
            .collect();
        let logged = stores()
            .zip(&changelogs)
            .filter_map(|((n, s), changelog)| {
                let store = StoreIndex(n as u32);
                Some(LoggedStore {
                    store,
                    name: s.spec.name.clone(),
                    changelog: changelog.clone()?,
                    position: opened.changelog_position(store),
                })
            })
            .collect();
        let source_changelogs = in_source(&opened.tables)
            .map(|t| (t.replay.store, t.replay.partition.topic.clone()))
            .collect();
        let stamper = Stamper::new(&self.cx.topology, id);
        let collector = TaskCollector::new(self.output.clone(), id, sinks, changelogs, stamper);
        let collector = Rc::new(collector.for_backlogs(&self.cx.topology));
        let (cache_bytes, row_cache_bytes) = self.memory_of_a_task();
        let options = TaskOptions {
            cache_bytes,
            row_cache_bytes,
            globals: self.cx.globals.as_ref(),
        };
        let state = TaskState::with(opened.database, collector.clone(), options);
        let name: Arc<str> = task_name(id).into();
        let environment = TaskEnvironment {
            application_id: application_id.as_str().into(),
            task_id: name.clone(),
            partition: id.partition,
            collector: collector.clone(),
            state,
            handlers: self.cx.config.handlers.clone(),
            wall_clock_ms: now.wall_ms,
        };
        let graph = self.build_graph(id, &opened.inputs, environment);
        let mut graph = graph.map_err(|error| not_built(*error, name))?;
        graph.wait_for_versions(&self.cx.complete_until);
        graph.track_effects();
        graph.keep_aggregates_decoded();
        let mut task = Task::open(TaskParts {
            id,
            graph,
            inputs: opened.inputs,
            source_changelogs,
            logged,
            max_task_idle: self.cx.config.max_task_idle,
            placement: self.cx.sources.placement(subtopology, id.partition),
        })?;
        task.adopt(opened.identified.logs, opened.identified.sources);
        task.logs.coverage = self.expiry.coverage().logs;
        super::time::start(&mut task, &self.cx, now)?;
        task.start_timers(&collector);
        task.order_by(&self.cx.topology, &collector, self.ordering.spill.clone(), now.wall_ms);
        task.start_history(&self.cx.topology, &opened.identified.history_ends);
        for input in 0..task.inputs() {
            task.assign(input, self.consumer.as_mut())?;
        }
        self.backfills.begin(&mut task, opened.tables, &collector);
        Ok(task)
    }
}

pub(crate) fn not_built(error: ProcessError, task: Arc<str>) -> Error {
    let kind = match error.kind {
        crate::dsl::engine::ProcessErrorKind::Store => ErrorKind::State,
        _ => ErrorKind::Topology,
    };
    let located = Error::new(kind, error.message.clone()).operator(error.node.clone());
    crate::task::with_store(located.task(task).caused_by(error))
}

pub(super) fn lost() -> crate::cluster::ClusterError {
    crate::cluster::ClusterError::new(
        ErrorClass::Migrated,
        FENCED_MEMBER_EPOCH,
        "the group has reassigned the tasks to another member",
    )
}
