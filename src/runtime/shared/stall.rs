//! Detects stalled stream threads.
//!
//! A blocked thread cannot report its own stall. Each thread therefore records when it last had no uncommitted work,
//! and other threads check that time.

use std::{
    fmt,
    sync::{
        Arc, Mutex, PoisonError, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use crate::{
    cluster::UnreadablePartition,
    connect::status::Statuses,
    dsl::{internal::CallPlace, topology::Topology},
    metrics::{BlockedTask, counters::Metrics},
};

/// Any wait that lasts longer than this counts as a stall. For uncommitted work, the commit interval is added.
const STALL_THRESHOLD: Duration = Duration::from_secs(30);

/// A stall: the instance cannot commit its work or read a partition, its async calls do not run, or a source or sink makes no progress. The instance may
/// still be `Running`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stall {
    /// The time since the last commit, or since the last read from the partition.
    pub lasting: Duration,
    /// A phrase that describes what the instance is waiting for.
    pub waits_for: &'static str,
    /// The partitions that cannot be read, the longest failure first.
    pub unreadable: Vec<UnreadablePartition>,
    /// The tasks that wait for a stalled upstream task of an ordered repartition topic, the longest wait first.
    pub holdups: Vec<BlockedTask>,
    /// Describes the source or sink that has made no progress.
    connector: Option<String>,
    /// Where a function of the topology is blocked.
    call: Option<String>,
}

const PARTITION: &str = "a partition to become readable";
const WRITER: &str = "the slowest input of an ordered topology";
const CONNECTOR: &str = "a source or sink";
const RUNTIME: &str = "the tokio runtime that started the application to run its async calls";
const DISK: &str = "flushes or compactions of its stores";

impl Stall {
    fn new(lasting: Duration, waits_for: &'static str) -> Self {
        Self {
            lasting,
            waits_for,
            unreadable: Vec::new(),
            holdups: Vec::new(),
            connector: None,
            call: None,
        }
    }

    /// Returns the instance's stall, if any. Combines `commits`, a stream thread's stall, with the causes in `metrics`.
    pub(crate) fn of_instance(commits: Option<Self>, metrics: &Metrics, now: Duration) -> Option<Self> {
        let stall = Self::combine(commits, metrics.unreadable());
        // This comes before the blocked tasks, which may be waiting for the calls.
        let stall = stall.or_else(|| Self::after(metrics.registry.calls.get()?.unresponsive_for(), RUNTIME));
        let stall = Self::with_blocked_tasks(stall, metrics.blocked_tasks());
        let stall = stall.or_else(|| Self::after(metrics.longest_pause(), DISK));
        Self::with_connectors(stall, &metrics.registry.connectors, now)
    }

    /// Combines stalled commits, if there are any, with the partitions that have been unreadable for too long.
    fn combine(commits: Option<Self>, mut unreadable: Vec<UnreadablePartition>) -> Option<Self> {
        unreadable.retain(|partition| partition.lasting > STALL_THRESHOLD);
        unreadable.sort_by_key(|partition| std::cmp::Reverse(partition.lasting));
        let stall = commits.or_else(|| Some(Self::new(unreadable.first()?.lasting, PARTITION)))?;
        Some(Self { unreadable, ..stall })
    }

    /// Adds to `other` the tasks that have waited too long for an upstream task of an ordered repartition topic.
    fn with_blocked_tasks(other: Option<Self>, mut blocked: Vec<BlockedTask>) -> Option<Self> {
        blocked.retain(|wait| wait.lasting.saturating_sub(wait.expected) > STALL_THRESHOLD);
        blocked.sort_by_key(|wait| std::cmp::Reverse(wait.lasting));
        let mut stall = other.or_else(|| Some(Self::new(blocked.first()?.lasting, WRITER)))?;
        stall.holdups = blocked;
        Some(stall)
    }

    /// Returns a stall if a task has waited for too long.
    fn after(lasting: Duration, waits_for: &'static str) -> Option<Self> {
        (lasting > STALL_THRESHOLD).then(|| Self::new(lasting, waits_for))
    }

    /// Adds a source or sink without progress.
    fn with_connectors(other: Option<Self>, statuses: &Statuses, now: Duration) -> Option<Self> {
        let Some((lasting, text)) = statuses.stall(now, STALL_THRESHOLD) else {
            return other;
        };
        let mut stall = other.unwrap_or(Self::new(lasting, CONNECTOR));
        stall.connector = Some(text);
        Some(stall)
    }

    /// Returns whether the cause is in another task, which may be on another instance.
    #[cfg(feature = "http")]
    pub(crate) fn is_caused_upstream(&self) -> bool {
        self.waits_for == WRITER && self.connector.is_none()
    }

    pub(crate) fn blocks_commits(&self) -> bool {
        ![PARTITION, WRITER, DISK, RUNTIME, CONNECTOR].contains(&self.waits_for)
    }
}

impl fmt::Display for Stall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(connector) = &self.connector {
            write!(f, "{connector}{}", if self.waits_for == CONNECTOR { "" } else { "; " })?;
        }
        if [DISK, RUNTIME].contains(&self.waits_for) {
            return write!(
                f,
                "a task has waited {} s for {}",
                self.lasting.as_secs(),
                self.waits_for
            );
        }
        if let Some(longest) = self.holdups.first() {
            write!(f, "{longest}{}", if self.waits_for == WRITER { "" } else { "; " })?;
        }
        if self.blocks_commits() {
            let (seconds, what) = (self.lasting.as_secs(), self.waits_for);
            let separator = if self.unreadable.is_empty() { "" } else { "; " };
            let call = self
                .call
                .as_ref()
                .map(|call| format!(", in {call}"))
                .unwrap_or_default();
            write!(
                f,
                "nothing has been committed for {seconds} s, waiting for {what}{call}{separator}"
            )?;
        }
        let Some(longest) = self.unreadable.first() else {
            return Ok(());
        };
        let (topic, partition) = (&longest.partition.topic, longest.partition.partition);
        let seconds = longest.lasting.as_secs();
        write!(f, "partition {topic}-{partition} could not be read for {seconds} s")?;
        if self.unreadable.len() > 1 {
            write!(f, " ({} partitions are unreadable)", self.unreadable.len())?;
        }
        write!(f, ": {}", longest.last_error)
    }
}

