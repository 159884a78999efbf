//! Starts an assigned task: fetches its committed offsets, passes it to the state updater for restoration, and builds
//! it.

use std::{rc::Rc, sync::Arc, time::Instant};

use super::{
    TaskManager,
    prepare::{ChangelogBackfill, Preparations},
    slot::Slot,
};
use crate::{
    clock::Now,
    cluster::{
        ClusterError, ErrorClass, TaskId, TopicPartition,
        internal::{GroupRequest, GroupResponse, RequestId, codes::UNSTABLE_OFFSET_COMMIT},
    },
    dsl::{
        engine::{ProcessError, TopicRef},
        internal::{GraphOptions, GraphPart, TaskEnvironment, changes::limit_completeness},
        topology::Subtopology,
    },
    error::{Error, ErrorKind, Result},
    mutants::{Mutant, is_injected},
    runtime::{
        restore::{
            history::history_partitions,
            identity::CheckedLogs,
            idle::Former,
            source_tables::in_source,
            updater::{Command, OpenRequest, Opened, OpenedTask},
        },
        stream::context::{BACKOFF, ThreadContext},
    },
    state::internal::{StoreIndex, TaskOptions, TaskState},
    task::{LoggedStore, Task, TaskCollector, TaskParts, TaskStart, order::Stamper, task_name},
};

/// The ID of the offset fetch in flight, if any, and the tasks that wait for its response.
pub(super) type OffsetFetch = Option<(RequestId, Vec<TaskId>)>;

impl TaskManager {
    /// Advances each task that is not yet running towards its next phase.
    pub(in crate::runtime::stream) fn advance_opening(&mut self, now: Now) -> Result<()> {
        self.watch_offsets(now);
        self.handle_fetched_offsets(now)?;
        self.fetch_offsets(now);
        self.poll_offset_confirmations(now);
        while let Ok(opened) = self.opened.1.try_recv() {
            self.handle_opened_task(opened, now)?;
        }
        Ok(())
    }

    fn fetch_offsets(&mut self, now: Now) {
        if self.offset_fetch.is_some() || now.elapsed < self.resume_at || !self.expiry.has_coverage {
            return;
        }
        if self
            .cx
            .role
            .as_ref()
            .is_some_and(|role| !role.is_confirmed(self.role_ticket))
        {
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
            let id = &self.cx.config.application_id;
            let names = sources.iter().map(|topic| topic.full_name(id));
            partitions.extend(names.map(|name| TopicPartition::new(name, task.partition)));
            if let Some(part) = self.subtopology(*task) {
                partitions.extend(history_partitions(&self.cx.topology, id, (part, task.partition)));
            }
        }
        let request = GroupRequest::FetchOffsets {
            // A classic group does not validate the member on an offset fetch.
            identity: (!self.cx.config.group.is_classic()).then_some(identity),
            partitions,
            // The previous owner's transaction must be complete, or its records would be processed again.
            require_stable: true,
        };
        self.offset_fetch = Some((self.offsets.send(request), tasks));
    }

