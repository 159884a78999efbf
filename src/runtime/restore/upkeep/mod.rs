//! Periodic maintenance. It runs on the state updater's thread, where waiting for brokers delays neither
//! heartbeats nor processing.

mod departures;
mod manifest;
mod partitions;
mod purge;
mod replicas;

use std::{sync::Arc, time::Duration};

use departures::Departures;
use manifest::ManifestCheck;
use partitions::PartitionCountRefresh;
use purge::Purge;
pub(crate) use purge::PurgeableOffsets;
use replicas::ReplicationCheck;

use super::updater::earlier_wakeup;
use crate::{
    cluster::{self, Admin, internal::Waker},
    runtime::{Next, shared::blueprint::Blueprint, topics::Completeness},
};

/// The timeout is short, because a request blocks restoration.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

struct PeriodicTimer {
    interval: Duration,
    next: Option<Duration>,
}

impl PeriodicTimer {
    fn new(interval: Duration) -> Self {
        Self { interval, next: None }
    }

    /// Returns whether the interval has passed. The first call starts the first interval.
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
    departures: Option<Departures>,
    purge: Purge,
    partitions: PartitionCountRefresh,
    replicas: ReplicationCheck,
    settings: (Arc<Completeness>, PeriodicTimer),
    manifest: Option<ManifestCheck>,
}

impl Upkeep {
    pub(in crate::runtime) fn new(
        b: &Arc<Blueprint>,
        client_id: &str,
        processed: Arc<PurgeableOffsets>,
        waker: Arc<dyn Waker>,
    ) -> cluster::Result<Self> {
        Ok(Self {
            departures: Departures::new(b, client_id, waker)?,
            purge: Purge::new(processed, b.config.repartition_purge_interval),
            partitions: PartitionCountRefresh::new(b.counts.clone(), b.views.clone(), b.config.metadata_max_age),
            replicas: ReplicationCheck::new(&b.topology, &b.config.application_id),
            settings: (b.completeness.clone(), PeriodicTimer::new(b.config.metadata_max_age)),
            manifest: ManifestCheck::new(b),
        })
    }

    pub(in crate::runtime) fn awaits_manifest(&self) -> bool {
        self.manifest.is_some()
    }

    /// `running` is true once tasks have been opened, which implies that all internal topics exist.
    pub(in crate::runtime) fn step(&mut self, admin: &mut dyn Admin, running: bool, now: Duration) -> Next {
        if running {
            self.replicas.check(admin);
        }
        let mut next = self.purge.step(admin, now);
        if let Some(departures) = &mut self.departures {
            next = earlier_wakeup(next, departures.step(now));
        }
        if let Some(check) = self.manifest.as_mut().filter(|_| running) {
            match check.step(admin, now) {
                Some(pause) => next = earlier_wakeup(next, Next::WaitUntil(now + pause)),
                None => self.manifest = None,
            }
        }
        let (completeness, timer) = &mut self.settings;
        if timer.is_due(now)
            && let Err(error) = completeness.refresh(admin)
        {
            tracing::debug!(%error, "could not read the settings of the internal topics; retrying later");
        }
        next = earlier_wakeup(next, timer.next());
        earlier_wakeup(next, self.partitions.step(admin, now))
    }
}
