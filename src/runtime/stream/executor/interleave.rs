//! Processes the records of several tasks in timestamp order, if the order of their output affects a downstream
//! operator such as a window or a join. A backlog then reaches that operator in the same order as live input would.
//!
//! A record waits only for records with earlier timestamps. These may be buffered, being fetched, or written by this
//! thread to a repartition topic and not yet fetched. The earliest buffered record therefore waits only for I/O, so
//! there is no deadlock. A *round* is one pass of the thread over its tasks.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
    time::Duration,
};

use super::{
    TaskExecutor,
    cache_budget::{CacheBudget, cached_updates},
    fetch::fetch,
    round::{Round, RoundOutcome},
};
use crate::{
    clock::Now,
    cluster::{TaskId, internal::Consumer},
    dsl::{engine::TopicRef, internal::InterleavingPlan},
    error::Result,
    log_throttle,
    runtime::{
        shared::topology::find_subtopology,
        stream::{
            context::{BACKOFF, BATCH_RECORDS, ThreadContext},
            tasks::{Readiness, Runnable, TaskManager},
        },
    },
    task::{BACKLOG_AFTER, Output, SourceProgress, Task, Timeouts, task_name},
};

/// How long to wait for a fetch if other threads have tasks too. Those threads keep processing, so a longer wait would
/// make this thread's records late.
const SHARED_FETCH_TIMEOUT: Duration = Duration::from_millis(500);
/// The maximum expected time from the commit of a record until the consumer has fetched it.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(5);
const WARN_AFTER: Duration = Duration::from_secs(10);

/// The interleaved sub-topologies of a thread, by ID.
pub(in crate::runtime::stream) struct Interleaving {
    groups: BTreeMap<u32, Group>,
    last_round: Option<Duration>,
}

/// The state that this thread's tasks of one interleaved sub-topology share.
struct Group {
    plan: InterleavingPlan,
    sources: Vec<SourceProgress>,
    /// A task that is still restoring or migrating, and the time since which the other tasks have been waiting.
    restoring: Option<(TaskId, Duration)>,
    /// The number of rounds so far. It rotates the order of the tasks, so that no task starves on equal timestamps.
    rounds: usize,
    /// The stream time of each task when its caches were last flushed.
    flushed_at: BTreeMap<TaskId, i64>,
}

impl Interleaving {
    pub(in crate::runtime::stream) fn new(cx: &ThreadContext, output: &mut Output) -> Self {
        let mut groups = BTreeMap::new();
        for plan in cx.topology.plan().interleaving() {
            let parts = find_subtopology(&cx.topology, plan.subtopology).into_iter();
            let sources = parts.flat_map(|part| &part.sources).map(|topic| SourceProgress {
                written: matches!(topic, TopicRef::Internal(_)).then(|| {
                    output
                        .written
                        .entry(topic.full_name(&cx.config.application_id))
                        .or_default()
                        .clone()
                }),
                ..SourceProgress::default()
            });
            let sources = sources.collect();
            let group = Group {
                plan,
                sources,
                restoring: None,
                rounds: 0,
                flushed_at: BTreeMap::new(),
            };
            groups.insert(group.plan.subtopology, group);
        }
        Self {
            groups,
            last_round: None,
        }
    }

    pub(super) fn groups(&self) -> usize {
        self.groups.len()
    }

    /// From now on, each task takes its turn alone.
    pub(super) fn end(&mut self) {
        self.groups.clear();
    }

    pub(super) fn includes(&self, task: TaskId) -> bool {
        self.groups.contains_key(&task.subtopology)
    }

    fn sources(&mut self) -> impl Iterator<Item = &mut SourceProgress> {
        self.groups.values_mut().flat_map(|group| &mut group.sources)
    }

    /// Forgets the records of an aborted transaction.
    pub(super) fn aborted(&mut self) {
        self.sources()
            .filter_map(|source| source.written.as_ref())
            .for_each(|written| written.clear());
    }

    /// For each source topic, returns the lowest `value` of the source topics upstream of it.
    fn lowest_upstream<T: Ord>(&self, value: impl Fn(&SourceProgress) -> T) -> Vec<Option<T>> {
        let find = |(id, source): &(u32, usize)| self.groups.get(id)?.sources.get(*source);
        let lists = self.groups.values().flat_map(|group| &group.plan.upstream);
        lists
            .map(|list| list.iter().filter_map(find).map(&value).min())
            .collect()
    }

