//! Source nodes, which deserialize each key and value once.
use std::rc::Rc;

use millstream_state::Headers;

use super::{NodeScope, ProcessError, ProcessResult, RawRecord, TaskContext, Upcoming};

/// A record that a warm start does not process, because it is before the cut-over.
#[derive(Clone, Copy)]
pub struct Skipped {
    pub(crate) timestamp: i64,
    pub(crate) cut_over: i64,
    /// Whether it was written after the history was loaded.
    pub(crate) is_late: bool,
}
millstream_record::opaque_debug!(Skipped);

/// The entry point of a source topic into a task.
pub trait SourcePort {
    /// Returns the timestamp from the source's extractor. A negative one means that the record is skipped.
    fn extract_timestamp(
        &self,
        cx: &TaskContext,
        record: &RawRecord<'_>,
        partition_time: i64,
    ) -> Result<i64, Box<ProcessError>>;
    /// Announces likely upcoming records. Returns `false` if neither this node nor a descendant uses the hint.
    fn expect(&self, _next: &[Upcoming<'_>]) -> bool {
        false
    }
    /// Returns the key as the source's serde would serialize it, if those bytes can differ from the record's key bytes.
    fn reencoded_key(&self, _cx: &TaskContext, _record: &RawRecord<'_>) -> Option<Vec<u8>> {
        None
    }
    /// Returns whether the bytes can be decoded.
    fn can_read(&self, cx: &TaskContext, record: &RawRecord<'_>) -> bool;
    /// Passes a record that must not be processed to the handler. A request gets an error reply instead.
    fn refuse(
        &self,
        cx: &TaskContext,
        raw: &RawRecord<'_>,
        error: Box<ProcessError>,
        headers: &Headers,
    ) -> ProcessResult {
        cx.deserialization_failed(error, raw, headers)
    }
    /// Reports a record that a warm start skips, so that the retries of a request are recognized.
    fn skip(&self, _cx: &TaskContext, _raw: &RawRecord<'_>, _skipped: Skipped, _headers: &Headers) -> ProcessResult {
        Ok(())
    }
    /// Decodes and forwards. Advances the stream time of the task once the record has been read.
    fn process(&self, cx: &TaskContext, record: &RawRecord<'_>, timestamp: i64, headers: &Headers) -> ProcessResult;
    /// Deserializes and forwards a record that has passed the checks of [`process`](Self::process) before.
    fn forward_again(&self, cx: &TaskContext, raw: &RawRecord<'_>, headers: &Headers) -> ProcessResult {
        self.process(cx, raw, raw.timestamp, headers)
    }
}

/// A wrapper around a source. Calls that it does not intercept go to the inner source.
pub(crate) trait SourceWrapper {
    fn inner(&self) -> &dyn SourcePort;
    fn timestamp(&self, cx: &TaskContext, raw: &RawRecord<'_>, partition_time: i64) -> Result<i64, Box<ProcessError>> {
        self.inner().extract_timestamp(cx, raw, partition_time)
    }
    fn refuse(
        &self,
        cx: &TaskContext,
        raw: &RawRecord<'_>,
        error: Box<ProcessError>,
        headers: &Headers,
    ) -> ProcessResult {
        self.inner().refuse(cx, raw, error, headers)
    }
    fn skip(&self, cx: &TaskContext, raw: &RawRecord<'_>, skipped: Skipped, headers: &Headers) -> ProcessResult {
        self.inner().skip(cx, raw, skipped, headers)
    }
    fn intercept(&self, cx: &TaskContext, raw: &RawRecord<'_>, timestamp: i64, headers: &Headers) -> ProcessResult;
}

pub(crate) struct WrappedSource<W>(pub(crate) W);

impl<W: SourceWrapper> SourcePort for WrappedSource<W> {
    fn extract_timestamp(&self, cx: &TaskContext, raw: &RawRecord<'_>, time: i64) -> Result<i64, Box<ProcessError>> {
        self.0.timestamp(cx, raw, time)
    }
    fn expect(&self, next: &[Upcoming<'_>]) -> bool {
        self.0.inner().expect(next)
    }
    fn reencoded_key(&self, cx: &TaskContext, raw: &RawRecord<'_>) -> Option<Vec<u8>> {
        self.0.inner().reencoded_key(cx, raw)
    }
    fn can_read(&self, cx: &TaskContext, raw: &RawRecord<'_>) -> bool {
        self.0.inner().can_read(cx, raw)
    }
    fn refuse(
        &self,
        cx: &TaskContext,
        raw: &RawRecord<'_>,
        error: Box<ProcessError>,
        headers: &Headers,
    ) -> ProcessResult {
        self.0.refuse(cx, raw, error, headers)
    }
    fn skip(&self, cx: &TaskContext, raw: &RawRecord<'_>, skipped: Skipped, headers: &Headers) -> ProcessResult {
        self.0.skip(cx, raw, skipped, headers)
    }
    fn process(&self, cx: &TaskContext, raw: &RawRecord<'_>, timestamp: i64, headers: &Headers) -> ProcessResult {
        self.0.intercept(cx, raw, timestamp, headers)
    }
    fn forward_again(&self, cx: &TaskContext, raw: &RawRecord<'_>, headers: &Headers) -> ProcessResult {
        self.0.inner().forward_again(cx, raw, headers)
    }
}

/// Creates the source of one node for one task.
pub trait SourceFactory: Send + Sync {
    /// Creates the source; its children exist already.
    fn instantiate(&self, scope: &mut NodeScope<'_>) -> Result<Rc<dyn SourcePort>, Box<ProcessError>>;
    /// Returns the error handler and the dead-letter topic of the source, if it has its own.
    fn errors(&self) -> Option<&super::SourceErrors> {
        None
    }
}
impl<F> SourceFactory for F
where
    F: Fn(&mut NodeScope<'_>) -> Result<Rc<dyn SourcePort>, Box<ProcessError>> + Send + Sync,
{
    fn instantiate(&self, scope: &mut NodeScope<'_>) -> Result<Rc<dyn SourcePort>, Box<ProcessError>> {
        self(scope)
    }
}
