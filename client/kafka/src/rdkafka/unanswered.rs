//! Detects transaction requests that may still take effect.
//!
//! After a lost connection or a timeout, librdkafka retries requests automatically under the same epoch. The call then
//! succeeds with the response to the retry, while the original may still be in a network buffer. If it arrives during
//! the next transaction, it ends that transaction (EndTxn) or replaces its offsets (TxnOffsetCommit). The only proof
//! that no such request exists is that every request has had a response, so both are counted.

use std::{
    cell::Cell,
    sync::atomic::{AtomicU64, Ordering},
};

/// AddPartitionsToTxn, AddOffsetsToTxn, EndTxn and TxnOffsetCommit. Retried record batches are safe, because the broker
/// deduplicates them by sequence number.
const OF_TRANSACTIONS: [i16; 4] = [24, 25, 26, 28];

thread_local! {
    /// Whether this is one of librdkafka's broker threads, the only ones that send requests. Each response is reported
    /// twice, by the broker thread and by the main thread, and only the first report is counted.
    static TALKS_TO_BROKER: Cell<bool> = const { Cell::new(false) };
}

/// Request and response counts, written by librdkafka's threads and read by the producer's.
#[derive(Debug, Default)]
pub(super) struct Unanswered {
    sent: AtomicU64,
    answered: AtomicU64,
}

impl Unanswered {
    pub(super) fn sent(&self, api_key: i16) {
        TALKS_TO_BROKER.set(true);
        if OF_TRANSACTIONS.contains(&api_key) {
            self.sent.fetch_add(1, Ordering::AcqRel);
        }
    }

    pub(super) fn answered(&self, api_key: i16) {
        if OF_TRANSACTIONS.contains(&api_key) && TALKS_TO_BROKER.get() {
            self.answered.fetch_add(1, Ordering::AcqRel);
        }
    }

    /// Returns the number of requests without a response. It is exact while no transaction call is in progress.
    pub(super) fn count(&self) -> u64 {
        let answered = self.answered.load(Ordering::Acquire);
        self.sent.load(Ordering::Acquire).saturating_sub(answered)
    }
}

#[cfg(test)]
mod tests {
    use super::Unanswered;

    #[test]
    fn a_request_sent_twice_and_answered_once_is_not_settled() {
        let unanswered = Unanswered::default();
        for (sent, answered, expected) in [(26, Some(26), 0), (26, None, 1), (26, Some(26), 1), (28, None, 2)] {
            unanswered.sent(sent);
            if let Some(api_key) = answered {
                unanswered.answered(api_key);
            }
            assert_eq!(unanswered.count(), expected);
        }
    }

    #[test]
    fn an_answer_that_is_reported_again_by_another_thread_counts_once() {
        let unanswered = Unanswered::default();
        unanswered.sent(26);
        unanswered.sent(26);
        unanswered.answered(26);
        std::thread::scope(|s| {
            s.spawn(|| unanswered.answered(26));
        });
        assert_eq!(unanswered.count(), 1);
    }

    #[test]
    fn records_and_metadata_do_not_count() {
        let unanswered = Unanswered::default();
        for api_key in [0, 3, 10, 22] {
            unanswered.sent(api_key);
        }
        assert_eq!(unanswered.count(), 0);
    }
}
