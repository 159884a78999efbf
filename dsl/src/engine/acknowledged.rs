//! Lets an operator delete a row only after the output that replaces it has been acknowledged.
//!
//! Under at-least-once, the tombstone of the row could otherwise reach the changelog while the output is lost in a
//! crash. If the offset of the row's input record was committed earlier, the record is not processed again, so nothing
//! would ever produce that output.
use super::{NodeScope, ProcessError, TaskContext, TaskGraph};

pub(crate) type AcknowledgedHook = Box<dyn Fn(&TaskContext) -> Result<bool, Box<ProcessError>>>;

impl TaskContext {
    /// Whether an operator must postpone the deletion of a row until the output that replaces the row is acknowledged.
    /// The operator then deletes the row in [`NodeScope::on_acknowledged`].
    pub(crate) fn defers_deletions(&self) -> bool {
        self.defers_deletions.get()
    }
}

impl NodeScope<'_> {
    /// Calls `f` after each successful commit, before the next record. `f` returns whether it has written to a store.
    pub(crate) fn on_acknowledged(&mut self, f: impl Fn(&TaskContext) -> Result<bool, Box<ProcessError>> + 'static) {
        self.hooks.acknowledged.push(Box::new(f));
    }
}

impl TaskGraph {
    /// Sets whether deletions are deferred, which is needed if output is written without a transaction.
    pub fn defer_deletions(&self, defers: bool) {
        self.context.defers_deletions.set(defers);
    }

    /// Runs the hooks once all output is acknowledged. Returns true if a hook wrote to a store, which needs a commit.
    pub fn output_acknowledged(&self) -> Result<bool, Box<ProcessError>> {
        self.hooks
            .acknowledged
            .iter()
            .try_fold(false, |wrote, f| Ok(f(&self.context)? || wrote))
    }
}
