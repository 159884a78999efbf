//! Limits the time that a commit can spend on flushing the record caches of a thread.
//!
//! Flushing a cached update runs the downstream operators, and a commit must wait until all caches are empty. Each
//! flush is therefore timed, and the caches hold only as many updates as can be flushed within the *budget*, a fraction
//! of the transaction timeout. If they hold more, the oldest updates are flushed between batches of records. To learn
//! the cost of a cache that has never been flushed, single updates, called *samples*, are flushed early.

use std::{collections::BTreeMap, sync::Arc};

use super::round::{LONGEST_ROUND, Round};
use crate::{
    config::StreamsConfig,
    dsl::internal::{TableCache, TaskGraph},
    error::Result,
    runtime::{shared::coarse_clock::CoarseClock, stream::context::BATCH_RECORDS},
    task::Task,
};

/// While the cost of a cache is unknown, it flushes one sample per this many cached updates of its sub-topology.
const UPDATES_PER_SAMPLE: usize = 64;
/// The number of flushed updates after which the cost counts as known.
const SAMPLES: usize = 32;
/// Earlier measurements count as at most this many updates in an average, so that the average can still change.
const MAX_WEIGHT: usize = 1024;
/// If this many more updates fit into the budget, the caches are checked after each batch instead of each record.
const AMPLE_ROOM: usize = 64 * BATCH_RECORDS;

/// The measured cost of flushing one cache, shared by the tasks of a sub-topology. It is kept after an abort.
#[derive(Clone, Default)]
struct Cost {
    /// Updates flushed so far.
    flushed: usize,
    /// The number of updates that the averages represent.
    weight: usize,
    /// Average seconds to flush one update.
    own_seconds: f64,
    /// For each cache of the task, the average number of updates that it receives when this cache flushes one update.
    downstream_updates: Vec<f64>,
    /// `own_seconds` plus the cost of `downstream_updates`.
    total_seconds: f64,
    /// The number of updates that this cache holds now, summed over all tasks.
    waiting_updates: usize,
}

impl Cost {
    fn record(&mut self, updates: usize, seconds: f64, downstream_updates: &[usize], budget: f64) {
        // Discard the first measurement, which includes metadata requests and connection setup. Also discard the
        // averages if a flush exceeds the budget, because they are then outdated.
        if self.flushed == 1 || seconds > budget {
            self.weight = 0;
        }
        let (old, all) = (self.weight as f64, (self.weight + updates) as f64);
        self.own_seconds = (self.own_seconds * old + seconds) / all;
        self.downstream_updates.resize(downstream_updates.len(), 0.0);
        for (average, added) in self.downstream_updates.iter_mut().zip(downstream_updates) {
            *average = (*average * old + *added as f64) / all;
        }
        self.weight = (self.weight + updates).min(MAX_WEIGHT);
        self.flushed = self.flushed.saturating_add(updates);
    }

    /// Returns the number of waiting updates at which the next sample is due.
    fn next_sample(&self, cache: &TableCache) -> Option<usize> {
        (self.flushed < SAMPLES && !cache.only_writes()).then(|| (self.flushed + 1) * UPDATES_PER_SAMPLE)
    }
}

/// The budget of one thread. [`begin_turn`](Self::begin_turn) selects a task, and later calls must pass that task.
pub(super) struct CacheBudget {
    seconds: f64,
    clock: Arc<dyn CoarseClock>,
    /// The costs by sub-topology, in the order of [`TaskGraph::table_caches`].
    costs: BTreeMap<u32, Vec<Cost>>,
    /// For each cache, the updates of the current task that are included in [`Cost::waiting_updates`].
    task_updates: Vec<usize>,
}

impl CacheBudget {
    pub(super) fn new(config: &StreamsConfig, clock: Arc<dyn CoarseClock>) -> Self {
        let mut available = config.transaction_timeout;
        if config.exactly_once() {
            available = available.saturating_sub(config.effective_commit_interval());
        }
        Self {
            // Use a third of the time. With less, the caches would deduplicate fewer of the most expensive updates. The
            // rest is reserved for a cache that overflows just before the commit, and for the commit itself.
            seconds: (available / 3).max(LONGEST_ROUND).as_secs_f64(),
            clock,
            costs: BTreeMap::new(),
            task_updates: Vec::new(),
        }
    }

