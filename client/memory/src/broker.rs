//! The state of the whole cluster, and its timers.
use std::sync::Arc;

use millstream_cluster::{Isolation, Result, TopicPartition, internal::Waker};
use rustc_hash::FxHashMap;

use crate::{
    compaction, config::MemoryClusterConfig, groups::Groups, request_kind::RequestKind, topics::Topics,
    transactions::Transactions,
};

/// A consumer to wake when its partition grows.
struct Watcher {
    consumer: u64,
    isolation: Isolation,
    waker: Arc<dyn Waker>,
    /// Whether the last fetch reached the end. A consumer that lags fetches again without a wake-up.
    waiting: bool,
}

#[derive(Default)]
pub(crate) struct Broker {
    pub(crate) config: MemoryClusterConfig,
    pub(crate) topics: Topics,
    pub(crate) transactions: Transactions,
    pub(crate) groups: Groups,
    watchers: FxHashMap<TopicPartition, Vec<Watcher>>,
    /// The wakers that `MemoryCluster::with_broker` calls after it has released the lock on this state.
    pub(crate) to_wake: Vec<Arc<dyn Waker>>,
    /// The number of requests of each kind.
    pub(crate) requests: FxHashMap<RequestKind, u64>,
    /// Whether the timer thread is running.
    pub(crate) has_timer_thread: bool,
    next_client: u64,
    next_cleanup_ms: i64,
}

impl Broker {
    pub(crate) fn new(config: MemoryClusterConfig, last_topic_id: u64, now_ms: i64) -> Self {
        Broker {
            next_cleanup_ms: now_ms.saturating_add(config.cleanup_interval_ms),
            config,
            topics: Topics::with_ids_after(last_topic_id),
            ..Broker::default()
        }
    }

    pub(crate) fn next_client_id(&mut self) -> u64 {
        self.next_client += 1;
        self.next_client
    }

    /// Runs the timers that are due: transaction, session and rebalance timeouts, retention and compaction.
    pub(crate) fn run_timers(&mut self, now_ms: i64) {
        self.abort_timed_out_transactions(now_ms);
        self.groups.expire_members(now_ms, &mut self.to_wake);
        if now_ms >= self.next_cleanup_ms {
            self.next_cleanup_ms = now_ms.saturating_add(self.config.cleanup_interval_ms);
            self.clean_logs(now_ms);
        }
    }

    /// Returns when the next timer is due. There always is one, because log cleaning is periodic.
    pub(crate) fn next_timer_ms(&self) -> i64 {
        self.next_cleanup_ms
            .min(self.transactions.next_timeout_ms())
            .min(self.groups.next_timeout_ms())
    }

    /// Applies retention and compaction to every partition, and deletes idle groups.
    pub(crate) fn clean_logs(&mut self, now_ms: i64) {
        self.groups.delete_idle();
        for topic in self.topics.iter_mut() {
            for log in &mut topic.partitions {
                compaction::clean(log, &topic.config, now_ms);
            }
        }
    }

    pub(crate) fn watch(
        &mut self,
        consumer: u64,
        partition: &TopicPartition,
        isolation: Isolation,
        waker: &Arc<dyn Waker>,
    ) {
        self.unwatch(consumer, partition);
        self.watchers.entry(partition.clone()).or_default().push(Watcher {
            consumer,
            isolation,
            waker: Arc::clone(waker),
            waiting: true,
        });
    }

    pub(crate) fn unwatch(&mut self, consumer: u64, partition: &TopicPartition) {
        if let Some(watchers) = self.watchers.get_mut(partition) {
            watchers.retain(|w| w.consumer != consumer);
            if watchers.is_empty() {
                self.watchers.remove(partition);
            }
        }
    }

    /// Marks a consumer as caught up, so that the next append wakes it.
    pub(crate) fn wake_on_append(&mut self, consumer: u64, partition: &TopicPartition) {
        if let Some(watchers) = self.watchers.get_mut(partition) {
            for watcher in watchers.iter_mut().filter(|w| w.consumer == consumer) {
                watcher.waiting = true;
            }
        }
    }

    /// Wakes the consumers that wait for the partition. `stable` says whether the last stable offset may have
    /// changed. If it is false, `read_committed` consumers have nothing new to read and are not woken.
    pub(crate) fn wake_consumers(&mut self, partition: &TopicPartition, stable: bool) {
        let Some(watchers) = self.watchers.get_mut(partition) else {
            return;
        };
        for watcher in watchers {
            if watcher.waiting && (stable || watcher.isolation == Isolation::ReadUncommitted) {
                watcher.waiting = false;
                self.to_wake.push(Arc::clone(&watcher.waker));
            }
        }
    }

    /// Returns the start offset, and the end offset under an isolation level.
    pub(crate) fn offsets(&self, partition: &TopicPartition, isolation: Isolation) -> Result<(i64, i64)> {
        let log = self.topics.log(partition)?;
        Ok((log.start_offset(), log.end_offset(isolation)))
    }
}
