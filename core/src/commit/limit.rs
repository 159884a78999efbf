//! Limits the size of transactions while brokers accept output more slowly than it is produced, as under a quota.
//!
//! When brokers throttle the producer, records accumulate in its buffer, and a commit must wait until they are all
//! sent. A large transaction would time out, and so would its retry. After a slow commit, each transaction is therefore
//! limited to a fifth of the records that were committed within the last transaction timeout. For example, if the
//! timeout is 10 s and 5,000 records were committed in the last 10 s, the limit is 1,000 records. Measuring over the
//! whole timeout averages out the bursts that a quota allows.
//!
//! Commits can also be slow because of latency, and then few of them fit into a timeout. So a transaction may always be
//! a fifth larger than the previous one, unless that commit took over half the timeout. Faster growth would turn a burst
//! into a delay that exceeds the timeout. After an abort the limit can fall to one record, so it doubles with each commit
//! until it is back at the rate that the brokers sustained before.

use std::{collections::VecDeque, time::Duration};

/// The limit is at least the records of the last transaction timeout divided by this.
const LIMIT_DIVISOR: u64 = 5;
/// A transaction may exceed the previous one by that one's size divided by this.
const GROWTH_DIVISOR: u64 = 5;
/// A commit is slow if it takes longer than the transaction timeout divided by this.
const SLOW_COMMIT_DIVISOR: u32 = 8;
/// The limit expires after this many transaction timeouts without a slow commit.
const EXPIRY_TIMEOUTS: u32 = 30;

/// The size of a transaction, in records. Input counts too, because record caches defer its output until the commit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Size {
    processed: u64,
    sent: u64,
}

#[derive(Clone, Copy, Default)]
struct Transaction {
    size: Size,
    /// The time of its first record.
    began: Option<Duration>,
}

/// The limit for the transactions of one thread.
#[doc(hidden)]
#[derive(Default)]
pub struct TransactionLimit {
    timeout: Duration,
    open: Transaction,
    /// The transaction that is being committed, and when its commit began.
    committing: Option<(Transaction, Duration)>,
    /// The producer's record count when `open` was last updated.
    total_sent: u64,
    /// The time and size of each commit within the last transaction timeout.
    recent: VecDeque<(Duration, Size)>,
    /// The limit, and when it expires.
    limit: Option<(Size, Duration)>,
    /// The limit that the commits before the last abort would have allowed.
    before_abort: Size,
    has_committed_since_abort: bool,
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
        self.open.size.processed += processed;
        self.open.size.sent += total_sent - std::mem::replace(&mut self.total_sent, total_sent);
        if self.open.size != Size::default() {
            self.open.began.get_or_insert(now);
        }
    }

    /// Returns how many more input records the open transaction may take, but at least one.
    pub fn room(&self) -> usize {
        let room = |(limit, _): (Size, _)| limit.processed.saturating_sub(self.open.size.processed).max(1);
        self.limit
            .and_then(|limit| room(limit).try_into().ok())
            .unwrap_or(usize::MAX)
    }

    /// Returns whether the open transaction should be committed now.
    pub fn is_reached(&self) -> bool {
        let size = self.open.size;
        self.limit
            .is_some_and(|(limit, _)| size.processed >= limit.processed || size.sent >= limit.sent)
    }

    /// Assigns further work to the next transaction.
    pub fn begin_commit(&mut self, total_sent: u64, now: Duration) {
        self.add(0, total_sent, now);
        self.committing = Some((std::mem::take(&mut self.open), now));
    }

    pub fn committed(&mut self, now: Duration) {
        let Some((transaction, since)) = self.committing.take() else {
            return;
        };
        let duration = now.saturating_sub(since);
        self.recent.push_back((now, transaction.size));
        self.has_committed_since_abort = true;
        let grow = |count: u64, before_abort: u64| {
            let by_a_fifth = count + count.div_ceil(GROWTH_DIVISOR);
            by_a_fifth.max(before_abort.min(2 * count))
        };
        let minimum_size = if duration <= self.timeout / 2 {
            Size {
                processed: grow(transaction.size.processed, self.before_abort.processed),
                sent: grow(transaction.size.sent, self.before_abort.sent),
            }
        } else {
            Size::default()
        };
        self.update(
            duration > self.timeout / SLOW_COMMIT_DIVISOR && transaction.size.sent > 0,
            minimum_size,
            now,
        );
    }

    /// Forgets all uncommitted work.
    pub fn aborted(&mut self, total_sent: u64, now: Duration) {
        self.add(0, total_sent, now);
        let open = std::mem::take(&mut self.open);
        let failed = self.committing.take().map_or(open, |(transaction, _)| transaction);
        let age = now.saturating_sub(failed.began.unwrap_or(now));
        if std::mem::take(&mut self.has_committed_since_abort) {
            self.before_abort = self.share_of_recent(Size::default());
        }
        self.update(age > self.timeout / 2 && failed.size.sent > 0, Size::default(), now);
    }

    /// Returns a fifth of the recently committed records, but at least `minimum_size` and one record.
    fn share_of_recent(&self, minimum_size: Size) -> Size {
        let share = |count: fn(&Size) -> u64| {
            let total: u64 = self.recent.iter().map(|(_, size)| count(size)).sum();
            (total / LIMIT_DIVISOR).max(count(&minimum_size)).max(1)
        };
        Size {
            processed: share(|size| size.processed),
            sent: share(|size| size.sent),
        }
    }

    fn update(&mut self, is_slow: bool, minimum_size: Size, now: Duration) {
        let expired = self
            .recent
            .partition_point(|(at, _)| now.saturating_sub(*at) > self.timeout);
        self.recent.drain(..expired);
        if is_slow && self.limit.is_none() {
            tracing::info!(
                "a commit was slow; limiting the size of transactions, in case a quota throttles the producer"
            );
        }
        let expires_at = match is_slow {
            true => Some(now.saturating_add(self.timeout.saturating_mul(EXPIRY_TIMEOUTS))),
            false => self
                .limit
                .map(|(_, expires_at)| expires_at)
                .filter(|expires_at| now < *expires_at),
        };
        self.limit = expires_at.map(|expires_at| (self.share_of_recent(minimum_size), expires_at));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(10);
    const UNLIMITED_SIZE: u64 = 100_000;

    struct Thread {
        limit: TransactionLimit,
        sent: u64,
        now: Duration,
    }

    impl Thread {
        fn new() -> Self {
            Self {
                limit: TransactionLimit::new(TIMEOUT),
                sent: 0,
                now: Duration::ZERO,
            }
        }

        /// Runs `count` transactions. Each commit takes `millis(size)` ms. Returns the sizes, with 0 for an abort.
        fn run(&mut self, count: usize, mut millis: impl FnMut(u64) -> u64) -> Vec<u64> {
            let transaction = |_| {
                let size = UNLIMITED_SIZE.min(self.limit.room() as u64);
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
            let aborts = sizes.iter().filter(|size| **size == 0).count();
            let rate = sizes.iter().sum::<u64>() / (thread.now.as_secs() - 20);
            assert!(
                aborts <= 10 && rate > 900,
                "{latency} ms: {aborts} aborts, {rate} records/s"
            );
        }
    }
}
