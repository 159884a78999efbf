//! Passes a panic of a custom timestamp extractor to the deserialization handler.
use std::{rc::Rc, sync::Arc};

use millstream_state::Headers;

use super::{Consumed, TimestampExtractor};
use crate::engine::{
    NodeScope, ProcessError, ProcessResult, RawRecord, SourceFactory, SourcePort, SourceWrapper, TaskContext,
    WrappedSource,
};

impl<K, V> Consumed<K, V> {
    /// Wraps the source if a handler may skip the record. In Kafka Streams, a failed extractor always stops the task.
    /// That remains so for a source that uses none of `event_time`, `on_error` and an `EventTime` setting.
    pub(super) fn with_extractor_panics_routed(&self, source: Arc<dyn SourceFactory>) -> Arc<dyn SourceFactory> {
        if !matches!(self.extractor, TimestampExtractor::Custom(_)) {
            return source;
        }
        let (routes, has_handler) = (self.routes_extractor_panics, self.errors.may_skip());
        Arc::new(
            move |scope: &mut NodeScope<'_>| -> Result<Rc<dyn SourcePort>, Box<ProcessError>> {
                let (inner, cx) = (source.instantiate(scope)?, scope.context());
                let may_skip = has_handler || !cx.handlers().deserialization.always_fails();
                if may_skip && routes.unwrap_or(has_handler || cx.time.has_event_time_settings.get()) {
                    return Ok(Rc::new(WrappedSource(RoutedPanics(inner))));
                }
                Ok(inner)
            },
        )
    }
}

struct RoutedPanics(Rc<dyn SourcePort>);

impl SourceWrapper for RoutedPanics {
    fn inner(&self) -> &dyn SourcePort {
        &*self.0
    }

    /// A task reads timestamps ahead, and some more than once, so only `intercept` may call the handler.
    fn timestamp(&self, cx: &TaskContext, raw: &RawRecord<'_>, partition_time: i64) -> Result<i64, Box<ProcessError>> {
        Ok(self.0.extract_timestamp(cx, raw, partition_time).unwrap_or(-1))
    }

    fn intercept(&self, cx: &TaskContext, raw: &RawRecord<'_>, timestamp: i64, headers: &Headers) -> ProcessResult {
        if timestamp < 0
            && let Err(error) = self.0.extract_timestamp(cx, raw, cx.stream_time())
        {
            return cx.deserialization_failed(error, raw, headers);
        }
        self.0.process(cx, raw, timestamp, headers)
    }
}