    /// Decides for each repartition topic whether its readers wait for the upstream tasks. They wait only during a
    /// backlog. With live input, waiting would add latency, and an upstream task whose timestamps always lag would
    /// block the reader's other inputs.
    fn begin_round(&mut self, waits: bool, timeouts: Timeouts, now: Duration) {
        if self
            .last_round
            .replace(now)
            .is_none_or(|last| now > last + BACKLOG_AFTER)
        {
            self.sources().for_each(|source| source.backlog_at = now);
        }
        let live_for = self.lowest_upstream(|source| now.saturating_sub(source.backlog_at));
        for (source, live_for) in self.sources().zip(live_for) {
            source.expects_more = waits && source.written.is_some() && live_for.is_some_and(|t| t < timeouts.written);
            source.earliest = i64::MAX;
        }
    }

    /// Sets, for each source that waits for upstream tasks, the earliest timestamp that is still pending upstream.
    fn propagate(&mut self) {
        let earliest = self.lowest_upstream(|source| source.earliest);
        for (source, earliest) in self.sources().zip(earliest) {
            source.upstream = earliest.filter(|_| source.expects_more).unwrap_or(i64::MAX);
        }
    }
}

impl Group {
    /// Makes the group wait for `task`, which is not ready yet. The timestamp -1 makes downstream readers wait too.
    fn wait_for(&mut self, task: Option<TaskId>, now: Duration) {
        self.restoring = task.map(|task| (task, self.restoring.map_or(now, |(_, since)| since)));
        let Some((task, since)) = self.restoring else { return };
        for source in &mut self.sources {
            (source.earliest, source.backlog_at) = (-1, now);
        }
        let message = "tasks wait for the restoration of another task, whose records would otherwise be late; \
            max_task_idle(None) disables waiting";
        if now > since + WARN_AFTER && log_throttle::left_out(message).is_some() {
            tracing::warn!(restoring = task_name(task), "{message}");
        }
    }
}

impl TaskExecutor {
    /// Fetches and processes the input of the interleaved tasks. Returns the number of records and the time afterwards.
    pub(super) fn process_interleaved(
        &mut self,
        manager: &mut TaskManager,
        mut now: Now,
        bounds: (Duration, usize),
        work: &mut RoundOutcome,
    ) -> Result<(usize, Now)> {
        if self.interleaving.groups.is_empty() || self.cx.stop.is_paused() {
            return Ok((0, now));
        }
        let (waits, timeouts) = self.waiting_policy(manager);
        self.interleaving.begin_round(waits, timeouts, now.elapsed);
        let (cx, caches) = (&*self.cx, &mut self.caches);
        let Runnable {
            mut slots, consumer, ..
        } = manager.runnable();
        let mut pass = InterleavedPass {
            cx,
            consumer,
            caches,
            work,
            waits,
            timeouts,
            now,
        };
        let mut running: BTreeMap<u32, Vec<&mut Task>> = BTreeMap::new();
        let mut restoring = BTreeMap::new();
        for (id, task) in slots.range(..) {
            let Some(group) = self.interleaving.groups.get_mut(&id.subtopology) else {
                continue;
            };
            match task {
                Some((task, Readiness::Ready)) => {
                    pass.refill(task, group)?;
                    running.entry(id.subtopology).or_default().push(task);
                }
                _ if waits && group.plan.across_tasks => {
                    restoring.insert(id.subtopology, id);
                }
                _ => {}
            }
        }
        for (id, group) in &mut self.interleaving.groups {
            group.wait_for(restoring.remove(id), now.elapsed);
        }
        self.interleaving.propagate();
        let mut processed = 0;
        for (id, group) in &mut self.interleaving.groups {
            let Some(tasks) = running.get_mut(id).filter(|_| group.restoring.is_none()) else {
                continue;
            };
            let count = tasks.len();
            group.rounds = group.rounds.wrapping_add(1);
            tasks.rotate_left(group.rounds % count);
            let mut round = Round::new(&*cx.clock, &cx.stop, now, bounds);
            for tasks in tasks.chunks_mut(if group.plan.across_tasks { count } else { 1 }) {
                processed += pass.merge(tasks, group, &mut round)?;
            }
            now.elapsed = round.at;
        }
        Ok((processed, now))
    }

    /// Returns whether tasks wait for each other without a time limit, and the timeouts of empty inputs. An unlimited
    /// wait helps only if this thread has all tasks of the application.
    fn waiting_policy(&self, manager: &TaskManager) -> (bool, Timeouts) {
        let (config, topology) = (&self.cx.config, &self.cx.topology);
        let has_all_tasks = topology.subtopologies().iter().all(|part| {
            let own_tasks = || {
                manager
                    .active()
                    .map(|(id, _)| id)
                    .filter(|id| id.subtopology == part.id)
            };
            let partitions = own_tasks()
                .next_back()
                .map_or(1, |id| id.partition + 1)
                .max(self.cx.sources.partitions(part));
            usize::try_from(partitions) == Ok(own_tasks().count())
        });
        let fetch = match config.max_task_idle {
            None => Duration::ZERO,
            Some(_) if has_all_tasks && topology.event_time().ordering_slack().is_none() => Duration::MAX,
            Some(_) => SHARED_FETCH_TIMEOUT,
        };
        let uncommitted = if config.exactly_once() {
            config.effective_commit_interval()
        } else {
            Duration::ZERO
        };
        (
            fetch == Duration::MAX,
            Timeouts {
                fetch,
                written: uncommitted + DELIVERY_TIMEOUT,
            },
        )
    }
}

