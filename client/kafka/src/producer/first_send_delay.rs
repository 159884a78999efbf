//! An adaptive delay for the first records of a transaction.
//!
//! The coordinator confirms the end of a transaction before it has written the markers. If a record of the next
//! transaction arrives in between, the broker *parks* the request: it delays the request for at least 20 ms, which also
//! blocks the later requests of that connection. Waiting a few milliseconds before sending avoids this. The right delay
//! depends on the cluster, so it is adjusted from the latency of each transaction's first request.
use std::time::{Duration, Instant};

const MIN_DELAY: Duration = Duration::from_millis(1);
const MAX_DELAY: Duration = Duration::from_millis(16);
/// Brokers park a request for 20 ms, so one that took nearly as long was probably parked.
const PARKED_LATENCY: Duration = Duration::from_millis(18);

pub(super) struct FirstSendDelay {
    delay: Duration,
    first_sent: Option<Instant>,
    has_response: bool,
}

impl FirstSendDelay {
    pub(super) fn new() -> Self {
        Self {
            delay: MIN_DELAY * 2,
            first_sent: None,
            has_response: false,
        }
    }

    /// Records the end of a transaction. Returns the earliest time at which the next transaction may send records.
    pub(super) fn transaction_ended(&mut self, now: Instant) -> Instant {
        self.first_sent = None;
        self.has_response = false;
        now + self.delay
    }

    pub(super) fn record_send(&mut self, now: Instant) {
        self.first_sent.get_or_insert(now);
    }

    pub(super) fn handle_response(&mut self, now: Instant) {
        let Some(sent) = self.first_sent.filter(|_| !self.has_response) else {
            return;
        };
        self.has_response = true;
        self.delay = if now - sent >= PARKED_LATENCY {
            (self.delay * 2).min(MAX_DELAY)
        } else {
            (self.delay * 31 / 32).max(MIN_DELAY)
        };
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::FirstSendDelay;

    #[test]
    fn delay_grows_after_a_parked_request_and_shrinks_slowly() {
        let (start, ms) = (Instant::now(), Duration::from_millis);
        let mut send_delay = FirstSendDelay::new();
        let mut delay_after = |latency_ms: u64| {
            send_delay.record_send(start);
            // Later requests are ignored.
            send_delay.record_send(start + ms(500));
            send_delay.handle_response(start + ms(latency_ms));
            send_delay.handle_response(start + ms(900));
            send_delay.transaction_ended(start) - start
        };
        assert!(delay_after(1) < ms(2));
        let longer = delay_after(22);
        assert!(longer > ms(3));
        assert!(delay_after(25) > ms(7));
        for _ in 0..10 {
            assert!(delay_after(30) <= ms(16));
        }
        for _ in 0..200 {
            delay_after(2);
        }
        assert_eq!(delay_after(2), ms(1));
    }
}
