//! Routes the errors of a task to its handlers and dead-letter topics.
use std::{error::Error as _, sync::Arc};

use millstream_state::{Headers, StateError, internal::RecordContext};

use super::{
    Change, DropReason, ErrorContext, ErrorHandler, ErrorsByTopic, Handlers, LogAndContinue, ProcessError,
    ProcessErrorKind, ProcessResult, RawRecord, Response, SourceErrors, TaskContext, dead_letter,
    effects::DeadLetter,
    error::{HandlerState, with_causes},
};
use crate::serde::SerdeError;

/// `Ok(None)`, in the type of the function that has failed.
type NoRow<T> = Result<Option<T>, Box<ProcessError>>;

pub(super) struct ErrorRouting {
    handlers: Arc<Handlers>,
    by_source: ErrorsByTopic,
    /// Whether every error of an operator or a sink is known to stop the task.
    always_fail: bool,
}

impl ErrorRouting {
    pub(super) fn new(handlers: Arc<Handlers>, by_source: ErrorsByTopic) -> Self {
        let always_fail = handlers.processing.always_fails() && handlers.production.always_fails();
        Self {
            always_fail: always_fail && !by_source.has_handlers(),
            handlers,
            by_source,
        }
    }

    pub(super) fn has_dead_letters(&self) -> bool {
        self.handlers.dead_letter_topic.is_some() || self.by_source.has_dead_letters()
    }

    pub(super) fn needs_source_bytes(&self) -> bool {
        self.has_dead_letters() || self.handlers.keep_source_bytes
    }
}

impl TaskContext {
    /// Returns the error handlers.
    pub fn handlers(&self) -> &Handlers {
        &self.errors.handlers
    }
    /// Whether every operator error stops the task. This is not certain if a handler may skip the record, or if a
    /// processor or a wrapper may ignore the error.
    pub(crate) fn errors_stop_task(&self) -> bool {
        self.errors.always_fail && !self.headers_may_change() && !self.has_wrappers()
    }
    /// Whether a handler may skip a failed record.
    pub(crate) fn may_skip(&self) -> bool {
        !self.errors.always_fail
    }
    /// Reports an error in a record cache entry. It is attributed to `record`, the entry's last update. The task stops.
    #[cold]
    pub(crate) fn failed_at(&self, record: &RecordContext, mut error: Box<ProcessError>) -> Box<ProcessError> {
        let node = error.node.clone();
        let handled = self.with_context(record, || {
            self.attach_input(&mut error);
            self.operator_failed(error, record.timestamp, &record.headers)
        });
        let cannot_skip_error =
            || ProcessError::new(ProcessErrorKind::Store, &node, "a cached update cannot be skipped");
        let mut error = handled.err().unwrap_or_else(cannot_skip_error);
        error.handler_state = HandlerState::Handled;
        error
    }