/// The parts of the thread that one round uses.
struct InterleavedPass<'a> {
    cx: &'a ThreadContext,
    consumer: &'a mut dyn Consumer,
    caches: &'a mut CacheBudget,
    work: &'a mut RoundOutcome,
    waits: bool,
    timeouts: Timeouts,
    now: Now,
}

impl InterleavedPass<'_> {
    fn refill(&mut self, task: &mut Task, group: &mut Group) -> Result<()> {
        fetch(task, self.consumer, self.cx, self.now.elapsed, self.work)?;
        task.next_timestamp()?;
        task.observe(&mut group.sources, self.consumer, self.timeouts, self.now.elapsed);
        Ok(())
    }

    /// Processes the records of `tasks` in timestamp order, until the next record has to wait or the round is over.
    fn merge(&mut self, tasks: &mut [&mut Task], group: &mut Group, round: &mut Round<'_>) -> Result<usize> {
        let mut awaited = vec![i64::MAX; group.sources.len()];
        let mut heads = BinaryHeap::new();
        for (index, task) in tasks.iter_mut().enumerate() {
            task.note_awaited(&group.sources, &mut awaited);
            heads.extend(task.next_timestamp()?.map(|timestamp| Reverse((timestamp, index))));
        }
        let (mut processed, budget) = (0, BATCH_RECORDS * tasks.len());
        while processed < budget
            && !round.is_over
            && let Some(Reverse((_, index))) = heads.pop()
        {
            let task = &mut *tasks[index];
            let next = heads.peek().map_or(i64::MAX, |Reverse((timestamp, _))| *timestamp);
            task.process_until(|source| {
                group.plan.waits_for[source]
                    .iter()
                    .map(|other| awaited[*other])
                    .fold(next, i64::min)
            });
            let empty_inputs_before = task.empty_inputs();
            let records = self.process(task, group, round)?;
            if records == 0 {
                self.work.wake_by(self.now.elapsed + BACKOFF);
                if self.waits {
                    break;
                }
                continue;
            }
            processed += records;
            round.count(records);
            if task.empty_inputs() > empty_inputs_before {
                self.refill(task, group)?;
                task.note_awaited(&group.sources, &mut awaited);
            }
            if let Some(timestamp) = task.next_timestamp()? {
                heads.push(Reverse((timestamp, index)));
            }
        }
        self.work.made_progress |= processed > 0 || round.is_over;
        Ok(processed)
    }

    fn process(&mut self, task: &mut Task, group: &mut Group, round: &mut Round<'_>) -> Result<usize> {
        if task.graph().table_caches().is_empty() {
            return Ok(task
                .process(round.batch(), self.now.elapsed, |_| round.can_continue())?
                .0);
        }
        self.caches.begin_turn(task);
        if self.caches.blocks(task) {
            // `TaskExecutor::work` flushes the caches later in this round.
            return Ok(0);
        }
        let limit = self.caches.limit(task);
        let (records, _) = task.process(round.batch(), self.now.elapsed, |graph| {
            round.can_continue() && limit.is_none_or(|limit| cached_updates(graph) < limit)
        })?;
        self.caches.flush_excess(task, round)?;
        self.flush_delayed(task, group)?;
        Ok(records)
    }

    /// Flushes a cache immediately if downstream operators could drop its updates as late once another task has run.
    /// Other caches that feed such operators are flushed once per commit interval of event time, as with live input.
    fn flush_delayed(&mut self, task: &Task, group: &mut Group) -> Result<()> {
        let stream_time = task.graph().stream_time();
        let flushed_at = group.flushed_at.entry(task.id()).or_insert(stream_time);
        let is_due =
            Duration::from_millis(stream_time.abs_diff(*flushed_at)) >= self.cx.config.effective_commit_interval();
        if is_due {
            *flushed_at = stream_time;
        }
        for (index, cache) in task.graph().table_caches().iter().enumerate() {
            let mut delaying_caches = group.plan.caches.iter();
            if delaying_caches.any(|(store, can_be_late)| *store == cache.store() && (*can_be_late || is_due)) {
                self.caches.flush(task, index, usize::MAX)?;
            }
        }
        Ok(())
    }
}
