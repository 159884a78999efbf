//! The kinds of request that the cluster serves.

/// The type of a request, for counting requests and injecting faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum RequestKind {
    /// Creates, deletes or describes topics, lists offsets or deletes records.
    Admin,
    /// Reads records, or registers for wake-ups.
    Fetch,
    /// Writes records.
    Produce,
    /// Requests a producer ID and epoch.
    InitProducerId,
    /// Adds a partition to a transaction.
    AddPartition,
    /// Adds offsets to a transaction.
    AddOffsets,
    /// Commits or aborts a transaction.
    EndTransaction,
    /// Sends a heartbeat, or joins, syncs or leaves a classic group.
    Heartbeat,
    /// Commits offsets outside a transaction.
    CommitOffsets,
    /// Reads committed offsets.
    FetchOffsets,
    /// Reads the coordinator's view of a member.
    DescribeMember,
}
