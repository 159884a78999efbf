//! The record that a task is processing: its position, its time and its source bytes.
//!
//! The source bytes are the serialized key and value of the input record, kept for error handlers and dead letters.
//! A *deferred result* is output that time triggers, such as a timer or a final window. It has no input record.
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};

use millstream_state::{
    Headers,
    internal::{RecordContext, SourceRecord, UpdateContext},
};

use super::poll::ForwardCause;
use super::{ProcessError, RawRecord, TaskContext, error::Input};

pub(super) struct CurrentRecord {
    /// Empty in a punctuation.
    topic: RefCell<Rc<str>>,
    partition: Cell<i32>,
    offset: Cell<i64>,
    /// The timestamp of the record that the running processor received. The processor's store updates use it.
    time: Cell<i64>,
    /// The headers of that record, kept only where a record cache needs them.
    headers: RefCell<Headers>,
    /// The value size of the last input record.
    value_bytes: Cell<usize>,
    keeps_source: Cell<bool>,
    /// The source bytes, if they are kept. The updates that this record leaves in record caches share the `Rc`.
    source: RefCell<Option<Rc<SourceRecord>>>,
    /// Set while a buffer emits a record that was restored without source bytes. Errors then report only this key.
    buffered_key: RefCell<Option<Rc<SourceRecord>>>,
    no_topic: Rc<str>,
}

impl CurrentRecord {
    pub(super) fn new(keeps_source: bool) -> Self {
        let no_topic: Rc<str> = "".into();
        Self {
            topic: RefCell::new(no_topic.clone()),
            partition: Cell::new(-1),
            offset: Cell::new(-1),
            time: Cell::new(-1),
            headers: RefCell::new(Headers::new()),
            value_bytes: Cell::new(0),
            keeps_source: Cell::new(keeps_source),
            source: RefCell::new(None),
            buffered_key: RefCell::new(None),
            no_topic,
        }
    }

    /// Returns the record context that stores keep with an update. Allocates only when there are headers.
    fn context(&self, timestamp: i64, headers: &Headers) -> RecordContext {
        RecordContext {
            topic: self.topic.borrow().clone(),
            partition: self.partition.get(),
            offset: self.offset.get(),
            timestamp,
            headers: headers.clone(),
            source: self.source.borrow().clone(),
        }
    }

    pub(super) fn keep_source(&self, raw: &RawRecord<'_>) {
        let mut source = self.source.borrow_mut();
        // Reuse the last record's buffers, unless a cached update still shares them.
        match source.as_mut().and_then(Rc::get_mut) {
            Some(kept) => {
                copy_into(&mut kept.key, raw.key);
                copy_into(&mut kept.value, raw.value);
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

    /// Drops source bytes that were kept only for an error handler.
    pub(super) fn release_source(&self) {
        if !self.keeps_source.get() {
            self.source.take();
        }
    }

    pub(super) fn has_source(&self) -> bool {
        self.source.borrow().is_some()
    }

    fn key_only(&self, key: &[u8]) -> Option<Rc<SourceRecord>> {
        let key = self.keeps_source.get().then(|| key.to_vec());
        key.is_some().then(|| Rc::new(SourceRecord { key, value: None }))
    }
    /// Returns the key and value bytes for error handlers and dead letters.
    pub(super) fn source_for_errors(&self) -> Option<Rc<SourceRecord>> {
        self.source
            .borrow()
            .clone()
            .or_else(|| self.buffered_key.borrow().clone())
    }
}

/// The context of a store update. It borrows the current record, which is copied only if the store keeps the context.
struct BorrowedContext<'a> {
    record: &'a CurrentRecord,
    timestamp: i64,
    headers: &'a Headers,
}

impl BorrowedContext<'_> {
    fn has_only_position(&self) -> bool {
        self.headers.is_empty() && self.record.source.borrow().is_none()
    }
}

impl UpdateContext for BorrowedContext<'_> {
    fn timestamp(&self) -> i64 {
        self.timestamp
    }
    fn headers(&self) -> &Headers {
        self.headers
    }
    fn to_record_context(&self) -> RecordContext {
        self.record.context(self.timestamp, self.headers)
    }
    fn place_in(&self, topic: &Rc<str>) -> Option<(i32, i64)> {
        let record = self.record;
        let is_position_in_topic = self.has_only_position() && Rc::ptr_eq(&record.topic.borrow(), topic);
        is_position_in_topic.then(|| (record.partition.get(), record.offset.get()))
    }
    fn origin(&self) -> Option<(Rc<str>, i32, i64)> {
        let record = self.record;
        self.has_only_position().then(|| {
            (
                record.topic.borrow().clone(),
                record.partition.get(),
                record.offset.get(),
            )
        })
    }
}

