//! Detects transaction requests that may still take effect.
//!
//! After a lost connection or a timeout, librdkafka retries requests automatically under the same epoch. The call then
//! succeeds with the response to the retry, while the original request may still be in a network buffer. If that
//! request arrives during the next transaction, it ends that transaction (EndTxn) or replaces its offsets
//! (TxnOffsetCommit). This module counts requests and responses. Only equal counts prove that no such request exists.

use std::{
    cell::Cell,
    sync::atomic::{AtomicU64, Ordering},
};

/// The API keys of AddPartitionsToTxn, AddOffsetsToTxn, EndTxn and TxnOffsetCommit. Produce requests are not counted,
/// because the broker deduplicates retried batches by sequence number.
const TRANSACTION_APIS: [i16; 4] = [24, 25, 26, 28];

thread_local! {
    /// Whether this is one of librdkafka's broker threads, the only ones that send requests. Each response is reported
    /// twice, by the broker thread and by the main thread, and only the first report is counted.
    static IS_BROKER_THREAD: Cell<bool> = const { Cell::new(false) };
}

/// Request and response counts, written by librdkafka's threads and read by the producer's.
#[derive(Debug, Default)]
pub(super) struct OutstandingRequests {
    sent: AtomicU64,
    received: AtomicU64,
}

impl OutstandingRequests {
    pub(super) fn record_request(&self, api_key: i16) {
        IS_BROKER_THREAD.set(true);
        if TRANSACTION_APIS.contains(&api_key) {
            self.sent.fetch_add(1, Ordering::AcqRel);
        }
    }

    pub(super) fn record_response(&self, api_key: i16) {
        if TRANSACTION_APIS.contains(&api_key) && IS_BROKER_THREAD.get() {
            self.received.fetch_add(1, Ordering::AcqRel);
        }
    }

    /// Returns the number of requests without a response. It is exact while no transaction call is in progress.
    pub(super) fn count(&self) -> u64 {
        let received = self.received.load(Ordering::Acquire);
        self.sent.load(Ordering::Acquire).saturating_sub(received)
    }
}

#[cfg(test)]
mod tests {
    use super::OutstandingRequests;

    #[test]
    fn retried_request_with_one_response_stays_outstanding() {
        let outstanding = OutstandingRequests::default();
        for (sent, received, expected) in [(26, Some(26), 0), (26, None, 1), (26, Some(26), 1), (28, None, 2)] {
            outstanding.record_request(sent);
            if let Some(api_key) = received {
                outstanding.record_response(api_key);
            }
            assert_eq!(outstanding.count(), expected);
        }
    }

    #[test]
    fn response_reported_by_two_threads_counts_once() {
        let outstanding = OutstandingRequests::default();
        outstanding.record_request(26);
        outstanding.record_request(26);
        outstanding.record_response(26);
        std::thread::scope(|s| {
            s.spawn(|| outstanding.record_response(26));
        });
        assert_eq!(outstanding.count(), 1);
    }

    #[test]
    fn records_and_metadata_do_not_count() {
        let outstanding = OutstandingRequests::default();
        for api_key in [0, 3, 10, 22] {
            outstanding.record_request(api_key);
        }
        assert_eq!(outstanding.count(), 0);
    }
}
