//! Limits the size of transactions while their size makes commits slow, as under a quota.
//!
//! When brokers throttle the producer, records accumulate in its buffer, and a commit must wait until they are all
//! sent. A large transaction would time out, and so would its retry. After a slow commit, transactions are therefore
//! limited to a *share*: a fifth of the records that were committed within the last transaction timeout. For example, if
//! the timeout is 10 s and 5,000 records were committed in the last 10 s, the limit is 1,000 records. Measuring over the
//! whole timeout averages out the bursts that a quota allows.
//!
//! The limit then grows by a fifth with each commit, and falls back to the share when a commit takes over two thirds
//! of the timeout. Faster growth would turn a burst into a delay that exceeds the timeout. After a timeout the limit is one
//! record, and doubles with each commit until it is back at the earlier share.
//!
//! Commits can also be slow whatever their size, and then a limit only costs throughput. This *latency* is the time that a
//! commit takes beyond what its records need at the highest rate so far. For example, if the brokers have taken 1,000
//! records a second and a commit of 500 takes 6 s, at least 5.5 s are latency. Latency counts neither as a part of a
//! commit nor of the timeout. If it explains most of a commit, the last reduction is undone and the limit grows quickly.

use std::{collections::VecDeque, time::Duration};

/// A share is the records of one transaction timeout divided by this.
const SHARE_DIVISOR: u64 = 5;
/// A transaction may exceed the previous one by that one's size divided by this.
const GROWTH_DIVISOR: u64 = 5;
/// Under latency, the limit grows until size accounts for the rest of the timeout divided by this.
const TARGET_DIVISOR: u32 = 4;
/// The highest factor by which the limit grows under latency.
const MAX_GROWTH: f64 = 4.0;
/// A commit is slow if it takes longer than the transaction timeout divided by this.
const SLOW_COMMIT_DIVISOR: u32 = 8;
/// The number of slow commits from which the latency is estimated.
const SLOW_COMMITS_KEPT: usize = 100;
/// The limit expires after this many transaction timeouts without a slow commit.
const EXPIRY_TIMEOUTS: u32 = 30;

#[derive(Clone, Copy)]
struct Commit {
    size: u64,
    /// Whether the transaction had one input record, and so could not have been smaller.
    is_minimal: bool,
    duration: Duration,
    is_slow: bool,
    ended: Duration,
}

/// Estimates the latency from the commits since the limit began, or since the last timeout.
#[derive(Default)]
struct Latency {
    /// The most records per second over a whole transaction timeout.
    rate: f64,
    /// For each slow commit: the records that may have delayed it and that a limit could have removed, and its duration.
    slow_commits: VecDeque<(u64, Duration)>,
}

impl Latency {
    /// A quota delays the request after the one that exceeded it, so the previous transaction counts too.
    fn add(&mut self, previous: Commit, commit: Commit) {
        let avoidable = |commit: Commit| match commit.is_minimal {
            true => 0,
            false => commit.size.saturating_sub(1),
        };
        self.slow_commits.truncate(SLOW_COMMITS_KEPT - 1);
        self.slow_commits
            .push_front((avoidable(previous) + avoidable(commit), commit.duration));
    }

    fn longest(&self) -> Duration {
        let unexplained = |&(records, duration): &(u64, Duration)| {
            let needed = Duration::try_from_secs_f64(records as f64 / self.rate);
            duration.saturating_sub(needed.unwrap_or(duration))
        };
        self.slow_commits.iter().map(unexplained).max().unwrap_or_default()
    }
}

/// The limit for one count of records.
#[derive(Default)]
struct Bound {
    /// The size of the open transaction.
    open: u64,
    /// The size of the transaction that is being committed.
    committing: u64,
    limit: Option<u64>,
    /// The commits within one transaction timeout before the last one. A timeout clears them.
    recent: VecDeque<Commit>,
    /// The records of `recent` before the last timeout. Size may have caused that, so smaller transactions grow slowly.
    before_timeout: u64,
    latency: Latency,
    /// The size to return to if latency explains a reduction, and the duration of a commit before that reduction.
    undo: Option<(u64, Duration)>,
}

impl Bound {
    fn is_reached(&self) -> bool {
        self.limit.is_some_and(|limit| self.open >= limit)
    }

