//! Runs the tasks of a stream thread. A *round* is one pass over the tasks. In a round, each task has one *turn*, in
//! which it fetches, processes and punctuates. A task that is asleep only fetches (`core/src/task/running/blocked.rs`).

mod back_pressure;
mod cache_budget;
mod fetch;
mod interleave;
mod ordering;
mod reply_store_delay;
mod round;
mod time;
mod versioned_tables;

use std::{
    ops::Bound::{self, Excluded, Included, Unbounded},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use cache_budget::{CacheBudget, cached_updates};
use fetch::fetch;
pub(super) use interleave::Interleaving;
use round::Round;
pub(super) use round::{LONGEST_ROUND, RoundOutcome};

use super::{
    context::{ThreadContext, ThreadHandles},
    tasks::{Readiness, Runnable, TaskManager},
};
use crate::{
    clock::Now,
    cluster::{ErrorClass, TaskId, internal::Consumer},
    dsl::{engine::DroppedRecords, internal::TaskGraph},
    error::Result,
    metrics::{counters::add, thread::MetricsRecorder},
    task::{Blocked, Output, Task, order::MarkerTargets},
};

const BATCHES_PER_TURN: usize = 8;

/// Decides which task processes next, and for how long.
pub(super) struct TaskExecutor {
    output: Rc<Output>,
    cx: Rc<ThreadContext>,
    /// The task at which the last round ran out of time.
    interrupted_task: Option<TaskId>,
    next_round: Duration,
    only_commits_show: bool,
    caches: CacheBudget,
    interleaving: Interleaving,
    markers_sent_at: Duration,
    marker_targets: Arc<MarkerTargets>,
    share_tasks_at: Duration,
    /// The time up to which each task had done all its work after the last round.
    completed: Vec<(TaskId, i64)>,
    back_pressure: back_pressure::BackPressure,
    table_wait: versioned_tables::TableWait,
    reply_delay: reply_store_delay::ReplyStoreDelay,
}

impl TaskExecutor {
    pub(super) fn new(ThreadHandles { output, cx, .. }: ThreadHandles, interleaving: Interleaving) -> Self {
        cx.updater.horizon.add_thread(cx.index, cx.waker.clone());
        Self {
            output,
            interrupted_task: None,
            next_round: Duration::ZERO,
            only_commits_show: cx.only_commits_show(),
            caches: CacheBudget::new(&cx.config, cx.clock.clone()),
            interleaving,
            markers_sent_at: Duration::ZERO,
            marker_targets: Arc::default(),
            share_tasks_at: Duration::ZERO,
            completed: Vec::new(),
            back_pressure: back_pressure::BackPressure::default(),
            table_wait: versioned_tables::TableWait::default(),
            reply_delay: reply_store_delay::ReplyStoreDelay::new(&cx),
            cx,
        }
    }

    /// Empties the record caches of a task for a commit.
    pub(super) fn flush_caches(&mut self, task: &mut Task) -> Result<()> {
        self.caches.begin_turn(task);
        self.caches.flush_all(task)
    }

    pub(super) fn aborted(&mut self) {
        self.interleaving.aborted();
        self.completed.clear();
    }

    pub(super) fn is_paused(&self, now: Now) -> bool {
        now.elapsed < self.next_round
    }

    fn begin_round(&mut self, manager: &mut TaskManager, now: Now, allows_sleep: bool) {
        self.output.wall_ms.set(now.wall_ms);
        let drain = self.cx.stop.drains_until();
        if drain.is_some() {
            // A task that has stopped would hold back the others.
            self.interleaving.end();
        }
        for task in manager.running_mut() {
            if let Some(time_ms) = drain {
                task.drain_until(time_ms);
            }
            if !allows_sleep || !task.is_asleep() {
                task.wake(now.elapsed);
            }
            // After a pause, the previous round's clock would make current records seem to be from the future.
            task.graph().context().set_wall_clock(now.wall_ms);
        }
        self.caches.begin_round(manager.running());
        self.back_pressure.begin_round(manager, &self.cx);
    }

    /// Returns the end of the pause after the last round, if it is still in effect. Fetching continues meanwhile.
    pub(super) fn paused_until(&self, manager: &mut TaskManager, now: Now) -> Result<Option<Duration>> {
        if !self.is_paused(now) {
            return Ok(None);
        }
        serve(manager.runnable().consumer)?;
        Ok(Some(self.next_round))
    }

    /// Runs one round, which ends early after `length` or after `remaining_records` records. Returns the outcome of the
    /// round and the time at its end.
    pub(super) fn work(
        &mut self,
        manager: &mut TaskManager,
        recorder: &mut MetricsRecorder,
        now: Now,
        (length, remaining_records): (Duration, usize),
    ) -> Result<(RoundOutcome, Duration)> {
        let (mut work, tasks) = (RoundOutcome::default(), manager.active().len());
        // Each interleaved sub-topology runs a separate `Round`, so divide the record limit among all rounds.
        let remaining_records = remaining_records.div_ceil(1 + self.interleaving.groups());
        let bounds = (round::length(length, tasks), remaining_records);
        // The end of a bounded run and preparations create work without input.
        let allows_sleep = self.cx.stop.finished_stages() == 0 && !manager.has_preparations();
        self.begin_round(manager, now, allows_sleep);
        let (interleaved, now) = self.process_interleaved(manager, now, bounds, &mut work)?;
        let cx = Rc::clone(&self.cx);
        let mut round = Round::new(&*cx.clock, &cx.stop, now, bounds);
        round.is_over = self.cx.stop.is_paused();
        let (mut processed, mut dropped) = (interleaved as u64, DroppedRecords::default());
        let Runnable {
            mut slots,
            consumer,
            commit_requested,
        } = manager.runnable();
        for part in task_ranges(self.interrupted_task.take()) {
            for (id, task) in slots.range(part) {
                let Some((task, readiness)) = task.filter(|_| !round.is_over) else {
                    continue;
                };
                if let Some(at) = task.pause().next_check(now.elapsed) {
                    work.wake_by(at);
                }
                if readiness < Readiness::Draining || task.blocked().is_some_and(Blocked::skips_turn) {
                    continue;
                }
                let is_interleaved = readiness == Readiness::Ready && self.interleaving.includes(id);
                if !is_interleaved {
                    fetch(task, consumer, &self.cx, now.elapsed, &mut work)?;
                }
                if task.is_asleep() {
                    continue;
                }
                processed += self.process_batches(task, consumer, is_interleaved, (&mut round, now), &mut work)?;
                work.made_progress |= time::advance(task, consumer, &self.cx, (now, tasks), &mut round)?;
                task.punctuate(now.wall_ms, round.fresh_time_budget())?;
                self.caches.flush_excess(task, &mut round)?;
                work.made_progress |= task.graph().wants_poll();
                *commit_requested |= task.graph().take_commit_request();
                dropped.add(&task.newly_dropped());
                self.cx
                    .metrics
                    .add_fired_and_expired(task.graph().deadlines().take_deadline_counts());
                self.cx
                    .metrics
                    .add_disorder(task.take_late_records(), task.graph(), now.elapsed);
                if round.is_over {
                    self.interrupted_task = Some(id);
                    work.made_progress = true;
                } else if allows_sleep {
                    task.sleep_if_idle(now.elapsed);
                }
            }
        }
        let (at, is_over) = (round.at, round.is_over);
        work.records = processed;
        self.end_round(recorder, (processed, &dropped), tasks, (!is_over).then_some(at));
        serve(consumer)?;
        self.watch_versioned_tables(manager, now, &mut work);
        Ok((work, at))
    }

    /// Processes the records of one turn, after its first fetch. Returns their number.
    fn process_batches(
        &mut self,
        task: &mut Task,
        consumer: &mut dyn Consumer,
        is_interleaved: bool,
        (round, now): (&mut Round<'_>, Now),
        work: &mut RoundOutcome,
    ) -> Result<u64> {
        // Give a task with a record cache a long turn. On a backlog, the cache then merges more updates than if many
        // tasks took short turns.
        let is_long = !is_interleaved && !task.graph().table_caches().is_empty();
        let mut processed = 0;
        for index in 0..if is_long { BATCHES_PER_TURN } else { 1 } {
            if index > 0 {
                fetch(task, consumer, &self.cx, now.elapsed, work)?;
            }
            let waits = is_interleaved || self.reply_delay.can_wait(task, now.elapsed, work);
            let batch = if waits { 0 } else { round.batch() };
            let (records, may_continue) = process(task, batch, &mut self.caches, (&mut *round, now), work)?;
            processed += records as u64;
            if !may_continue {
                break;
            }
        }
        Ok(processed)
    }

    /// Updates the metrics and schedules the next round. `finished_at` is the end time, if every task had its turn.
    fn end_round(
        &mut self,
        recorder: &mut MetricsRecorder,
        (processed, dropped): (u64, &DroppedRecords),
        tasks: usize,
        finished_at: Option<Duration>,
    ) {
        add(&self.cx.metrics.records_processed, processed);
        add(&self.cx.metrics.records_dropped, dropped.total());
        recorder.record_round(processed, dropped);
        let pause = round::pause(tasks, processed, self.only_commits_show);
        if let Some(at) = finished_at.filter(|_| !pause.is_zero()) {
            self.next_round = at + pause;
        }
    }
}

/// Processes up to `batch` records. Returns their number, and whether the task could continue with another batch.
fn process(
    task: &mut Task,
    batch: usize,
    caches: &mut CacheBudget,
    (round, now): (&mut Round<'_>, Now),
    work: &mut RoundOutcome,
) -> Result<(usize, bool)> {
    caches.begin_turn(task);
    let (is_blocked, limit) = (caches.blocks(task), caches.limit(task));
    let batch = if is_blocked { 0 } else { batch };
    let has_room = |graph: &TaskGraph| limit.is_none_or(|limit| cached_updates(graph) < limit);
    work.has_async_progress |= task.poll(|graph| round.can_continue() && has_room(graph))?;
    let (records, wake_at) = task.process(batch, now.elapsed, |graph| round.can_continue() && has_room(graph))?;
    round.count(records);
    work.has_async_progress |= task.poll(|_| false)?;
    work.made_progress |= work.has_async_progress || records > 0 || is_blocked;
    if let Some(at) = wake_at {
        work.wake_by(at);
    }
    Ok((records, records > 0 && !round.is_over && has_room(task.graph())))
}

fn serve(consumer: &mut dyn Consumer) -> Result<()> {
    match consumer.serve() {
        Err(e) if e.class == ErrorClass::Fatal => Err(e.into()),
        _ => Ok(()),
    }
}

/// Returns the ranges of task IDs in the order of their turns. The round starts after the task at which the last round
/// ran out of time, so that a slow task cannot starve the other tasks.
fn task_ranges(interrupted_task: Option<TaskId>) -> impl Iterator<Item = (Bound<TaskId>, Bound<TaskId>)> {
    let (first, second) = match interrupted_task {
        Some(id) => ((Excluded(id), Unbounded), Some((Unbounded, Included(id)))),
        None => ((Unbounded, Unbounded), None),
    };
    std::iter::once(first).chain(second)
}
