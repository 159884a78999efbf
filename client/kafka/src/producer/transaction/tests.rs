//! Tests the transaction state machine against each kind of coordinator response.
//!
//! `implicit` is true for `transaction.version` 2, and false for an older cluster. The error codes are
//! UNKNOWN_MEMBER_ID (25), CONCURRENT_TRANSACTIONS (51) and PRODUCER_FENCED (90).
use std::time::{Duration, Instant};

use millstream_cluster::{ErrorClass, OffsetToCommit, TopicPartition, internal::GroupIdentity};

use super::{AccumulatorState, OperationResult, RequestOutcome, Transaction};
use crate::{
    batch::encode::ProducerIdentity,
    producer::errors::{Call, error_action},
};

const ACKNOWLEDGED: AccumulatorState = AccumulatorState {
    has_partitions_to_add: false,
    all_acknowledged: true,
    nothing_in_flight: true,
    has_lost_response: false,
};
const IN_FLIGHT: AccumulatorState = AccumulatorState {
    has_partitions_to_add: false,
    all_acknowledged: false,
    nothing_in_flight: false,
    has_lost_response: false,
};

/// Steps a transaction through requests and responses.
struct Harness {
    transaction: Transaction,
    now: Instant,
}

impl Harness {
    fn new(implicit: bool) -> Self {
        let mut harness = Self {
            transaction: Transaction::default(),
            now: Instant::now(),
        };
        harness.transaction.initialise();
        harness.transaction.set_implicit(implicit);
        assert_eq!(harness.send_due(ACKNOWLEDGED), Some(Call::Initialise));
        harness.complete(Call::Initialise, Some(epoch(0)));
        harness.transaction.begin();
        harness
    }

    /// Sends the request that is due.
    fn send_due(&mut self, accumulator: AccumulatorState) -> Option<Call> {
        let call = self.transaction.next_call(accumulator, self.now);
        if let Some(call) = call {
            self.transaction.request_sent(call);
        }
        call
    }

    fn respond(&mut self, call: Call, response: RequestOutcome) -> Option<OperationResult> {
        let operation_result = self
            .transaction
            .handle_response(call, self.transaction.number(), response, self.now);
        self.now += Duration::from_secs(1);
        operation_result
    }

    fn succeed(&mut self, call: Call, identity: Option<ProducerIdentity>) -> Option<OperationResult> {
        self.respond(call, RequestOutcome::Succeeded(identity))
    }

    /// Responds with success, and asserts that this completes the caller's operation.
    #[track_caller]
    fn complete(&mut self, call: Call, identity: Option<ProducerIdentity>) {
        assert_eq!(self.succeed(call, identity), Some(OperationResult::Completed));
    }

    fn code(&mut self, call: Call, code: i16) -> Option<OperationResult> {
        self.respond(call, RequestOutcome::Rejected(error_action(call, code)))
    }

    fn commit(&mut self, offsets: usize) {
        let offset = |partition| OffsetToCommit::new(TopicPartition::new("t", partition), 5, "");
        let group = GroupIdentity::new("g", "m", 3);
        let offsets: Vec<_> = (0..offsets as i32).map(offset).collect();
        self.transaction.commit(&offsets, &group);
    }
}

fn epoch(epoch: i16) -> ProducerIdentity {
    ProducerIdentity { id: 9, epoch }
}

#[test]
fn offsets_are_sent_with_the_last_records_and_end_txn_after_both() {
    let mut harness = Harness::new(true);
    harness.transaction.batch_sent();
    harness.commit(1);
    assert!(harness.transaction.may_send());
    assert_eq!(harness.send_due(IN_FLIGHT), Some(Call::CommitOffsets));
    assert_eq!(harness.send_due(IN_FLIGHT), None);
    assert_eq!(harness.send_due(ACKNOWLEDGED), None, "the offsets are in flight");
    // The previous transaction is still being completed.
    assert_eq!(harness.code(Call::CommitOffsets, 51), None);
    assert_eq!(harness.send_due(IN_FLIGHT), Some(Call::CommitOffsets));
    assert_eq!(harness.succeed(Call::CommitOffsets, None), None);
    assert_eq!(harness.send_due(IN_FLIGHT), None);
    assert_eq!(harness.send_due(ACKNOWLEDGED), Some(Call::End));
    assert!(harness.transaction.is_committing());
    harness.complete(Call::End, Some(epoch(1)));
    assert_eq!(harness.transaction.identity(), Some(epoch(1)));
    assert!(harness.transaction.is_ready() && harness.transaction.is_settled());
}