    fn committed(&mut self, commit: Commit, timeout: Duration) {
        if self.limit.is_none() && commit.is_slow {
            // The earlier rate is void if a quota has just begun.
            *self = Self {
                open: self.open,
                limit: Some(1),
                ..Self::default()
            };
        }
        let previous = self.recent.back().copied();
        let is_expired = |old: &Commit| commit.ended.saturating_sub(old.ended) > timeout;
        self.recent.drain(..self.recent.partition_point(is_expired));
        self.recent.push_back(commit);
        let Some(limit) = self.limit else { return };
        let first = self.recent.front().unwrap_or(&commit);
        let span = (commit.ended.saturating_sub(first.ended) + first.duration).max(timeout);
        self.latency.rate = self.latency.rate.max(self.recent_records() as f64 / span.as_secs_f64());
        if let Some(previous) = previous.filter(|_| commit.is_slow) {
            self.latency.add(previous, commit);
        }
        self.limit = Some(self.next_limit(limit, previous.unwrap_or(commit), commit, timeout));
    }

    fn recent_records(&self) -> u64 {
        self.recent.iter().map(|commit| commit.size).sum()
    }

    fn next_limit(&mut self, limit: u64, previous: Commit, commit: Commit, timeout: Duration) -> u64 {
        let Commit { size, duration, .. } = commit;
        let share = (self.recent_records() / SHARE_DIVISOR).max(1);
        let latency = self.latency.longest();
        let rest = timeout.saturating_sub(latency);
        let tolerated = (latency + rest / 2).max(timeout * 2 / 3);
        // Two minimal transactions in a row measure the latency directly.
        if duration > tolerated || (commit.is_minimal && previous.duration > tolerated) {
            self.undo.get_or_insert((size.max(previous.size), duration));
            return share;
        }
        let is_explained = |duration| commit.is_slow && duration <= tolerated.min(2 * latency);
        let undone = self
            .undo
            .take_if(|(earlier, took)| *earlier <= size || is_explained(duration.max(*took)));
        let fast = if is_explained(duration) && size > self.before_timeout {
            let due_to_size = duration.max(previous.duration).saturating_sub(latency);
            (size as f64 * (rest / TARGET_DIVISOR).div_duration_f64(due_to_size).min(MAX_GROWTH)) as u64
        } else {
            (2 * size).min(self.before_timeout / SHARE_DIVISOR)
        };
        let gradual = size + size.div_ceil(GROWTH_DIVISOR);
        let restored = undone.map_or(0, |(size, _)| size);
        limit.max(share).max(gradual).max(fast).max(restored)
    }

    fn timed_out(&mut self) {
        if let Some(last) = self.recent.back() {
            // Half, so that timeouts end if size is their cause after all.
            self.undo = self.undo.or(last.is_slow.then_some((last.size / 2, last.duration)));
            self.before_timeout = self.recent_records();
        }
        self.recent.clear();
        self.latency = Latency::default();
        self.limit = Some(1);
    }
}

/// The limit for the transactions of one thread.
#[derive(Default)]
pub struct TransactionLimit {
    timeout: Duration,
    /// Input is limited too, because record caches defer its output until the commit.
    processed: Bound,
    sent: Bound,
    /// The producer's record count when the open transaction was last updated.
    total_sent: u64,
    /// The time of the first record of the open transaction.
    began: Option<Duration>,
    /// The time of the first record of the transaction that is being committed, and when its commit began.
    committing: Option<(Option<Duration>, Duration)>,
    expires_at: Option<Duration>,
    is_excused: bool,
}

impl TransactionLimit {
    pub fn new(timeout: Duration) -> Self {
        Self {
            timeout,
            ..Self::default()
        }
    }

    /// Adds work that began at `now`. `total_sent` counts all records that the thread has sent.
    pub fn add(&mut self, processed: u64, total_sent: u64, now: Duration) {
        self.processed.open += processed;
        self.sent.open += total_sent - std::mem::replace(&mut self.total_sent, total_sent);
        if self.processed.open + self.sent.open > 0 {
            self.began.get_or_insert(now);
        }
    }

    /// Returns how many more input records the open transaction may take, but at least one.
    pub fn room(&self) -> usize {
        let room = |limit: u64| limit.saturating_sub(self.processed.open).max(1).try_into().ok();
        self.processed.limit.and_then(room).unwrap_or(usize::MAX)
    }

    /// Returns whether the open transaction should be committed now.
    pub fn is_reached(&self) -> bool {
        self.processed.is_reached() || self.sent.is_reached()
    }

