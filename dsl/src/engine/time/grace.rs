//! Keeps results final when a deployment changes the grace period.
//!
//! A longer grace period must not reopen closed windows. A shorter grace period also shortens the retention of the
//! store. Closed windows that have not been emitted yet can then fall outside the retention, where reads miss them.
use std::{cell::Cell, sync::Arc};

use super::{Clocks, TimedNode};

/// The grace period of an operator. The time up to which windows have closed is saved with the operator's clock and
/// never decreases.
pub(crate) struct Grace {
    pub(crate) ms: Cell<i64>,
    /// The time up to which windows had closed when the task was opened.
    closed_at_start: Cell<i64>,
}

impl Grace {
    pub(crate) fn of(ms: i64) -> Self {
        Self {
            ms: Cell::new(ms),
            closed_at_start: Cell::new(i64::MIN),
        }
    }

    /// Returns the time up to which windows have closed at the clock time `now`.
    #[inline]
    pub(crate) fn closed(&self, now: i64) -> i64 {
        now.saturating_sub(self.ms.get()).max(self.closed_at_start.get())
    }

    /// Whether more windows are closed than the current grace period alone would close.
    #[inline]
    pub(crate) fn is_ahead(&self, now: i64) -> bool {
        self.closed_at_start.get() > now.saturating_sub(self.ms.get())
    }

    pub(crate) fn close_until(&self, time: i64) {
        self.closed_at_start.update(|known| known.max(time));
    }

    pub(super) fn reopen(&self) {
        self.closed_at_start.set(i64::MIN);
    }
}

/// Final results that were not emitted before the retention of their store was shortened.
#[derive(Clone, Debug)]
pub struct ExpiredResults {
    /// The name of the store.
    pub store: Arc<str>,
    /// The retention that the store needs so that these results can be read again.
    pub retention_ms: i64,
    /// Whether restoration may have deleted the results. If false, they are still stored, but reads skip them.
    pub are_deleted: bool,
    /// The results before this time are expired. Later results are within the configured retention.
    until: i64,
}

impl TimedNode {
    /// Returns the name of the operator's store. The `id` of a clock has the form `<store>/<suffix>`.
    fn store(&self) -> &str {
        self.id.rsplit_once('/').map_or(&self.id, |(store, _)| store)
    }
}

impl Clocks {
    /// Finds the expired results of a task that was just opened. With unchanged settings there are none, because a
    /// window is emitted before the write that expires it.
    pub fn expired_results(&self) -> Vec<ExpiredResults> {
        let expired_results_of = |node: &TimedNode| {
            let emitted = node.operator.emitted().filter(|emitted| emitted.is_restored.get())?;
            let (next, store, (observed, _)) = (emitted.next.get(), node.store(), node.operator.stored_time());
            let (window, session) = (self.context.state().window(store), self.context.state().session(store));
            // For a store whose highest timestamp is `time`: the oldest readable time and the oldest undeleted time.
            let kept_from = |time| match &window {
                Some(store) => Some((store.readable_from(time), store.kept_from(time))),
                None => session
                    .as_ref()
                    .map(|store| (store.kept_from(time), store.kept_from(time))),
            };
            // Under at-least-once, the store can have seen later timestamps than the committed clock. The rows that
            // those timestamps expired had been emitted first, so only the committed time counts here.
            let (committed, _) = kept_from(observed.min(node.operator.clock().newest()))?;
            let (until, kept) = kept_from(observed)?;
            (next < committed).then(|| ExpiredResults {
                store: store.into(),
                retention_ms: observed.saturating_sub(next).saturating_add(1),
                are_deleted: next < kept,
                until,
            })
        };
        self.timed.iter().filter_map(expired_results_of).collect()
    }

    /// Whether `results` have all been emitted, so that the configured retention is sufficient again.
    pub fn has_emitted(&self, results: &ExpiredResults) -> bool {
        let nodes = self.timed.iter().filter(|node| node.store() == &*results.store);
        nodes
            .filter_map(|node| node.operator.emitted())
            .all(|emitted| emitted.next.get() >= results.until)
    }
}
