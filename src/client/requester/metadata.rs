//! Refreshes the partition counts of a requester's topics. This runs on its own thread, because the lookup blocks.
use std::sync::{
    Arc,
    atomic::{AtomicI32, Ordering::Relaxed},
};

use super::pending::Pending;
use crate::{client::TIMEOUT, cluster::Admin, dsl::internal::request_headers::METADATA_MAX_AGE};

/// If this many consecutive responses report fewer partitions, the topic was recreated and the lower count is accepted.
const CONFIRMATIONS: u32 = 5;

#[derive(Default)]
pub(super) struct PartitionCount(AtomicI32);

impl PartitionCount {
    pub(super) fn get(&self) -> i32 {
        self.0.load(Relaxed)
    }

    /// Raises the count and never lowers it, because a broker may respond with stale metadata.
    pub(super) fn raise(&self, count: i32) {
        self.0.fetch_max(count, Relaxed);
    }
}

pub(super) fn refresh_counts(mut admin: Box<dyn Admin>, [requests, replies]: [Arc<str>; 2], pending: &Pending) {
    let topics = [requests.to_string(), replies.to_string()];
    // For each topic: its partition count, and how many consecutive responses have reported a lower count.
    let mut counts = [(&pending.request_partitions, 0), (&pending.reply_partitions, 0)];
    while !pending.is_closed() {
        // Errors are ignored here, because the producer and the consumer report an outage.
        for (topic, found) in admin.partition_counts(&topics, TIMEOUT).unwrap_or_default() {
            let (count, lower_responses) = &mut counts[usize::from(*topic != *requests)];
            *lower_responses = if (1..count.get()).contains(&found) {
                *lower_responses + 1
            } else {
                0
            };
            match *lower_responses < CONFIRMATIONS {
                true => count.raise(found),
                false => count.0.store(found, Relaxed),
            }
        }
        std::thread::sleep(METADATA_MAX_AGE);
    }
}
