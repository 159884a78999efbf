//! Holds the output of records that are processed while the previous transaction commits. A producer has one transaction at
//! a time, so this output is sent once that commit has succeeded, and dropped otherwise.

use std::cell::{Cell, RefCell};

use super::{Output, abort_error};
use crate::{
    cluster::{
        ErrorClass, OffsetToCommit, Result,
        internal::{GroupIdentity, ProducerRecord, Step},
    },
    mutants::{Mutant, is_injected},
    state::internal::Admission,
    task::output::held_changes::HeldRecords,
};

/// The maximum number of 1 ms waits for the commit when a record cannot be held.
const MAX_COMMIT_WAITS: u32 = 10_000;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Off,
    Holding,
    /// A record could not be held, so `await_commit` completed the commit and sent the held records in the next
    /// transaction. The stream thread has not handled the outcome of the commit yet.
    Released,
    /// The producer was replaced, and records were lost with it.
    Lost,
}

#[derive(Default)]
pub(super) struct Overlap {
    phase: Cell<Phase>,
    records: RefCell<HeldRecords>,
    limit_bytes: Cell<usize>,
    /// The arguments of the commit in flight.
    commit: Cell<Option<(Vec<OffsetToCommit>, GroupIdentity)>>,
    /// The result of that commit, if `await_commit` has received it. The next `poll_commit` returns this result.
    outcome: Cell<Option<Result<()>>>,
}

impl Overlap {
    #[inline]
    pub(super) fn is_holding(&self) -> bool {
        self.phase.get() == Phase::Holding
    }

    pub(super) fn is_released(&self) -> bool {
        self.phase.get() == Phase::Released
    }

    pub(super) fn take_outcome(&self) -> Option<Result<()>> {
        self.outcome.take()
    }

    pub(super) fn discard_held_output(&self) {
        let had_records = self.records.take().memory_bytes > 0;
        self.outcome.take();
        self.phase.update(|phase| match phase {
            Phase::Off => Phase::Off,
            Phase::Holding if !had_records => Phase::Off,
            _ => Phase::Lost,
        });
    }
}

impl Output {
    /// Starts holding records, up to a limit, instead of sending them. Takes the offsets and the identity of the commit
    /// in flight.
    pub fn begin_overlap(&self, (offsets, identity): (&[OffsetToCommit], &GroupIdentity), limit_bytes: usize) {
        self.overlap.phase.set(Phase::Holding);
        self.overlap.limit_bytes.set(limit_bytes);
        self.overlap.commit.set(Some((offsets.to_vec(), identity.clone())));
    }

    /// Returns whether records may be held. Returns false while rejected records are expected to recur, because the
    /// commit in flight would forget those that the next transaction has met.
    pub fn can_overlap(&self) -> bool {
        !self.rejections.is_retrying()
    }

    pub fn held_bytes(&self) -> usize {
        self.overlap.records.borrow().memory_bytes
    }

    /// Sends the held records after a successful commit. If that fails, the work that produced them must be aborted.
    pub fn end_overlap(&self) -> Result<()> {
        match self.overlap.phase.take() {
            Phase::Off | Phase::Released => Ok(()),
            Phase::Holding => self.send_held_output(),
            Phase::Lost if is_injected(Mutant::HeldOutputForgotten) => Ok(()),
            Phase::Lost => Err(abort_error(
                "the producer was replaced while a transaction was committed",
            )),
        }
    }

    /// Drops the held records.
    pub fn cancel_overlap(&self) {
        self.overlap.discard_held_output();
        self.overlap.phase.take();
    }

    /// Holds a record. Returns false if it has to be sent instead.
    pub(super) fn hold(&self, record: &ProducerRecord<'_>) -> Result<bool> {
        let bytes = record.payload_bytes();
        if bytes > Admission::UNCHECKED_BYTES {
            // An oversized record must be rejected now, so that the production handler sees it.
            self.with_producer(|producer| producer.measure(record, usize::MAX))?;
        }
        if self.held_bytes() + bytes > self.overlap.limit_bytes.get() {
            return self.await_commit().map(|()| false);
        }
        self.overlap.records.borrow_mut().push(record);
        Ok(true)
    }

    /// Blocks until the producer is free, for a record that cannot be held.
    #[cold]
    pub(crate) fn await_commit(&self) -> Result<()> {
        if !self.overlap.is_holding() {
            return Ok(());
        }
        let commit_failure = || {
            self.track_error(Err(abort_error(
                "the commit of the previous transaction did not complete",
            )))
        };
        let Some((offsets, identity)) = self.overlap.commit.take() else {
            return commit_failure();
        };
        for _ in 0..MAX_COMMIT_WAITS {
            match self.poll_commit(&offsets, &identity) {
                Ok(Step::Pending) => self.wait_briefly()?,
                Ok(Step::Done(())) => {
                    self.overlap.outcome.set(Some(Ok(())));
                    if !self.is_settled() {
                        break;
                    }
                    self.collect_acknowledged();
                    self.overlap.phase.set(Phase::Released);
                    return self.send_held_output();
                }
                Err(error) => {
                    self.overlap.outcome.set(Some(Err(error)));
                    break;
                }
            }
        }
        commit_failure()
    }

    fn send_held_output(&self) -> Result<()> {
        let mut records = self.overlap.records.take();
        let sent = records.iter().try_for_each(|record| {
            self.ensure_begun()?;
            self.enqueue(&record)
        });
        records.clear();
        self.overlap.records.replace(records);
        // The input of these records has already been processed, so the production exception handler cannot see an
        // error now. Abort the transaction, so that the input is processed again.
        self.track_error(sent.map_err(|error| match error.class {
            ErrorClass::Refused | ErrorClass::Retry => error.of_class(ErrorClass::AbortTransaction),
            _ => error,
        }))
    }
}