    /// Routes an operator's error to the appropriate handler.
    ///
    /// The operator's own error goes to the processing handler. An error from a downstream operator is only propagated.
    /// A store failure always stops the task. If a store only rejected an update (`StateError::UpdateRejected`), the
    /// store is still intact, so the production handler decides whether to continue.
    #[cold]
    pub(crate) fn operator_failed(
        &self,
        mut error: Box<ProcessError>,
        timestamp: i64,
        headers: &Headers,
    ) -> ProcessResult {
        if error.handler_state == HandlerState::Unhandled && is_rejected_update(&error) {
            (error.kind, error.handler_state) = (ProcessErrorKind::Production, HandlerState::Handled);
            return self.production_failed(error, timestamp, headers);
        }
        if error.handler_state != HandlerState::Unhandled || error.kind == ProcessErrorKind::Store {
            return Err(error);
        }
        self.processing_failed(error, timestamp, headers)
    }
    /// Handles the failure of a table function on a new row. If the handler skips it, the row has no result, so the
    /// caller retracts the result of its predecessor.
    #[cold]
    pub(crate) fn new_row_failed<K, V, T>(&self, error: Box<ProcessError>, change: &Change<'_, K, V>) -> NoRow<T> {
        if self.repeats_rows.get() && is_function_failure(&error) {
            return Ok(None);
        }
        self.operator_failed(error, change.timestamp, change.headers)
            .map(|()| None)
    }
    /// Handles the failure of a table function on a stored row. The handler has skipped that failure when the row was
    /// new, so the row has no result. If no handler skips, the function must have changed, and the error stands.
    #[cold]
    pub(crate) fn stored_row_failed<T>(&self, error: Box<ProcessError>) -> NoRow<T> {
        if is_function_failure(&error) && self.may_skip() {
            Ok(None)
        } else {
            Err(error)
        }
    }
    /// Like `stored_row_failed`, for the old value of an update. An exact topology does not retract that value, so a
    /// changed function may fail on it.
    #[cold]
    pub(crate) fn old_row_failed<T>(&self, error: Box<ProcessError>) -> NoRow<T> {
        if self.retracts_emitted && is_function_failure(&error) {
            return Ok(None);
        }
        self.stored_row_failed(error)
    }
    /// Calls the processing handler for a failed record. Returns `Ok` if the handler skips the record. The record is
    /// then counted as dropped, and the caller continues with the next record.
    #[cold]
    pub fn processing_failed(&self, mut error: Box<ProcessError>, timestamp: i64, headers: &Headers) -> ProcessResult {
        error.handler_state = HandlerState::Handled;
        let has_own_handler = || {
            self.source_errors(&error.node, headers)
                .is_some_and(SourceErrors::may_skip)
        };
        // A row that cannot be stored would otherwise stop every start.
        let is_unwritable = self.exact_rules.is_exact && error.kind == ProcessErrorKind::Serialization;
        let is_handled = self.handlers().processing_of_global_tables || is_unwritable;
        if self.is_global_update.get() && !is_handled && !has_own_handler() {
            return Err(error);
        }
        self.call_handler(DropReason::Processing, error, timestamp, headers)
    }
    /// Calls the deserialization handler for bytes that could not be deserialized.
    #[cold]
    pub(crate) fn deserialization_failed(
        &self,
        error: Box<ProcessError>,
        raw: &RawRecord<'_>,
        headers: &Headers,
    ) -> ProcessResult {
        self.record.keep_source(raw);
        let reason = match error.kind {
            ProcessErrorKind::InvalidTimestamp => DropReason::InvalidTimestamp,
            _ => DropReason::Deserialization,
        };
        let result = self.call_handler(reason, error, raw.timestamp, headers);
        self.record.release_source();
        result
    }
    /// Calls the production handler for a record that could not be written.
    #[cold]
    pub fn production_failed(&self, error: Box<ProcessError>, timestamp: i64, headers: &Headers) -> ProcessResult {
        self.call_handler(DropReason::Production, error, timestamp, headers)
    }
    /// Writes the dead letter of a source record about which no handler decides.
    #[cold]
    pub(crate) fn write_dead_letter(&self, error: &ProcessError, timestamp: i64, headers: &Headers) -> ProcessResult {
        self.with_error_context(error, timestamp, headers, |context| {
            self.send_dead_letter(context, error)
        })
    }

    /// Returns the settings of the source of the current record.
    fn source_errors(&self, node: &str, headers: &Headers) -> Option<&SourceErrors> {
        self.errors
            .by_source
            .for_topic(&self.topic()?, self.requests.is_request(node, headers))
    }

    /// Returns the topic for the dead letter of the current record.
    pub(crate) fn dead_letter_topic(&self, node: &str, headers: &Headers) -> Option<&Arc<str>> {
        let own = self.source_errors(node, headers);
        let topic_of_source = own.and_then(|own| own.dead_letter_topic.as_ref());
        topic_of_source.or(self.errors.handlers.dead_letter_topic.as_ref())
    }

    /// Whether a source record is a replayed dead letter, which could become one again.
    #[inline]
    pub(super) fn is_replayed(&self, headers: &Headers) -> bool {
        self.effects.enabled.get() && headers.last(dead_letter::headers::REPLAYED).is_some()
    }

    /// Calls the source's own handler, or else that of the application.
    fn response(&self, reason: DropReason, context: &ErrorContext<'_>, error: &ProcessError) -> Response {
        let (own, handlers) = (self.source_errors(context.node, context.headers), self.handlers());
        if let Some(handler) = own.and_then(|own| own.handler.as_ref()) {
            return handler.on_error(context, error);
        }
        let always_fails = match reason {
            DropReason::Processing => handlers.processing.always_fails(),
            DropReason::Production => handlers.production.always_fails(),
            _ => handlers.deserialization.always_fails(),
        };
        match reason {
            _ if always_fails && own.is_some_and(|own| own.skips_by_default) => LogAndContinue.on_error(context, error),
            DropReason::Processing => handlers.processing.on_processing_error(context, error),
            DropReason::Production => handlers.production.on_production_error(context, error),
            _ => handlers.deserialization.on_deserialization_error(context, error),
        }
    }

