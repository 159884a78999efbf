//! The commit protocol of a stream thread, as a sans-I/O state machine.
//!
//! Under at-least-once, it waits for all records to be acknowledged, then commits the offsets under the member's
//! identity. Under exactly-once, it adds the offsets to the transaction and commits that. In both cases the caller then
//! writes each store's overlay, which holds its uncommitted writes, to the database.
//!
//! Invariants:
//! - **A transactional producer is reused only after success or a retriable error.** Otherwise a new producer with the
//!   same transactional ID calls `init_transactions`. That completes or aborts the open transaction, and fences late
//!   requests of the old producer. Without the fencing, a delayed `EndTxn` could end a later transaction.
//! - **An unknown outcome is never guessed.** Once the new producer is ready, the committed offsets are fetched. They
//!   equal the attempted ones if and only if the transaction was committed, because each [`Attempt`] is unique.
//! - **The group identity is read when a request is built**, never earlier.
//!
//! The caller supplies the time and a [`CommitIo`].

mod attempt;
mod classify;
mod io;
mod limit;
mod machine;
#[cfg(test)]
mod tests;

pub use attempt::Attempt;
pub use io::CommitIo;
pub use limit::TransactionLimit;
pub use machine::{CommitMachine, CommitStep, Outcome, Settings};
