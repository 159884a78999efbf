//! Migrates a task whose state was written by another version of the topology. This runs after any key migration and
//! changelog backfill. The task may have to send the existing rows of a table to a new operator (a *back-fill*), emit
//! window results that a shorter retention would drop, or rank its `top_n` lists again.
//!
//! A migration needs the task to be opened in a special mode, so the task commits and is reopened before and after it.
//! The progress is part of the task's commits, so any later owner continues it.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::{TaskManager, opening::task_build_error, slot::Slot};
use crate::{
    cluster::{OffsetToCommit, TaskId},
    config::TopologyChanges,
    dsl::engine::{ExpiredResults, ProcessError, TaskEnvironment, TaskGraph, Topology, repeats},
    error::{Error, ErrorKind, Result},
    runtime::{
        shared::preparations::backfill_error,
        stream::context::{BATCH_RECORDS, ThreadContext},
    },
    task::{CommittedMetadata, Task},
};

/// How long one task may back-fill before the thread continues with the others.
const BACKFILL_STEP: Duration = Duration::from_millis(20);

/// How a task is opened.
#[derive(Default)]
enum OpenMode {
    #[default]
    Plain,
    /// Extends the retention of the stores to cover these expired results, so that the task emits them normally.
    Retaining(Vec<ExpiredResults>),
    /// Only sends the rows of its tables to new operators, and processes no input.
    Backfilling,
    /// Like `Plain`, but its `top_n` lists are not current yet.
    Reranking,
}

#[derive(Default)]
struct Migration {
    mode: OpenMode,
    /// The mode in which the task is reopened. It is set while the task commits before that.
    next: Option<OpenMode>,
}

/// The unfinished migrations of a stream thread.
#[derive(Default)]
pub(super) struct Migrations(BTreeMap<TaskId, Migration>);

impl Migration {
    fn blocks_input(&self) -> bool {
        self.next.is_some() || matches!(self.mode, OpenMode::Backfilling)
    }
}

impl Migrations {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the task must not process input yet.
    pub(super) fn blocks(&self, id: TaskId) -> bool {
        self.0.get(&id).is_some_and(Migration::blocks_input)
    }

    /// Returns whether a task still has results to emit that its committed offsets do not reveal.
    pub(super) fn has_unemitted_results(&self) -> bool {
        (self.0.values()).any(|migration| migration.blocks_input() || matches!(migration.mode, OpenMode::Reranking))
    }

    pub(super) fn cancel(&mut self, id: TaskId) {
        self.0.remove(&id);
    }

    pub(super) fn build_task(
        &self,
        topology: &Topology,
        id: TaskId,
        environment: TaskEnvironment,
    ) -> std::result::Result<TaskGraph, Box<ProcessError>> {
        match self.0.get(&id).map(|migration| &migration.mode) {
            Some(OpenMode::Backfilling) => topology.build_backfilling_task(id.subtopology, environment),
            _ => topology.build_task(id.subtopology, environment),
        }
    }

    /// Returns the expired results for which the retention of the task's stores is extended when it is opened.
    pub(super) fn retained(&self, id: TaskId) -> Vec<ExpiredResults> {
        match self.0.get(&id).map(|migration| &migration.mode) {
            Some(OpenMode::Retaining(results)) => results.clone(),
            _ => Vec::new(),
        }
    }
}

impl TaskManager {
    /// Decides what a task that was just built has to migrate.
    pub(super) fn plan_migration(&mut self, id: TaskId) -> Result<()> {
        let Some(task) = self.slots.get_mut(&id).and_then(Slot::running_mut) else {
            return Ok(());
        };
        let topology = &self.cx.topology;
        let Some(subtopology) = topology.subtopologies().iter().find(|s| s.id == id.subtopology) else {
            return Ok(());
        };
        topology.mark_added_features(subtopology, task.graph(), &|topic, name| {
            highest_metadata_value(
                &self.expiry.offsets,
                &topic.full_name(&self.cx.config.application_id),
                name,
            )
        });
        let needs_backfill = plan_backfill(task, &self.backfills.stores(id), &self.cx)?;
        let mut mode = self.migrations.0.remove(&id).unwrap_or_default().mode;
        let mut expired = task.graph().expired_results();
        // Moving rows between partitions begins by processing pending input. A back-fill and expired results must both
        // come before any input, so neither can be combined with a move.
        if task.move_phase().is_some() && (needs_backfill || !expired.is_empty()) {
            let message = "rows must move between partitions, and the deployment also adds an operator to a table or \
                shortens a retention";
            let error = Error::new(ErrorKind::TopologyChanged, message).task(task.name().clone());
            return Err(error.advised("deploy the new key encoding alone first"));
        }
        for results in &expired {
            let (task, store) = (&**task.name(), &*results.store);
            tracing::info!(
                task,
                store,
                "emitting the final results that a shorter retention has expired"
            );
        }
        let has_expired = !expired.is_empty();
        if let OpenMode::Retaining(restored) = &mut mode {
            restored.iter_mut().for_each(|results| results.are_deleted = false);
            expired.extend(restored.iter().cloned());
        }
        let next = match mode {
            OpenMode::Backfilling => (!needs_backfill).then_some(OpenMode::Plain),
            _ if needs_backfill => Some(OpenMode::Backfilling),
            _ if has_expired => Some(OpenMode::Retaining(expired)),
            OpenMode::Retaining(_) => None,
            _ if task.graph().is_reranking() => {
                mode = OpenMode::Reranking;
                None
            }
            OpenMode::Plain | OpenMode::Reranking => return Ok(()),
        };
        task.require_commit();
        self.migrations.0.insert(id, Migration { mode, next });
        Ok(())
    }