    /// Assigns further work to the next transaction.
    pub fn begin_commit(&mut self, total_sent: u64, now: Duration) {
        self.add(0, total_sent, now);
        self.committing = Some((self.began.take(), now));
        for bound in [&mut self.processed, &mut self.sent] {
            bound.committing = std::mem::take(&mut bound.open);
        }
    }

    pub fn committed(&mut self, now: Duration) {
        let is_excused = std::mem::take(&mut self.is_excused);
        let Some((_, since)) = self.committing.take().filter(|_| !is_excused) else {
            return;
        };
        let duration = now.saturating_sub(since);
        let is_slow = duration > self.timeout / SLOW_COMMIT_DIVISOR && self.sent.committing > 0;
        self.update_expiry(is_slow, now);
        let is_minimal = self.processed.committing == 1;
        for bound in [&mut self.processed, &mut self.sent] {
            let commit = Commit {
                size: bound.committing,
                is_minimal,
                duration,
                is_slow,
                ended: now,
            };
            bound.committed(commit, self.timeout);
        }
    }

    /// Ignores the duration of the commit or abort that ends next, because its size has not caused it.
    pub fn excuse(&mut self) {
        self.is_excused = true;
    }

    /// Forgets all uncommitted work.
    pub fn aborted(&mut self, total_sent: u64, now: Duration) {
        self.add(0, total_sent, now);
        let (began, sent) = match (self.committing.take(), self.began.take()) {
            (Some((began, _)), _) => (began, self.sent.committing),
            (None, began) => (began, self.sent.open),
        };
        let is_excused = std::mem::take(&mut self.is_excused);
        let is_slow = now.saturating_sub(began.unwrap_or(now)) > self.timeout / 2 && sent > 0 && !is_excused;
        self.update_expiry(is_slow, now);
        for bound in [&mut self.processed, &mut self.sent] {
            bound.open = 0;
            if is_slow {
                bound.timed_out();
            }
        }
    }

