//! The task context that operators use while processing a record.
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    error::Error as _,
    panic::{AssertUnwindSafe, catch_unwind},
    rc::Rc,
    sync::Arc,
};

use millstream_state::{Headers, RecordContext, SourceRecord, StateError, TaskState, UpdateContext};

use super::{
    Around, BoxError, Cancellable, Collector, DropReason, DroppedRecords, ErrorContext, ErrorHandler, ErrorsByTopic,
    Handlers, ProcessError, ProcessErrorKind, ProcessResult, PunctuationType, RawRecord, Response, TaskEnvironment,
    call_timer::CallTimer,
    dropped::DropCounters,
    effects::{Effects, Letter},
    error::{Asked, Input, with_causes},
    punctuation::{PunctuationQueue, Punctuator},
    wrapper::around_punctuator,
};
use crate::serde::SerdeError;

/// The task state that operators see during processing. It is updated once per record and never reads a clock.
pub struct TaskContext {
    application_id: Arc<str>,
    task_id: Arc<str>,
    task_partition: Cell<i32>,
    collector: Rc<dyn Collector>,
    state: TaskState,
    handlers: Arc<Handlers>,
    source_errors: ErrorsByTopic,
    pub(super) has_dead_letters: bool,
    pub(crate) versions: super::versions::Versions,
    /// Empty outside of a record (punctuation).
    topic: RefCell<Rc<str>>,
    partition: Cell<i32>,
    offset: Cell<i64>,
    stream_time: Cell<i64>,
    pub(super) wall_clock_ms: Cell<i64>,
    /// The real time at the start of a replay, in which the wall clock follows the input.
    pub(super) replay_start_ms: Cell<Option<i64>>,
    dropped: DropCounters,
    pub(crate) deadlines: super::deadlines::Deadlines,
    pub(crate) warnings: super::warnings::Warnings,
    /// Set while a table is restored from its source topic: the latest timestamp that processing accepted.
    pub(crate) restores_until: Cell<Option<i64>>,
    /// Set until the task has passed the cut-over of a warm start.
    pub(super) output_from: Cell<Option<i64>>,
    pub(crate) effects: Effects,
    /// Whether the current request has its reply, or has reached a node after which it may still get one.
    pub(crate) request_continues: Cell<bool>,
    pub(crate) poll: super::poll::PollState,
    pub(super) defers_deletions: Cell<bool>,
    commit_requested: Cell<bool>,
    /// Time of the record in the processor that runs now, for the updates of its stores.
    current_time: Cell<i64>,
    /// Headers of that record, kept only where a record cache needs them.
    current_headers: RefCell<Headers>,
    /// Whether the record fills a global table: it belongs to no task's stream time and, by default, to no handler.
    pub(super) in_global: Cell<bool>,
    keeps_source: bool,
    /// Whether stores hold keys in the encoding of the input; see `topology::input_partitioning`.
    pub(crate) keeps_input_keys: bool,
    /// Whether the task has a user processor, which can change headers.
    headers_may_change: Cell<bool>,
    /// The bytes of the current record, if they are kept. Cached updates share them.
    source: RefCell<Option<Rc<SourceRecord>>>,
    /// The key of a buffered record, for a row that was restored without its source bytes.
    buffered_key: RefCell<Option<Rc<SourceRecord>>>,
    no_topic: Rc<str>,
    no_headers: Headers,
    stream_punctuations: PunctuationQueue,
    wall_punctuations: PunctuationQueue,
    /// The wrappers of operators, which also apply to their punctuations.
    wrapped: RefCell<BTreeMap<Arc<str>, Rc<dyn Around>>>,
    pub(super) shared: super::shared::SharedObjects,
    pub(super) timer: CallTimer,
    pub(crate) time: super::time::TaskTime,
    pub(crate) marks: super::marks::Marks,
    pub(crate) encoded: super::encoded::Encoded,
    /// The size of the last input record.
    record_bytes: Cell<usize>,
    pub(super) keeps_decoded: Cell<bool>,
    handlers_fail: bool,
}

/// The current record, copied only if a store keeps it.
struct CurrentRecord<'a> {
    context: &'a TaskContext,
    timestamp: i64,
    headers: &'a Headers,
}

