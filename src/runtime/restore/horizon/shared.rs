//! Passes event times from the stream threads to the `HorizonTracker`, and horizons back.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicI64, Ordering::SeqCst},
    },
};

use crate::{
    clock::Now,
    cluster::Waker,
    error::Result,
    task::{
        Task,
        order::{Horizon, IdleCheck},
    },
};

const MAX_FUTURE_TIMES: usize = 4_096;

/// The current horizons. Each source partition is covered by exactly one of them.
#[derive(Default)]
pub(in crate::runtime) struct Horizons {
    pub(super) common: Horizon,
    /// One horizon for each topic that is sorted, or that a source connector writes.
    pub(super) by_topic: Vec<Horizon>,
    pub(super) check: IdleCheck,
    /// See [`MaxDelay::is_short`](super::max_delay::MaxDelay::is_short).
    pub(in crate::runtime) has_short_delay: bool,
}

impl Horizons {
    /// See [`Task::follow`].
    pub(in crate::runtime) fn apply(
        &self,
        task: &mut Task,
        shared: &SharedHorizon,
        buffer: usize,
        now: Now,
    ) -> Result<bool> {
        if task.check_idleness(&self.check, now.elapsed) {
            shared.request_lookup(self.has_short_delay);
        }
        let mut is_ready = false;
        for horizon in &self.by_topic {
            if task.partitions().any(|partition| horizon.ends.contains_key(partition)) {
                is_ready |= task.follow(horizon, buffer, now)?;
            }
        }
        Ok(task.follow(&self.common, buffer, now)? || is_ready)
    }
}

pub(crate) struct SharedHorizon {
    max_seen_ms: AtomicI64,
    /// Whether a time that is ahead of the wall clock is kept in `future_times` until it is due.
    defers_future_times: AtomicBool,
    future_times: Mutex<BTreeSet<i64>>,
    current: Mutex<Arc<Horizons>>,
    tracker: Arc<dyn Waker>,
    /// Whether the next new time wakes the tracker.
    is_awaited: AtomicBool,
    /// Whether a task needs newer end offsets to find out if a partition is idle.
    needs_lookup: AtomicBool,
    /// The stream threads, by index.
    threads: Mutex<BTreeMap<usize, Arc<dyn Waker>>>,
}

impl SharedHorizon {
    pub(in crate::runtime) fn new(tracker: Arc<dyn Waker>) -> Self {
        Self {
            max_seen_ms: AtomicI64::new(-1),
            defers_future_times: AtomicBool::new(true),
            future_times: Mutex::default(),
            current: Mutex::default(),
            tracker,
            is_awaited: AtomicBool::new(false),
            needs_lookup: AtomicBool::new(false),
            threads: Mutex::default(),
        }
    }

    pub(in crate::runtime) fn add_thread(&self, index: usize, waker: Arc<dyn Waker>) {
        self.threads
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(index, waker);
    }

    pub(in crate::runtime) fn observe_time(&self, time: i64, wall_ms: i64) {
        if time <= wall_ms || !self.defers_future_times.load(SeqCst) {
            return self.advance_to(time);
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
            self.advance_to(time);
        }
    }

    fn advance_to(&self, time: i64) {
        if self.max_seen_ms.fetch_max(time, SeqCst) < time && self.is_awaited.swap(false, SeqCst) {
            self.tracker.wake();
        }
    }

    pub(in crate::runtime) fn max_seen_ms(&self) -> i64 {
        self.max_seen_ms.load(SeqCst)
    }

    /// Returns whether a time after `known_ms` has been seen. If not, such a time will wake the tracker.
    pub(super) fn poll_time_after(&self, known_ms: i64) -> bool {
        self.is_awaited.store(true, SeqCst);
        self.max_seen_ms() > known_ms
    }

    fn request_lookup(&self, is_urgent: bool) {
        if !self.needs_lookup.swap(true, SeqCst) && is_urgent {
            self.tracker.wake();
        }
    }

    pub(super) fn take_lookup_request(&self) -> bool {
        self.needs_lookup.swap(false, SeqCst)
    }

    pub(in crate::runtime) fn get(&self) -> Arc<Horizons> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn publish(&self, horizons: Horizons) {
        let wakes = horizons.has_short_delay;
        *self.current.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(horizons);
        if wakes {
            let threads = self.threads.lock().unwrap_or_else(PoisonError::into_inner);
            threads.values().for_each(|thread| thread.wake());
        }
    }
}
