//! Makes a task wait until the versioned global tables have every version that applies to its records.
//!
//! A *version* is the value of a key from a given time on. Tasks wait only in a running application. The test driver
//! and a replay need not wait, because they apply each version before any record with a later timestamp.
use std::{
    cell::{Cell, OnceCell},
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
};

use millstream_state::Headers;

use super::{
    HandlerState, ProcessError, ProcessErrorKind, ProcessResult, RawRecord, SourcePort, SourceWrapper, TaskContext,
    WrappedSource, graph::SourceEntry,
};

/// The time up to which the versioned global tables of an instance have all versions.
#[derive(Clone, Debug)]
pub struct CompleteUntil(Arc<AtomicI64>);

impl Default for CompleteUntil {
    fn default() -> Self {
        Self(Arc::new(AtomicI64::new(-1)))
    }
}

impl CompleteUntil {
    /// Advances the time. Call it only after the versions are committed.
    pub fn advance(&self, time: i64) {
        self.0.fetch_max(time, Ordering::Release);
    }

    /// Returns the time, which is -1 until the tables are loaded.
    pub fn get(&self) -> i64 {
        self.0.load(Ordering::Acquire)
    }
}

#[derive(Default)]
pub(crate) struct Versions {
    /// Whether an operator of the task reads or writes a versioned global table.
    pub(crate) are_used: Cell<bool>,
    complete: OnceCell<CompleteUntil>,
    /// The timestamp of the last record that had to wait.
    deferred_timestamp: Cell<Option<i64>>,
}

impl Versions {
    /// Makes the sources [defer](ProcessError::is_deferral) records later than `complete`, if versions are used.
    pub(super) fn wait_for(&self, complete: &CompleteUntil, sources: &mut [SourceEntry]) {
        if self.are_used.get() && self.complete.set(complete.clone()).is_ok() {
            for entry in sources.iter_mut().filter(|entry| !entry.global) {
                entry.port = Rc::new(WrappedSource(VersionWaitingSource(entry.port.clone())));
            }
        }
    }

    /// Returns the time up to which all versions are present, or `None` if the task does not wait for versions.
    pub(crate) fn complete_until(&self) -> Option<i64> {
        self.complete.get().map(CompleteUntil::get)
    }

    pub(crate) fn may_be_missing_at(&self, time: i64) -> bool {
        self.complete_until().is_some_and(|until| time > until)
    }
}

impl TaskContext {
    pub fn waits_for_versions(&self) -> bool {
        self.versions.complete.get().is_some()
    }

    /// Whether versions may be missing up to the task's stream time or the wall clock. The task must then do no work.
    /// Its buffers, timers and punctuations emit records up to those times, and such records cannot be deferred.
    pub fn has_stale_versions(&self) -> bool {
        self.versions
            .may_be_missing_at(self.stream_time().max(self.wall_clock_ms()))
    }

    /// Returns the timestamp of the next input record, if it has to wait.
    pub fn awaited_version(&self) -> Option<i64> {
        let versions = &self.versions;
        versions
            .deferred_timestamp
            .get()
            .filter(|time| versions.may_be_missing_at(*time))
    }
}

/// A source that defers records before they have any effect.
struct VersionWaitingSource(Rc<dyn SourcePort>);

impl SourceWrapper for VersionWaitingSource {
    fn inner(&self) -> &dyn SourcePort {
        &*self.0
    }

    fn intercept(&self, cx: &TaskContext, raw: &RawRecord<'_>, timestamp: i64, headers: &Headers) -> ProcessResult {
        if !cx.versions.may_be_missing_at(timestamp) {
            return self.0.process(cx, raw, timestamp, headers);
        }
        cx.versions.deferred_timestamp.set(Some(timestamp));
        let message = "the record waits for a versioned global table";
        let mut deferral = ProcessError::new(ProcessErrorKind::Other, &"source".into(), message);
        deferral.handler_state = HandlerState::Deferred;
        Err(deferral)
    }
}