#[test]
fn a_short_transaction_sends_its_offsets_then_its_records_and_only_then_end_txn() {
    let unsent = AccumulatorState {
        all_acknowledged: false,
        ..ACKNOWLEDGED
    };
    let mut harness = Harness::new(true);
    harness.commit(1);
    for response in [
        RequestOutcome::Rejected(error_action(Call::CommitOffsets, 51)),
        RequestOutcome::Lost,
    ] {
        assert_eq!(harness.send_due(unsent), Some(Call::CommitOffsets));
        assert_eq!(harness.respond(Call::CommitOffsets, response), None);
        assert!(!harness.transaction.may_send());
    }
    assert_eq!(harness.send_due(unsent), Some(Call::CommitOffsets));
    assert_eq!(harness.succeed(Call::CommitOffsets, None), None);
    assert!(harness.transaction.may_send());
    for accumulator in [unsent, IN_FLIGHT] {
        assert_eq!(harness.send_due(accumulator), None);
        assert!(!harness.transaction.end_locally(accumulator));
    }
    assert_eq!(harness.send_due(ACKNOWLEDGED), Some(Call::End));
}

#[test]
fn retried_end_txn_is_settled_only_with_an_epoch_bump() {
    for implicit in [true, false] {
        let mut harness = Harness::new(implicit);
        harness.transaction.batch_sent();
        harness.commit(0);
        for lost in [RequestOutcome::NotSent, RequestOutcome::Lost] {
            assert_eq!(harness.send_due(ACKNOWLEDGED), Some(Call::End));
            assert!(harness.transaction.is_settled());
            assert_eq!(harness.respond(Call::End, lost), None);
        }
        assert_eq!(harness.send_due(ACKNOWLEDGED), Some(Call::End));
        harness.complete(Call::End, implicit.then_some(epoch(1)));
        assert_eq!(harness.transaction.is_settled(), implicit);
    }
}

#[test]
fn abort_distinguishes_a_timeout_from_fencing() {
    for (code, operation_result) in [
        (0, OperationResult::TimedOut),
        (90, OperationResult::Failed(ErrorClass::Migrated)),
    ] {
        let mut harness = Harness::new(true);
        harness.transaction.batch_sent();
        harness.transaction.check_fencing();
        assert_eq!(harness.send_due(IN_FLIGHT), None, "records are still in flight");
        assert_eq!(harness.send_due(ACKNOWLEDGED), Some(Call::End));
        assert!(!harness.transaction.is_committing());
        // The fencing producer's transaction is being completed.
        assert_eq!(harness.code(Call::End, 51), None);
        assert_eq!(harness.send_due(ACKNOWLEDGED), Some(Call::End));
        let actual_result = match code {
            0 => harness.succeed(Call::End, Some(epoch(2))),
            code => harness.code(Call::End, code),
        };
        assert_eq!(actual_result, Some(operation_result));
        assert_eq!(harness.transaction.is_ready(), code == 0);
    }
}

#[test]
fn empty_transaction_sends_no_request() {
    for implicit in [true, false] {
        let mut harness = Harness::new(implicit);
        harness.commit(0);
        assert_eq!(harness.send_due(ACKNOWLEDGED), None);
        assert!(harness.transaction.end_locally(ACKNOWLEDGED) && harness.transaction.is_ready());
        harness.transaction.begin();
        harness.transaction.abort();
        assert_eq!(harness.send_due(ACKNOWLEDGED), None);
        assert!(harness.transaction.end_locally(ACKNOWLEDGED) && harness.transaction.is_ready());
    }
}