/// The progress of one stream thread.
#[derive(Debug)]
pub(crate) struct ThreadProgress {
    /// When the thread last had no uncommitted work, in monotonic milliseconds, or `u64::MAX` before it has started.
    clean_ms: AtomicU64,
    /// When the thread last ran its own loop instead of a user function. The unit and initial value are as above.
    responded_ms: AtomicU64,
    waits_for: Mutex<&'static str>,
    tasks: Mutex<Vec<(Weak<CallPlace>, Topology)>>,
}

/// The default reason for a stall.
const USER_CODE: &str = "a function of the topology to return";

impl Default for ThreadProgress {
    fn default() -> Self {
        Self {
            clean_ms: AtomicU64::new(u64::MAX),
            responded_ms: AtomicU64::new(u64::MAX),
            waits_for: Mutex::new(USER_CODE),
            tasks: Mutex::default(),
        }
    }
}

impl ThreadProgress {
    pub(crate) fn mark_responsive(&self, now: Duration) {
        self.responded_ms.store(millis(now), Relaxed);
    }

    /// Returns whether the thread has stopped running its loop. A thread that waits for brokers keeps running its loop,
    /// so a stuck thread is blocked in other code, and the process needs a restart.
    pub(crate) fn is_stuck(&self, now: Duration, commit_interval: Duration) -> bool {
        now.saturating_sub(Duration::from_millis(self.responded_ms.load(Relaxed))) > commit_interval + STALL_THRESHOLD
    }

    pub(crate) fn mark_progress(&self, now: Duration) {
        self.clean_ms.store(millis(now), Relaxed);
        self.set_wait_reason(USER_CODE);
    }

    pub(crate) fn set_wait_reason(&self, what: &'static str) {
        *self.waits_for.lock().unwrap_or_else(PoisonError::into_inner) = what;
    }

    pub(crate) fn stall(&self, now: Duration, commit_interval: Duration) -> Option<Stall> {
        let lasting = now.saturating_sub(Duration::from_millis(self.clean_ms.load(Relaxed)));
        // A thread can block some time after its last commit, so it need not be stuck yet.
        let responded = Duration::from_millis(self.responded_ms.load(Relaxed));
        let waits_for = || match now.saturating_sub(responded) > STALL_THRESHOLD / 2 {
            true => USER_CODE,
            false => *self.waits_for.lock().unwrap_or_else(PoisonError::into_inner),
        };
        let stall = (lasting > commit_interval + STALL_THRESHOLD).then(|| Stall::new(lasting, waits_for()))?;
        let call = (stall.waits_for == USER_CODE).then(|| self.current_call()).flatten();
        Some(Stall { call, ..stall })
    }

