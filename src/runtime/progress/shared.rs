//! Passes the progress of the stream threads to the `HorizonTracker`, and the horizons and the progress of all instances back.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicI64, Ordering::SeqCst},
    },
    time::Duration,
};

use super::reports::Finished;
use crate::{
    clock::Now,
    cluster::{TaskId, TopicPartition, internal::Waker},
    dsl::internal::{IntoOrdered, Stamp},
    task::{
        Advanced, Task,
        order::{Horizons, MarkerTargets, Promise, ReportedPromises},
    },
};

const MAX_FUTURE_TIMES: usize = 4_096;

/// What the progress topic means for the tasks. The default is right for an instance that does not use it.
#[derive(Clone, Default)]
pub(in crate::runtime) struct Progress {
    pub(in crate::runtime) promises: Arc<BTreeMap<TopicPartition, ReportedPromises>>,
    /// It lists the topics whose promises are reported.
    pub(in crate::runtime) markers: Arc<MarkerTargets>,
    /// For each repartition topic, the stamp below which its readers have processed everything.
    pub(in crate::runtime) slowest_readers: BTreeMap<Arc<str>, Stamp>,
}

#[derive(Default)]
struct ThreadProgress {
    waker: Option<Arc<dyn Waker>>,
    tasks: Vec<TaskId>,
    /// For each lane of the order plan, the lowest promise among those tasks.
    positions: Vec<Stamp>,
    promises: Vec<(Arc<str>, Promise)>,
    /// The time up to which each task has committed all its work.
    completed: Vec<(TaskId, i64)>,
}

pub(crate) struct SharedHorizon {
    /// Whether the tracker runs.
    is_active: AtomicBool,
    /// The wall-clock time at which the instance started.
    started_ms: OnceLock<i64>,
    max_seen_ms: AtomicI64,
    /// The highest time of each topic that is read without ordering. It has no part in the clock.
    unordered_ms: Mutex<BTreeMap<Arc<str>, i64>>,
    /// Whether a time that is ahead of the wall clock is kept in `future_times` until it is due.
    defers_future_times: AtomicBool,
    future_times: Mutex<BTreeSet<i64>>,
    current: Mutex<Arc<Horizons>>,
    progress: Mutex<Option<Arc<Progress>>>,
    has_new_promises: AtomicBool,
    tracker: Arc<dyn Waker>,
    /// A time after this one wakes the tracker.
    awaited_after_ms: AtomicI64,
    /// The highest time after the last round that has raised it, and when that round ended.
    last_seen: Mutex<(i64, Duration)>,
    /// Whether a task needs newer end offsets to find out if a partition is idle.
    needs_lookup: AtomicBool,
    /// The last `finish` of this application, and of each that `written_by` names.
    finished: Mutex<BTreeMap<Arc<str>, Option<Finished>>>,
    /// The stream threads, by index.
    threads: Mutex<BTreeMap<usize, ThreadProgress>>,
}

impl SharedHorizon {
    pub(in crate::runtime) fn new(tracker: Arc<dyn Waker>) -> Self {
        Self {
            is_active: AtomicBool::new(false),
            started_ms: OnceLock::new(),
            max_seen_ms: AtomicI64::new(-1),
            unordered_ms: Mutex::default(),
            defers_future_times: AtomicBool::new(true),
            future_times: Mutex::default(),
            current: Mutex::default(),
            progress: Mutex::default(),
            has_new_promises: AtomicBool::new(false),
            tracker,
            awaited_after_ms: AtomicI64::new(i64::MAX),
            last_seen: Mutex::new((-1, Duration::ZERO)),
            needs_lookup: AtomicBool::new(false),
            finished: Mutex::default(),
            threads: Mutex::default(),
        }
    }

    fn threads(&self) -> MutexGuard<'_, BTreeMap<usize, ThreadProgress>> {
        self.threads.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Only the first call counts.
    pub(super) fn start(&self, wall_ms: i64) {
        self.started_ms.get_or_init(|| wall_ms);
    }

    pub(super) fn started_ms(&self) -> i64 {
        self.started_ms.get().copied().unwrap_or(0)
    }

