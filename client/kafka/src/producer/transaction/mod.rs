//! A transaction from the coordinator's side: which request is due, and what its answer means. Reads no clock and no socket.
//!
//! Where the cluster has finalized `transaction.version` 2, partitions and offsets become part of a transaction by being
//! written, and each end brings a new epoch: a late copy of any request is refused, so whatever got no answer is simply asked
//! again. Below that, partitions are added first, the epoch stays, and a late copy could take effect in the next transaction:
//! what was asked again is remembered, for [`Transaction::is_settled`].
#[cfg(test)]
mod tests;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use millstream_cluster::{ErrorClass, GroupIdentity, OffsetToCommit};

use super::errors::{Call, Verdict};
use crate::{batch::encode::ProducerIdentity, connection::backoff::exponential};

/// The coordinator finishes the previous transaction in a few milliseconds.
const PAUSE: Duration = Duration::from_millis(5);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// There is no identity.
    New,
    Initialising,
    Ready,
    Open,
    Committing,
    Aborting,
    /// A request was refused for its epoch: has the transaction timed out, or has somebody else our id?
    Deciding,
}

/// How far a request is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Progress {
    #[default]
    Due,
    NotBefore(Instant),
    Asked,
    Done,
}

impl Progress {
    fn is_due(self, now: Instant) -> bool {
        match self {
            Self::Due => true,
            Self::NotBefore(at) => at <= now,
            Self::Asked | Self::Done => false,
        }
    }
}

/// What the transaction has to know about its records.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Records {
    /// Some belong to partitions that are not part of the transaction.
    pub(super) to_add: bool,
    pub(super) all_acknowledged: bool,
    /// No request is without an answer.
    pub(super) quiet: bool,
    /// Of a request with records that are not acknowledged nobody knows whether it is still to be carried out.
    pub(super) lost: bool,
}

/// How something ended that the caller waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ended {
    /// Initialised, committed or aborted, as was asked.
    AsAsked,
    /// It was still ours, and has been aborted.
    TimedOut,
    Failed(ErrorClass),
}

/// What came back of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// With the identity to go on under, if the answer has one.
    Yes(Option<ProducerIdentity>),
    No(Verdict),
    /// Never sent.
    NotSent,
    /// It may have been carried out, or still be.
    Lost,
}

pub(super) struct Transaction {
    phase: Phase,
    /// `transaction.version` is at least 2.
    implicit: bool,
    identity: Option<ProducerIdentity>,
    /// The coordinator may know of the transaction.
    known: bool,
    asked_again: bool,
    /// Counts transactions: answers to requests of an earlier one are nobody's.
    round: u32,
    offsets: Option<(Arc<[OffsetToCommit]>, GroupIdentity)>,
    adding_partitions: Progress,
    adding_offsets: Progress,
    committing_offsets: Progress,
    /// Of InitProducerId or EndTxn, whatever the phase ends with.
    last: Progress,
    failures: u32,
}

impl Transaction {
    pub(super) fn new() -> Self {
        Self {
            phase: Phase::New,
            implicit: false,
            identity: None,
            known: false,
            asked_again: false,
            round: 0,
            offsets: None,
            adding_partitions: Progress::Due,
            adding_offsets: Progress::Due,
            committing_offsets: Progress::Due,
            last: Progress::Due,
            failures: 0,
        }
    }

    pub(super) fn initialise(&mut self) {
        if self.phase == Phase::New {
            self.enter(Phase::Initialising);
        }
    }

    /// Known once the coordinator has been reached.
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

    /// Records may be accepted.
    pub(super) fn is_open(&self) -> bool {
        self.phase == Phase::Open
    }

    /// Records may be sent.
    pub(super) fn may_send(&self) -> bool {
        matches!(self.phase, Phase::Open | Phase::Committing)
    }

    pub(super) fn is_deciding(&self) -> bool {
        self.phase == Phase::Deciding
    }

    /// No request of a transaction that has ended can still take effect.
    pub(super) fn is_settled(&self) -> bool {
        !self.asked_again
    }

    pub(super) fn round(&self) -> u32 {
        self.round
    }

    pub(super) fn begin(&mut self) {
        self.enter(Phase::Open);
        self.round = self.round.wrapping_add(1);
        self.known = false;
        self.adding_partitions = Progress::Due;
        self.adding_offsets = Progress::Due;
        self.committing_offsets = Progress::Due;
        self.offsets = None;
    }

    pub(super) fn commit(&mut self, offsets: &[OffsetToCommit], group: &GroupIdentity) {
        if self.phase == Phase::Open {
            self.enter(Phase::Committing);
            self.offsets = (!offsets.is_empty()).then(|| (offsets.into(), group.clone()));
        }
    }

    pub(super) fn offsets(&self) -> Option<&(Arc<[OffsetToCommit]>, GroupIdentity)> {
        self.offsets.as_ref()
    }

    pub(super) fn abort(&mut self) {
        if self.may_send() {
            self.enter(Phase::Aborting);
        }
    }

    /// A record or an offset was refused for its epoch.
    pub(super) fn decide(&mut self) {
        if self.may_send() {
            self.enter(Phase::Deciding);
        }
    }

    /// A batch leaves: from here on the coordinator may know of the transaction.
    pub(super) fn sends(&mut self) {
        self.known = true;
    }

    fn enter(&mut self, phase: Phase) {
        self.phase = phase;
        self.last = Progress::Due;
        self.failures = 0;
    }

