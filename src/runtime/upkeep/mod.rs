//! What the topics of an application need now and then. Done by the thread of the state updater, which may wait for brokers: no
//! heartbeat and no record waits with it.

mod partitions;
mod purge;
mod replicas;

use std::{sync::Arc, time::Duration};

use partitions::Partitions;
pub(crate) use purge::Processed;
use purge::Purge;
use replicas::Replicas;

use super::{Next, assembly::Blueprint, updater::sooner};
use crate::cluster::Admin;

/// Waiting for an answer holds up tasks that are being restored.
const REQUEST_LIMIT: Duration = Duration::from_secs(2);

/// Something that is done again and again.
struct Every {
    interval: Duration,
    next: Option<Duration>,
}

impl Every {
    fn new(interval: Duration) -> Self {
        Self { interval, next: None }
    }

    /// Whether it is time; for the first time one interval after the first look.
    fn is_due(&mut self, now: Duration) -> bool {
        let due = now >= *self.next.get_or_insert(now + self.interval);
        if due {
            self.next = Some(now + self.interval);
        }
        due
    }

    fn next(&self) -> Next {
        self.next.map_or(Next::Again, Next::WaitUntil)
    }
}

pub(crate) struct Upkeep {
    purge: Purge,
    partitions: Partitions,
    replicas: Replicas,
}

impl Upkeep {
    pub(super) fn new(b: &Blueprint, processed: Arc<Processed>) -> Self {
        Self {
            purge: Purge::new(processed, b.config.repartition_purge_interval),
            partitions: Partitions::new(b.counts.clone(), b.views.clone(), b.config.metadata_max_age),
            replicas: Replicas::new(&b.topology, &b.config.application_id),
        }
    }

    /// `running`: tasks have been opened, so that all internal topics exist.
    pub(super) fn step(&mut self, admin: &mut dyn Admin, running: bool, now: Duration) -> Next {
        if running {
            self.replicas.look(admin);
        }
        let next = self.purge.step(admin, now);
        sooner(next, self.partitions.step(admin, now))
    }
}
