//! The sans-I/O transaction state machine: chooses the next coordinator request and interprets its response.
//!
//! With `transaction.version` 2, writing adds partitions and offsets to the transaction implicitly, and each EndTxn
//! bumps the epoch. A late duplicate of any request is then rejected, so a request without a response is simply
//! retried.
//!
//! In earlier versions, partitions are added explicitly and the epoch does not change, so a late duplicate could take
//! effect in the next transaction. After a lost response, [`Transaction::is_settled`] therefore returns `false`, and
//! the caller must replace the producer before it begins another transaction.
#[cfg(test)]
mod tests;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use millstream_cluster::{ErrorClass, OffsetToCommit, internal::GroupIdentity};

use super::errors::{Call, ErrorAction};
use crate::{batch::encode::ProducerIdentity, connection::backoff::exponential};

/// The initial backoff. It is short because the coordinator can complete the previous transaction within a millisecond.
const INITIAL_BACKOFF: Duration = Duration::from_micros(500);
const MAX_BACKOFF: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    /// The producer has no valid identity.
    #[default]
    New,
    Initialising,
    Ready,
    Open,
    Committing,
    Aborting,
    /// A request was rejected for its epoch. An abort will show whether this producer can continue.
    CheckingFencing,
}

/// The state of one kind of request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Progress {
    #[default]
    Due,
    NotBefore(Instant),
    InFlight,
    /// The offsets were rejected for their generation, and the caller does not know yet.
    Outdated,
    /// It knows, and its next call brings another generation.
    AwaitingGeneration,
    Done,
}

impl Progress {
    fn is_due(self, now: Instant) -> bool {
        match self {
            Self::Due => true,
            Self::NotBefore(at) => at <= now,
            Self::InFlight | Self::Outdated | Self::AwaitingGeneration | Self::Done => false,
        }
    }
}

/// The state of the accumulator, as far as the transaction depends on it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct AccumulatorState {
    /// Whether some records belong to partitions that have not been added to the transaction.
    pub(super) has_partitions_to_add: bool,
    pub(super) all_acknowledged: bool,
    /// Whether no request is in flight.
    pub(super) nothing_in_flight: bool,
    /// Whether a request with unacknowledged records lost its response, and may still take effect.
    pub(super) has_lost_response: bool,
}

/// The result of the operation that the caller is polling.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OperationResult {
    /// The initialization, commit or abort succeeded.
    Completed,
    /// The coordinator had already aborted the transaction, after a timeout or for another producer with the same ID.
    TimedOut,
    Failed(ErrorClass),
}

/// The result of a coordinator request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestOutcome {
    /// Holds the new producer identity, if the response has one.
    Succeeded(Option<ProducerIdentity>),
    Rejected(ErrorAction),
    NotSent,
    /// There was no response. The request may have taken effect, or may still do so.
    Lost,
}

#[derive(Default)]
pub(super) struct Transaction {
    phase: Phase,
    /// Whether `transaction.version` is at least 2.
    implicit: bool,
    identity: Option<ProducerIdentity>,
    /// Whether a request of this transaction has been sent, so that the coordinator may know of it.
    has_sent_request: bool,
    /// Whether the commit began before any request of the transaction was sent.
    is_short: bool,
    may_have_duplicate: bool,
    /// The number of the current transaction, so that responses for an earlier one are ignored.
    number: u32,
    offsets: Option<(Arc<[OffsetToCommit]>, GroupIdentity)>,
    adding_partitions: Progress,
    adding_offsets: Progress,
    committing_offsets: Progress,
    /// The state of InitProducerId or EndTxn, whichever ends the current phase.
    final_request: Progress,
    failures: u32,
}

impl Transaction {
    pub(super) fn initialise(&mut self) {
        if self.phase == Phase::New {
            self.enter(Phase::Initialising);
        }
    }

    /// Sets the transaction protocol, which is known once the coordinator has been reached.
    pub(super) fn set_implicit(&mut self, implicit: bool) {
        self.implicit = implicit;
    }

    pub(super) fn is_implicit(&self) -> bool {
        self.implicit
    }

    pub(super) fn identity(&self) -> Option<ProducerIdentity> {
        self.identity
    }

    pub(super) fn is_new(&self) -> bool {
        self.phase == Phase::New
    }

    pub(super) fn is_initialising(&self) -> bool {
        self.phase == Phase::Initialising
    }

    pub(super) fn is_ready(&self) -> bool {
        self.phase == Phase::Ready
    }

    /// Returns whether records may be accepted.
    pub(super) fn is_open(&self) -> bool {
        self.phase == Phase::Open
    }

    /// Returns whether the transaction can still commit.
    pub(super) fn is_active(&self) -> bool {
        matches!(self.phase, Phase::Open | Phase::Committing)
    }

