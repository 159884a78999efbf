//! The status of each source split and sink partition that runs in this instance.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    Source,
    Sink,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Activity {
    /// It looks up where to resume, or connects for the first time.
    #[default]
    Starting,
    Running,
    /// A source has reached its `max_lag`.
    Paused,
    /// It has made no progress since the last error.
    Retrying,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StatusKey {
    pub(crate) role: Role,
    pub(crate) name: String,
    /// The split, or the partition number.
    pub(crate) part: String,
}

/// The counts begin when the split or partition moves to this instance.
#[derive(Clone, Debug, Default)]
pub(crate) struct Status {
    pub(crate) topic: String,
    /// What the adapter connects to.
    pub(crate) description: String,
    pub(crate) activity: Activity,
    pub(crate) last_error: Option<String>,
    pub(crate) errors: u64,
    /// The records that were committed to the topic, or written to the target.
    pub(crate) records: u64,
    /// The dead letters of a source, or the records that a sink's production handler has skipped.
    pub(crate) rejected: u64,
    /// The redelivered messages that were dropped.
    pub(crate) duplicates: u64,
    /// The messages that wait in the source's system, or the offsets that the sink has yet to publish.
    pub(crate) lag: Option<u64>,
    /// When it started, last moved records or found that there were none, on the instance's monotonic clock.
    pub(crate) progress_at: Duration,
    /// Every message that the split had at this wall-clock time is committed.
    pub(crate) caught_up_ms: Option<i64>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Statuses(Arc<Mutex<BTreeMap<StatusKey, Status>>>);

impl Statuses {
    pub(crate) fn lock(&self) -> MutexGuard<'_, BTreeMap<StatusKey, Status>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn register(&self, key: StatusKey, topic: &str, description: &str, now: Duration) -> StatusEntry {
        let mut all = self.lock();
        let status = all.entry(key.clone()).or_default();
        (status.topic, status.description, status.progress_at) = (topic.to_owned(), description.to_owned(), now);
        StatusEntry { all: self.clone(), key }
    }
}

/// Updates one status, and removes it when dropped.
pub(crate) struct StatusEntry {
    all: Statuses,
    pub(crate) key: StatusKey,
}

impl StatusEntry {
    pub(crate) fn update(&self, change: impl FnOnce(&mut Status)) {
        if let Some(status) = self.all.lock().get_mut(&self.key) {
            change(status);
        }
    }

    /// Like `update`, after progress.
    pub(crate) fn advance(&self, now: Duration, change: impl FnOnce(&mut Status)) {
        self.update(|status| {
            (status.activity, status.progress_at) = (Activity::Running, now);
            change(status);
        });
    }
}

impl Drop for StatusEntry {
    fn drop(&mut self) {
        self.all.lock().remove(&self.key);
    }
}
