//! Refreshes the partition counts that sinks and interactive queries depend on.

use std::{sync::Arc, time::Duration};

use super::{PeriodicTimer, REQUEST_TIMEOUT};
use crate::{cluster::Admin, hosting::views::Views, runtime::Next, task::KnownCounts};

/// Periodically fetches the partition counts of all source and sink topics.
pub(super) struct PartitionCountRefresh {
    known: Arc<KnownCounts>,
    views: Arc<Views>,
    timer: PeriodicTimer,
}

impl PartitionCountRefresh {
    pub(super) fn new(known: Arc<KnownCounts>, views: Arc<Views>, interval: Duration) -> Self {
        Self {
            known,
            views,
            timer: PeriodicTimer::new(interval),
        }
    }

    pub(super) fn step(&mut self, admin: &mut dyn Admin, now: Duration) -> Next {
        if !self.timer.is_due(now) {
            return self.timer.next();
        }
        self.known.compare(&fetch_counts(admin, &self.known.topics()));
        self.views
            .update_partition_counts(&fetch_counts(admin, &self.views.counted_topics()));
        self.timer.next()
    }
}

/// Returns no counts if the request fails.
fn fetch_counts(admin: &mut dyn Admin, topics: &[String]) -> Vec<(String, i32)> {
    if topics.is_empty() {
        return Vec::new();
    }
    admin.partition_counts(topics, REQUEST_TIMEOUT).unwrap_or_else(|error| {
        tracing::debug!(%error, "could not fetch partition counts; retrying later");
        Vec::new()
    })
}
