//! Converts the stored keys of a task after their encoding has changed, before it processes input or serves queries.
//! [`KeyMigration`] rewrites the keys. If they now belong to other partitions, `row_move.rs` sends the rows there.
//!
//! Rows are written with the task's own producer, so the writes are fenced and reach standby replicas. The flag
//! `keys_checked` in the offset metadata says that all keys were checked. Later owners then check only a sample.

use super::{Preparation, Step, TaskManager};
use crate::{
    clock::Now,
    dsl::topology::Subtopology,
    error::Result,
    restore::keys::{KeyMigration, keyed_stores},
    state::internal::CommittedView,
    task::{MovePhase, Task},
};

enum Stage {
    /// Checks a sample of the keys, if an earlier owner has checked them all.
    Sample,
    /// Commits `keys_checked = false` before any key changes. Otherwise the next owner would check only a sample, and
    /// could miss an interrupted migration. Without the flag, the next start also looks for rows in wrong partitions.
    Unmark,
    /// Checks all keys.
    Check,
    /// Rewrites the keys that have an old encoding.
    Rewrite,
}

pub(super) struct KeyCheck {
    migration: KeyMigration,
    stage: Stage,
    /// Whether a store has rows that a move copies to every partition. Only `keys_checked` shows that this was done, so
    /// the flag must be committed. Otherwise every start would request another move.
    has_shared_rows: bool,
}

impl KeyCheck {
    pub(super) fn step(&mut self, task: &mut Task, now: Now) -> Result<Step> {
        self.stage = match self.stage {
            Stage::Sample if !task.keys_checked() => Stage::Check,
            Stage::Sample if self.migration.sample_is_current()? => return Ok(Step::Done),
            Stage::Sample => {
                task.set_keys_checked(false);
                task.require_commit();
                Stage::Unmark
            }
            Stage::Unmark if task.is_dirty() => return Ok(Step::Commit),
            Stage::Unmark | Stage::Check if !self.migration.check()? => Stage::Check,
            Stage::Unmark | Stage::Check if !self.migration.is_needed() => {
                task.set_keys_checked(true);
                if self.has_shared_rows {
                    task.require_commit();
                }
                return Ok(Step::Done);
            }
            Stage::Unmark | Stage::Check | Stage::Rewrite => {
                task.require_commit();
                self.migration.migrate(now.wall_ms)?;
                task.set_keys_checked(!self.migration.is_needed());
                if task.keys_checked() {
                    // Processors may have read the stores in `init`.
                    return Ok(Step::Reopen(None));
                }
                Stage::Rewrite
            }
        };
        Ok(Step::Again)
    }
}

impl TaskManager {
    /// Returns the preparations for the keys of a newly built task. If there are none, publishes `view` for queries.
    pub(super) fn plan_keys(&mut self, task: &mut Task, view: Option<CommittedView>) -> Vec<Preparation> {
        let row_move = self.plan_move(task);
        let (topology, application_id, id) = (&self.cx.topology, &self.cx.config.application_id, task.id());
        let keyed_stores_of =
            |part: &Subtopology| keyed_stores(topology, application_id, part.stores.iter().map(|s| &s.spec));
        let mut inputs = task.graph().sources().iter();
        task.set_partitioned_by_input(inputs.any(|input| topology.plan().is_partitioned_by_input(input)));
        let sinks = task.graph().sinks();
        let (own, others): (Vec<_>, Vec<_>) = topology.subtopologies().iter().partition(|s| s.id == id.subtopology);
        let stores: Vec<_> = own.into_iter().flat_map(keyed_stores_of).collect();
        // These sub-topologies read the task's output, and their stores are partitioned by its keys.
        let downstream: Vec<u32> = others
            .into_iter()
            .filter(|part| part.sources.iter().any(|source| sinks.contains(source)))
            .filter(|part| {
                keyed_stores_of(part)
                    .iter()
                    .any(|keys| keys.repartition_topic().is_some())
            })
            .map(|part| part.id)
            .collect();
        task.set_keys_checked(task.keys_checked() && !stores.is_empty());
        if stores.is_empty() && downstream.is_empty() && row_move.is_none() {
            if let Some(view) = view {
                self.cx.views.publish_active(id, self.link.member, view);
            }
            return Vec::new();
        }
        let needs_check = match task.move_phase() {
            // In these phases, the task must not write to its own changelogs.
            Some(MovePhase::Send | MovePhase::Sent) => false,
            Some(_) => true,
            None => !stores.is_empty(),
        };
        let placement = |topic: &str| {
            let count = self.cx.views.partitions(&[topic.to_owned()]);
            Some((id.partition, count.filter(|_| row_move.is_none())?))
        };
        let mut shared = stores.iter().filter(|keys| keys.is_shared);
        let has_shared_rows = shared.any(|keys| keys.repartition_topic().is_some());
        let check = KeyCheck {
            migration: KeyMigration::new(task.graph().state(), stores, placement),
            stage: Stage::Sample,
            has_shared_rows,
        };
        let mut queue = Vec::from_iter(needs_check.then_some(Preparation::Keys(check)));
        match row_move {
            Some(row_move) => queue.push(row_move),
            None => queue.extend([Preparation::Publish(view), Preparation::AwaitDownstream(downstream)]),
        }
        queue
    }
}