impl TaskContext {
    /// Returns the topic of the record being processed; `None` inside a punctuation.
    pub fn topic(&self) -> Option<Rc<str>> {
        Some(self.record.topic.borrow().clone()).filter(|t| !t.is_empty())
    }
    /// Adds the current input record to an error that has none.
    pub(crate) fn attach_input(&self, error: &mut ProcessError) {
        let topic = self.record.topic.borrow();
        if error.input.is_none() && !topic.is_empty() {
            error.input = Some(Input {
                topic: (&**topic).into(),
                partition: self.record.partition.get(),
                offset: self.record.offset.get(),
            });
        }
    }
    /// Returns the current record's partition. It is the task's partition for a deferred result, -1 in a punctuation.
    pub fn partition(&self) -> i32 {
        self.record.partition.get()
    }
    /// Returns the offset of the record being processed; -1 inside a punctuation.
    pub fn offset(&self) -> i64 {
        self.record.offset.get()
    }
    pub(crate) fn record_bytes(&self) -> usize {
        self.record.value_bytes.get()
    }

    /// Returns the current record's context for store updates.
    pub fn update_context<'a>(&'a self, timestamp: i64, headers: &'a Headers) -> impl UpdateContext + 'a {
        // Every store update calls this method or `current_context`, so both note that the record had a side effect.
        self.effects.record_effect();
        BorrowedContext {
            record: &self.record,
            timestamp,
            headers,
        }
    }

    /// Runs `f` with the timestamp of a processor's record, so that its store updates are logged with that timestamp.
    pub(crate) fn with_record_time<T>(&self, timestamp: i64, headers: Option<&Headers>, f: impl FnOnce() -> T) -> T {
        let outer_time = self.record.time.replace(timestamp);
        let outer_headers = headers.map(|headers| self.record.headers.replace(headers.clone()));
        let result = f();
        self.record.time.set(outer_time);
        if let Some(outer) = outer_headers {
            self.record.headers.replace(outer);
        }
        result
    }
    pub fn current_time(&self) -> i64 {
        self.record.time.get()
    }
    pub(crate) fn current_context(&self) -> RecordContext {
        self.effects.record_effect();
        self.record
            .context(self.record.time.get(), &self.record.headers.borrow())
    }

    #[inline]
    pub(crate) fn enter_record(&self, topic: &Rc<str>, raw: &RawRecord<'_>, global: bool) {
        self.is_global_update.set(global);
        {
            let mut current = self.record.topic.borrow_mut();
            if !Rc::ptr_eq(&current, topic) {
                *current = topic.clone();
            }
        }
        self.record.partition.set(self.task_partition());
        self.record.offset.set(raw.offset);
        self.record.value_bytes.set(raw.value.map_or(0, <[u8]>::len));
        if self.record.keeps_source.get() {
            self.record.keep_source(raw);
        }
    }

    /// Keeps the bytes of each source record, even if no error handler needs them.
    pub(crate) fn keep_source_bytes(&self) {
        self.record.keeps_source.set(true);
    }

    /// Returns the key bytes of the current source record, if source records are kept.
    pub(crate) fn source_key(&self) -> Option<Vec<u8>> {
        self.record.source.borrow().as_ref()?.key.clone()
    }

