//! The processing round of a stream thread: fetch, process and punctuate.

use std::{
    ops::Bound::{self, Excluded, Included, Unbounded},
    time::Duration,
};

use super::{
    StreamThread,
    cache_budget::{CacheBudget, cached_updates},
    fetch::fetch,
    round::{self, Round},
    slot::Slot,
};
use crate::{
    clock::Now,
    cluster::{Consumer, ErrorClass, TaskId},
    dsl::engine::{DroppedRecords, TaskGraph},
    error::Result,
    metrics::counters::add,
    task::Task,
};

const BATCHES_PER_TURN: usize = 8;

/// The outcome of one round.
#[derive(Default)]
pub(super) struct Work {
    /// Whether any work was done, in which case there may be more.
    pub(super) any: bool,
    /// Whether async operators made progress.
    pub(super) polled: bool,
    /// When a task must run again even if no record arrives.
    pub(super) wake_at: Option<Duration>,
}

impl Work {
    pub(super) fn wake_by(&mut self, at: Duration) {
        self.wake_at = Some(self.wake_at.map_or(at, |w| w.min(at)));
    }
}

impl StreamThread {
    fn begin_round(&mut self, now: Now) {
        self.output.wall_ms.set(now.wall_ms);
        for task in self.slots.values().filter_map(Slot::running) {
            // After a pause, the previous round's clock would make current records seem to be from the future.
            task.graph().replay_at(now.wall_ms);
            if let Some(clock) = self.cx.pace.coarse_ms() {
                task.graph().time_calls(clock);
            }
        }
        self.caches.begin_round(self.slots.values().filter_map(Slot::running));
    }

    /// Returns the end of the pause after the last round, if it is still in effect. Fetching continues meanwhile.
    pub(super) fn paused_until(&mut self, now: Now) -> Result<Option<Duration>> {
        if now.elapsed >= self.next_round {
            return Ok(None);
        }
        serve(self.consumer.as_mut())?;
        Ok(Some(self.next_round))
    }

    /// Gives each task one bounded turn until the round's time is up. Also returns the time at the end of the round.
    pub(super) fn work(&mut self, now: Now, length: Duration) -> Result<(Work, Duration)> {
        let mut work = Work::default();
        let tasks = self.slots.len();
        // Each group of interleaved tasks has a round of its own.
        let room = self.limit.room().div_ceil(1 + self.interleaving.groups());
        let (bounds, began) = ((round::length(length, tasks), room), now.elapsed);
        self.begin_round(now);
        let (interleaved, now) = self.work_interleaved(now, bounds, &mut work)?;
        let mut round = Round::new(&*self.cx.pace, &self.cx.stop, now, bounds);
        round.is_over = self.cx.stop.is_paused();
        let (mut processed, mut dropped) = (interleaved as u64, DroppedRecords::default());
        for part in order(self.worked_last.take()) {
            for (id, slot) in self.slots.range_mut::<TaskId, _>(part) {
                let Some(task) = slot.running_mut().filter(|_| !round.is_over) else {
                    continue;
                };
                let migration = self.key_migrations.get(id);
                if migration.is_some_and(|pending| !pending.is_draining) {
                    continue;
                }
                let consumer = self.consumer.as_mut();
                if let Some(moved) = self.backfills.step(task, consumer, &mut self.commit_requested)? {
                    work.any |= moved;
                    continue;
                }
                if self.migrations.blocks(*id) {
                    continue;
                }
                let is_interleaved = migration.is_none() && self.interleaving.includes(*id);
                // A cache merges more updates from one long stretch of a backlog than from short ones of many partitions.
                let is_long = !is_interleaved && !task.graph().table_caches().is_empty();
                for _ in 0..if is_long { BATCHES_PER_TURN } else { 1 } {
                    if !is_interleaved {
                        fetch(task, consumer, &self.cx, now.elapsed, &mut work)?;
                    }
                    let batch = if is_interleaved { 0 } else { round.batch() };
                    let (records, may_continue) = process(task, batch, &mut self.caches, (&mut round, now), &mut work)?;
                    processed += records as u64;
                    if !may_continue {
                        break;
                    }
                }
                work.any |= super::time::advance(task, consumer, &self.cx, (now, tasks), &mut round)?;
                task.punctuate(now.wall_ms, || round.has_time())?;
                self.caches.relieve(task, &mut round)?;
                work.any |= task.graph().wants_poll();
                self.commit_requested |= task.graph().take_commit_request();
                dropped.add(&task.newly_dropped());
                self.cx.metrics.count_deadlines(task.graph().take_deadline_counts());
                if round.is_over {
                    self.worked_last = Some(*id);
                    work.any = true;
                }
            }
        }
        self.limit.add(processed, self.output.records_sent(), began);
        self.commit_requested |= self.limit.is_reached();
        self.idle_commit.has_results |= processed > 0 || work.polled;
        add(&self.cx.metrics.records_processed, processed);
        add(&self.cx.metrics.records_dropped, dropped.total());
        self.notes.work(processed, &dropped);
        let pause = round::pause(tasks, processed);
        if !round.is_over && !pause.is_zero() {
            self.next_round = round.at + pause;
        }
        serve(self.consumer.as_mut())?;
        Ok((work, round.at))
    }
}

/// Processes up to `batch` records. Returns their number, and whether the task could continue with another batch.
fn process(
    task: &mut Task,
    batch: usize,
    caches: &mut CacheBudget,
    (round, now): (&mut Round<'_>, Now),
    work: &mut Work,
) -> Result<(usize, bool)> {
    caches.begin_turn(task);
    let (is_blocked, limit) = (caches.blocks(task), caches.limit(task));
    let batch = if is_blocked { 0 } else { batch };
    let has_room = |graph: &TaskGraph| limit.is_none_or(|limit| cached_updates(graph) < limit);
    work.polled |= task.poll(|graph| round.can_continue() && has_room(graph))?;
    let (records, wake_at) = task.process(batch, now.elapsed, |graph| round.can_continue() && has_room(graph))?;
    round.count(records);
    work.polled |= task.poll(|_| false)?;
    work.any |= work.polled || records > 0 || is_blocked;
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

/// Returns ranges that cover all tasks, starting after the one that used up the last round, so that a slow task cannot
/// starve the others.
fn order(worked_last: Option<TaskId>) -> impl Iterator<Item = (Bound<TaskId>, Bound<TaskId>)> {
    let (first, second) = match worked_last {
        Some(id) => ((Excluded(id), Unbounded), Some((Unbounded, Included(id)))),
        None => ((Unbounded, Unbounded), None),
    };
    std::iter::once(first).chain(second)
}