    /// Returns whether batches may be sent.
    ///
    /// A transaction is *short* if its commit began before any of its requests was sent. It sends no batches until its
    /// offsets have been accepted, for two reasons.
    ///
    /// First, a broker verifies each new partition of a transaction with the coordinator. If two verifications are
    /// queued on the broker, the first fails. Sending offsets and records together would queue two verifications.
    ///
    /// Second, the previous transaction may not be complete yet. Offsets are then rejected immediately and can be
    /// retried, whereas the broker would delay records for 20 ms.
    ///
    /// The order cannot affect atomicity. Offsets and records are both invisible until EndTxn, which waits for both.
    pub(super) fn may_send(&self) -> bool {
        match self.phase {
            Phase::Committing if self.is_short => !self.has_uncommitted_offsets(),
            _ => self.is_active(),
        }
    }

    fn has_uncommitted_offsets(&self) -> bool {
        self.offsets.is_some() && self.committing_offsets != Progress::Done
    }

    pub(super) fn is_checking_fencing(&self) -> bool {
        self.phase == Phase::CheckingFencing
    }

    /// Returns whether no request of a finished transaction can still take effect.
    pub(super) fn is_settled(&self) -> bool {
        !self.may_have_duplicate
    }

    pub(super) fn number(&self) -> u32 {
        self.number
    }

    pub(super) fn begin(&mut self) {
        self.enter(Phase::Open);
        self.number = self.number.wrapping_add(1);
        self.has_sent_request = false;
        self.adding_partitions = Progress::Due;
        self.adding_offsets = Progress::Due;
        self.committing_offsets = Progress::Due;
        self.offsets = None;
    }

    pub(super) fn commit(&mut self, offsets: &[OffsetToCommit], group: &GroupIdentity) {
        if self.phase == Phase::Open {
            self.enter(Phase::Committing);
            self.is_short = !self.has_sent_request;
            self.offsets = (!offsets.is_empty()).then(|| (offsets.into(), group.clone()));
        } else if self.committing_offsets == Progress::AwaitingGeneration
            && let Some((_, identity)) = &mut self.offsets
        {
            identity.clone_from(group);
            self.committing_offsets = Progress::Due;
        }
    }

    /// Returns true once after the offsets were rejected for their generation.
    pub(super) fn take_outdated_generation(&mut self) -> bool {
        let is_outdated = self.committing_offsets == Progress::Outdated;
        if is_outdated {
            self.committing_offsets = Progress::AwaitingGeneration;
        }
        is_outdated
    }

    pub(super) fn offsets(&self) -> Option<&(Arc<[OffsetToCommit]>, GroupIdentity)> {
        self.offsets.as_ref()
    }

    pub(super) fn abort(&mut self) {
        if self.is_active() {
            self.enter(Phase::Aborting);
        }
    }

    /// Handles a record or an offset that was rejected for its producer epoch.
    pub(super) fn check_fencing(&mut self) {
        if self.is_active() {
            self.enter(Phase::CheckingFencing);
        }
    }

    /// Records that a batch was sent, after which the coordinator may know of the transaction.
    pub(super) fn batch_sent(&mut self) {
        self.has_sent_request = true;
    }

    fn enter(&mut self, phase: Phase) {
        self.phase = phase;
        self.final_request = Progress::Due;
        self.failures = 0;
    }

    /// Returns the coordinator request to send now, if there is one. Call [`Self::request_sent`] after sending it.
    pub(super) fn next_call(&self, accumulator: AccumulatorState, now: Instant) -> Option<Call> {
        match self.phase {
            Phase::New | Phase::Ready => None,
            Phase::Initialising => self.final_request.is_due(now).then_some(Call::Initialise),
            Phase::Open | Phase::Committing => {
                if !self.implicit && accumulator.has_partitions_to_add && self.adding_partitions.is_due(now) {
                    return Some(Call::AddPartitions);
                }
                if self.phase == Phase::Open {
                    return None;
                }
                self.next_commit_call(accumulator, now)
            }
            // A Produce request still in flight could write after the transaction marker.
            Phase::Aborting | Phase::CheckingFencing => (self.has_sent_request
                && accumulator.nothing_in_flight
                && !self.is_unsafe_to_end(accumulator)
                && self.final_request.is_due(now))
            .then_some(Call::End),
        }
    }

    fn next_commit_call(&self, accumulator: AccumulatorState, now: Instant) -> Option<Call> {
        if self.has_uncommitted_offsets() {
            if !self.implicit && self.adding_offsets != Progress::Done {
                return self.adding_offsets.is_due(now).then_some(Call::AddOffsets);
            }
            // In a long transaction, the offsets are sent concurrently with the last batches.
            return self.committing_offsets.is_due(now).then_some(Call::CommitOffsets);
        }
        (self.has_sent_request && accumulator.all_acknowledged && self.final_request.is_due(now)).then_some(Call::End)
    }

    /// Returns whether ending the transaction is unsafe.
    ///
    /// A Produce request whose response was lost may still arrive. Without `transaction.version` 2, EndTxn keeps the
    /// epoch, so those records would be written after the marker and become part of the next transaction. The
    /// transaction is left to the next producer instead: that producer's InitProducerId aborts the transaction and
    /// bumps the epoch in every partition, so the broker rejects the late request. With `transaction.version` 2, EndTxn
    /// itself bumps the epoch, so ending is always safe.
    fn is_unsafe_to_end(&self, accumulator: AccumulatorState) -> bool {
        accumulator.has_lost_response && !self.implicit
    }

