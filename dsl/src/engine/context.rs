//! The task context that operators use while processing a record.
use std::{
    any::Any,
    cell::Cell,
    panic::{AssertUnwindSafe, catch_unwind},
    rc::Rc,
    sync::Arc,
};

use millstream_state::{Headers, internal::TaskState};

use super::{
    BoxError, Collector, DropReason, DroppedRecords, ErrorsByTopic, ProcessError, ProcessErrorKind, TaskEnvironment,
    call_timer::{CallTimer, TimedCall},
    current_record::CurrentRecord,
    dropped::DropCounters,
    effects::Effects,
    error_routing::ErrorRouting,
    punctuation::Punctuations,
};

/// The task state that operators see during processing. It is updated once per record and never reads a clock.
pub struct TaskContext {
    application_id: Arc<str>,
    task_id: Arc<str>,
    task_partition: Cell<i32>,
    collector: Rc<dyn Collector>,
    state: TaskState,
    pub(super) record: CurrentRecord,
    pub(super) errors: ErrorRouting,
    pub(super) punctuations: Punctuations,
    pub(crate) versions: super::versioned_tables::Versions,
    stream_time: Cell<i64>,
    pub(super) wall_clock_ms: Cell<i64>,
    /// Set only in a replay: the real time at its start. In a replay, `wall_clock_ms` follows the input instead.
    pub(super) replay_start_ms: Cell<Option<i64>>,
    dropped: DropCounters,
    pub(crate) deadlines: super::deadlines::Deadlines,
    pub(crate) warnings: super::warnings::Warnings,
    /// Set while a table is restored from its source topic: the latest timestamp that processing accepted.
    pub(crate) restore_time_limit: Cell<Option<i64>>,
    /// In a warm start, output before this time is skipped. `None` once the task has passed the time. See `history.rs`.
    pub(super) output_cut_over: Cell<Option<i64>>,
    pub(crate) exact_rules: super::exact::ExactRules,
    /// The default bound on timestamps counts from this time if the wall clock is earlier. That of a test driver starts in 1970.
    pub(crate) earliest_now_ms: Cell<i64>,
    pub(crate) effects: Effects,
    pub(crate) following: super::following::Following,
    pub(crate) requests: super::requests::Requests,
    pub(crate) poll: super::poll::PollState,
    pub(super) defers_deletions: Cell<bool>,
    commit_requested: Cell<bool>,
    /// Whether the record updates a global table. It then does not advance stream time and, by default, its processing
    /// errors bypass the handler.
    pub(super) is_global_update: Cell<bool>,
    /// Whether stores keep the key bytes of input records, instead of serializing the keys again. See
    /// `topology::input_partitioning`.
    pub(crate) keeps_input_keys: bool,
    /// Whether retractions use what was emitted, as in an exact topology. See `table/emitted.rs`.
    pub(crate) retracts_emitted: bool,
    /// Whether a back-fill is sending rows whose failures the handler has already seen.
    pub(super) repeats_rows: Cell<bool>,
    /// Whether the task has a user processor, which can change headers.
    headers_may_change: Cell<bool>,
    no_headers: Headers,
    pub(super) shared: super::shared::SharedObjects,
    pub(super) timer: CallTimer,
    pub(crate) time: super::time::TaskTime,
    pub(crate) marks: super::marks::Marks,
    pub(crate) encoded: super::encoded::EncodedJson,
    pub(super) keeps_decoded: Cell<bool>,
    /// See `GraphOptions::merges_updates`.
    pub(crate) merges_updates: Cell<bool>,
}
millstream_record::opaque_debug!(TaskContext);

impl TaskContext {
    pub(crate) fn new(environment: TaskEnvironment, source_errors: ErrorsByTopic) -> Self {
        let errors = ErrorRouting::new(environment.handlers, source_errors);
        Self {
            application_id: environment.application_id,
            task_id: environment.task_id,
            task_partition: Cell::new(environment.partition),
            collector: environment.collector,
            state: environment.state,
            record: CurrentRecord::new(errors.needs_source_bytes()),
            errors,
            punctuations: Punctuations::default(),
            keeps_input_keys: false,
            retracts_emitted: false,
            repeats_rows: Cell::new(false),
            versions: Default::default(),
            stream_time: Cell::new(-1),
            wall_clock_ms: Cell::new(environment.wall_clock_ms),
            replay_start_ms: Cell::new(None),
            dropped: DropCounters::default(),
            deadlines: super::deadlines::Deadlines::default(),
            warnings: super::warnings::Warnings::default(),
            restore_time_limit: Cell::new(None),
            output_cut_over: Cell::new(None),
            exact_rules: Default::default(),
            earliest_now_ms: Cell::new(0),
            effects: Effects::default(),
            following: Default::default(),
            requests: Default::default(),
            poll: super::poll::PollState::default(),
            defers_deletions: Cell::new(false),
            commit_requested: Cell::new(false),
            is_global_update: Cell::new(false),
            headers_may_change: Cell::new(false),
            no_headers: Headers::new(),
            shared: super::shared::SharedObjects::default(),
            timer: CallTimer::default(),
            time: super::time::TaskTime::default(),
            marks: super::marks::Marks::default(),
            encoded: super::encoded::EncodedJson::default(),
            keeps_decoded: Cell::new(false),
            merges_updates: Cell::new(false),
        }
    }