    /// Calls the handler, sends the dead letter and applies the response.
    fn call_handler(
        &self,
        reason: DropReason,
        mut error: Box<ProcessError>,
        timestamp: i64,
        headers: &Headers,
    ) -> ProcessResult {
        if is_serde_unavailable(&error) {
            return Err(error);
        }
        if reason != DropReason::Processing && self.exact_rules.table_update_nodes.contains(&error.node) {
            return Err(error.unskippable(
                "the table downstream would stay wrong: correct the serde, raise the size limit, or filter out such rows earlier",
            ));
        }
        let response = self.with_error_context(&error, timestamp, headers, |context| {
            let response = self.response(reason, context, &error);
            self.send_dead_letter(context, &error).map(|()| response)
        })?;
        if response == Response::Fail {
            error.skipping_handler = Some(reason);
            return Err(error);
        }
        self.skip_record(&error, reason, self.dead_letter_topic(&error.node, headers).is_some());
        self.requests.note_failure(&error);
        self.following.has_failed.set(true);
        Ok(())
    }

    fn with_error_context<T>(
        &self,
        error: &ProcessError,
        timestamp: i64,
        headers: &Headers,
        f: impl FnOnce(&ErrorContext<'_>) -> T,
    ) -> T {
        let topic = self.topic();
        let source = self.record.source_for_errors().unwrap_or_default();
        let context = ErrorContext {
            task_id: self.task_id(),
            node: &error.node,
            topic: topic.as_deref(),
            partition: self.partition(),
            offset: self.offset(),
            timestamp,
            headers,
            source_key: source.key.as_deref(),
            source_value: source.value.as_deref(),
        };
        f(&context)
    }

    /// Sends a dead letter with the provenance headers of KIP-1034, which existing tools understand.
    fn send_dead_letter(&self, context: &ErrorContext<'_>, error: &ProcessError) -> ProcessResult {
        let Some(topic) = self.dead_letter_topic(context.node, context.headers) else {
            return Ok(());
        };
        let headers = context.headers.clone();
        let add_header = |name: &str, value: &str| headers.add(name, Some(value.as_bytes()));
        add_header("__streams.errors.exception", &format!("{:?}", error.kind));
        add_header("__streams.errors.message", &error.message);
        add_header("__streams.errors.stacktrace", &with_causes(error));
        headers.add("__streams.errors.topic", context.topic.map(str::as_bytes));
        add_header("__streams.errors.partition", &context.partition.to_string());
        add_header("__streams.errors.offset", &context.offset.to_string());
        self.mark_if_journaled(&headers);
        // The test driver writes a letter as Kafka Streams does.
        let now_ms = self.effects.enabled.get().then(|| self.real_time_ms());
        if now_ms.is_some() {
            add_header(dead_letter::headers::TIMESTAMP, &context.timestamp.to_string());
        }
        let letter = DeadLetter {
            topic: topic.clone(),
            node: error.node.clone(),
            source: self.record.source_for_errors(),
            is_source_record: context.topic.is_some() && self.record.has_source(),
            timestamp: now_ms.unwrap_or(context.timestamp),
            headers,
        };
        self.effects.submit(self.collector(), letter)
    }

    /// Creates a store error, which stops the task without calling a handler.
    #[cold]
    pub fn store_failed(&self, node: &Arc<str>, error: StateError) -> Box<ProcessError> {
        ProcessError::caused(ProcessErrorKind::Store, node, error)
    }
}

fn is_function_failure(error: &ProcessError) -> bool {
    matches!(error.kind, ProcessErrorKind::UserFunction | ProcessErrorKind::Panic) && !is_serde_unavailable(error)
}

fn is_rejected_update(error: &ProcessError) -> bool {
    let mut causes = std::iter::successors(error.source(), |&error| error.source());
    causes.any(|cause| matches!(cause.downcast_ref(), Some(StateError::UpdateRejected { .. })))
}

/// Returns whether a serde failed because something that it needs, such as a schema registry, is unavailable. The
/// record is not at fault, so no handler may skip it.
fn is_serde_unavailable(error: &ProcessError) -> bool {
    let causes = std::iter::successors(error.source(), |&error| error.source());
    causes
        .filter_map(|cause| cause.downcast_ref::<SerdeError>())
        .any(SerdeError::is_unavailable)
}
