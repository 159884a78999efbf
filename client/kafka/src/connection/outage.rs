//! Logs an outage once for all clients of a cluster: its cause, a reminder each minute, and its end.
use std::time::{Duration, Instant};

use millstream_cluster::ClusterError;

use super::Address;

/// A connection that returns sooner is routine.
const GRACE: Duration = Duration::from_secs(5);
const REMINDER_INTERVAL: Duration = Duration::from_secs(60);
/// Clients retry more often than this, so failures that are further apart are separate events.
const MAX_GAP: Duration = Duration::from_secs(15);

#[derive(Default)]
pub(super) struct Outage {
    /// Each broker that refuses or ignores connections, with its first and its last failure.
    failing: Vec<(Address, Instant, Instant)>,
    /// When the outage began, and when it was last logged.
    logged: Option<(Instant, Instant)>,
}

impl Outage {
    /// Records a failed attempt that began at `since`. Returns whether it was logged.
    pub(super) fn failed(&mut self, address: &Address, error: &ClusterError, since: Instant, now: Instant) -> bool {
        let earlier = self.failing.extract_if(.., |(failing, ..)| failing == address).last();
        let earlier = earlier.filter(|(.., last)| since < *last + MAX_GAP);
        let since = earlier.map_or(since, |(_, first, _)| first.min(since));
        self.failing.push((address.clone(), since, now));
        let is_due = now >= since + GRACE && self.logged.is_none_or(|(_, at)| now >= at + REMINDER_INTERVAL);
        if is_due {
            let began = self.logged.map_or(since, |(began, _)| began);
            self.logged = Some((began, now));
            let (brokers, seconds) = (self.failing.len(), (now - began).as_secs());
            tracing::warn!(%error, brokers, seconds, "brokers cannot be reached; retrying");
        }
        is_due
    }

    /// Forgets the brokers that respond again, or that the cluster has replaced.
    pub(super) fn retain(&mut self, is_failing: impl Fn(&Address) -> bool, now: Instant) {
        self.failing.retain(|(address, ..)| is_failing(address));
        if let Some((began, _)) = self.logged.take_if(|_| self.failing.is_empty()) {
            tracing::info!(
                seconds = (now - began).as_secs(),
                "the brokers can be reached again, or have been replaced"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::errors::retry;

    /// Returns the seconds at which failures of three brokers are logged.
    fn logged(outage: &mut Outage, start: Instant, seconds: impl IntoIterator<Item = u64>) -> Vec<u64> {
        let attempts = seconds
            .into_iter()
            .flat_map(|second| [1, 2, 3].map(|port| (second, port)));
        let logged = attempts.filter(|(second, port)| {
            let at = start + Duration::from_secs(*second);
            outage.failed(&("broker".into(), *port), &retry(0, String::new()), at, at)
        });
        logged.map(|(second, _)| second).collect()
    }

    #[test]
    fn only_a_lasting_outage_is_logged_and_then_once_a_minute() {
        let (outage, start) = (&mut Outage::default(), Instant::now());
        assert_eq!(logged(outage, start, [0, 4, 100, 200]), [0; 0]);
        assert_eq!(logged(outage, start, 300..430), [305, 365, 425]);
        outage.retain(|_| false, start + Duration::from_secs(430));
        assert_eq!(logged(outage, start, 431..440), [436]);
    }
}
