//! The status of each sink partition and each source *split* (independently read part) that runs in this instance.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    Source,
    Sink,
}

impl Role {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Source => "source",
            Self::Sink => "sink",
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Activity {
    /// The split or partition is looking up where to resume, or connecting for the first time.
    #[default]
    Starting,
    Running,
    /// A source has reached its `max_lag`.
    Paused,
    /// There has been no progress since the last error.
    Retrying,
}

impl Activity {
    pub(crate) const ALL: [Self; 4] = [Self::Starting, Self::Running, Self::Paused, Self::Retrying];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Retrying => "retrying",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StatusKey {
    pub(crate) role: Role,
    pub(crate) name: String,
    /// The split name of a source, or the partition number of a sink.
    pub(crate) part: String,
}

impl StatusKey {
    pub(crate) fn new(role: Role, name: &str, part: impl ToString) -> Self {
        let (name, part) = (name.to_owned(), part.to_string());
        Self { role, name, part }
    }
}

impl fmt::Display for StatusKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unit = if self.role == Role::Source {
            "split"
        } else {
            "partition"
        };
        write!(f, "{unit} {} of the {} {}", self.part, self.role.name(), self.name)
    }
}

/// The status of one split or partition. Its counters start when it moves to this instance.
#[derive(Clone, Debug, Default)]
pub(crate) struct Status {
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
    /// The number of messages waiting in the source's external system, or of offsets that the sink has yet to publish.
    pub(crate) lag: Option<u64>,
    /// The time of the last progress on the instance's monotonic clock. Starting, copying records, finding none and
    /// pausing all count as progress.
    pub(crate) progress_at: Duration,
    /// All messages that the split had at this wall-clock time are committed to the topic.
    pub(crate) caught_up_ms: Option<i64>,
    /// The watermark: all messages of the split up to this event time are committed to the topic.
    pub(crate) complete_to_ms: Option<i64>,
}

/// The split whose event time is lowest, and so holds back its whole source. It may run on another instance.
#[derive(Debug)]
pub(crate) struct SlowestSplit {
    pub(crate) key: StatusKey,
    /// When the split's event time last advanced, on this instance's monotonic clock.
    pub(crate) since: Duration,
}

/// The statuses of all local splits and partitions. Clones share the same data.
#[derive(Clone, Debug, Default)]
pub(crate) struct Statuses {
    local: Arc<Mutex<BTreeMap<StatusKey, Status>>>,
    /// The slowest split of each source, by source name.
    slowest: Arc<Mutex<BTreeMap<String, SlowestSplit>>>,
}

impl Statuses {
    pub(crate) fn lock(&self) -> MutexGuard<'_, BTreeMap<StatusKey, Status>> {
        self.local.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set_slowest(&self, split: SlowestSplit) {
        let mut all = self.slowest.lock().unwrap_or_else(PoisonError::into_inner);
        all.insert(split.key.name.clone(), split);
    }

    /// Returns the duration and a description of the longest stall above `threshold`. A local split or partition
    /// without progress is preferred over a split that only holds back event time, because the local error is known.
    pub(crate) fn stall(&self, now: Duration, threshold: Duration) -> Option<(Duration, String)> {
        let lasting = |since: Duration| Some(now.saturating_sub(since)).filter(|lasting| *lasting > threshold);
        let local = self.lock();
        let local_stalls = local.iter().filter_map(|(key, status)| {
            let lasting = lasting(status.progress_at)?;
            let error = status
                .last_error
                .iter()
                .filter(|_| status.activity == Activity::Retrying);
            let (system, cause): (_, String) = (&status.description, error.map(|e| format!(": {e}")).collect());
            let text = format!(
                "{key} ({system}) has made no progress for {} s{cause}",
                lasting.as_secs()
            );
            Some((lasting, text))
        });
        let slowest = self.slowest.lock().unwrap_or_else(PoisonError::into_inner);
        let event_time_stalls = slowest.values().filter_map(|SlowestSplit { key, since }| {
            let lasting = lasting(*since)?;
            Some((
                lasting,
                format!("{key} has held back event time for {} s", lasting.as_secs()),
            ))
        });
        local_stalls.max().or_else(|| event_time_stalls.max())
    }

    pub(crate) fn register(&self, key: StatusKey, description: &str, now: Duration) -> StatusEntry {
        let mut all = self.lock();
        let status = all.entry(key.clone()).or_default();
        (status.description, status.progress_at) = (description.to_owned(), now);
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

    /// Like `update`, but also records progress and logs a recovery.
    pub(crate) fn advance(&self, now: Duration, change: impl FnOnce(&mut Status)) {
        let mut has_recovered = false;
        self.update(|status| {
            has_recovered = status.activity == Activity::Retrying;
            (status.activity, status.progress_at) = (Activity::Running, now);
            change(status);
        });
        if has_recovered {
            tracing::info!(
                name = self.key.name,
                part = self.key.part,
                "a source or sink has recovered"
            );
        }
    }
}

impl Drop for StatusEntry {
    fn drop(&mut self) {
        self.all.lock().remove(&self.key);
    }
}
