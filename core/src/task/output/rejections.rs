//! Remembers records that brokers rejected although no rule of their topic (`known_rules.rs`) has foreseen it.
//!
//! A broker rejects a record long after it was sent, which fails the transaction. Everything since the last commit is
//! then rolled back and reprocessed. This time the record is rejected synchronously inside the topology, where the
//! production handler sees its operator and input, and where skipping it affects no other record.
//!
//! Some brokers reject a whole batch because of one record. Each record of such a batch is sent alone on the retry.
//!
//! The retry can take several commits, and other tasks commit while the record's own task is restored. So a record is
//! forgotten only at a commit that follows its recurrence, however long that takes.

use std::{cell::RefCell, sync::Arc, time::Duration};

use rustc_hash::FxHashMap;

use crate::cluster::{
    ClusterError, ErrorClass, TopicPartition,
    internal::{ProducerRecord, RecordPrint, RefusedRecord},
};

/// The maximum number of remembered records. Further ones are rejected and remembered in a later attempt.
const MAX_RECORDS: usize = 200_000;
/// How often a partition may reject records while no retry makes progress. Beyond that, the output is assumed to differ
/// on every attempt, so retrying would never end.
const MAX_FUTILE_ATTEMPTS: u32 = 5;
/// How long a retry lasts at most while all tasks run. It slows the thread down, and some records never recur, for example
/// because their task has moved.
const RETRY_PERIOD: Duration = Duration::from_secs(30);

/// Identifies a record. It excludes the partition, because a record without a key may go to another one on the retry.
type RecordIdentity = (Arc<str>, RecordPrint);

#[derive(Default)]
pub(super) struct Rejections {
    known: RefCell<RejectedRecords>,
}

#[derive(Default)]
struct RejectedRecords {
    records: FxHashMap<RecordIdentity, Rejection>,
    /// Whether one of them is in the state `Handled`.
    has_refused: bool,
    /// The rejections by each partition since a retry last made progress: it found the cause in a rejected batch, or
    /// reached a rejected record for the first time.
    futile_attempts: FxHashMap<TopicPartition, u32>,
    /// The time of the first commit since the last rejection from which on all tasks were running.
    running_since: Option<Duration>,
    /// Whether the records have not recurred within [`RETRY_PERIOD`].
    are_overdue: bool,
}

struct Rejection {
    message: String,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// Its batch was rejected.
    Suspect,
    /// The record itself was rejected, and has not recurred.
    Expected,
    /// It has recurred since the last commit or abort.
    Handled,
    /// It has recurred, but that work was aborted.
    Undone,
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

    /// Returns whether records are expected to recur soon.
    pub(super) fn is_retrying(&self) -> bool {
        !self.is_empty() && !self.known.borrow().are_overdue
    }

    /// Returns whether a record was refused since the last commit or abort.
    pub(super) fn has_refused(&self) -> bool {
        self.known.borrow().has_refused
    }

    /// Remembers rejected records. Returns whether reprocessing the input can help.
    pub(super) fn remember(&self, refused: Vec<RefusedRecord>) -> bool {
        let Some(partition) = refused.first().map(|record| record.partition.clone()) else {
            return false;
        };
        let known = &mut *self.known.borrow_mut();
        if std::mem::take(&mut known.are_overdue) && known.records.len() >= MAX_RECORDS {
            known.records.clear();
        }
        known.running_since = None;
        for record in refused {
            let key = (record.partition.topic, record.print);
            let earlier = known.records.get(&key).map(|earlier| earlier.state);
            if record.certain && earlier == Some(State::Suspect) {
                known.futile_attempts.clear();
            }
            if earlier.map_or(known.records.len() < MAX_RECORDS, |state| state == State::Suspect) {
                let state = if record.certain {
                    State::Expected
                } else {
                    State::Suspect
                };
                let message = record.message;
                known.records.insert(key, Rejection { message, state });
            }
        }
        let attempts = known.futile_attempts.entry(partition).or_default();
        *attempts += 1;
        *attempts <= MAX_FUTILE_ATTEMPTS
    }

    pub(super) fn look_up(&self, topic: &Arc<str>, record: &ProducerRecord<'_>) -> Verdict {
        let known = &mut *self.known.borrow_mut();
        let Some(refused) = known.records.get_mut(&key(topic, record)) else {
            return Verdict::NotRejected;
        };
        match refused.state {
            State::Suspect => return Verdict::Suspect,
            State::Expected => known.futile_attempts.clear(),
            State::Handled | State::Undone => {}
        }
        (refused.state, known.has_refused) = (State::Handled, true);
        let error = ClusterError::new(ErrorClass::Refused, 0, refused.message.clone());
        Verdict::Refused(error.at(TopicPartition::new(topic.clone(), record.partition)))
    }

