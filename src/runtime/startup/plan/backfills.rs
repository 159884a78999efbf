//! An operator that is added to a table must first receive the table's existing rows. This is called a *back-fill*.
//! This module detects at start-up that a back-fill is impossible, using only committed offsets and changelog bounds.
//!
//! A task detects the same problem when it opens, but only if it has rows. Tasks without rows would start processing,
//! and the records that they write would prevent a rollback to the previous version.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{Context, Plan, review::Review};
use crate::{
    dsl::{
        internal::{
            IntoOrdered,
            changes::{BackfillPlan, CommittedTask, predict_backfill},
        },
        topology::Subtopology,
    },
    runtime::{
        restore::source_tables::is_restored,
        shared::{
            preparations::{backfill_error, move_with_backfill_error},
            topology::internal_names,
        },
        startup::{
            facts::{Counted, Known, Placement},
            session::{Offsets, partitions_of},
        },
    },
    state::StoreKind,
    task::{CommittedMetadata, MovePhase},
};

pub(super) fn check(review: &Review<'_>, placement: &Placement, corrections: &Offsets, plan: &mut Plan) -> Known {
    let (cx, is_changed) = (review.cx, !review.accepts_all() && !review.changes.is_empty());
    if !is_changed && placement.misplaced.is_empty() {
        return Ok(());
    }
    let mut offsets = cx.facts.offsets()?.clone();
    offsets.extend(corrections.clone());
    cx.facts
        .require_bounds(review.new.stores.values().filter_map(|store| store.changelog_topic()))?;
    for (index, subtopology) in cx.topology.subtopologies().iter().enumerate() {
        let inputs = internal_names(&subtopology.sources, &cx.config.application_id);
        let mut own = inputs.flat_map(|topic| offsets.range(partitions_of(&topic)));
        let rows_move = own.any(|(_, offset)| MovePhase::of_offset(&offset.metadata).is_some())
            || placement.misplaced.iter().any(|rows| rows.subtopology == index);
        let mut outcome = simulate(cx, subtopology, &offsets, false)?;
        if outcome.as_ref().is_some_and(|found| !found.obstacles.is_empty()) {
            // The obstacle may be a `suppress` buffer that is in fact empty.
            outcome = simulate(cx, subtopology, &offsets, true)?;
        }
        let Some(BackfillPlan { operator, obstacles }) = outcome else {
            plan.warnings.push(format!("the operators of sub-topology {} cannot be created without their state, so each task checks its own back-fill", subtopology.id));
            continue;
        };
        let obstacles = obstacles.into_iter().filter(|_| !review.accepts_all());
        plan.rejections.extend(obstacles.map(backfill_error));
        plan.rejections
            .extend((rows_move && operator.is_some()).then(move_with_backfill_error));
    }
    Ok(())
}

/// Runs the planner of the tasks without their state. A changelog that is not empty is assumed to have
/// rows, unless `scans_buffers` is set and it belongs to `suppress`.
fn simulate(
    cx: Context<'_>,
    subtopology: &Subtopology,
    offsets: &Offsets,
    scans_buffers: bool,
) -> Known<Option<BackfillPlan>> {
    let id = &cx.config.application_id;
    let (mut tasks, mut replayed) = (tasks(subtopology, id, offsets), Vec::<Arc<str>>::new());
    if tasks.is_empty() {
        return Ok(Some(BackfillPlan::default()));
    }
    for store in subtopology.stores.iter().filter(|store| is_restored(store)) {
        let (name, is_scanned) = (
            &store.spec.name,
            scans_buffers && matches!(store.spec.kind, StoreKind::Suppress),
        );
        if let Some(topic) = store.changelog.as_ref().map(|topic| topic.full_name(id))
            && (!is_scanned || cx.facts.count(Counted::Rows(topic.clone()))? > 0)
        {
            for (partition, range) in cx.facts.bounds(&topic)? {
                if let Some(task) = tasks.get_mut(&partition.partition).filter(|_| !range.is_empty()) {
                    task.filled.insert(name.clone());
                }
            }
        }
        let topic = cx.topology.plan().source_table_topic(name);
        if let Some(source) =
            topic.and_then(|topic| subtopology.sources.iter().position(|s| *s.full_name(id) == **topic))
        {
            replayed.push(name.clone());
            for task in tasks.values_mut().filter(|task| task.source_times[source] >= 0) {
                task.filled.insert(name.clone());
            }
        }
    }
    let tasks = Vec::from_iter(tasks.into_values());
    Ok(predict_backfill(
        cx.topology,
        subtopology,
        &tasks,
        &replayed,
        cx.config.exactly_once(),
    ))
}

/// Returns the tasks that have processed input, by partition.
fn tasks(subtopology: &Subtopology, id: &str, offsets: &Offsets) -> BTreeMap<i32, CommittedTask> {
    let sources = subtopology.sources.iter().map(|topic| topic.full_name(id));
    let (sources, mut tasks) = (sources.zip(0..).into_map(), BTreeMap::new());
    for offset in offsets.values() {
        let Some(&source) = sources.get(&*offset.partition.topic) else {
            continue;
        };
        let task = tasks
            .entry(offset.partition.partition)
            .or_insert_with(|| CommittedTask {
                entries: Vec::new(),
                source_times: vec![-1; subtopology.sources.len()],
                filled: BTreeSet::new(),
            });
        let metadata = CommittedMetadata::decode(&offset.metadata);
        task.source_times[source] = metadata.partition_time;
        task.entries.extend(metadata.processors);
    }
    tasks.retain(|_, task| task.source_times.iter().any(|time| *time >= 0));
    tasks.values_mut().for_each(|task| task.entries.sort());
    tasks
}
