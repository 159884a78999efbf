//! Interceptors that run around the operators of a topology.
use std::{any::Any, rc::Rc, sync::Arc};

use millstream_state::Headers;

use super::{Change, ProcessResult, PunctuationType, Punctuator, Receiver, Record, TableReceiver, TaskContext};

/// A type-erased record or table update, as passed to a wrapper.
pub struct WrappedRecord<'a> {
    key: &'a dyn Any,
    value: Option<&'a dyn Any>,
    old_value: Option<&'a dyn Any>,
    /// Milliseconds since the epoch.
    pub timestamp: i64,
    /// Headers of the record, or of the one that caused the update.
    pub headers: &'a Headers,
}
millstream_record::opaque_debug!(WrappedRecord<'a>);
impl WrappedRecord<'_> {
    /// Returns the key, if it is a `K`.
    pub fn key<K: 'static>(&self) -> Option<&K> {
        self.key.downcast_ref()
    }
    /// Returns the record's value, or a table update's new value. Returns `None` for a tombstone or if it is not a `V`.
    pub fn value<V: 'static>(&self) -> Option<&V> {
        self.value?.downcast_ref()
    }
    /// Returns the previous value, if it is a `V` and a downstream operator requires it.
    pub fn old_value<V: 'static>(&self) -> Option<&V> {
        self.old_value?.downcast_ref()
    }
}

/// Runs around one operator of one task.
pub trait Around {
    /// Intercepts one record. `process` runs the operator and its descendants: call it once, or not at all to skip the
    /// record. Propagate its error, which has already passed the handlers.
    ///
    /// # Errors
    /// Propagates errors from `process`. Any error stops the task.
    fn around(
        &self,
        cx: &TaskContext,
        record: &WrappedRecord<'_>,
        process: &mut dyn FnMut() -> ProcessResult,
    ) -> ProcessResult;

    /// Intercepts one punctuation. `run` runs the callback and all downstream processing: call it once (the default),
    /// or not at all to skip it. Propagate its error, which has already passed the handlers.
    ///
    /// # Errors
    /// Propagates errors from `run`. Any error stops the task.
    fn around_punctuation(
        &self,
        cx: &TaskContext,
        punctuation: WrappedPunctuation,
        run: &mut dyn FnMut() -> ProcessResult,
    ) -> ProcessResult {
        let _ = (cx, punctuation);
        run()
    }
}

/// A punctuation, as passed to a wrapper.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WrappedPunctuation {
    /// Stream time or wall clock, milliseconds since the epoch.
    pub timestamp: i64,
    /// The type of time that triggered the punctuation.
    pub kind: PunctuationType,
}

pub(super) fn around_punctuator(
    name: Arc<str>,
    around: Rc<dyn Around>,
    kind: PunctuationType,
    punctuator: Punctuator,
) -> Punctuator {
    Rc::new(move |cx, timestamp| {
        let punctuation = WrappedPunctuation { timestamp, kind };
        let run = &mut || punctuator(cx, timestamp);
        match cx.call(&name, || around.around_punctuation(cx, punctuation, run)) {
            Ok(result) => result,
            // The wrapper itself panicked; operator panics have already been caught.
            Err(error) => cx.processing_failed(error, timestamp, cx.no_headers()),
        }
    })
}

/// Wraps the operators of a topology for metrics, tracing or checks. Kafka Streams: `ProcessorWrapper`.
///
/// It is called for each operator of each task, including DSL operators but not sources and sinks.
#[doc(alias = "processor.wrapper.class")]
pub trait ProcessorWrapper: Send + Sync {
    /// Returns the interceptor for the named operator, or `None` to leave it unwrapped.
    fn wrap(&self, operator: &Arc<str>, task_id: &str) -> Option<Rc<dyn Around>>;
}
impl<F> ProcessorWrapper for F
where
    F: Fn(&Arc<str>, &str) -> Option<Rc<dyn Around>> + Send + Sync,
{
    fn wrap(&self, operator: &Arc<str>, task_id: &str) -> Option<Rc<dyn Around>> {
        self(operator, task_id)
    }
}

pub(super) struct Wrapped<P> {
    pub(super) name: Arc<str>,
    pub(super) around: Rc<dyn Around>,
    pub(super) inner: P,
}
fn run_around(
    cx: &TaskContext,
    name: &Arc<str>,
    around: &dyn Around,
    record: &WrappedRecord<'_>,
    process: &mut dyn FnMut() -> ProcessResult,
) -> ProcessResult {
    match cx.call(name, || around.around(cx, record, process)) {
        Ok(result) => result,
        // The wrapper itself panicked; operator panics have already been caught.
        Err(error) => cx.processing_failed(error, record.timestamp, record.headers),
    }
}
impl<K: 'static, V: 'static> Receiver<K, V> for Wrapped<Rc<dyn Receiver<K, V>>> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult {
        let wrapped_record = WrappedRecord {
            key: record.key,
            value: Some(record.value),
            old_value: None,
            timestamp: record.timestamp,
            headers: record.headers,
        };
        let process = &mut || self.inner.receive(cx, record);
        run_around(cx, &self.name, &*self.around, &wrapped_record, process)
    }
}
impl<K: 'static, V: 'static> TableReceiver<K, V> for Wrapped<Rc<dyn TableReceiver<K, V>>> {
    fn receive_change(&self, cx: &TaskContext, change: Change<'_, K, V>) -> ProcessResult {
        let wrapped_record = WrappedRecord {
            key: change.key,
            value: change.new.map(|value| value as &dyn Any),
            old_value: change.old.map(|value| value as &dyn Any),
            timestamp: change.timestamp,
            headers: change.headers,
        };
        let process = &mut || self.inner.receive_change(cx, change);
        run_around(cx, &self.name, &*self.around, &wrapped_record, process)
    }
    fn receive_omitted(&self, cx: &TaskContext, tombstone: Change<'_, K, V>) -> ProcessResult {
        self.inner.receive_omitted(cx, tombstone)
    }
}
