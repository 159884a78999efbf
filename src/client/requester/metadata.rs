//! Follows the partition counts of a requester's topics. It has its own thread, because the lookup blocks.
use std::sync::{
    Arc,
    atomic::{AtomicI32, Ordering::Relaxed},
};

use super::pending::Pending;
use crate::{client::TIMEOUT, cluster::Admin, dsl::operators::request_headers::METADATA_MAX_AGE};

#[derive(Default)]
pub(super) struct Count(AtomicI32);

impl Count {
    pub(super) fn get(&self) -> i32 {
        self.0.load(Relaxed)
    }

    /// A broker may respond with an earlier count.
    pub(super) fn raise(&self, count: i32) {
        self.0.fetch_max(count, Relaxed);
    }
}

pub(super) fn follow(mut admin: Box<dyn Admin>, [requests, replies]: [Arc<str>; 2], pending: &Pending) {
    let topics = [requests.to_string(), replies.to_string()];
    while !pending.is_closed() {
        // The producer and the consumer report an outage.
        for (topic, count) in admin.partition_counts(&topics, TIMEOUT).unwrap_or_default() {
            match *topic == *requests {
                true => pending.request_partitions.raise(count),
                false => pending.reply_partitions.raise(count),
            }
        }
        std::thread::sleep(METADATA_MAX_AGE);
    }
}