    pub(super) fn activate(&self) {
        self.is_active.store(true, SeqCst);
        self.wake_threads();
    }

    pub(in crate::runtime) fn is_active(&self) -> bool {
        self.is_active.load(SeqCst)
    }

    pub(in crate::runtime) fn add_thread(&self, index: usize, waker: Arc<dyn Waker>) {
        self.threads().entry(index).or_default().waker = Some(waker);
    }

    pub(in crate::runtime) fn set_tasks(&self, index: usize, tasks: Vec<TaskId>, positions: Vec<Stamp>) {
        if let Some(thread) = self.threads().get_mut(&index) {
            (thread.tasks, thread.positions) = (tasks, positions);
        }
    }

    pub(super) fn tasks(&self) -> BTreeSet<TaskId> {
        self.threads()
            .values()
            .flat_map(|thread| &thread.tasks)
            .copied()
            .into_set()
    }

    pub(super) fn position_of(&self, lane: usize) -> Stamp {
        let threads = self.threads();
        let positions = threads.values().filter_map(|thread| thread.positions.get(lane));
        positions.min().copied().unwrap_or_default()
    }

    pub(in crate::runtime) fn set_completed(&self, index: usize, completed: &[(TaskId, i64)]) {
        if let Some(thread) = self.threads().get_mut(&index) {
            completed.clone_into(&mut thread.completed);
        }
    }

    pub(super) fn completed(&self) -> BTreeMap<TaskId, i64> {
        self.threads()
            .values()
            .flat_map(|thread| &thread.completed)
            .copied()
            .into_map()
    }

    /// Takes up the times that a task has seen, and its requests for end offsets. [`end_round`](Self::end_round) must follow.
    pub(in crate::runtime) fn observe(&self, task: &Task, advanced: &Advanced, has_short_delay: bool, now: Now) {
        let needs_lookup = advanced.needs_lookup || advanced.completion.is_some_and(|own| own.needs_lookup);
        if needs_lookup && !self.needs_lookup.swap(true, SeqCst) && advanced.needs_lookup && has_short_delay {
            self.tracker.wake();
        }
        let unordered_ms = advanced.completion.map(|own| own.unordered_ms).filter(|ms| *ms >= 0);
        if let Some((time, input)) = unordered_ms.zip(task.partitions().next()) {
            self.observe_unordered_time(&input.topic, time);
        }
        for seen in [advanced.newly_seen_ms, advanced.hidden_ms, advanced.announced_ms]
            .into_iter()
            .flatten()
        {
            self.add_time(seen, now.wall_ms);
        }
    }

    /// Passes on the times of all tasks at once, so that they need only one horizon.
    pub(in crate::runtime) fn end_round(&self, now: impl FnOnce() -> Duration) {
        let mut last_seen = self.last_seen.lock().unwrap_or_else(PoisonError::into_inner);
        let time = self.max_seen_ms();
        if time > last_seen.0 {
            *last_seen = (time, now());
        }
        drop(last_seen);
        self.announce_time();
    }

    pub(super) fn seen_at(&self, time: i64) -> Option<Duration> {
        let (seen_ms, at) = *self.last_seen.lock().unwrap_or_else(PoisonError::into_inner);
        (seen_ms >= time).then_some(at)
    }

    pub(super) fn observe_unordered_time(&self, topic: &Arc<str>, time: i64) {
        let mut times = self.unordered_ms.lock().unwrap_or_else(PoisonError::into_inner);
        let known = times.entry(topic.clone()).or_insert(time);
        *known = time.max(*known);
    }

    pub(super) fn unordered_ms(&self, topic: &str) -> Option<i64> {
        let times = self.unordered_ms.lock().unwrap_or_else(PoisonError::into_inner);
        times.get(topic).copied()
    }