    /// Adds a task of the thread, until it is dropped.
    pub(crate) fn watch(&self, task: &Arc<CallPlace>, topology: &Topology) {
        let mut tasks = self.tasks.lock().unwrap_or_else(PoisonError::into_inner);
        tasks.retain(|(task, _)| task.strong_count() > 0);
        tasks.push((Arc::downgrade(task), topology.clone()));
    }

    fn current_call(&self) -> Option<String> {
        let tasks = self.tasks.lock().unwrap_or_else(PoisonError::into_inner);
        (tasks.iter()).find_map(|(task, topology)| topology.plan().describe_call(&*task.upgrade()?))
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreadable_partitions_stall_without_blocking_commits() {
        let unreadable = |partition, seconds| {
            let (failures, since) = (
                crate::cluster::internal::ReadFailures::default(),
                std::time::Instant::now(),
            );
            let now = since + Duration::from_secs(seconds);
            let partition = crate::cluster::TopicPartition::new("orders", partition);
            failures.failed(&partition, "no leader", since, now);
            failures.unreadable(now).remove(0)
        };
        assert_eq!(Stall::combine(None, vec![unreadable(0, 20)]), None);
        let stall = Stall::combine(None, vec![unreadable(0, 20), unreadable(1, 40), unreadable(2, 50)]).unwrap();
        let expected = "partition orders-2 could not be read for 50 s (2 partitions are unreadable): no leader";
        assert_eq!((&*stall.to_string(), stall.blocks_commits()), (expected, false));
        let progress = ThreadProgress::default();
        progress.mark_progress(Duration::ZERO);
        let both = Stall::combine(progress.stall(STALL_THRESHOLD * 2, Duration::ZERO), stall.unreadable).unwrap();
        assert!(both.blocks_commits() && both.to_string().ends_with(&format!("{USER_CODE}; {expected}")));
    }

    #[test]
    fn stall_message_names_the_upstream_task_and_commits_are_not_blocked() {
        let wait = |seconds| {
            let mut wait = BlockedTask::default();
            wait.task = "1_0".into();
            wait.topic = "t".into();
            wait.writer = Some("0_3".into());
            wait.awaited = crate::task::order::Awaited::Task;
            wait.records = 7;
            wait.lasting = Duration::from_secs(seconds);
            wait
        };
        assert_eq!(Stall::with_blocked_tasks(None, vec![wait(20)]), None);
        let stall = Stall::with_blocked_tasks(None, vec![wait(40)]).unwrap();
        assert!(
            stall
                .to_string()
                .starts_with("task 1_0 holds 7 records and has waited 40 s for task 0_3")
        );
        assert!(!stall.blocks_commits());
    }

    #[test]
    fn long_pause_for_the_disk_is_a_stall_that_does_not_block_commits() {
        assert_eq!(Stall::after(Duration::from_secs(20), DISK), None);
        let stall = Stall::after(Duration::from_secs(40), DISK).unwrap();
        assert_eq!(stall.to_string(), format!("a task has waited 40 s for {DISK}"));
        assert!(!stall.blocks_commits());
    }

    #[test]
    fn uncommitted_work_is_a_stall_with_a_reason() {
        let (progress, interval) = (ThreadProgress::default(), Duration::from_secs(5));
        let at = Duration::from_secs;
        assert_eq!(progress.stall(at(99), interval), None, "not begun");
        progress.mark_progress(at(100));
        progress.set_wait_reason("somebody");
        assert_eq!(progress.stall(at(135), interval), None);
        let stall = progress.stall(at(140), interval).unwrap();
        assert_eq!(
            stall.to_string(),
            "nothing has been committed for 40 s, waiting for somebody"
        );
        progress.mark_progress(at(141));
        assert_eq!(progress.stall(at(142), interval), None);
        assert_eq!(progress.stall(at(200), interval).unwrap().waits_for, USER_CODE);
    }
}
