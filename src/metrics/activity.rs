//! Divides the wall time of a stream thread among its activities.
//!
//! The thread reports each change of activity, a few times per step of its loop. A reader adds the time since the last
//! change, so the totals also advance while the thread sleeps or is stuck in a function.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use super::registry::lock;

/// What a stream thread does, or what it waits for. If its tasks wait for different things, the greatest counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Activity {
    #[default]
    Processing,
    Committing,
    Input,
    Other,
    Order,
    Calls,
    Producer,
    Disk,
}

/// The label of each [`Activity`], in the same order.
const NAMES: [&str; 8] = [
    "processing",
    "committing",
    "input",
    "other",
    "order",
    "calls",
    "producer",
    "disk",
];

type ReadClock = Box<dyn Fn() -> Duration + Send>;

/// The time that a stream thread and its predecessors have spent on each activity. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct ThreadTime(Arc<Mutex<Account>>);
millstream_dsl::internal::opaque_debug!(ThreadTime);

#[derive(Default)]
struct Account {
    /// `None` unless the thread is running.
    clock: Option<ReadClock>,
    current: Activity,
    counted_until: Duration,
    totals: [Duration; NAMES.len()],
}

impl Account {
    /// A reader may have counted beyond `at` since the thread read its clock. That time stays where it is, because a
    /// counter that falls looks like a restart.
    fn count_until(&mut self, at: Duration) {
        self.totals[self.current as usize] += at.saturating_sub(self.counted_until);
        self.counted_until = self.counted_until.max(at);
    }
}

impl ThreadTime {
    pub(crate) fn start(&self, at: Duration, clock: impl Fn() -> Duration + Send + 'static) {
        let mut account = lock(&self.0);
        account.clock = Some(Box::new(clock));
        (account.current, account.counted_until) = (Activity::Other, at);
    }

    pub(super) fn stop(&self) {
        lock(&self.0).clock = None;
    }

    #[cfg(feature = "http")]
    pub(super) fn is_running(&self) -> bool {
        lock(&self.0).clock.is_some()
    }

    /// Begins an activity, and returns the one that ends.
    pub(crate) fn begin(&self, activity: Activity, at: Duration) -> Activity {
        let mut account = lock(&self.0);
        account.count_until(at);
        std::mem::replace(&mut account.current, activity)
    }

    /// Returns the seconds of each activity until now.
    pub(super) fn seconds(&self) -> Vec<(&'static str, f64)> {
        let mut account = lock(&self.0);
        if let Some(now) = account.clock.as_ref().map(|clock| clock()) {
            account.count_until(now);
        }
        let seconds = account.totals.map(|total| total.as_secs_f64());
        NAMES.into_iter().zip(seconds).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

    use super::*;

    #[test]
    fn totals_add_up_to_the_running_time_and_never_fall() {
        let (time, now, at) = (ThreadTime::default(), Arc::new(AtomicU64::new(0)), Duration::from_secs);
        let read_at = |second| {
            now.store(second, Relaxed);
            Vec::from_iter(time.seconds().into_iter().filter(|(_, seconds)| *seconds > 0.0))
        };
        let clock = now.clone();
        time.start(at(10), move || at(clock.load(Relaxed)));
        time.begin(Activity::Processing, at(10));
        assert_eq!(read_at(15), [("processing", 5.0)]);
        time.begin(Activity::Disk, at(14));
        assert_eq!(read_at(17), [("processing", 5.0), ("disk", 2.0)]);
        time.stop();
        assert_eq!(read_at(99), [("processing", 5.0), ("disk", 2.0)]);
    }
}