    /// Has the promises of a thread's tasks reported. Call it after their commit.
    pub(in crate::runtime) fn report_promises<'a>(&self, index: usize, tasks: impl Iterator<Item = &'a Task>) {
        let Some(progress) = self.progress().filter(|progress| !progress.markers.is_empty()) else {
            return;
        };
        let promises = tasks
            .flat_map(Task::promises)
            .filter(|(topic, _)| progress.markers.contains_key(*topic));
        let promises = promises.map(|(topic, promise)| (topic.clone(), promise)).collect();
        self.threads().entry(index).or_default().promises = promises;
        self.has_new_promises.store(true, SeqCst);
        self.tracker.wake();
    }

    pub(super) fn take_new_promises(&self) -> bool {
        self.has_new_promises.swap(false, SeqCst)
    }

    pub(super) fn promises_by_thread(&self, topic: &Arc<str>) -> Vec<Vec<Promise>> {
        let of_topic = |thread: &ThreadProgress| {
            let promises = thread.promises.iter().filter(|(own, _)| own == topic);
            promises.map(|(_, promise)| *promise).collect()
        };
        self.threads().values().map(of_topic).collect()
    }

    pub(super) fn set_finished(&self, application: Arc<str>, finished: Option<Finished>) {
        let mut all = self.finished.lock().unwrap_or_else(PoisonError::into_inner);
        all.insert(application, finished);
    }

    pub(super) fn finished(&self, application: &str) -> Option<Finished> {
        let all = self.finished.lock().unwrap_or_else(PoisonError::into_inner);
        all.get(application)?.clone()
    }

    pub(crate) fn observe_time(&self, time: i64, wall_ms: i64) {
        self.add_time(time, wall_ms);
        self.announce_time();
    }

    fn add_time(&self, time: i64, wall_ms: i64) {
        if time <= wall_ms || !self.defers_future_times.load(SeqCst) {
            self.max_seen_ms.fetch_max(time, SeqCst);
            return;
        }
        let mut times = self.future_times.lock().unwrap_or_else(PoisonError::into_inner);
        times.insert(time);
        // Keeping the highest is enough to release every record in the end.
        if times.len() > MAX_FUTURE_TIMES
            && let Some(&second) = times.iter().nth_back(1)
        {
            times.remove(&second);
        }
    }

    /// Lets the future times count that are due, or all if they are no longer deferred.
    pub(super) fn release_future_times(&self, defers: bool, wall_ms: i64) {
        self.defers_future_times.store(defers, SeqCst);
        let mut times = self.future_times.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(time) = times
            .extract_if(..=if defers { wall_ms } else { i64::MAX }, |_| true)
            .last()
        {
            self.max_seen_ms.fetch_max(time, SeqCst);
            self.announce_time();
        }
    }

    fn announce_time(&self) {
        let time = self.max_seen_ms();
        let take = |after_ms| (time > after_ms).then_some(i64::MAX);
        if self.awaited_after_ms.try_update(SeqCst, SeqCst, take).is_ok() {
            self.tracker.wake();
        }
    }

    pub(in crate::runtime) fn max_seen_ms(&self) -> i64 {
        self.max_seen_ms.load(SeqCst)
    }

    /// Returns whether a time after `known_ms` has been seen. If not, such a time will wake the tracker.
    pub(super) fn poll_time_after(&self, known_ms: i64) -> bool {
        self.awaited_after_ms.store(known_ms.max(self.max_seen_ms()), SeqCst);
        self.max_seen_ms() > known_ms
    }

    pub(super) fn take_lookup_request(&self) -> bool {
        self.needs_lookup.swap(false, SeqCst)
    }

    pub(in crate::runtime) fn get(&self) -> Arc<Horizons> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn publish(&self, horizons: Horizons) {
        let wakes = horizons.short_delay.is_some();
        *self.current.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(horizons);
        if wakes {
            self.wake_threads();
        }
    }

    /// Returns `None` until it is known which partitions need markers.
    pub(in crate::runtime) fn progress(&self) -> Option<Arc<Progress>> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn publish_progress(&self, progress: Progress) {
        *self.progress.lock().unwrap_or_else(PoisonError::into_inner) = Some(Arc::new(progress));
    }

    pub(super) fn wake_threads(&self) {
        self.threads()
            .values()
            .flat_map(|thread| &thread.waker)
            .for_each(|waker| waker.wake());
    }
}