impl CurrentRecord<'_> {
    fn is_bare(&self) -> bool {
        self.headers.is_empty() && self.context.source.borrow().is_none()
    }
}

impl UpdateContext for CurrentRecord<'_> {
    fn timestamp(&self) -> i64 {
        self.timestamp
    }
    fn headers(&self) -> &Headers {
        self.headers
    }
    fn to_record_context(&self) -> RecordContext {
        self.context.record_context(self.timestamp, self.headers)
    }
    fn place_in(&self, topic: &Rc<str>) -> Option<(i32, i64)> {
        let context = self.context;
        let is_there = self.is_bare() && Rc::ptr_eq(&context.topic.borrow(), topic);
        is_there.then(|| (context.partition.get(), context.offset.get()))
    }
    fn origin(&self) -> Option<(Rc<str>, i32, i64)> {
        let context = self.context;
        self.is_bare().then(|| {
            (
                context.topic.borrow().clone(),
                context.partition.get(),
                context.offset.get(),
            )
        })
    }
}

impl TaskContext {
    pub(crate) fn new(environment: TaskEnvironment, source_errors: ErrorsByTopic) -> Self {
        let no_topic: Rc<str> = "".into();
        let handlers = environment.handlers;
        let has_dead_letters = handlers.dead_letter_topic.is_some() || source_errors.has_dead_letters();
        let always_fail = handlers.processing.always_fails() && handlers.production.always_fails();
        Self {
            application_id: environment.application_id,
            task_id: environment.task_id,
            task_partition: Cell::new(environment.partition),
            collector: environment.collector,
            state: environment.state,
            keeps_source: has_dead_letters || handlers.keep_source_bytes,
            keeps_input_keys: false,
            handlers_fail: always_fail && !source_errors.has_handlers(),
            handlers,
            source_errors,
            has_dead_letters,
            versions: Default::default(),
            topic: RefCell::new(no_topic.clone()),
            partition: Cell::new(-1),
            offset: Cell::new(-1),
            stream_time: Cell::new(-1),
            wall_clock_ms: Cell::new(environment.wall_clock_ms),
            replay_start_ms: Cell::new(None),
            dropped: DropCounters::default(),
            deadlines: super::deadlines::Deadlines::default(),
            warnings: super::warnings::Warnings::default(),
            restores_until: Cell::new(None),
            output_from: Cell::new(None),
            effects: Effects::default(),
            request_continues: Cell::new(false),
            poll: super::poll::PollState::default(),
            defers_deletions: Cell::new(false),
            commit_requested: Cell::new(false),
            current_time: Cell::new(-1),
            current_headers: RefCell::new(Headers::new()),
            in_global: Cell::new(false),
            headers_may_change: Cell::new(false),
            source: RefCell::new(None),
            buffered_key: RefCell::new(None),
            no_topic,
            no_headers: Headers::new(),
            stream_punctuations: PunctuationQueue::default(),
            wall_punctuations: PunctuationQueue::default(),
            wrapped: RefCell::default(),
            shared: super::shared::SharedObjects::default(),
            timer: CallTimer::default(),
            time: super::time::TaskTime::default(),
            marks: super::marks::Marks::default(),
            encoded: super::encoded::Encoded::default(),
            record_bytes: Cell::new(0),
            keeps_decoded: Cell::new(false),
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
    /// Returns the topic of the record being processed; `None` inside a punctuation.
    pub fn topic(&self) -> Option<Rc<str>> {
        Some(self.topic.borrow().clone()).filter(|t| !t.is_empty())
    }
    /// Adds the current input record to an error that has none.
    pub(crate) fn note_input(&self, error: &mut ProcessError) {
        let topic = self.topic.borrow();
        if error.input.is_none() && !topic.is_empty() {
            error.input = Some(Input {
                topic: (&**topic).into(),
                partition: self.partition.get(),
                offset: self.offset.get(),
            });
        }
    }
    /// Returns the partition of the record being processed, or the task's for a deferred result; -1 inside a punctuation.
    pub fn partition(&self) -> i32 {
        self.partition.get()
    }
    /// Returns the offset of the record being processed; -1 inside a punctuation.
    pub fn offset(&self) -> i64 {
        self.offset.get()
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
    pub fn collector(&self) -> &dyn Collector {
        &*self.collector
    }
    /// Returns the stores of the task.
    pub fn state(&self) -> &TaskState {
        &self.state
    }
    /// Returns the error handlers.
    pub fn handlers(&self) -> &Handlers {
        &self.handlers
    }
    /// Returns shared empty headers, which must not be modified.
    pub fn no_headers(&self) -> &Headers {
        &self.no_headers
    }
    pub(crate) fn headers_may_change(&self) -> bool {
        self.headers_may_change.get()
    }
    pub(crate) fn let_headers_change(&self) {
        self.headers_may_change.set(true);
    }
    /// Whether every error of an operator stops the task. A handler may skip the record, and a processor or a wrapper may
    /// ignore the error.
    pub(crate) fn failures_stop(&self) -> bool {
        self.handlers_fail && !self.headers_may_change() && self.wrapped.borrow().is_empty()
    }
    pub(crate) fn keeps_decoded(&self) -> bool {
        self.keeps_decoded.get()
    }
    pub(crate) fn record_bytes(&self) -> usize {
        self.record_bytes.get()
    }
    /// Reports the error of a cached update as one of its last record. The task stops.
    #[cold]
    pub(crate) fn failed_at(&self, record: &RecordContext, mut error: Box<ProcessError>) -> Box<ProcessError> {
        let node = error.node.clone();
        let handled = self.with_context(record, || {
            self.note_input(&mut error);
            self.operator_failed(error, record.timestamp, &record.headers)
        });
        let skipped = || ProcessError::new(ProcessErrorKind::Store, &node, "a cached update cannot be skipped");
        let mut error = handled.err().unwrap_or_else(skipped);
        error.asked = Asked::Yes;
        error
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
    pub(crate) fn advance_stream_time(&self, timestamp: i64) {
        if timestamp > self.stream_time.get() && !self.in_global.get() {
            self.stream_time.set(timestamp);
        }
    }
    pub(super) fn rewind_stream_time(&self, timestamp: i64) {
        self.stream_time.set(timestamp);
    }
    /// In the test driver, the last record may have been one of a global table.
    pub(super) fn leave_global(&self) {
        self.in_global.set(false);
    }
    pub(crate) fn set_wall_clock(&self, now_ms: i64) {
        self.wall_clock_ms.set(now_ms);
        self.report_drops(self.real_time_ms());
    }

    /// Returns the current record's context for store updates.
    pub fn update_context<'a>(&'a self, timestamp: i64, headers: &'a Headers) -> impl UpdateContext + 'a {
        // Every store update needs this or `current_context`.
        self.effects.note();
        CurrentRecord {
            context: self,
            timestamp,
            headers,
        }
    }

    /// The record context that stores keep beside an update. Allocates only when there are headers.
    fn record_context(&self, timestamp: i64, headers: &Headers) -> RecordContext {
        RecordContext {
            topic: self.topic.borrow().clone(),
            partition: self.partition.get(),
            offset: self.offset.get(),
            timestamp,
            headers: headers.clone(),
            source: self.source.borrow().clone(),
        }
    }

    /// Runs a processor at the time of its record; updates of its stores are logged with that time.
    pub(crate) fn at<T>(&self, timestamp: i64, headers: Option<&Headers>, f: impl FnOnce() -> T) -> T {
        let outer_time = self.current_time.replace(timestamp);
        let outer_headers = headers.map(|headers| self.current_headers.replace(headers.clone()));
        let result = f();
        self.current_time.set(outer_time);
        if let Some(outer) = outer_headers {
            self.current_headers.replace(outer);
        }
        result
    }
    pub(crate) fn current_time(&self) -> i64 {
        self.current_time.get()
    }
    pub(crate) fn current_context(&self) -> RecordContext {
        self.effects.note();
        self.record_context(self.current_time.get(), &self.current_headers.borrow())
    }

    #[inline]
    pub(crate) fn enter_record(&self, topic: &Rc<str>, raw: &RawRecord<'_>, global: bool) {
        self.in_global.set(global);
        {
            let mut current = self.topic.borrow_mut();
            if !Rc::ptr_eq(&current, topic) {
                *current = topic.clone();
            }
        }
        self.partition.set(self.task_partition.get());
        self.offset.set(raw.offset);
        self.record_bytes.set(raw.value.map_or(0, <[u8]>::len));
        if self.keeps_source {
            self.keep_source(raw);
        }
    }

    /// Returns the key bytes of the current source record, if source records are kept.
    pub(crate) fn source_key(&self) -> Option<Vec<u8>> {
        self.source.borrow().as_ref()?.key.clone()
    }

    fn keep_source(&self, raw: &RawRecord<'_>) {
        let mut source = self.source.borrow_mut();
        // Reuse the last record's buffers, unless a cached update still shares them.
        match source.as_mut().and_then(Rc::get_mut) {
            Some(kept) => {
                keep(&mut kept.key, raw.key);
                keep(&mut kept.value, raw.value);
            }
            None => {
                let owned = |bytes: Option<&[u8]>| bytes.map(<[u8]>::to_vec);
                *source = Some(Rc::new(SourceRecord {
                    key: owned(raw.key),
                    value: owned(raw.value),
                }));
            }
        }
    }

    /// Runs `f` with `context` as the current record, to forward updates from a record cache.
    pub fn with_context<T>(&self, context: &RecordContext, f: impl FnOnce() -> T) -> T {
        let place = (context.topic.clone(), context.partition, context.offset);
        self.scoped(place, context.source.clone(), f)
    }
    /// Like [`with_context`](Self::with_context), for a record that leaves a buffer.
    pub(crate) fn with_buffered<T>(&self, context: &RecordContext, key: &[u8], f: impl FnOnce() -> T) -> T {
        let key = context.source.is_none().then(|| self.key_only(key)).flatten();
        let outer = self.buffered_key.replace(key);
        let result = self.with_context(context, f);
        self.buffered_key.replace(outer);
        result
    }
    /// Runs `f` for a result that time has made due. It has its own key and the task's partition, but no topic or offset.
    pub(crate) fn deferred<T>(&self, key: &[u8], f: impl FnOnce() -> T) -> T {
        let place = (self.no_topic.clone(), self.task_partition.get(), -1);
        self.scoped(place, self.key_only(key), f)
    }
    fn key_only(&self, key: &[u8]) -> Option<Rc<SourceRecord>> {
        let key = self.keeps_source.then(|| key.to_vec());
        key.is_some().then(|| Rc::new(SourceRecord { key, value: None }))
    }
    /// The bytes that handlers and dead letters show.
    fn failed_record(&self) -> Option<Rc<SourceRecord>> {
        self.source
            .borrow()
            .clone()
            .or_else(|| self.buffered_key.borrow().clone())
    }
    pub(crate) fn punctuating<T>(&self, _now: i64, f: impl FnOnce() -> T) -> T {
        self.scoped((self.no_topic.clone(), -1, -1), None, f)
    }
    fn scoped<T>(
        &self,
        (topic, partition, offset): (Rc<str>, i32, i64),
        source: Option<Rc<SourceRecord>>,
        f: impl FnOnce() -> T,
    ) -> T {
        let saved_topic = self.topic.replace(topic);
        let (saved_partition, saved_offset) = (self.partition.replace(partition), self.offset.replace(offset));
        let saved_source = self.source.replace(source);
        let in_source_record = self.effects.in_source_record.replace(false);
        let cause = self.poll.cause.replace(super::poll::Cause::Deferred);
        let result = f();
        self.poll.cause.set(cause);
        self.effects.in_source_record.set(in_source_record);
        self.topic.replace(saved_topic);
        self.partition.set(saved_partition);
        self.offset.set(saved_offset);
        self.source.replace(saved_source);
        result
    }

    /// Registers a wrapper for the operator `node`.
    pub(crate) fn wrap(&self, node: &Arc<str>, around: Rc<dyn Around>) {
        self.wrapped.borrow_mut().insert(node.clone(), around);
    }
    /// Schedules `f` for the operator `node` every `interval_ms`.
    pub fn schedule(&self, node: &Arc<str>, interval_ms: i64, kind: PunctuationType, f: Punctuator) -> Cancellable {
        let around = self.wrapped.borrow().get(node).cloned();
        let f = match around {
            Some(around) => around_punctuator(node.clone(), around, kind, f),
            None => f,
        };
        match kind {
            PunctuationType::StreamTime if self.poll.is_delayed(node) => {
                self.poll.punctuations.schedule(node, 0, interval_ms, f)
            }
            PunctuationType::StreamTime => self.stream_punctuations.schedule(node, 0, interval_ms, f),
            PunctuationType::WallClock => {
                let due = self.wall_clock_ms.get().saturating_add(interval_ms);
                self.wall_punctuations.schedule(node, due, interval_ms, f)
            }
        }
    }
    pub(crate) fn punctuate_stream_time(&self) -> Result<bool, Box<ProcessError>> {
        match self.stream_time.get() {
            ..0 => Ok(false),
            now => self.stream_punctuations.run(self, now, &mut || true),
        }
    }
    pub(crate) fn punctuate_wall_clock(&self, has_time: &mut dyn FnMut() -> bool) -> Result<bool, Box<ProcessError>> {
        let fired = self.fire_by_wall_clock(has_time)?;
        Ok(self.wall_punctuations.run(self, self.wall_clock_ms.get(), has_time)? || fired)
    }
    pub(super) fn next_stream_time_punctuation(&self) -> Option<i64> {
        let queues = [&self.stream_punctuations, &self.poll.punctuations];
        queues.into_iter().filter_map(PunctuationQueue::next_due).min()
    }
    pub(crate) fn next_wall_clock_punctuation(&self) -> Option<i64> {
        self.wall_punctuations
            .next_due()
            .into_iter()
            .chain(self.deadlines.next_by_wall_clock())
            .min()
    }

    /// Calls a user function and converts a panic into an operator error.
    #[inline]
    pub fn call<T>(&self, node: &Arc<str>, f: impl FnOnce() -> T) -> Result<T, Box<ProcessError>> {
        let start_ms = self.timer.now_ms();
        // The closure captures only the record (by shared reference) or the user's `Fn`, which later records may call
        // again. As after an exception in Java, the user is responsible for its invariants.
        let result = catch_unwind(AssertUnwindSafe(f));
        if self.timer.now_ms() != start_ms {
            self.timer.note(self, node, start_ms);
        }
        result.map_err(|payload| ProcessError::panicked(node, &*payload))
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

    /// Routes an operator's error to the appropriate handler.
    ///
    /// A record error goes to the processing handler, unless it comes from downstream, where handlers have already seen
    /// it. A store failure always stops the task. A store that only rejected an update is intact, so the production
    /// handler decides.
    #[cold]
    pub(crate) fn operator_failed(
        &self,
        mut error: Box<ProcessError>,
        timestamp: i64,
        headers: &Headers,
    ) -> ProcessResult {
        if error.asked == Asked::NotYet && is_rejected_update(&error) {
            (error.kind, error.asked) = (ProcessErrorKind::Production, Asked::Yes);
            return self.production_failed(error, timestamp, headers);
        }
        if error.asked != Asked::NotYet || error.kind == ProcessErrorKind::Store {
            return Err(error);
        }
        self.processing_failed(error, timestamp, headers)
    }
    /// Calls the processing handler for a failed record. `Ok` means that it was counted as dropped: continue with the
    /// next.
    #[cold]
    pub fn processing_failed(&self, mut error: Box<ProcessError>, timestamp: i64, headers: &Headers) -> ProcessResult {
        error.asked = Asked::Yes;
        let handlers = self.handlers.clone();
        if self.in_global.get() && !handlers.processing_of_global_tables && self.source_handler().is_none() {
            return Err(error);
        }
        self.decide(DropReason::Processing, error, timestamp, headers, |context, error| {
            handlers.processing.on_processing_error(context, error)
        })
    }
    /// Calls the deserialization handler for bytes that could not be deserialized.
    #[cold]
    pub(crate) fn deserialization_failed(
        &self,
        error: Box<ProcessError>,
        raw: &RawRecord<'_>,
        headers: &Headers,
    ) -> ProcessResult {
        self.keep_source(raw);
        let handlers = self.handlers.clone();
        let reason = match error.kind {
            ProcessErrorKind::InvalidTimestamp => DropReason::InvalidTimestamp,
            _ => DropReason::Deserialization,
        };
        let decided = self.decide(reason, error, raw.timestamp, headers, |context, error| {
            handlers.deserialization.on_deserialization_error(context, error)
        });
        if !self.keeps_source {
            self.source.take();
        }
        decided
    }
    /// Calls the production handler for a record that could not be written.
    #[cold]
    pub fn production_failed(&self, error: Box<ProcessError>, timestamp: i64, headers: &Headers) -> ProcessResult {
        let handlers = self.handlers.clone();
        self.decide(DropReason::Production, error, timestamp, headers, |context, error| {
            handlers.production.on_production_error(context, error)
        })
    }

    /// Returns the handler that the source of the current record has set.
    fn source_handler(&self) -> Option<&dyn ErrorHandler> {
        self.source_errors.of(&self.topic.borrow())?.handler.as_deref()
    }

    /// `ask` calls the application's handler.
    fn decide(
        &self,
        reason: DropReason,
        error: Box<ProcessError>,
        timestamp: i64,
        headers: &Headers,
        ask: impl FnOnce(&ErrorContext<'_>, &ProcessError) -> Response,
    ) -> ProcessResult {
        if is_of_the_surroundings(&error) {
            return Err(error);
        }
        let topic = self.topic();
        let source = self.failed_record().unwrap_or_default();
        let context = ErrorContext {
            task_id: &self.task_id,
            node: &error.node,
            topic: topic.as_deref(),
            partition: self.partition.get(),
            offset: self.offset.get(),
            timestamp,
            headers,
            source_key: source.key.as_deref(),
            source_value: source.value.as_deref(),
        };
        let response = match self.source_handler() {
            Some(handler) => handler.on_error(&context, &error),
            None => ask(&context, &error),
        };
        self.send_dead_letter(&context, &error)?;
        match response {
            Response::Fail => Err(error),
            Response::Continue => {
                self.drop_record(&error.node, reason);
                Ok(())
            }
        }
    }

    /// Sends a dead letter with the provenance headers of KIP-1034, which existing tools understand.
    fn send_dead_letter(&self, context: &ErrorContext<'_>, error: &ProcessError) -> ProcessResult {
        let of_source = context
            .topic
            .and_then(|topic| self.source_errors.of(topic)?.dead_letter_topic.as_ref());
        let Some(topic) = of_source.or(self.handlers.dead_letter_topic.as_ref()) else {
            return Ok(());
        };
        let headers = context.headers.clone();
        let text = |name: &str, value: &str| headers.add(name, Some(value.as_bytes()));
        text("__streams.errors.exception", &format!("{:?}", error.kind));
        text("__streams.errors.message", &error.message);
        text("__streams.errors.stacktrace", &with_causes(error));
        headers.add("__streams.errors.topic", context.topic.map(str::as_bytes));
        text("__streams.errors.partition", &context.partition.to_string());
        text("__streams.errors.offset", &context.offset.to_string());
        let letter = Letter {
            topic: topic.clone(),
            node: error.node.clone(),
            source: self.failed_record(),
            is_source_record: context.topic.is_some() && self.source.borrow().is_some(),
            timestamp: context.timestamp,
            headers,
        };
        self.effects.submit(&*self.collector, letter)
    }

    /// Creates a store error, which stops the task without calling a handler.
    #[cold]
    pub fn store_failed(&self, node: &Arc<str>, error: StateError) -> Box<ProcessError> {
        ProcessError::caused(ProcessErrorKind::Store, node, error)
    }
}

fn keep(slot: &mut Option<Vec<u8>>, bytes: Option<&[u8]>) {
    match bytes {
        None => *slot = None,
        Some(bytes) => {
            let buffer = slot.get_or_insert_with(Vec::new);
            buffer.clear();
            buffer.extend_from_slice(bytes);
        }
    }
}

fn is_rejected_update(error: &ProcessError) -> bool {
    let mut causes = std::iter::successors(error.source(), |&error| error.source());
    causes.any(|cause| matches!(cause.downcast_ref(), Some(StateError::UpdateRejected { .. })))
}

/// Returns whether a serde failed because of its environment rather than the record. Such an error must never skip a
/// record.
fn is_of_the_surroundings(error: &ProcessError) -> bool {
    let causes = std::iter::successors(error.source(), |&error| error.source());
    causes
        .filter_map(|cause| cause.downcast_ref::<SerdeError>())
        .any(SerdeError::is_unavailable)
}
