//! Bugs that mutation tests inject to verify that the simulator detects them.
//!
//! A runtime bug is injected by an `is_injected` check in the runtime's own code. Client bugs are injected by
//! `testing::client_bugs`, which sits between the runtime and the cluster. Serde bugs are injected by a test serde.
//! Without the `mutants` feature no bug can be active, and the checks compile to nothing.
//!
//! In an ordered repartition topic, a writer's *promise* is a watermark: the writer will send no earlier record.

/// An injectable bug in the runtime or the cluster. Each has occurred in a comparable system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mutant {
    /// A client retries a commit that got no response, and keeps its producer epoch.
    ReuseProducer,
    /// A client retries an offset commit that got no response, and keeps its producer epoch.
    OffsetsAskedAgain,
    /// The cluster does not deduplicate retried batches.
    NoDeduplication,
    /// Committed offsets are one too high.
    OffsetTooHigh,
    /// Committed offsets are one too low.
    OffsetTooLow,
    /// Tasks are revoked without a commit or an abort.
    NoCommitOnRevoke,
    /// Tasks do not seek back to their committed offsets after an abort.
    NoSeekBack,
    /// A commit without a response is treated as successful.
    UnknownIsCommitted,
    /// Restoration also reads aborted records.
    RestoreUncommitted,
    /// A store's checkpoint is ahead of its contents.
    MarkTooHigh,
    /// State is written although the transaction was aborted.
    StateBeforeCommit,
    /// State is written before its transaction is committed.
    StateBeforeTransaction,
    /// The final commit of a clean shutdown is skipped.
    NoLastCommit,
    /// A heartbeat response from before a rejoin is applied to the new membership, and the member never verifies its
    /// assignment with the coordinator.
    OutdatedHeartbeat,
    /// A failed restoration is not retried.
    FailedRestoreForgotten,
    /// Under at-least-once, offsets are committed before the output is acknowledged.
    OffsetsBeforeFlush,
    /// A fenced producer retries the operation.
    FencedIsRetried,
    /// Restoration skips tombstones.
    TombstonesNotRestored,
    /// A restoring store is checkpointed as complete after the first batch.
    RestoredTooHigh,
    /// Two restorations in one process can have the same ID (ticket), so cancelling one cancels the other.
    SharedTickets,
    /// Records that are fetched but unprocessed at shutdown are committed as processed.
    LastBatchDropped,
    /// Bytes that fail to deserialize are treated as null.
    DecodeErrorIsNull,
    /// A task starts with empty state although a standby replica exists.
    CopyIsNotUsed,
    /// Purging a repartition topic deletes one unprocessed record.
    PurgedTooMuch,
    /// A commit that meets a new generation of the group is aborted.
    NewGenerationAborts,
    /// The reader of an ordered topic uses the highest promise of its writers instead of the lowest.
    HighestPromiseTaken,
    /// A task forwards a promise while it still holds earlier records.
    PromiseBeforeHeldRecords,
    /// After a restart, the reader of an ordered topic processes everything after the committed offset again.
    NothingSkippedAfterRestart,
    /// Store writes made while a commit was in flight are written with that commit.
    LaterWritesCommitted,
    /// Work done while a commit was in flight is kept although its output was lost with the producer.
    HeldOutputForgotten,
}

#[cfg(feature = "mutants")]
impl Mutant {
    /// The bugs that affect any topology.
    pub const ALL: [Self; 25] = [
        Self::ReuseProducer,
        Self::OffsetsAskedAgain,
        Self::NoDeduplication,
        Self::OffsetTooHigh,
        Self::OffsetTooLow,
        Self::NoCommitOnRevoke,
        Self::NoSeekBack,
        Self::UnknownIsCommitted,
        Self::RestoreUncommitted,
        Self::MarkTooHigh,
        Self::StateBeforeCommit,
        Self::StateBeforeTransaction,
        Self::NoLastCommit,
        Self::OutdatedHeartbeat,
        Self::FailedRestoreForgotten,
        Self::OffsetsBeforeFlush,
        Self::FencedIsRetried,
        Self::TombstonesNotRestored,
        Self::RestoredTooHigh,
        Self::SharedTickets,
        Self::LastBatchDropped,
        Self::DecodeErrorIsNull,
        Self::CopyIsNotUsed,
        Self::PurgedTooMuch,
        Self::NewGenerationAborts,
    ];
    /// The bugs that affect only ordered repartition.
    pub const ORDERING: [Self; 3] = [
        Self::HighestPromiseTaken,
        Self::PromiseBeforeHeldRecords,
        Self::NothingSkippedAfterRestart,
    ];
    /// The bugs that affect only processing during a commit.
    pub const OVERLAP: [Self; 2] = [Self::LaterWritesCommitted, Self::HeldOutputForgotten];
}

#[cfg(feature = "mutants")]
thread_local! {
    /// The bug injected into the simulation on this thread.
    static INJECTED: std::cell::Cell<Option<Mutant>> = const { std::cell::Cell::new(None) };
}

/// Returns whether the bug is injected on this thread, or process-wide through `MILLSTREAM_MUTANT=<name>`.
#[cfg(feature = "mutants")]
pub fn is_injected(mutant: Mutant) -> bool {
    INJECTED.get() == Some(mutant) || process_mutant() == Some(mutant)
}

#[cfg(feature = "mutants")]
fn process_mutant() -> Option<Mutant> {
    static NAMED: std::sync::OnceLock<Option<Mutant>> = std::sync::OnceLock::new();
    *NAMED.get_or_init(|| {
        let name = std::env::var("MILLSTREAM_MUTANT").ok()?;
        Mutant::ALL
            .into_iter()
            .chain(Mutant::ORDERING)
            .chain(Mutant::OVERLAP)
            .find(|mutant| format!("{mutant:?}") == name)
    })
}

/// Always returns `false`, because the `mutants` feature is disabled.
#[cfg(not(feature = "mutants"))]
#[inline(always)]
pub const fn is_injected(_mutant: Mutant) -> bool {
    false
}

/// Injects a bug on this thread, or removes it if `mutant` is `None`.
#[cfg(feature = "mutants")]
pub fn inject(mutant: Option<Mutant>) {
    INJECTED.set(mutant);
}
