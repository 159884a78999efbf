//! Refreshes the partition counts that sinks and interactive queries depend on.

use std::{sync::Arc, time::Duration};

use super::{super::Next, Every, REQUEST_LIMIT};
use crate::{cluster::Admin, hosting::views::Views, task::KnownCounts};

/// Periodically fetches the partition counts of all source and sink topics.
pub(super) struct Partitions {
    known: Arc<KnownCounts>,
    views: Arc<Views>,
    every: Every,
}

impl Partitions {
    pub(super) fn new(known: Arc<KnownCounts>, views: Arc<Views>, interval: Duration) -> Self {
        Self {
            known,
            views,
            every: Every::new(interval),
        }
    }

    pub(super) fn step(&mut self, admin: &mut dyn Admin, now: Duration) -> Next {
        if !self.every.is_due(now) {
            return self.every.next();
        }
        self.known.compare(&counts(admin, &self.known.topics()));
        self.views.learn_counts(&counts(admin, &self.views.counted_topics()));
        self.every.next()
    }
}

/// Returns no counts if the request fails.
fn counts(admin: &mut dyn Admin, topics: &[String]) -> Vec<(String, i32)> {
    if topics.is_empty() {
        return Vec::new();
    }
    admin.partition_counts(topics, REQUEST_LIMIT).unwrap_or_else(|error| {
        tracing::debug!(%error, "could not fetch partition counts; retrying later");
        Vec::new()
    })
}
