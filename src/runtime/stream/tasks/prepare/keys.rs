//! Converts the stored keys of a task after their encoding has changed, before it processes input or serves queries.
//! [`KeyMigration`] rewrites the keys. If they now belong to other partitions, a [`Mover`] also sends the rows there.
//!
//! Rows are written with the task's own producer, so the writes are fenced and reach standby replicas. The flag
//! `keys_checked` in the offset metadata says that all keys were checked. Later owners then check only a sample.

use super::{TaskManager, slot::Slot};
use crate::{
    clock::Now,
    cluster::{TaskId, TopicPartition},
    dsl::engine::Subtopology,
    error::Result,
    restore::{
        MoveStep, Mover,
        keys::{KeyMigration, keyed_stores},
    },
    state::CommittedView,
    task::{MovePhase, Task},
};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Checks a sample of the keys, if an earlier owner has checked them all.
    Sample,
    /// Commits `keys_checked = false` before any key changes. Otherwise the next owner would check only a sample, and
    /// could miss an interrupted migration. Without the flag, the next start also looks for rows in wrong partitions.
    Unmark,
    /// Checks all keys.
    Check,
    /// Rewrites the keys that have an old encoding.
    Move,
    /// Commits, then reopens the task, because processors may have read its stores in `init`.
    Reopen,
    /// The keys have the current encoding, and the `Mover` sends rows to other partitions.
    Transfer,
    /// Waits until the thread's downstream tasks are checked, so that no record is sent to a wrong partition.
    Checked,
}

/// A task that must not process input yet.
pub(super) struct PendingKeyMigration {
    migration: KeyMigration,
    stage: Stage,
    view: Option<CommittedView>,
    /// The sub-topologies that read this task's output, and whose stores are partitioned by its keys.
    downstream: Vec<u32>,
    /// The task's mover, and the input partitions of all tasks that take part in the move.
    mover: Option<(Mover, Vec<TopicPartition>)>,
    /// Whether a store has rows that a move copies to every partition. Only `keys_checked` shows that this was done, so
    /// the flag must be committed. Otherwise every start would request another move.
    has_shared_rows: bool,
    /// Whether the task is processing the records that were repartitioned before the move was requested.
    pub(super) is_draining: bool,
}

impl PendingKeyMigration {
    /// Advances the key migration. Returns whether to call again immediately.
    fn step(&mut self, task: &mut Task, commit: &mut bool, now: Now) -> Result<bool> {
        let stage_after_check = if self.mover.is_some() {
            Stage::Transfer
        } else {
            Stage::Checked
        };
        self.stage = match self.stage {
            Stage::Sample if !task.keys_checked => Stage::Check,
            Stage::Sample if self.migration.sample_is_current()? => stage_after_check,
            Stage::Sample => {
                task.keys_checked = false;
                task.require_commit();
                Stage::Unmark
            }
            Stage::Unmark | Stage::Reopen if task.is_dirty() => {
                *commit = true;
                return Ok(false);
            }
            Stage::Unmark | Stage::Check if !self.migration.check()? => Stage::Check,
            Stage::Unmark | Stage::Check if !self.migration.is_needed() => {
                task.keys_checked = true;
                if self.has_shared_rows {
                    task.require_commit();
                }
                stage_after_check
            }
            Stage::Unmark | Stage::Check | Stage::Move => {
                task.require_commit();
                self.migration.migrate(now.wall_ms)?;
                task.keys_checked = !self.migration.is_needed();
                if task.keys_checked { Stage::Reopen } else { Stage::Move }
            }
            Stage::Reopen | Stage::Transfer | Stage::Checked => return Ok(false),
        };
        Ok(true)
    }
}

impl TaskManager {
    /// Starts checking the keys of a newly built task. If no check is needed, returns `view` for queries to use.
    pub(super) fn check_keys(&mut self, task: &mut Task, view: Option<CommittedView>) -> Option<CommittedView> {
        let mover = self.mover_of(task);
        let (topology, application_id, id) = (&self.cx.topology, &self.cx.config.application_id, task.id());
        let keyed_stores_of =
            |part: &Subtopology| keyed_stores(topology, application_id, part.stores.iter().map(|s| &s.spec));
        let mut inputs = task.graph().sources().iter();
        task.by_input = inputs.any(|input| topology.is_partitioned_by_input(input));
        let sinks = task.graph().sinks();
        let (own, others): (Vec<_>, Vec<_>) = topology.subtopologies().iter().partition(|s| s.id == id.subtopology);
        let stores: Vec<_> = own.into_iter().flat_map(keyed_stores_of).collect();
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
        task.keys_checked &= !stores.is_empty();
        if stores.is_empty() && downstream.is_empty() && mover.is_none() {
            return view;
        }
        let stage = match task.move_phase() {
            // In these phases, the task must not write to its own changelogs.
            Some(MovePhase::Send | MovePhase::Sent) => Stage::Transfer,
            None if stores.is_empty() => Stage::Checked,
            _ => Stage::Sample,
        };
        let placement = |topic: &str| {
            let count = self.cx.views.partitions(&[topic.to_owned()]);
            Some((id.partition, count.filter(|_| mover.is_none())?))
        };
        let mut shared = stores.iter().filter(|keys| keys.is_shared);
        let has_shared_rows = shared.any(|keys| keys.repartition_topic().is_some());
        let migration = KeyMigration::new(task.graph().state(), stores, placement);
        self.key_migrations.insert(
            id,
            PendingKeyMigration {
                migration,
                stage,
                view,
                downstream,
                mover,
                has_shared_rows,
                is_draining: false,
            },
        );
        None
    }

    /// Advances each pending task by one step, and returns whether there is more to do immediately.
    pub(super) fn migrate_keys(&mut self, now: Now) -> Result<bool> {
        let (mut has_more_work, mut awaited) = (false, Vec::new());
        for id in self.key_migrations.keys().copied().collect::<Vec<_>>() {
            let task = self.slots.get_mut(&id).and_then(Slot::running_mut);
            let (Some(task), Some(pending)) = (task, self.key_migrations.get_mut(&id)) else {
                continue;
            };
            let stepped = pending.step(task, &mut self.commit_requested, now);
            has_more_work |= stepped.map_err(|error| error.task(task.name().clone()))?;
            if let (Stage::Transfer, Some((mover, inputs))) = (pending.stage, &mut pending.mover) {
                let step = mover.step(task, self.peers.metadata(inputs).as_deref());
                let step = step.map_err(|error| error.task(task.name().clone()))?;
                pending.is_draining = step == MoveStep::Process;
                match step {
                    MoveStep::Process => {}
                    MoveStep::Again => has_more_work = true,
                    MoveStep::Commit => self.commit_requested = true,
                    MoveStep::Wait => awaited.extend_from_slice(inputs),
                    MoveStep::Reopen => pending.stage = Stage::Reopen,
                }
            }
            if pending.stage == Stage::Reopen && !task.is_dirty() {
                self.restart_task(id);
                has_more_work = true;
            } else if pending.stage == Stage::Checked {
                if let Some(view) = pending.view.take() {
                    self.cx.views.publish_active(id, self.link.member, view);
                }
                if !self.awaits_downstream(id) {
                    self.key_migrations.remove(&id);
                }
            }
        }
        Ok(self.watch_peers(awaited, now)? || has_more_work)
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
