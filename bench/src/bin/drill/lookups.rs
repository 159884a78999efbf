//! Asks the instances that a load balancer would choose for ten totals a second.
use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    thread::{sleep, spawn},
    time::Duration,
};

use crate::CARDS;

const TIMEOUT: Duration = Duration::from_secs(2);
const INTERVAL: Duration = Duration::from_millis(100);

/// The ports of the instances that take requests.
pub(crate) type Ports = Arc<Mutex<Vec<u16>>>;

/// Returns whether the response is 200 and comes in time.
pub(crate) fn succeeds(port: u16, path: &str) -> bool {
    millstream_bench::http_succeeds(port, path, TIMEOUT)
}

/// The numbers of failed lookups and of all. The lookups end when this is dropped.
pub(crate) struct Lookups(Arc<[AtomicU64; 2]>);

impl Lookups {
    pub(crate) fn start(ports: Ports) -> Self {
        let counts = Arc::<[AtomicU64; 2]>::default();
        let weak = Arc::downgrade(&counts);
        spawn(move || {
            // A step of 7 lets each instance be asked for each card.
            for (n, card) in (0..CARDS).cycle().step_by(7).enumerate() {
                let (Some(counts), ports) = (weak.upgrade(), ports.clone()) else {
                    return;
                };
                spawn(move || {
                    let serving = || ports.lock().unwrap_or_else(PoisonError::into_inner).clone();
                    let Some(port) = serving().into_iter().cycle().nth(n % 11) else {
                        return;
                    };
                    let has_failed = !succeeds(port, &format!("/tables/totals/{card}")) && serving().contains(&port);
                    counts[0].fetch_add(has_failed.into(), Relaxed);
                    counts[1].fetch_add(1, Relaxed);
                });
                sleep(INTERVAL);
            }
        });
        Self(counts)
    }

    pub(crate) fn take(&self) -> (u64, u64) {
        (self.0[0].swap(0, Relaxed), self.0[1].swap(0, Relaxed))
    }
}
