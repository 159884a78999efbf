//! Runs the [`KeyMigration`] of a task before it processes input or serves queries.
//!
//! Rows move through the task's own producer, so the writes are fenced, and standby replicas follow them. A marker in the
//! committed offsets says that all keys were checked; later owners of the task then check only a sample.

use super::{StreamThread, slot::Slot};
use crate::{
    clock::Now,
    cluster::TaskId,
    dsl::engine::Subtopology,
    error::Result,
    restore::keys::{KeyMigration, keyed_stores},
    state::CommittedView,
    task::Task,
};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Sample,
    Check,
    /// Commits the removal of the marker: a sample cannot recognize an interrupted migration.
    Unmark,
    Move,
    /// Commits, then reopens the task, because processors may have read its stores in `init`.
    Reopen,
    /// Waits for the checks of the thread's downstream tasks, so that it sends no record to a wrong partition.
    Checked,
}

/// A task that must not process input yet.
pub(super) struct Pending {
    migration: KeyMigration,
    stage: Stage,
    view: Option<CommittedView>,
    /// The sub-topologies whose rows are placed by the keys that this task writes.
    downstream: Vec<u32>,
}

impl Pending {
    /// Returns whether it should be called again immediately.
    fn step(&mut self, task: &mut Task, commit: &mut bool, now: Now) -> Result<bool> {
        self.stage = match self.stage {
            Stage::Sample if task.keys_checked && self.migration.sample_is_current()? => Stage::Checked,
            Stage::Sample | Stage::Check if !self.migration.check()? => Stage::Check,
            Stage::Sample | Stage::Check if !self.migration.is_needed() => {
                task.keys_checked = true;
                Stage::Checked
            }
            Stage::Sample | Stage::Check => {
                if std::mem::take(&mut task.keys_checked) {
                    task.require_commit();
                }
                Stage::Unmark
            }
            Stage::Unmark | Stage::Reopen if task.is_dirty() => {
                *commit = true;
                return Ok(false);
            }
            Stage::Unmark | Stage::Move => {
                task.require_commit();
                self.migration.migrate(now.wall_ms)?;
                task.keys_checked = !self.migration.is_needed();
                if task.keys_checked { Stage::Reopen } else { Stage::Move }
            }
            Stage::Reopen | Stage::Checked => return Ok(false),
        };
        Ok(true)
    }
}

impl StreamThread {
    /// Takes over a task that was just built. Returns its view if the task can start immediately.
    pub(super) fn check_keys(&mut self, task: &mut Task, view: Option<CommittedView>) -> Option<CommittedView> {
        let (topology, application_id, id) = (&self.cx.topology, &self.cx.config.application_id, task.id());
        let keyed = |part: &Subtopology| keyed_stores(topology, application_id, part.stores.iter().map(|s| &s.spec));
        let sinks = task.graph().sinks();
        let (own, others): (Vec<_>, Vec<_>) = topology.subtopologies().iter().partition(|s| s.id == id.subtopology);
        let stores: Vec<_> = own.into_iter().flat_map(keyed).collect();
        let downstream: Vec<u32> = others
            .into_iter()
            .filter(|part| part.sources.iter().any(|source| sinks.contains(source)))
            .filter(|part| keyed(part).iter().any(|keys| keys.repartition_topic().is_some()))
            .map(|part| part.id)
            .collect();
        task.keys_checked &= !stores.is_empty();
        if stores.is_empty() && downstream.is_empty() {
            return view;
        }
        let stage = if stores.is_empty() {
            Stage::Checked
        } else {
            Stage::Sample
        };
        let placement = |topic: &str| Some((id.partition, self.cx.views.partitions(&[topic.to_owned()])?));
        let migration = KeyMigration::new(task.graph().state(), stores, placement);
        self.key_migrations.insert(
            id,
            Pending {
                migration,
                stage,
                view,
                downstream,
            },
        );
        None
    }

    /// Advances each pending task by one step, and returns whether there is more to do immediately.
    pub(super) fn migrate_keys(&mut self, now: Now) -> Result<bool> {
        let mut more = false;
        for id in self.key_migrations.keys().copied().collect::<Vec<_>>() {
            let task = self.slots.get_mut(&id).and_then(Slot::running_mut);
            let (Some(task), Some(pending)) = (task, self.key_migrations.get_mut(&id)) else {
                continue;
            };
            let stepped = pending.step(task, &mut self.commit_requested, now);
            more |= stepped.map_err(|error| error.task(task.name().clone()))?;
            if pending.stage == Stage::Reopen && !task.is_dirty() {
                self.revive(id);
                more = true;
            } else if pending.stage == Stage::Checked {
                if let Some(view) = pending.view.take() {
                    self.cx.views.show(id, self.link.member, view);
                }
                if !self.awaits_downstream(id) {
                    self.key_migrations.remove(&id);
                }
            }
        }
        Ok(more)
    }

    fn awaits_downstream(&self, id: TaskId) -> bool {
        let downstream = self
            .key_migrations
            .get(&id)
            .map_or(&[][..], |pending| &pending.downstream);
        self.slots.iter().any(|(other, slot)| {
            let is_unchecked = self
                .key_migrations
                .get(other)
                .is_some_and(|pending| pending.stage != Stage::Checked);
            downstream.contains(&other.subtopology) && (is_unchecked || !slot.is_running())
        })
    }
}