    /// Clears a suspect record that the broker has accepted alone, or that a rule has refused.
    pub(super) fn clear_suspect(&self, topic: &Arc<str>, record: &ProducerRecord<'_>) {
        if !self.is_empty() {
            self.known.borrow_mut().records.remove(&key(topic, record));
        }
    }

    pub(super) fn aborted(&self) {
        let known = &mut *self.known.borrow_mut();
        known.has_refused = false;
        for record in known
            .records
            .values_mut()
            .filter(|record| record.state == State::Handled)
        {
            record.state = State::Undone;
        }
    }

    /// Forgets the records whose input has been reprocessed.
    pub(super) fn committed(&self, now: Duration, are_all_tasks_running: bool) {
        let known = &mut *self.known.borrow_mut();
        if std::mem::take(&mut known.has_refused) {
            known.records.retain(|_, record| record.state != State::Handled);
        }
        known.running_since = are_all_tasks_running.then(|| known.running_since.unwrap_or(now));
        known.are_overdue |= known.running_since.is_some_and(|since| now > since + RETRY_PERIOD);
        if known.records.is_empty() {
            *known = RejectedRecords::default();
        }
    }
}

fn key(topic: &Arc<str>, record: &ProducerRecord<'_>) -> RecordIdentity {
    let print = RecordPrint::of(record.key, record.value, record.timestamp);
    (topic.clone(), print)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{MAX_FUTILE_ATTEMPTS, RETRY_PERIOD, Rejections, Verdict};
    use crate::cluster::{
        TopicPartition,
        internal::{ProducerRecord, RecordPrint, RefusedRecord, TopicHandle},
    };

    fn record(value: &[u8]) -> ProducerRecord<'_> {
        ProducerRecord::new(TopicHandle(0), 1, None, Some(value)).with_timestamp(5)
    }
    fn refused(value: &[u8]) -> RefusedRecord {
        let partition = TopicPartition::new("out", 1);
        RefusedRecord::new(partition, RecordPrint::of(None, Some(value), Some(5)), "too large")
    }

    #[test]
    fn rejected_record_is_remembered_until_the_commit_after_it_recurs() {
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
        rejections.committed(Duration::ZERO, true);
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
        let should_continue = |n: u32| {
            // As with a punctuation that is due only rarely.
            for periods in [2 * n, 2 * n + 2] {
                rejections.committed(RETRY_PERIOD * periods, true);
            }
            rejections.remember(vec![refused(&n.to_be_bytes())])
        };
        assert!((0..MAX_FUTILE_ATTEMPTS).all(should_continue));
        assert!(!should_continue(MAX_FUTILE_ATTEMPTS));
    }

    #[test]
    fn neither_commits_nor_recurring_neighbours_prolong_futile_retries() {
        let (rejections, topic) = (Rejections::default(), "out".into());
        assert!(rejections.remember(vec![refused(b"known")]));
        let should_continue = |n: u32| {
            assert!(matches!(
                rejections.look_up(&topic, &record(b"known")),
                Verdict::Refused(_)
            ));
            rejections.look_up(&topic, &record(b"valid"));
            rejections.clear_suspect(&topic, &record(b"valid"));
            let batch = [refused(b"valid"), refused(&n.to_be_bytes())];
            let helps = rejections.remember(batch.map(RefusedRecord::in_a_batch).into());
            rejections.aborted();
            rejections.committed(Duration::ZERO, true);
            helps
        };
        assert!((0..MAX_FUTILE_ATTEMPTS).all(should_continue));
        assert!(!should_continue(MAX_FUTILE_ATTEMPTS));
    }

    #[test]
    fn the_retry_ends_once_all_tasks_have_run_for_a_while_but_the_record_stays_known() {
        let rejections = Rejections::default();
        assert!(rejections.remember(vec![refused(b"slow")]));
        for (periods, are_running) in [(0, true), (2, false), (4, true), (5, true)] {
            rejections.committed(RETRY_PERIOD * periods, are_running);
            assert!(rejections.is_retrying(), "{periods}");
        }
        rejections.committed(RETRY_PERIOD * 6, true);
        assert!(!rejections.is_retrying());
        assert!(matches!(
            rejections.look_up(&"out".into(), &record(b"slow")),
            Verdict::Refused(_)
        ));
    }
}
