//! Maps each error class, at each step of a commit, to a recovery action.

use crate::cluster::internal::codes::{ILLEGAL_GENERATION, STALE_MEMBER_EPOCH};
use crate::{
    cluster::{ClusterError, ErrorClass},
    mutants::{Mutant, is_injected},
};

/// The step of the protocol that failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FailedStep {
    /// Waiting for acknowledgements, under at-least-once.
    Flush,
    /// Committing offsets outside a transaction.
    Offsets,
    /// Beginning a transaction, adding offsets to it, or ending it.
    Transaction,
    /// Initializing a producer, which fences its predecessor.
    Init,
    /// Fetching the committed offsets.
    ReadBack,
}

/// The recovery action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Recovery {
    /// Retry the step after a backoff.
    Retry,
    /// Replace the producer; the transaction counts as aborted.
    Abort,
    /// Replace the producer, then fetch the committed offsets to learn the outcome.
    ReadBack,
    /// Replace the producer, then drop the tasks and rejoin the group.
    Migrate,
    /// Replace the producer and retry the step.
    Renew,
    /// Report a fatal error.
    Fail,
}

pub(super) fn is_stale_epoch(error: &ClusterError) -> bool {
    matches!(error.code, STALE_MEMBER_EPOCH | ILLEGAL_GENERATION)
}

pub(super) fn recovery_for(failed_step: FailedStep, class: ErrorClass) -> Recovery {
    use ErrorClass as C;
    match (failed_step, class) {
        (_, C::Retry) => Recovery::Retry,
        (_, C::Migrated) if is_injected(Mutant::FencedIsRetried) => Recovery::Retry,
        (FailedStep::Flush | FailedStep::Offsets, C::Migrated) => Recovery::Migrate,
        // Outside a transaction, committing the same offsets twice is harmless.
        (FailedStep::Offsets, C::Unknown) => Recovery::Retry,
        // An unacknowledged record counts as not written, so all work since the last commit is repeated.
        (FailedStep::Flush, C::Unknown | C::AbortTransaction | C::Corrupted) => Recovery::Abort,
        (FailedStep::Offsets, C::AbortTransaction | C::Corrupted) => Recovery::Fail,
        (FailedStep::Transaction, C::Unknown) => Recovery::ReadBack,
        (FailedStep::Transaction, C::AbortTransaction | C::Corrupted) => Recovery::Abort,
        (FailedStep::Transaction, C::Migrated) => Recovery::Migrate,
        (FailedStep::Init, C::Unknown | C::AbortTransaction | C::Migrated) => Recovery::Renew,
        (FailedStep::Init, C::Corrupted) => Recovery::Fail,
        // This member has left the group. The partitions have a new owner, so drop the tasks.
        (FailedStep::ReadBack, C::Migrated) => Recovery::Migrate,
        (FailedStep::ReadBack, C::Unknown) => Recovery::Retry,
        (FailedStep::ReadBack, C::AbortTransaction | C::Corrupted) => Recovery::Abort,
        _ => Recovery::Fail,
    }
}