    /// Returns `application.id`.
    pub fn application_id(&self) -> &str {
        &self.application_id
    }
    /// Returns `<subtopology>_<partition>`.
    pub fn task_id(&self) -> &str {
        &self.task_id
    }
    /// Returns the partition this task is for.
    pub fn task_partition(&self) -> i32 {
        self.task_partition.get()
    }
    pub(crate) fn set_task_partition(&self, partition: i32) {
        self.task_partition.set(partition);
    }
    /// Returns the highest timestamp the task has seen, milliseconds since the epoch; -1 before the first record.
    pub fn stream_time(&self) -> i64 {
        self.stream_time.get()
    }
    /// Returns the cached wall-clock time, in milliseconds since the epoch.
    pub fn wall_clock_ms(&self) -> i64 {
        self.wall_clock_ms.get()
    }
    /// Returns the output collector.
    #[inline]
    pub fn collector(&self) -> &dyn Collector {
        &*self.collector
    }
    /// Returns the stores of the task.
    pub fn state(&self) -> &TaskState {
        &self.state
    }
    /// Returns shared empty headers, which must not be modified.
    pub fn no_headers(&self) -> &Headers {
        &self.no_headers
    }
    pub(crate) fn headers_may_change(&self) -> bool {
        self.headers_may_change.get()
    }
    pub(crate) fn set_headers_may_change(&self) {
        self.headers_may_change.set(true);
    }
    pub(crate) fn keeps_decoded(&self) -> bool {
        self.keeps_decoded.get()
    }
    /// Requests an early commit.
    pub fn request_commit(&self) {
        self.commit_requested.set(true);
    }
    pub(crate) fn take_commit_request(&self) -> bool {
        self.commit_requested.replace(false)
    }
    /// Counts a record that was dropped (Kafka Streams: `dropped-records-total`).
    pub fn count_dropped(&self) {
        self.count_dropped_as(DropReason::Other);
    }
    /// Counts a record that was dropped, and why.
    pub fn count_dropped_as(&self, reason: DropReason) {
        self.dropped.count(reason);
    }
    pub(crate) fn dropped(&self) -> DroppedRecords {
        self.dropped.read()
    }
    /// Runs `process`, and returns whether it has dropped a record, as when a handler skips a failure.
    pub(crate) fn drops_records(
        &self,
        process: impl FnOnce() -> super::ProcessResult,
    ) -> Result<bool, Box<ProcessError>> {
        let before = self.dropped().total();
        process().map(|()| self.dropped().total() > before)
    }
    pub(crate) fn advance_stream_time(&self, timestamp: i64) {
        if timestamp > self.stream_time.get() && !self.is_global_update.get() {
            self.stream_time.set(timestamp);
        }
    }
    pub(super) fn rewind_stream_time(&self, timestamp: i64) {
        self.stream_time.set(timestamp);
    }
    /// Clears `is_global_update`. In the test driver, the previous record may have belonged to a global table.
    pub(super) fn end_global_update(&self) {
        self.is_global_update.set(false);
    }
    /// Sets the clock that operators see, without running punctuations.
    pub fn set_wall_clock(&self, now_ms: i64) {
        self.wall_clock_ms.set(now_ms);
        self.report_drops(self.real_time_ms());
    }

    /// Calls a user function and converts a panic into an operator error.
    #[inline]
    pub fn call<T>(&self, node: &Arc<str>, f: impl FnOnce() -> T) -> Result<T, Box<ProcessError>> {
        let _timing = TimedCall::start(self, node);
        // `AssertUnwindSafe` is acceptable, because `f` captures only the record (by shared reference) or the user's
        // `Fn`. That `Fn` may be called again after a panic. As in Java, the user must keep its state consistent.
        match catch_unwind(AssertUnwindSafe(f)) {
            Ok(value) => Ok(value),
            Err(payload) => Err(panicked(node, payload)),
        }
    }
    /// Calls a fallible user function and converts an error or panic into an operator error.
    #[inline]
    pub fn try_call<T, E: Into<BoxError>>(
        &self,
        node: &Arc<str>,
        f: impl FnOnce() -> Result<T, E>,
    ) -> Result<T, Box<ProcessError>> {
        self.call(node, f)?
            .map_err(|e| ProcessError::caused(ProcessErrorKind::UserFunction, node, e))
    }
}

/// Takes the payload by value, so that no copy of `call` contains the code that drops it.
#[cold]
fn panicked(node: &Arc<str>, payload: Box<dyn Any + Send>) -> Box<ProcessError> {
    ProcessError::panicked(node, &*payload)
}
