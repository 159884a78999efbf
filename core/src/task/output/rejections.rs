//! Remembers records that brokers rejected, to recognise them when their input is reprocessed.
//!
//! A broker rejects a record long after it was sent, which fails the transaction. Everything since the last commit is
//! then rolled back and reprocessed. This time the record is rejected synchronously inside the topology, where the
//! production handler sees its operator and input, and where skipping it affects no other record.
//!
//! Some brokers reject a whole batch because of one record. Each record of such a batch is sent alone on the retry.

use std::{cell::RefCell, sync::Arc};

use rustc_hash::FxHashMap;

use crate::cluster::{ClusterError, ErrorClass, ProducerRecord, RecordPrint, RefusedRecord, TopicPartition};

/// The maximum number of remembered records. Further ones are rejected and remembered in a later attempt.
const MAX_RECORDS: usize = 10_000;
/// The maximum number of consecutive attempts in which only new records are rejected. Beyond it, the output is assumed
/// to differ on every attempt, so retrying would never end.
const MAX_UNMATCHED_ATTEMPTS: u32 = 5;

/// Identifies a record. It excludes the partition, because a record without a key may go to another one on the retry.
type RecordIdentity = (Arc<str>, RecordPrint);

#[derive(Default)]
pub(super) struct Rejections {
    known: RefCell<RejectedRecords>,
}

#[derive(Default)]
struct RejectedRecords {
    records: FxHashMap<RecordIdentity, Rejection>,
    /// Whether a remembered record has recurred since the last rejection.
    has_recurred: bool,
    unmatched_attempts: u32,
}

struct Rejection {
    message: String,
    certain: bool,
}

/// The result of looking up a record.
pub(super) enum Verdict {
    /// The record has not been rejected.
    NotRejected,
    /// The record was in a rejected batch and must be sent alone.
    Suspect,
    /// The record itself was rejected.
    Refused(ClusterError),
}

impl Rejections {
    pub(super) fn is_empty(&self) -> bool {
        self.known.borrow().records.is_empty()
    }

    /// Remembers rejected records. Returns whether reprocessing the input can help.
    pub(super) fn remember(&self, refused: Vec<RefusedRecord>) -> bool {
        if refused.is_empty() {
            return false;
        }
        let known = &mut *self.known.borrow_mut();
        known.unmatched_attempts = if known.has_recurred || known.records.is_empty() {
            0
        } else {
            known.unmatched_attempts + 1
        };
        known.has_recurred = false;
        for record in refused {
            let key = (record.partition.topic, record.print);
            if known.records.len() < MAX_RECORDS || known.records.contains_key(&key) {
                let (message, certain) = (record.message, record.certain);
                known.records.insert(key, Rejection { message, certain });
            }
        }
        known.unmatched_attempts < MAX_UNMATCHED_ATTEMPTS
    }

    pub(super) fn look_up(&self, topic: &Arc<str>, record: &ProducerRecord<'_>) -> Verdict {
        let known = &mut *self.known.borrow_mut();
        let Some(refused) = known.records.get(&key(topic, record)) else {
            return Verdict::NotRejected;
        };
        known.has_recurred = true;
        if !refused.certain {
            return Verdict::Suspect;
        }
        let error = ClusterError::new(ErrorClass::Refused, 0, refused.message.clone());
        Verdict::Refused(error.at(TopicPartition::new(topic.clone(), record.partition)))
    }

    /// Clears a suspect record that the broker accepted when it was sent alone.
    pub(super) fn clear_suspect(&self, topic: &Arc<str>, record: &ProducerRecord<'_>) {
        self.known.borrow_mut().records.remove(&key(topic, record));
    }

    /// Clears all entries after a commit, because their input will not be reprocessed.
    pub(super) fn clear(&self) {
        if !self.is_empty() {
            self.known.take();
        }
    }
}

fn key(topic: &Arc<str>, record: &ProducerRecord<'_>) -> RecordIdentity {
    let print = RecordPrint::of(record.key, record.value, record.timestamp);
    (topic.clone(), print)
}

#[cfg(test)]
mod tests {
    use super::{MAX_UNMATCHED_ATTEMPTS, Rejections, Verdict};
    use crate::cluster::{ProducerRecord, RecordPrint, RefusedRecord, TopicHandle, TopicPartition};

    fn record(value: &[u8]) -> ProducerRecord<'_> {
        ProducerRecord::new(TopicHandle(0), 1, None, Some(value)).with_timestamp(5)
    }
    fn refused(value: &[u8]) -> RefusedRecord {
        let partition = TopicPartition::new("out", 1);
        RefusedRecord::new(partition, RecordPrint::of(None, Some(value), Some(5)), "too large")
    }

    #[test]
    fn rejected_record_is_remembered_until_the_next_commit() {
        let rejections = Rejections::default();
        assert!(rejections.remember(vec![refused(b"large")]));
        let topic = "out".into();
        assert!(matches!(
            rejections.look_up(&topic, &record(b"small")),
            Verdict::NotRejected
        ));
        assert!(
            matches!(rejections.look_up(&topic, &record(b"large")), Verdict::Refused(e) if e.message == "too large")
        );
        rejections.clear();
        assert!(matches!(
            rejections.look_up(&topic, &record(b"large")),
            Verdict::NotRejected
        ));
    }

    #[test]
    fn record_of_a_rejected_batch_is_retried_alone() {
        let rejections = Rejections::default();
        assert!(rejections.remember(vec![refused(b"a").in_a_batch(), refused(b"b").in_a_batch()]));
        let topic = "out".into();
        assert!(matches!(rejections.look_up(&topic, &record(b"a")), Verdict::Suspect));
        rejections.clear_suspect(&topic, &record(b"a"));
        assert!(matches!(
            rejections.look_up(&topic, &record(b"a")),
            Verdict::NotRejected
        ));
        assert!(rejections.remember(vec![refused(b"b")]));
        assert!(matches!(rejections.look_up(&topic, &record(b"b")), Verdict::Refused(_)));
    }

    #[test]
    fn retries_stop_if_rejected_records_never_recur() {
        let rejections = Rejections::default();
        let should_continue = |n: u32| rejections.remember(vec![refused(&n.to_be_bytes())]);
        assert!((0..MAX_UNMATCHED_ATTEMPTS).all(should_continue));
        assert!(!should_continue(MAX_UNMATCHED_ATTEMPTS));
    }
}