#[test]
fn older_clusters_need_partitions_and_offsets_added_first() {
    let mut harness = Harness::new(false);
    let to_add = AccumulatorState {
        has_partitions_to_add: true,
        ..IN_FLIGHT
    };
    assert_eq!(harness.send_due(to_add), Some(Call::AddPartitions));
    assert_eq!(harness.send_due(to_add), None);
    assert_eq!(harness.code(Call::AddPartitions, 51), None);
    assert_eq!(harness.send_due(to_add), Some(Call::AddPartitions));
    assert_eq!(harness.succeed(Call::AddPartitions, None), None);
    // Another partition receives records later.
    assert_eq!(harness.send_due(to_add), Some(Call::AddPartitions));
    assert_eq!(harness.succeed(Call::AddPartitions, None), None);
    harness.commit(2);
    assert_eq!(harness.send_due(IN_FLIGHT), Some(Call::AddOffsets));
    assert_eq!(harness.send_due(ACKNOWLEDGED), None);
    assert_eq!(harness.succeed(Call::AddOffsets, None), None);
    assert_eq!(harness.send_due(IN_FLIGHT), Some(Call::CommitOffsets));
    assert_eq!(harness.succeed(Call::CommitOffsets, None), None);
    assert_eq!(harness.send_due(ACKNOWLEDGED), Some(Call::End));
    harness.complete(Call::End, None);
    assert_eq!(harness.transaction.identity(), Some(epoch(0)), "the epoch stays");
}

#[test]
fn abort_on_an_older_cluster_requests_a_new_epoch() {
    let mut harness = Harness::new(false);
    harness.transaction.batch_sent();
    harness.transaction.abort();
    assert_eq!(harness.send_due(IN_FLIGHT), None);
    assert_eq!(harness.send_due(ACKNOWLEDGED), Some(Call::End));
    assert_eq!(harness.succeed(Call::End, None), None);
    assert_eq!(harness.send_due(ACKNOWLEDGED), Some(Call::Initialise));
    harness.complete(Call::Initialise, Some(epoch(1)));
    assert_eq!(harness.transaction.identity(), Some(epoch(1)));
}

/// On an older cluster, EndTxn keeps the epoch. A batch that arrived after it would join the next transaction.
#[test]
fn lost_produce_response_abandons_the_transaction_on_an_older_cluster() {
    let lost = AccumulatorState {
        has_lost_response: true,
        ..ACKNOWLEDGED
    };
    for (implicit, end) in [(true, Some(Call::End)), (false, None)] {
        let mut harness = Harness::new(implicit);
        harness.transaction.batch_sent();
        harness.transaction.abort();
        assert_eq!(harness.send_due(lost), end);
        assert_eq!(harness.transaction.abandon_if_unsafe(lost), !implicit);
        assert_eq!(harness.transaction.is_new(), !implicit);
    }
}

#[test]
fn fenced_member_can_abort_and_stale_responses_are_ignored() {
    let mut harness = Harness::new(true);
    harness.commit(1);
    assert_eq!(harness.send_due(ACKNOWLEDGED), Some(Call::CommitOffsets));
    let old_transaction_number = harness.transaction.number();
    assert_eq!(
        harness.code(Call::CommitOffsets, 25),
        Some(OperationResult::Failed(ErrorClass::Migrated))
    );
    harness.transaction.abort();
    assert_eq!(harness.send_due(ACKNOWLEDGED), Some(Call::End));
    harness.complete(Call::End, Some(epoch(1)));
    harness.transaction.begin();
    harness.commit(1);
    assert_eq!(harness.send_due(ACKNOWLEDGED), Some(Call::CommitOffsets));
    let late = harness.transaction.handle_response(
        Call::CommitOffsets,
        old_transaction_number,
        RequestOutcome::Succeeded(None),
        harness.now,
    );
    assert_eq!(late, None);
    assert_eq!(
        harness.send_due(ACKNOWLEDGED),
        None,
        "its own offsets are still in flight"
    );
}