    /// Abandons the transaction if only the next producer can end it safely. Returns whether it did.
    pub(super) fn abandon_if_unsafe(&mut self, accumulator: AccumulatorState) -> bool {
        let is_ready_to_abort = matches!(self.phase, Phase::Aborting | Phase::CheckingFencing)
            && self.has_sent_request
            && accumulator.nothing_in_flight;
        let abandoned = is_ready_to_abort && self.is_unsafe_to_end(accumulator);
        if abandoned {
            self.enter(Phase::New);
        }
        abandoned
    }

    /// Ends the transaction without a request if the coordinator does not know of it. Returns whether it did.
    pub(super) fn end_locally(&mut self, accumulator: AccumulatorState) -> bool {
        let done = match self.phase {
            Phase::Committing => accumulator.all_acknowledged && self.offsets.is_none(),
            Phase::Aborting => accumulator.nothing_in_flight,
            _ => false,
        };
        let can_end_locally = done && !self.has_sent_request;
        if can_end_locally {
            self.enter(Phase::Ready);
        }
        can_end_locally
    }

    /// Returns whether EndTxn must commit instead of abort.
    pub(super) fn is_committing(&self) -> bool {
        self.phase == Phase::Committing
    }

    pub(super) fn request_sent(&mut self, call: Call) {
        self.has_sent_request |= call != Call::Initialise;
        *self.progress(call) = Progress::InFlight;
    }

    fn progress(&mut self, call: Call) -> &mut Progress {
        match call {
            Call::AddPartitions => &mut self.adding_partitions,
            Call::AddOffsets => &mut self.adding_offsets,
            Call::CommitOffsets => &mut self.committing_offsets,
            Call::Produce | Call::Initialise | Call::End => &mut self.final_request,
        }
    }

    /// Applies the result of a request. Returns the result of the caller's operation if it has completed.
    pub(super) fn handle_response(
        &mut self,
        call: Call,
        transaction_number: u32,
        response: RequestOutcome,
        now: Instant,
    ) -> Option<OperationResult> {
        let is_final_request = matches!(call, Call::Initialise | Call::End);
        if transaction_number != self.number || !is_final_request && !self.is_active() {
            // The response belongs to a transaction that was aborted or has ended.
            return None;
        }
        match response {
            RequestOutcome::Succeeded(identity) => return self.handle_success(call, identity),
            RequestOutcome::Rejected(ErrorAction::Failed(class)) => {
                *self.progress(call) = Progress::Due;
                if is_final_request {
                    // The state of the transaction is unknown, so the next producer must end it.
                    self.enter(Phase::New);
                }
                return Some(OperationResult::Failed(class));
            }
            RequestOutcome::Rejected(ErrorAction::Ambiguous) => {
                self.check_fencing();
                return None;
            }
            RequestOutcome::Rejected(ErrorAction::NeedsGeneration) => {
                self.committing_offsets = Progress::Outdated;
                return None;
            }
            RequestOutcome::Lost if !self.implicit && call != Call::Initialise => self.may_have_duplicate = true,
            RequestOutcome::Lost | RequestOutcome::NotSent | RequestOutcome::Rejected(_) => {}
        }
        let delay = exponential(INITIAL_BACKOFF, MAX_BACKOFF, self.failures / 3);
        self.failures += 1;
        *self.progress(call) = Progress::NotBefore(now + delay);
        None
    }

    fn handle_success(&mut self, call: Call, identity: Option<ProducerIdentity>) -> Option<OperationResult> {
        self.failures = 0;
        match call {
            Call::Initialise | Call::End => {
                if let Some(identity) = identity {
                    self.identity = Some(identity);
                }
                if call == Call::Initialise {
                    // The new epoch fences all late requests.
                    self.may_have_duplicate = false;
                }
                let timed_out = self.phase == Phase::CheckingFencing;
                if self.phase == Phase::Aborting && !self.implicit {
                    // Some discarded batches may have been written, so the next sequence numbers are unknown. Request
                    // a new epoch, which restarts them at 0.
                    self.enter(Phase::Initialising);
                    return None;
                }
                self.enter(Phase::Ready);
                Some(if timed_out {
                    OperationResult::TimedOut
                } else {
                    OperationResult::Completed
                })
            }
            // More partitions may have received records meanwhile.
            Call::AddPartitions => {
                self.adding_partitions = Progress::Due;
                None
            }
            _ => {
                *self.progress(call) = Progress::Done;
                None
            }
        }
    }

    /// Returns when the earliest backoff ends.
    pub(super) fn wake_at(&self) -> Option<Instant> {
        let all = [
            self.adding_partitions,
            self.adding_offsets,
            self.committing_offsets,
            self.final_request,
        ];
        let backoffs = all.into_iter().filter_map(|progress| match progress {
            Progress::NotBefore(at) => Some(at),
            _ => None,
        });
        backoffs.min()
    }
}