    pub(super) fn begin_round<'a>(&mut self, tasks: impl Iterator<Item = &'a Task>) {
        self.costs
            .values_mut()
            .flatten()
            .for_each(|cost| cost.waiting_updates = 0);
        for task in tasks.filter(|task| task.is_dirty()) {
            self.task_updates.clear();
            self.recount(task);
        }
    }

    pub(super) fn begin_turn(&mut self, task: &Task) {
        self.task_updates.clear();
        self.task_updates
            .extend(task.graph().table_caches().iter().map(TableCache::updates));
        self.recount(task);
    }

    fn recount(&mut self, task: &Task) {
        let caches = task.graph().table_caches();
        let costs = self.costs.entry(task.id().subtopology).or_default();
        costs.resize_with(caches.len(), Cost::default);
        self.task_updates.resize(caches.len(), 0);
        for ((cache, cost), task_updates) in caches.iter().zip(costs).zip(&mut self.task_updates) {
            let before = std::mem::replace(task_updates, cache.updates());
            cost.waiting_updates = cost.waiting_updates.saturating_sub(before) + *task_updates;
        }
    }

    fn caches<'a>(&'a self, task: &'a Task) -> impl Iterator<Item = (&'a TableCache, &'a Cost)> {
        task.graph()
            .table_caches()
            .iter()
            .zip(self.costs.get(&task.id().subtopology).into_iter().flatten())
    }

    /// Returns the unused part of the budget, which is negative if the budget is exceeded.
    fn seconds_left(&self) -> f64 {
        self.seconds
            - self
                .costs
                .values()
                .flatten()
                .map(|cost| cost.waiting_updates as f64 * cost.total_seconds)
                .sum::<f64>()
    }

    /// Returns whether the task must flush its caches before it processes more records.
    pub(super) fn blocks(&self, task: &Task) -> bool {
        cached_updates(task.graph()) > 0 && task.is_dirty() && self.seconds_left() < 0.0
    }

    /// Returns the number of [`cached_updates`] at which the task must end its batch, or `None` if there is ample room.
    pub(super) fn limit(&self, task: &Task) -> Option<usize> {
        let left = self.seconds_left().max(0.0);
        let room = self.caches(task).map(|(cache, cost)| match cost.next_sample(cache) {
            Some(_) => updates_within(left, cost).min(UPDATES_PER_SAMPLE),
            None => updates_within(left, cost),
        });
        room.min()
            .filter(|room| *room < AMPLE_ROOM)
            .map(|room| cached_updates(task.graph()) + room)
    }

    /// Flushes the updates that are due as samples, and those that exceed the time or memory budget.
    pub(super) fn flush_excess(&mut self, task: &Task, round: &mut Round<'_>) -> Result<()> {
        if !task.is_dirty() {
            return Ok(());
        }
        self.recount(task);
        if task.graph().state().cache_is_full() {
            self.flush_all(task)?;
            round.has_time();
        }
        while let Some((index, updates)) = self.next_flush(task) {
            self.flush(task, index, updates)?;
            if !round.has_time() {
                break;
            }
        }
        Ok(())
    }

    /// Returns the index of the next cache to flush, and the number of updates to flush from it.
    fn next_flush(&self, task: &Task) -> Option<(usize, usize)> {
        let waiting_updates: usize = self.caches(task).map(|(_, cost)| cost.waiting_updates).sum();
        let non_empty_caches = || {
            self.caches(task)
                .enumerate()
                .filter(|(_, (cache, _))| cache.updates() > 0)
        };
        let sampled = non_empty_caches()
            .find(|(_, (cache, cost))| cost.next_sample(cache).is_some_and(|at| waiting_updates >= at));
        if let Some((index, _)) = sampled {
            return Some((index, 1));
        }
        let work = |(cache, cost): (&TableCache, &Cost)| cache.updates() as f64 * cost.total_seconds;
        let (index, (_, cost)) = non_empty_caches().max_by(|a, b| work(a.1).total_cmp(&work(b.1)))?;
        // The estimate may be wrong, so flush at most one update more than the number that has been measured so far.
        (self.seconds_left() < 0.0).then(|| {
            (
                index,
                updates_within(LONGEST_ROUND.as_secs_f64(), cost).min(cost.flushed + 1),
            )
        })
    }

    pub(super) fn flush_all(&mut self, task: &Task) -> Result<()> {
        for index in 0..task.graph().table_caches().len() {
            self.flush(task, index, usize::MAX)?;
        }
        task.flush_caches()
    }

    pub(super) fn flush(&mut self, task: &Task, index: usize, max_updates: usize) -> Result<()> {
        let Some(cache) = task
            .graph()
            .table_caches()
            .get(index)
            .filter(|cache| cache.updates() > 0)
        else {
            return Ok(());
        };
        let (cached_before, mut downstream_updates, start) =
            (cache.updates(), self.task_updates.clone(), self.clock.now());
        let result = cache.flush(max_updates);
        let seconds = self.clock.now().saturating_sub(start).as_secs_f64();
        self.recount(task);
        for (before, after) in downstream_updates.iter_mut().zip(&self.task_updates) {
            *before = after.saturating_sub(*before);
        }
        // Measure failed flushes too, because a flush that made the transaction time out matters most.
        let updates = match &result {
            Ok(()) => cached_before.min(max_updates),
            Err(_) => cached_before.saturating_sub(cache.updates()).max(1),
        };
        let costs = self.costs.entry(task.id().subtopology).or_default();
        if let Some(cost) = costs.get_mut(index) {
            cost.record(updates, seconds, &downstream_updates, self.seconds);
        }
        compute_totals(costs);
        result.map_err(|error| task.failure(*error))
    }
}

/// Computes [`Cost::total_seconds`], downstream caches first.
fn compute_totals(costs: &mut [Cost]) {
    for index in (0..costs.len()).rev() {
        if let Some([cost, downstream @ ..]) = costs.get_mut(index..) {
            let downstream_updates = cost.downstream_updates.iter().skip(index + 1).zip(downstream);
            cost.total_seconds = cost.own_seconds
                + downstream_updates
                    .map(|(updates, cost)| updates * cost.total_seconds)
                    .sum::<f64>();
        }
    }
}

/// Returns how many updates can be flushed in this time, and at least one.
fn updates_within(seconds: f64, cost: &Cost) -> usize {
    ((seconds / cost.total_seconds) as usize).max(1)
}

pub(super) fn cached_updates(graph: &TaskGraph) -> usize {
    graph.table_caches().iter().map(TableCache::updates).sum()
}
