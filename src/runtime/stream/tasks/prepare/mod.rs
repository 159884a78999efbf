//! Plans and runs the *preparations* of a task: the work that adapts its state to a changed application.
//!
//! Each task has one queue, which it derives from its committed metadata and its stores whenever it is opened. Progress
//! is part of the task's commits, so the queue is dropped with the task, and any later owner continues the work.
//!
//! A move of rows is requested in the offsets of an empty group. A row travels in its changelog, under a *staged* key
//! that its new task merges.

mod changelog;
mod keys;
mod operators;
mod queue;
mod row_move;

use std::collections::{BTreeMap, VecDeque};

pub(super) use changelog::ChangelogBackfill;
use operators::OpenMode;
use queue::Preparation;
pub(super) use queue::Preparations;
pub(in crate::runtime::stream) use queue::Readiness;

use super::{TaskManager, slot::Slot};
use crate::{
    clock::Now,
    cluster::{TaskId, TopicPartition},
    dsl::internal::ExpiredResults,
    error::Result,
    restore::MoveStep,
    state::internal::CommittedView,
    task::{Task, task_name},
};

/// What a preparation needs after a step.
enum Step {
    Again,
    /// Waits for records or for other tasks.
    Wait,
    Commit,
    /// Lets the task process input.
    Process,
    /// See [`Preparation::Reopen`].
    Reopen(Option<OpenMode>),
    Done,
}

/// The state of a thread's preparations that must survive the reopening of a task.
#[derive(Default)]
pub(super) struct PreparationState {
    /// How to open each task whose operators are being migrated.
    modes: BTreeMap<TaskId, OpenMode>,
    /// The number of attempts to backfill each changelog partition.
    attempts: BTreeMap<TopicPartition, u32>,
    peers: row_move::PeerOffsets,
}

impl PreparationState {
    /// Returns the expired results for which the retention of the task's stores is extended when it is opened.
    pub(super) fn retained(&self, id: TaskId) -> Vec<ExpiredResults> {
        match self.modes.get(&id) {
            Some(OpenMode::Retaining(results)) => results.clone(),
            _ => Vec::new(),
        }
    }

    pub(super) fn forget(&mut self, id: TaskId) {
        self.modes.remove(&id);
    }
}

impl TaskManager {
    /// Returns the queue of a task that was just built.
    pub(super) fn plan_preparations(
        &mut self,
        task: &mut Task,
        view: Option<CommittedView>,
        changelogs: Vec<ChangelogBackfill>,
    ) -> Result<Preparations> {
        let mut queue = VecDeque::from(self.plan_keys(task, view));
        let replayed = Vec::from_iter(changelogs.iter().map(ChangelogBackfill::store));
        queue.extend(changelogs.into_iter().rev().map(Box::new).map(Preparation::Changelog));
        match self.plan_operators(task, &replayed)? {
            // A move processes input and emits all closed windows, so expired results must be readable before it.
            Some(reopen @ Preparation::Reopen(_)) if task.move_phase().is_some() => queue.push_front(reopen),
            last => queue.extend(last),
        }
        Ok(Preparations(queue))
    }

    /// Returns whether any task must still commit its start offsets, or complete a preparation.
    pub(in crate::runtime::stream) fn has_preparations(&self) -> bool {
        !self.starts.waiting.is_empty()
            || !self.preparation.modes.is_empty()
            || self.slots.values().any(Slot::is_preparing)
    }

    /// Advances the queue of each task, and returns whether there is more to do immediately.
    pub(in crate::runtime::stream) fn prepare(&mut self, now: Now) -> Result<bool> {
        let preparing = self.slots.iter().filter(|(_, slot)| slot.is_preparing());
        let (mut has_more_work, mut awaited) = (false, Vec::new());
        for id in Vec::from_iter(preparing.map(|(id, _)| *id)) {
            has_more_work |= self.advance_queue(id, &mut awaited, now)?;
        }
        Ok(self.watch_peers(awaited, now)? || has_more_work)
    }

