//! Measures how long brokers have delayed clients that exceed a quota, so that timeouts can exclude that time.
use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

/// A quota is named as a possible cause of an error for this long after its last delay.
const RECENT: Duration = Duration::from_secs(10);

/// The delays that brokers have imposed on some clients. Clones share them, and delays that overlap count once.
#[derive(Clone, Debug, Default)]
pub struct Throttling(Arc<Meter>);

#[derive(Debug, Default)]
struct Meter {
    delays: Mutex<Delays>,
    whole: Option<Throttling>,
}

#[derive(Debug, Default)]
struct Delays {
    /// Includes the part of the last delay that has not passed yet.
    total: Duration,
    /// The end of the last delay, and its quota.
    last: Option<(Instant, &'static str)>,
}

impl Throttling {
    fn lock(&self) -> MutexGuard<'_, Delays> {
        self.0.delays.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a separate meter for some of the clients. Its delays also count in this one.
    #[must_use]
    pub fn part(&self) -> Self {
        Self(Arc::new(Meter {
            delays: Mutex::default(),
            whole: Some(self.clone()),
        }))
    }

    /// Records a delay that begins `now`. `quota` is a phrase such as "the fetch quota".
    pub fn record(&self, quota: &'static str, now: Instant, delay: Duration) {
        if let Some(whole) = &self.0.whole {
            whole.record(quota, now, delay);
        }
        let (mut delays, end) = (self.lock(), now + delay);
        let counted_until = delays.last.map_or(now, |(until, _)| until.max(now));
        if end > counted_until {
            delays.total += end - counted_until;
            delays.last = Some((end, quota));
        }
    }

    fn total(&self, now: Instant) -> Duration {
        let delays = self.lock();
        let to_come = delays.last.map(|(until, _)| until.saturating_duration_since(now));
        delays.total.saturating_sub(to_come.unwrap_or_default())
    }

    /// Returns a clause to append to the message of a timeout. It is empty unless there has just been a delay.
    pub fn hint(&self) -> String {
        let recent = self.lock().last.filter(|(until, _)| until.elapsed() < RECENT);
        recent.map_or_else(String::new, |(_, quota)| {
            format!("; the brokers throttle this client, because it exceeds {quota}")
        })
    }

    /// Starts measuring the time for a timeout.
    pub fn stopwatch(&self) -> Stopwatch {
        let start = Instant::now();
        Stopwatch {
            throttling: self.clone(),
            start,
            throttled_before: self.total(start),
        }
    }
}

/// A stopwatch that pauses while brokers delay the clients.
#[derive(Clone, Debug)]
pub struct Stopwatch {
    throttling: Throttling,
    start: Instant,
    throttled_before: Duration,
}

impl Stopwatch {
    /// Returns the time since the start, without the delays.
    pub fn elapsed(&self) -> Duration {
        self.start.elapsed().saturating_sub(self.throttled())
    }

    /// Like [`throttled`](Self::throttled), but includes the part of the last delay that has not passed yet.
    pub fn imposed(&self) -> Duration {
        self.throttling.lock().total.saturating_sub(self.throttled_before)
    }

    /// Returns the length of the delays since the start, for a caller with its own clock.
    pub fn throttled(&self) -> Duration {
        let total = self.throttling.total(Instant::now());
        total.saturating_sub(self.throttled_before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_delays_count_once_and_only_when_they_have_passed() {
        let (whole, start, seconds) = (Throttling::default(), Instant::now(), Duration::from_secs);
        let (first, second) = (whole.part(), whole.part());
        assert_eq!(whole.hint(), "");
        first.record("quota A", start, seconds(10));
        second.record("quota B", start + seconds(2), seconds(3));
        second.record("quota B", start + seconds(8), seconds(4));
        assert_eq!(whole.total(start + seconds(9)), seconds(9));
        first.record("quota A", start + seconds(20), seconds(1));
        let totals = [&whole, &first, &second].map(|meter| meter.total(start + seconds(60)).as_secs());
        assert_eq!(totals, [13, 11, 7]);
        assert!(whole.hint().ends_with("quota A"));
    }
}