    /// The next request that can be asked without waiting for another one; [`Self::asked`] when it has left.
    pub(super) fn due(&self, records: Records, now: Instant) -> Option<Call> {
        match self.phase {
            Phase::New | Phase::Ready => None,
            Phase::Initialising => self.last.is_due(now).then_some(Call::Initialise),
            Phase::Open | Phase::Committing => {
                if !self.implicit && records.to_add && self.adding_partitions.is_due(now) {
                    return Some(Call::AddPartitions);
                }
                if self.phase == Phase::Open {
                    return None;
                }
                self.due_of_commit(records, now)
            }
            // A request that is still on its way could write behind the end.
            Phase::Aborting | Phase::Deciding => {
                (self.known && records.quiet && !self.cannot_end(records) && self.last.is_due(now)).then_some(Call::End)
            }
        }
    }

    fn due_of_commit(&self, records: Records, now: Instant) -> Option<Call> {
        if self.offsets.is_some() && self.committing_offsets != Progress::Done {
            if !self.implicit && self.adding_offsets != Progress::Done {
                return self.adding_offsets.is_due(now).then_some(Call::AddOffsets);
            }
            // Beside the last batches, not behind them.
            return self.committing_offsets.is_due(now).then_some(Call::CommitOffsets);
        }
        (self.known && records.all_acknowledged && self.last.is_due(now)).then_some(Call::End)
    }

    /// A late request would write behind the end, under the same epoch, and belong to the next transaction. The next producer's first
    /// request ends this one under a new epoch in each of its partitions. EndTxn itself does so since `transaction.version` 2.
    fn cannot_end(&self, records: Records) -> bool {
        records.lost && !self.implicit
    }

    /// Whether it is given up for the next producer to end.
    pub(super) fn is_given_up(&mut self, records: Records) -> bool {
        let ends = matches!(self.phase, Phase::Aborting | Phase::Deciding) && self.known && records.quiet;
        let given_up = ends && self.cannot_end(records);
        if given_up {
            self.enter(Phase::New);
        }
        given_up
    }

    /// The coordinator knows of nothing that would have to be ended.
    pub(super) fn ends_by_itself(&mut self, records: Records) -> bool {
        let done = match self.phase {
            Phase::Committing => records.all_acknowledged && self.offsets.is_none(),
            Phase::Aborting => records.quiet,
            _ => false,
        };
        let ends = done && !self.known;
        if ends {
            self.enter(Phase::Ready);
        }
        ends
    }

    /// Whether the transaction is to be committed by EndTxn.
    pub(super) fn commits(&self) -> bool {
        self.phase == Phase::Committing
    }

    pub(super) fn asked(&mut self, call: Call) {
        self.known |= call != Call::Initialise;
        *self.progress(call) = Progress::Asked;
    }

    fn progress(&mut self, call: Call) -> &mut Progress {
        match call {
            Call::AddPartitions => &mut self.adding_partitions,
            Call::AddOffsets => &mut self.adding_offsets,
            Call::CommitOffsets => &mut self.committing_offsets,
            Call::Produce | Call::Initialise | Call::End => &mut self.last,
        }
    }

    /// What an answer means. Gives how it ended, if something has.
    pub(super) fn answered(&mut self, call: Call, round: u32, answer: Outcome, now: Instant) -> Option<Ended> {
        let ends = matches!(call, Call::Initialise | Call::End);
        if round != self.round || !ends && !self.may_send() {
            // Of a transaction that was given up.
            return None;
        }
        match answer {
            Outcome::Yes(identity) => return self.succeeded(call, identity),
            Outcome::No(Verdict::Failed(class)) => {
                *self.progress(call) = Progress::Due;
                if ends {
                    // Nothing can be said about the transaction any more: the next producer ends it.
                    self.enter(Phase::New);
                }
                return Some(Ended::Failed(class));
            }
            Outcome::No(Verdict::Ambiguous) => {
                self.decide();
                return None;
            }
            Outcome::Lost if !self.implicit && call != Call::Initialise => self.asked_again = true,
            Outcome::Lost | Outcome::NotSent | Outcome::No(_) => {}
        }
        let pause = exponential(PAUSE, LONGEST_PAUSE, self.failures / 4);
        self.failures += 1;
        *self.progress(call) = Progress::NotBefore(now + pause);
        None
    }

    fn succeeded(&mut self, call: Call, identity: Option<ProducerIdentity>) -> Option<Ended> {
        self.failures = 0;
        match call {
            Call::Initialise | Call::End => {
                if let Some(identity) = identity {
                    self.identity = Some(identity);
                }
                if call == Call::Initialise {
                    // A new epoch: nothing that is late counts any more.
                    self.asked_again = false;
                }
                let timed_out = self.phase == Phase::Deciding;
                if self.phase == Phase::Aborting && !self.implicit {
                    // How many of the given up records were written is unknown, and with it the next sequence number.
                    self.enter(Phase::Initialising);
                    return None;
                }
                self.enter(Phase::Ready);
                Some(if timed_out { Ended::TimedOut } else { Ended::AsAsked })
            }
            // There may be more of them by now.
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

    /// When a pause ends.
    pub(super) fn wake_at(&self) -> Option<Instant> {
        let all = [
            self.adding_partitions,
            self.adding_offsets,
            self.committing_offsets,
            self.last,
        ];
        let pauses = all.into_iter().filter_map(|progress| match progress {
            Progress::NotBefore(at) => Some(at),
            _ => None,
        });
        pauses.min()
    }
}
