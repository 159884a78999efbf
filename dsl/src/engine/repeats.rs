//! Combines identical warnings from many tasks or partitions into one log line with a count.
//!
//! The threads of an instance or a replay share one [`Repeats`]. Other threads, such as that of the test driver, log immediately.
use std::{
    cell::RefCell,
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use super::calls::lock;

/// How long a new warning is delayed to collect the same warning from other tasks.
const COLLECTION_DELAY: Duration = Duration::from_secs(2);
/// The interval at which a warning is logged while its cause lasts.
const INTERVAL: Duration = Duration::from_secs(60);

thread_local! {
    static CURRENT: RefCell<Option<Repeats>> = const { RefCell::new(None) };
}

/// The recent warnings of an instance, by message.
#[derive(Clone, Default)]
pub struct Repeats(Arc<Mutex<BTreeMap<String, PendingWarning>>>);
millstream_record::opaque_debug!(Repeats);

#[derive(Default)]
struct PendingWarning {
    count: u64,
    first_location: String,
    due: Option<Duration>,
}

/// Warns about one occurrence. `message` must be the same for all partitions; `location` says where this one occurred.
pub fn warn(message: &str, location: String) {
    warn_times(1, message, location);
}

/// Like [`warn`], for several occurrences.
pub fn warn_times(count: u64, message: &str, location: String) {
    let Some(repeats) = Repeats::current() else {
        return log(message, count, &location);
    };
    let mut all = lock(&repeats.0);
    let pending = all.entry(message.to_owned()).or_default();
    if pending.count == 0 {
        pending.first_location = location;
    }
    pending.count += count;
}

fn log(message: &str, count: u64, first: &str) {
    tracing::warn!(count, first, "{message}");
}

impl Repeats {
    /// Returns the `Repeats` that was installed on the current thread, if any.
    pub fn current() -> Option<Self> {
        CURRENT.with_borrow(Clone::clone)
    }

    /// Collects the warnings of this thread from now on.
    pub fn install(&self) {
        CURRENT.set(Some(self.clone()));
    }

    /// Collects the warnings of this thread while `f` runs, and then logs all that were collected.
    pub fn collect<T>(&self, f: impl FnOnce() -> T) -> T {
        struct Restore(Option<Repeats>);
        impl Drop for Restore {
            fn drop(&mut self) {
                if let Some(collected) = CURRENT.replace(self.0.take()) {
                    collected.log_due(Duration::MAX);
                }
            }
        }
        let _restore = Restore(CURRENT.replace(Some(self.clone())));
        f()
    }

    /// Logs the warnings that are due. `Duration::MAX` logs all.
    pub fn log_due(&self, now: Duration) {
        lock(&self.0).retain(|message, pending| {
            if now < *pending.due.get_or_insert(now.saturating_add(COLLECTION_DELAY)) {
                return true;
            }
            let count = std::mem::take(&mut pending.count);
            if count > 0 {
                log(message, count, &pending.first_location);
            }
            pending.due = Some(now.saturating_add(INTERVAL));
            count > 0
        });
    }
}
