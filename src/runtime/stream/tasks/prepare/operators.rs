//! Migrates a task whose state was written by another version of the topology. This runs after any key migration and
//! changelog backfill. The task may have to send the existing rows of a table to a new operator (a *back-fill*), emit
//! window results that a shorter retention would drop, or rank its `top_n` lists again.
//!
//! A migration needs the task to be opened in a special mode, so the task commits and is reopened before and after it.

use std::{sync::Arc, time::Duration};

use super::{Preparation, Step, TaskManager};
use crate::{
    cluster::OffsetToCommit,
    config::TopologyChanges,
    dsl::internal::{ExpiredResults, changes, repeats},
    error::Result,
    runtime::{
        shared::preparations::{backfill_error, move_with_backfill_error, retention_during_move_error},
        stream::{
            context::{BATCH_RECORDS, ThreadContext},
            task_build_error,
        },
    },
    task::{CommittedMetadata, MovePhase, Task},
};

/// How long one task may back-fill before the thread continues with the others.
const BACKFILL_STEP: Duration = Duration::from_millis(20);

/// How a task is opened.
#[derive(Default)]
pub(super) enum OpenMode {
    #[default]
    Plain,
    /// Extends the retention of the stores to cover these expired results, so that the task emits them normally.
    Retaining(Vec<ExpiredResults>),
    /// Only sends the rows of its tables to new operators, and processes no input.
    Backfilling,
}

impl TaskManager {
    /// Returns the next migration of a newly built task. `replayed` lists the stores that were restored from their source
    /// topics because they have no changelog yet.
    pub(super) fn plan_operators(&mut self, task: &mut Task, replayed: &[Arc<str>]) -> Result<Option<Preparation>> {
        let (topology, id) = (&self.cx.topology, task.id());
        let Some(subtopology) = self.subtopology(id) else {
            return Ok(None);
        };
        changes::mark_added_features(topology, subtopology, task.graph(), &|topic, name| {
            highest_metadata_value(
                &self.expiry.offsets,
                &topic.full_name(&self.cx.config.application_id),
                name,
            )
        });
        let needs_backfill = plan_backfill(task, replayed, &self.cx)?;
        let mut mode = self.preparation.modes.remove(&id).unwrap_or_default();
        let mut expired = task.graph().clocks().expired_results();
        if task.move_phase().is_some() && needs_backfill {
            return Err(move_with_backfill_error().task(task.name().clone()));
        }
        if task.move_phase() >= Some(MovePhase::Aligned) && !expired.is_empty() {
            return Err(retention_during_move_error().task(task.name().clone()));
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
        let preparation = match mode {
            OpenMode::Backfilling if needs_backfill => Preparation::Backfill,
            OpenMode::Backfilling => Preparation::Reopen(Some(OpenMode::Plain)),
            _ if needs_backfill => Preparation::Reopen(Some(OpenMode::Backfilling)),
            _ if has_expired => Preparation::Reopen(Some(OpenMode::Retaining(expired))),
            OpenMode::Retaining(_) => Preparation::Retain(expired),
            OpenMode::Plain if task.graph().marks().is_reranking() => Preparation::Rerank,
            OpenMode::Plain => return Ok(None),
        };
        task.require_commit();
        self.preparation.modes.insert(id, mode);
        Ok(Some(preparation))
    }
}

/// Returns whether the task needs a back-fill. Fails if the back-fill cannot produce the correct state.
fn plan_backfill(task: &Task, source_table_stores: &[Arc<str>], cx: &ThreadContext) -> Result<bool> {
    let obstacles = changes::plan_backfill(
        &cx.topology,
        task.graph(),
        source_table_stores,
        cx.config.exactly_once(),
    );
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

/// Sends some rows to the new operators.
pub(super) fn backfill(task: &mut Task, cx: &ThreadContext) -> Result<Step> {
    task.require_commit();
    let (until, mut rows) = (cx.clock.now() + BACKFILL_STEP, 0..BATCH_RECORDS);
    let has_time = &mut || rows.next().is_some() && cx.clock.now() < until;
    task.graph().backfill(has_time).map_err(|e| task.failure(*e))?;
    Ok(match task.graph().needs_backfill() {
        true => Step::Again,
        false => Step::Reopen(Some(OpenMode::Plain)),
    })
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