    /// Runs one step of the first unfinished preparation, and returns whether there is more to do immediately.
    fn advance_queue(&mut self, id: TaskId, awaited: &mut Vec<TopicPartition>, now: Now) -> Result<bool> {
        let (mut index, mut made_progress) = (0, false);
        loop {
            let step = self
                .step(id, index, awaited, now)
                .map_err(|error| error.task(task_name(id)))?;
            let Some(Slot::Running(task, Preparations(queue))) = self.slots.get_mut(&id) else {
                return Ok(made_progress);
            };
            match step {
                Step::Done => {
                    queue.remove(index);
                    (index, made_progress) = (0, true);
                }
                // A changelog must be complete before any input, also before the input that a move drains.
                Step::Process if matches!(queue.get(index + 1), Some(Preparation::Changelog(_))) => index += 1,
                Step::Process | Step::Wait => return Ok(made_progress),
                Step::Again => return Ok(true),
                Step::Commit => {
                    self.commit_requested = true;
                    return Ok(made_progress);
                }
                Step::Reopen(mode) if task.is_dirty() => queue.push_front(Preparation::Reopen(mode)),
                Step::Reopen(mode) => {
                    self.preparation.modes.extend(mode.map(|mode| (id, mode)));
                    self.restart_task(id);
                    return Ok(true);
                }
            }
        }
    }

    /// Steps the preparation at `index`. Adds the partitions whose committed offsets it waits for to `awaited`.
    fn step(&mut self, id: TaskId, index: usize, awaited: &mut Vec<TopicPartition>, now: Now) -> Result<Step> {
        let awaits_downstream = self.awaits_downstream(id);
        let Some(Slot::Running(task, Preparations(queue))) = self.slots.get_mut(&id) else {
            return Ok(Step::Wait);
        };
        let Some(preparation) = queue.get_mut(index) else {
            return Ok(Step::Process);
        };
        Ok(match preparation {
            Preparation::Keys(check) => check.step(task, now)?,
            Preparation::Move {
                mover,
                inputs,
                is_draining,
            } => {
                let step = mover.step(task, self.preparation.peers.metadata(inputs).as_deref())?;
                *is_draining = step == MoveStep::Process;
                match step {
                    MoveStep::Again => Step::Again,
                    MoveStep::Process => Step::Process,
                    MoveStep::Commit => Step::Commit,
                    MoveStep::Reopen => Step::Reopen(None),
                    MoveStep::Wait => {
                        awaited.extend_from_slice(inputs);
                        Step::Wait
                    }
                }
            }
            Preparation::Publish(view) => {
                if let Some(view) = view.take() {
                    self.cx.views.publish_active(id, self.link.member, view);
                }
                Step::Done
            }
            Preparation::AwaitDownstream(_) if awaits_downstream => Step::Wait,
            Preparation::AwaitDownstream(_) => Step::Done,
            Preparation::Changelog(_) if self.cx.stop.is_paused() || task.pause().next_check(now.elapsed).is_some() => {
                Step::Wait
            }
            Preparation::Changelog(backfill) => backfill.step(task, self.consumer.as_mut())?,
            Preparation::Backfill => operators::backfill(task, &self.cx)?,
            Preparation::Retain(all) if !all.iter().all(|results| task.graph().clocks().has_emitted(results)) => {
                Step::Process
            }
            Preparation::Rerank if task.graph().marks().is_reranking() => Step::Process,
            Preparation::Retain(_) | Preparation::Rerank => Step::Reopen(Some(OpenMode::Plain)),
            Preparation::Reopen(_) if task.is_dirty() => Step::Commit,
            Preparation::Reopen(mode) => Step::Reopen(mode.take()),
        })
    }

    fn awaits_downstream(&self, id: TaskId) -> bool {
        let queue = self.slots.get(&id).and_then(Slot::preparations);
        let Some(Preparation::AwaitDownstream(downstream)) = queue.and_then(|queue| queue.0.front()) else {
            return false;
        };
        self.slots.iter().any(|(other, slot)| {
            downstream.contains(&other.subtopology) && !slot.preparations().is_some_and(Preparations::has_checked_keys)
        })
    }
}