    fn handle_fetched_offsets(&mut self, now: Now) -> Result<()> {
        let Some((id, _)) = &self.offset_fetch else {
            return Ok(());
        };
        let Some(response) = self.offsets.response(*id) else {
            return Ok(());
        };
        let tasks = self.offset_fetch.take().map(|(_, tasks)| tasks).unwrap_or_default();
        let committed: Arc<[_]> = match response {
            Ok(GroupResponse::FetchOffsets(committed)) => committed.into(),
            Ok(_) => Arc::default(),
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
                slot.transition_to(Slot::Restoring(ticket));
                self.cx.updater.send(Command::Open(OpenRequest {
                    ticket,
                    task,
                    committed: committed.clone(),
                    inputs: self.link.shared.inputs(task),
                    coverage: self.expiry.coverage(),
                    retained: self.preparation.retained(task),
                    reply: self.opened.0.clone(),
                    waker: self.cx.waker.clone(),
                }));
            }
        }
        Ok(())
    }

    /// Reports unstable offsets as a read failure. A transaction that never completes would otherwise block these tasks
    /// silently.
    fn report_unstable_offsets(&self, tasks: &[TaskId], error: &ClusterError) {
        const CAUSE: &str = "an open transaction holds committed offsets (UNSTABLE_OFFSET_COMMIT); if it outlasts the \
                             transaction timeout, find it with kafka-transactions.sh";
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

    fn handle_opened_task(&mut self, opened: Opened, now: Now) -> Result<()> {
        let is_current_attempt =
            matches!(self.slots.get(&opened.task), Some(Slot::Restoring(t)) if *t == opened.ticket);
        match opened.result {
            Ok(task) if is_current_attempt && !task.checked_logs.unconfirmed.is_empty() => {
                self.confirm_offsets(opened.ticket, opened.task, task);
                Ok(())
            }
            Ok(task) if is_current_attempt && !task.checked_logs.start_offsets.is_empty() => {
                self.starts.waiting.push((opened.ticket, opened.task, task));
                Ok(())
            }
            // An offset seems lost, but another owner may have committed it after the fetch. Open the task once more,
            // which fetches the offsets again, before reporting the loss.
            Err(e)
                if is_current_attempt
                    && e.kind() == ErrorKind::OffsetsLost
                    && self.starts.suspected_offset_loss.insert(opened.task) =>
            {
                self.restart_task(opened.task);
                Ok(())
            }
            Ok(mut task) if is_current_attempt => {
                self.discard_unlogged(opened.task, &mut task)
                    .inspect_err(|_| self.restart_task(opened.task))?;
                let view = task.database.view();
                self.starts.suspected_offset_loss.remove(&opened.task);
                // Operators read their stores while they are built, which can fail. The task is then opened again, in
                // case the thread survives the error.
                let (mut task, changelogs) = self
                    .build(opened.task, task, now)
                    .inspect_err(|_| self.restart_task(opened.task))?;
                // A rejected task enters its slot too, so that the restart closes it.
                let (preparations, planned) = match self.plan_preparations(&mut task, view, changelogs) {
                    Ok(preparations) => (preparations, Ok(())),
                    Err(error) => (Preparations::default(), Err(error)),
                };
                if let Some(slot) = self.slots.get_mut(&opened.task) {
                    slot.transition_to(Slot::Running(Box::new(task), preparations));
                }
                planned.inspect_err(|_| self.restart_task(opened.task))
            }
            // The task was revoked while it was being opened.
            Ok(task) => {
                self.cx.updater.release(opened.task, task.database, Former::Other);
                Ok(())
            }
            Err(e) => {
                // After a recoverable error, the task is opened again.
                if let Some(slot) = self.slots.get_mut(&opened.task).filter(|_| is_current_attempt) {
                    if !is_injected(Mutant::FailedRestoreForgotten) {
                        slot.transition_to(Slot::Created);
                    }
                    return Err(e);
                }
                Ok(())
            }
        }
    }

    fn build(&mut self, id: TaskId, opened: OpenedTask, now: Now) -> Result<(Task, Vec<ChangelogBackfill>)> {
        let unknown = "the group assigned a task this topology does not have";
        let subtopology = (self.subtopology(id)).ok_or_else(|| Error::new(ErrorKind::Topology, unknown))?;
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
        let (cache_bytes, row_cache_bytes) = self.memory_per_task();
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
        let options = graph_options(self.graph_part(id, &opened.inputs), &self.cx);
        let graph = self.cx.topology.plan().instantiate(environment, options);
        let mut graph = graph.map_err(|error| task_build_error(*error, name))?;
        (self.cx.topology)
            .plan()
            .reject_misplaced(&mut graph, |topic| self.cx.sources.of(topic));
        let mut task = Task::open(TaskParts {
            id,
            graph,
            inputs: opened.inputs,
            source_changelogs,
            logged,
            max_task_idle: self.cx.config.max_task_idle,
            placement: self.cx.sources.placement(subtopology, id.partition),
        })?;
        self.start(&mut task, subtopology, (&collector, *opened.checked_logs), now)?;
        (0..task.inputs()).try_for_each(|input| task.assign(input, self.consumer.as_mut()))?;
        let changelogs = self.preparation.plan_changelogs(&mut task, opened.tables, &collector);
        Ok((task, changelogs))
    }

    fn start(
        &self,
        task: &mut Task,
        subtopology: &Subtopology,
        (collector, mut checked): (&Rc<TaskCollector>, CheckedLogs),
        now: Now,
    ) -> Result<()> {
        let (cx, waker) = (&*self.cx, self.cx.waker.clone());
        limit_completeness(&cx.topology, task.graph(), &cx.whole_since, &self.expiry.gaps);
        cx.state.watch_task(cx.index, task.graph().call_place(), &cx.topology);
        checked.logs.coverage = self.expiry.coverage().logs;
        let changelogs = subtopology.stores.iter().filter_map(|store| store.changelog.as_ref());
        let witnesses =
            changelogs.filter_map(|topic| cx.completeness.witnesses(&topic.full_name(&cx.config.application_id)));
        task.start(TaskStart {
            topology: &cx.topology,
            collector,
            logs: (checked.logs, checked.sources),
            history_ends: &checked.history_ends,
            evidence: (
                cx.manifest_mark.filter(|_| !subtopology.stores.is_empty()),
                witnesses.collect(),
            ),
            calls: (&cx.calls, Arc::new(move || waker.wake())),
            exactly_once: cx.config.exactly_once(),
            rewind_to: cx.config.rewind_stream_time,
            store: self.spill.clone(),
            instruction: cx.role.as_ref().map(|role| role.instruction()),
            wall_ms: now.wall_ms,
        })
    }
}

fn graph_options<'a>(part: GraphPart<'a>, cx: &'a ThreadContext) -> GraphOptions<'a> {
    GraphOptions {
        part,
        tracks_effects: true,
        keeps_decoded: true,
        merges_updates: cx.config.record_cache_limit() > 0,
        prevents_late_results: true,
        complete_until: Some(&cx.complete_until),
        call_clock_ms: cx.clock.published_ms(),
        inline_rows: None,
        replay_start_ms: None,
    }
}

pub(crate) fn task_build_error(error: ProcessError, task: Arc<str>) -> Error {
    let kind = match error.kind {
        crate::dsl::engine::ProcessErrorKind::Store => ErrorKind::State,
        _ => ErrorKind::Topology,
    };
    let located = Error::new(kind, error.message.clone()).operator(error.node.clone());
    crate::task::with_store(located.task(task).caused_by(error))
}