    /// Advances each migration by one step, and returns whether there is more to do immediately.
    pub(super) fn migrate(&mut self) -> Result<bool> {
        let (mut has_more_work, mut reopened) = (false, Vec::new());
        for (id, migration) in &mut self.migrations.0 {
            let task = self.slots.get_mut(id).and_then(Slot::running_mut);
            let Some(task) = task.filter(|_| !self.key_migrations.contains_key(id) && !self.backfills.is_pending(*id))
            else {
                continue;
            };
            let is_done = match &migration.mode {
                _ if migration.next.is_some() => true,
                OpenMode::Retaining(all) => all.iter().all(|results| task.graph().has_emitted(results)),
                OpenMode::Backfilling => {
                    let unfinished = backfill(task, &self.cx)?;
                    has_more_work |= unfinished;
                    !unfinished
                }
                OpenMode::Reranking => !task.graph().is_reranking(),
                OpenMode::Plain => true,
            };
            if is_done && task.is_dirty() {
                migration.next.get_or_insert_default();
                self.commit_requested = true;
            } else if is_done {
                migration.mode = migration.next.replace(OpenMode::Plain).unwrap_or_default();
                reopened.push(*id);
                has_more_work = true;
            }
        }
        reopened.into_iter().for_each(|id| self.restart_task(id));
        Ok(has_more_work)
    }
}

/// Returns whether the task needs a back-fill. Fails if the back-fill cannot produce the correct state.
fn plan_backfill(task: &Task, source_table_stores: &[Arc<str>], cx: &ThreadContext) -> Result<bool> {
    let obstacles = cx
        .topology
        .plan_backfill(task.graph(), source_table_stores, cx.config.exactly_once());
    for obstacle in obstacles.map_err(|error| task_build_error(*error, task.name().clone()))? {
        let error = backfill_error(obstacle).task(task.name().clone());
        if cx.config.topology_changes != TopologyChanges::Always {
            return Err(error);
        }
        repeats::warn(
            &format!("accepted by TopologyChanges::Always: {}", error.message()),
            format!("task {}", task.name()),
        );
    }
    let is_needed = task.graph().needs_backfill();
    if is_needed {
        tracing::info!(
            task = &**task.name(),
            "new operators start from the existing rows of their tables"
        );
    }
    Ok(is_needed)
}

/// Sends some rows, and returns whether any are left.
fn backfill(task: &mut Task, cx: &ThreadContext) -> Result<bool> {
    task.require_commit();
    let (until, mut rows) = (cx.clock.now() + BACKFILL_STEP, 0..BATCH_RECORDS);
    let has_time = &mut || rows.next().is_some() && cx.clock.now() < until;
    task.graph().backfill(has_time).map_err(|e| task.failure(*e))?;
    Ok(task.graph().needs_backfill())
}

/// Returns the highest value of the metadata entry `name` among the offsets of a topic. For an offset without that
/// entry, the partition time in its metadata is used instead.
fn highest_metadata_value(offsets: &[OffsetToCommit], topic: &str, name: &str) -> Option<i64> {
    let value_of_offset = |offset: &OffsetToCommit| {
        let metadata = CommittedMetadata::decode(&offset.metadata);
        CommittedMetadata::value_of(&metadata.processors, name).unwrap_or(metadata.partition_time)
    };
    offsets
        .iter()
        .filter(|o| *o.partition.topic == *topic)
        .map(value_of_offset)
        .max()
}