    /// Runs `f` with `context` as the current record, to forward updates from a record cache.
    pub fn with_context<T>(&self, context: &RecordContext, f: impl FnOnce() -> T) -> T {
        let outer = self.enter_context(context);
        let result = f();
        self.return_to(outer);
        result
    }
    /// Like [`with_context`](Self::with_context), for a record that leaves a buffer.
    pub(crate) fn with_buffered<T>(&self, context: &RecordContext, key: &[u8], f: impl FnOnce() -> T) -> T {
        let key = context.source.is_none().then(|| self.record.key_only(key)).flatten();
        let outer = self.record.buffered_key.replace(key);
        let result = self.with_context(context, f);
        self.record.buffered_key.replace(outer);
        result
    }
    /// Runs `f` for a time-triggered result. It has its own key and the task's partition, but no topic or offset.
    pub(crate) fn in_deferred_result<T>(&self, key: &[u8], f: impl FnOnce() -> T) -> T {
        let outer = self.enter_result(Some(key));
        let result = f();
        self.return_to(outer);
        result
    }
    pub(crate) fn in_punctuation<T>(&self, f: impl FnOnce() -> T) -> T {
        let outer = self.enter_result(None);
        let result = f();
        self.return_to(outer);
        result
    }
    /// Continues with a record that has left the task and returned, as if its source record were being processed.
    /// `number` distinguishes it from the other records of that source record.
    pub(crate) fn resume(
        &self,
        origin: &RecordContext,
        stream_time: i64,
        number: u64,
        f: &dyn Fn() -> super::ProcessResult,
    ) -> super::ProcessResult {
        self.with_context(origin, || {
            // The IDs of async calls must stay the same if the record is processed again.
            self.poll.cause.set(ForwardCause::Call);
            self.poll.call.set(number);
            let result = self.effects.track(self.collector(), || {
                self.effects.record_effect();
                self.at_stream_time(stream_time, f)
            });
            result.map_err(|mut error| {
                self.attach_input(&mut error);
                error
            })
        })
    }

    fn enter_context(&self, context: &RecordContext) -> Position {
        self.set_position(Position {
            topic: context.topic.clone(),
            partition: context.partition,
            offset: context.offset,
            source: context.source.clone(),
            in_source_record: false,
            cause: ForwardCause::Deferred,
        })
    }
    /// `key` is `None` in a punctuation.
    fn enter_result(&self, key: Option<&[u8]>) -> Position {
        self.set_position(Position {
            topic: self.record.no_topic.clone(),
            partition: key.map_or(-1, |_| self.task_partition()),
            offset: -1,
            source: key.and_then(|key| self.record.key_only(key)),
            in_source_record: false,
            cause: ForwardCause::Deferred,
        })
    }
    /// Returns the previous position.
    #[inline]
    fn set_position(&self, position: Position) -> Position {
        Position {
            topic: self.record.topic.replace(position.topic),
            partition: self.record.partition.replace(position.partition),
            offset: self.record.offset.replace(position.offset),
            source: self.record.source.replace(position.source),
            in_source_record: self.effects.in_source_record.replace(position.in_source_record),
            cause: self.poll.cause.replace(position.cause),
        }
    }
    fn return_to(&self, outer: Position) {
        self.set_position(outer);
    }
}

/// The origin of what is being forwarded.
struct Position {
    topic: Rc<str>,
    partition: i32,
    offset: i64,
    source: Option<Rc<SourceRecord>>,
    in_source_record: bool,
    cause: ForwardCause,
}

/// Copies `bytes` into `slot`, reusing its allocation.
pub(crate) fn copy_into(slot: &mut Option<Vec<u8>>, bytes: Option<&[u8]>) {
    match (slot, bytes) {
        (Some(buffer), Some(bytes)) => {
            buffer.clear();
            buffer.extend_from_slice(bytes);
        }
        (slot, bytes) => *slot = bytes.map(Vec::from),
    }
}