    fn update_expiry(&mut self, is_slow: bool, now: Duration) {
        if is_slow {
            let expires_at = now.saturating_add(self.timeout.saturating_mul(EXPIRY_TIMEOUTS));
            if self.expires_at.replace(expires_at).is_none() {
                tracing::info!(
                    "a commit was slow, as during a failover or under a quota; limiting the size of transactions for a while"
                );
            }
        } else if self.expires_at.take_if(|expires_at| *expires_at <= now).is_some() {
            (self.processed.limit, self.sent.limit) = (None, None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(10);
    const UNLIMITED_SIZE: u64 = 100_000;

    struct Thread {
        limit: TransactionLimit,
        /// The input that a transaction takes without a limit.
        available: u64,
        /// The records that each transaction sends before any input.
        markers: u64,
        sent: u64,
        now: Duration,
    }

    impl Thread {
        fn new() -> Self {
            Self {
                limit: TransactionLimit::new(TIMEOUT),
                available: UNLIMITED_SIZE,
                markers: 0,
                sent: 0,
                now: Duration::ZERO,
            }
        }

        /// Runs `count` transactions. Each commit takes `millis(size)` ms. Returns the sizes, with 0 for an abort.
        fn run(&mut self, count: usize, mut millis: impl FnMut(u64) -> u64) -> Vec<u64> {
            let transaction = |_| {
                self.sent += self.markers;
                self.limit.add(0, self.sent, self.now);
                let room = if self.limit.is_reached() { 1 } else { self.limit.room() };
                let size = self.available.min(room as u64);
                self.sent += size;
                self.limit.add(size, self.sent, self.now);
                self.limit.begin_commit(self.sent, self.now);
                let duration = Duration::from_millis(millis(size));
                self.now += duration.min(TIMEOUT);
                if duration > TIMEOUT {
                    self.limit.aborted(self.sent, self.now);
                    return 0;
                }
                self.limit.committed(self.now);
                size
            };
            (0..count).map(transaction).collect()
        }
    }

    #[test]
    fn fast_commits_are_never_limited() {
        assert_eq!(Thread::new().run(500, |_| 50), [UNLIMITED_SIZE; 500]);
    }

    #[test]
    fn a_throttled_thread_aborts_once_and_then_uses_its_quota() {
        let mut thread = Thread::new();
        let sizes = thread.run(2000, |size| 10 + size);
        assert_eq!(sizes.iter().filter(|size| **size == 0).count(), 1);
        assert!(sizes.iter().sum::<u64>() > thread.now.as_secs() * 950);
    }

    #[test]
    fn transaction_size_recovers_within_two_seconds_after_an_outage() {
        let mut thread = Thread::new();
        thread.run(1, |_| 60_000);
        assert_eq!(thread.run(100, |_| 20).last(), Some(&UNLIMITED_SIZE));
    }

    #[test]
    fn a_failed_connection_does_not_shrink_transactions() {
        for duration in [9_000, 60_000] {
            let mut thread = Thread::new();
            thread.limit.excuse();
            thread.run(1, |_| duration);
            assert_eq!(thread.run(5, |_| 20), [UNLIMITED_SIZE; 5]);
        }
    }

    #[test]
    fn latency_alone_does_not_shrink_transactions() {
        assert_eq!(Thread::new().run(100, |_| 4000), [UNLIMITED_SIZE; 100]);
    }

    #[test]
    fn transactions_grow_although_every_commit_is_slow() {
        for latency in [500, 1000, 2000, 4000] {
            let mut thread = Thread::new();
            thread.run(1, |_| 60_000);
            assert_eq!(
                thread.run(60, |_| latency).last(),
                Some(&UNLIMITED_SIZE),
                "{latency} ms"
            );
        }
    }

    #[test]
    fn transactions_double_after_an_outage_until_they_reach_the_earlier_rate() {
        let mut thread = Thread::new();
        thread.run(100, |_| 100);
        thread.run(3, |_| 60_000);
        assert_eq!(thread.run(18, |_| 2000).last(), Some(&UNLIMITED_SIZE));
    }

    /// Returns the commit durations under a quota of one record per millisecond. Like a broker, it averages the rate over
    /// eleven windows of a second, responds immediately, and delays the next request.
    fn broker_quota(latency: u64) -> impl FnMut(u64) -> u64 {
        let (mut now, mut delay, mut requests) = (0, 0, Vec::new());
        move |size| {
            let duration = latency + delay;
            now += duration;
            requests.retain(|(second, _)| now / 1000 - second < 11);
            requests.push((now / 1000, size));
            let total: u64 = requests.iter().map(|(_, size)| size).sum();
            delay = total.saturating_sub(10_000 + now % 1000);
            duration
        }
    }

    #[test]
    fn a_quota_that_allows_bursts_is_used_with_few_aborts_at_any_latency() {
        for latency in [10, 100, 500, 1000, 2000] {
            let mut thread = Thread::new();
            // The rate before the quota is far too high.
            thread.run(100, |_| 100);
            thread.run(1, |_| 60_000);
            let sizes = thread.run(2000, broker_quota(latency));
            let aborts = aborts(&sizes);
            let rate = sizes.iter().sum::<u64>() / (thread.now.as_secs() - 20);
            assert!(
                aborts <= 10 && rate > 900,
                "{latency} ms: {aborts} aborts, {rate} records/s"
            );
        }
    }

    /// Returns a seeded source of durations from `low` to `high` ms.
    fn random(seed: u64, low: u64, high: u64) -> impl FnMut() -> u64 {
        let mut state = seed;
        move || {
            state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
            let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            low + (mixed >> 32) % (high - low + 1)
        }
    }

    type Durations = Box<dyn FnMut() -> u64>;

    /// Returns commit durations that do not depend on size.
    fn latencies() -> Vec<(String, Durations)> {
        let mut all: Vec<(String, Durations)> = Vec::new();
        for cycle in [
            &[2000][..],
            &[4000],
            &[6000],
            &[9000],
            &[2000, 6000],
            &[6000, 6000, 2000],
            &[50, 9000],
        ] {
            let mut next = cycle.iter().cycle();
            all.push((format!("{cycle:?}"), Box::new(move || *next.next().unwrap())));
        }
        for seed in 0..30 {
            all.push((format!("seed {seed}"), Box::new(random(seed, 2000, 6000))));
        }
        all
    }

    /// Returns the records of these transactions as a percentage of those without a limit.
    fn percent(sizes: &[u64]) -> u64 {
        let committed = sizes.iter().filter(|size| **size > 0).count() as u64;
        100 * sizes.iter().sum::<u64>() / (committed * UNLIMITED_SIZE)
    }

    fn aborts(sizes: &[u64]) -> usize {
        sizes.iter().filter(|size| **size == 0).count()
    }

    #[test]
    fn latency_costs_less_than_half_of_the_throughput() {
        for (name, mut latency) in latencies() {
            let sizes = Thread::new().run(500, |_| latency());
            for backlog in [50, 100] {
                let percent = percent(&sizes[..backlog]);
                assert!(percent >= 50, "{name}: {percent} % in {backlog} commits");
            }
            assert!(percent(&sizes) >= 85, "{name}: {} %", percent(&sizes));
        }
    }

    #[test]
    fn commits_well_within_the_timeout_never_slow_down_even_a_short_backlog() {
        for seed in 0..30 {
            let mut latency = random(seed, 2000, 6000);
            assert_eq!(Thread::new().run(20, |_| latency()), [UNLIMITED_SIZE; 20], "{seed}");
        }
    }

    #[test]
    fn a_backlog_after_little_input_or_an_outage_is_not_held_back_by_latency() {
        for has_outage in [false, true] {
            for (name, mut latency) in latencies() {
                let mut thread = Thread::new();
                thread.available = 10;
                thread.run(100, |_| latency());
                thread.run(if has_outage { 3 } else { 0 }, |_| 60_000);
                thread.available = UNLIMITED_SIZE;
                let percent = percent(&thread.run(50, |_| latency()));
                assert!(percent >= 50, "{name}, {has_outage}: {percent} %");
            }
        }
    }

    #[test]
    fn markers_do_not_limit_the_input() {
        for (name, mut latency) in latencies() {
            let mut thread = Thread::new();
            (thread.available, thread.markers) = (0, 1_000_000);
            thread.run(10, |_| latency());
            thread.available = UNLIMITED_SIZE;
            let percent = percent(&thread.run(50, |_| latency()));
            assert!(percent >= 50, "{name}: {percent} %");
        }
    }

    #[test]
    fn timeouts_that_size_does_not_cause_do_not_stop_the_input() {
        for seed in 0..30 {
            let mut latency = random(seed, 2000, 10_500);
            let percent = percent(&Thread::new().run(500, |_| latency()));
            assert!(percent >= 20, "seed {seed}: {percent} %");
        }
    }

    #[test]
    fn latency_and_size_together_keep_commits_within_the_timeout() {
        for (low, high) in [
            (0, 500),
            (2000, 2000),
            (4000, 4000),
            (6000, 6000),
            (1000, 3000),
            (2000, 6000),
        ] {
            for seed in 0..5 {
                let (mut thread, mut latency) = (Thread::new(), random(seed, low, high));
                let sizes = thread.run(1000, |size| latency() + size);
                // The rate of the largest transactions that never time out.
                let best = 1000 * (10_000 - high) / (10_000 - high + (low + high) / 2);
                let (aborts, rate) = (aborts(&sizes), sizes.iter().sum::<u64>() / thread.now.as_secs());
                assert!(
                    aborts <= 20 && 4 * rate >= best,
                    "{low} to {high} ms, seed {seed}: {aborts} aborts, {rate} of {best} records/s"
                );
            }
        }
    }

    #[test]
    fn the_limit_follows_a_change_of_the_cause() {
        for seed in 0..10 {
            let (mut thread, mut latency) = (Thread::new(), random(seed, 2000, 6000));
            let mut length = random(seed, 100, 300);
            for _ in 0..3 {
                let percent = percent(&thread.run(length() as usize, |_| latency()));
                assert!(percent >= 50, "seed {seed}: {percent} %");
                for is_proportional in [true, false] {
                    let (began, mut quota) = (thread.now, broker_quota(100));
                    let sizes = thread.run(length() as usize, |size| match is_proportional {
                        true => 10 + size,
                        false => quota(size),
                    });
                    let (aborts, rate) = (
                        aborts(&sizes),
                        sizes.iter().sum::<u64>() / (thread.now - began).as_secs(),
                    );
                    assert!(
                        aborts * 8 <= sizes.len() && rate > 750,
                        "seed {seed}: {aborts} aborts, {rate} records/s"
                    );
                }
            }
        }
    }

    #[test]
    fn few_transactions_abort_while_a_quota_tightens_ten_thousandfold() {
        let (mut thread, mut micros_per_record) = (Thread::new(), 10);
        let sizes = thread.run(100, |size| {
            micros_per_record += micros_per_record / 10;
            10 + size * micros_per_record / 1000
        });
        assert!(aborts(&sizes) <= 5, "{sizes:?}");
    }
}
