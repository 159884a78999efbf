//! Maps each error class, at each step of a commit, to a recovery action.

use crate::cluster::codes::{ILLEGAL_GENERATION, STALE_MEMBER_EPOCH};
use crate::{
    cluster::{ClusterError, ErrorClass},
    mutants::{Mutant, planted},
};

/// The step of the protocol that failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum At {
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
pub(super) enum Verdict {
    /// Retry the step after a backoff.
    Again,
    /// Replace the producer; the transaction counts as aborted.
    Abort,
    /// Replace the producer, then fetch the committed offsets to learn the outcome.
    Ask,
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

pub(super) fn verdict(at: At, class: ErrorClass) -> Verdict {
    use ErrorClass as C;
    match (at, class) {
        (_, C::Retry) => Verdict::Again,
        (_, C::Migrated) if planted(Mutant::FencedIsRetried) => Verdict::Again,
        (At::Flush | At::Offsets, C::Migrated) => Verdict::Migrate,
        // Outside a transaction, committing the same offsets twice is harmless.
        (At::Offsets, C::Unknown) => Verdict::Again,
        // An unacknowledged record counts as not written, so all work since the last commit is repeated.
        (At::Flush, C::Unknown | C::AbortTransaction | C::Corrupted) => Verdict::Abort,
        (At::Offsets, C::AbortTransaction | C::Corrupted) => Verdict::Fail,
        (At::Transaction, C::Unknown) => Verdict::Ask,
        (At::Transaction, C::AbortTransaction | C::Corrupted) => Verdict::Abort,
        (At::Transaction, C::Migrated) => Verdict::Migrate,
        (At::Init, C::Unknown | C::AbortTransaction | C::Migrated) => Verdict::Renew,
        (At::Init, C::Corrupted) => Verdict::Fail,
        // This member has left the group. The partitions have a new owner, so drop the tasks.
        (At::ReadBack, C::Migrated) => Verdict::Migrate,
        (At::ReadBack, C::Unknown) => Verdict::Again,
        (At::ReadBack, C::AbortTransaction | C::Corrupted) => Verdict::Abort,
        _ => Verdict::Fail,
    }
}
