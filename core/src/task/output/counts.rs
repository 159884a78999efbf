//! Caches the partition counts of output topics.
//!
//! A stream thread adds the partition count of a topic when it first writes to the topic. Refreshing the counts needs a
//! blocking broker request, so a different thread does that periodically.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
};

/// The partition counts used by the producers of an instance.
#[derive(Debug, Default)]
pub struct KnownCounts {
    /// Incremented when a topic gains partitions.
    counts_generation: AtomicU32,
    counts: Mutex<BTreeMap<Arc<str>, i32>>,
}

impl KnownCounts {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<Arc<str>, i32>> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    #[inline]
    pub(super) fn counts_generation(&self) -> u32 {
        self.counts_generation.load(Relaxed)
    }

    /// Records the count that a producer now uses.
    pub(super) fn set_count(&self, topic: &str, partitions: i32) {
        self.lock().insert(topic.into(), partitions);
    }

    pub fn topics(&self) -> Vec<String> {
        self.lock().keys().map(|name| name.to_string()).collect()
    }

    /// Compares the cache with counts from the brokers. If a topic has grown, all producers refresh their metadata
    /// before their next record.
    pub fn compare(&self, counts: &[(String, i32)]) {
        let mut known = self.lock();
        let mut has_grown = false;
        for (topic, count) in counts {
            if let Some(known) = known.get_mut(&**topic).filter(|known| **known < *count) {
                tracing::info!(topic, partitions = count, "partitions were added to an output topic");
                *known = *count;
                has_grown = true;
            }
        }
        if has_grown {
            self.counts_generation.fetch_add(1, Relaxed);
        }
    }
}
